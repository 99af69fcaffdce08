//! The route to a region.

use crate::{Epoch, PeerId, PeerIdentity, Ranged, Region, RegionSize, Soundness};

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

    /// Returns whether the route has a leader, and this epoch or a newer one.
    #[must_use]
    pub fn is_as_awaited(&self, epoch: Option<Epoch>) -> bool {
        self.leader.is_some() && epoch.is_none_or(|epoch| self.region.epoch.covers(epoch))
    }
}
