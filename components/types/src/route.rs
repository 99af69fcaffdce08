//! The route to a region.

use crate::{
    Epoch, PeerId, PeerIdentity, Pin, Ranged, Region, RegionSize, ReplicaFacts, ReplicaSet, Soundness,
    StoreId,
};

/// A region with what a client needs to reach it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RegionRoute {
    /// The descriptor.
    pub region: Region,
    /// The leader, if known; always one of the region's peers.
    pub leader: Option<PeerIdentity>,
    /// The peer to ask while the leader is unknown: the last known leader, else a voter. It is always one of the region's peers.
    pub stand_in: Option<PeerIdentity>,
    /// Peers that have not answered their leader for a while.
    pub down_peers: Vec<PeerId>,
    /// Peers whose log is far behind.
    pub pending_peers: Vec<PeerId>,
    /// The leader's estimate; zero if unknown.
    pub size: RegionSize,
    pub soundness: Soundness,
    pub pins: Vec<Pin>,
}

impl Ranged for RegionRoute {
    fn region(&self) -> &Region {
        &self.region
    }
}

impl RegionRoute {
    /// Returns the peer that a client should ask. Some clients never repeat a look-up that returned no peer.
    #[must_use]
    pub fn leader_or_stand_in(&self) -> Option<PeerIdentity> {
        self.leader.or(self.stand_in)
    }

    /// Returns the replicas as their leader and the scrub have reported them. `is_heard` judges their stores.
    pub fn replicas(
        &self,
        is_heard: impl Fn(StoreId) -> bool,
    ) -> ReplicaSet<'_, impl Fn(&PeerIdentity) -> ReplicaFacts> {
        let facts = move |peer: &PeerIdentity| ReplicaFacts {
            is_heard: is_heard(peer.store_id) && !self.down_peers.contains(&peer.id),
            is_current: !self.pending_peers.contains(&peer.id),
            is_whole: !self.soundness.corrupt_peers.contains(&peer.id),
        };
        ReplicaSet { peers: &self.region.peers, is_disputed: self.soundness.is_disputed, facts }
    }

    /// Returns whether the route has a leader, and this epoch or a newer one.
    #[must_use]
    pub fn is_as_awaited(&self, epoch: Option<Epoch>) -> bool {
        self.leader.is_some() && epoch.is_none_or(|epoch| self.region.epoch.covers(epoch))
    }
}
