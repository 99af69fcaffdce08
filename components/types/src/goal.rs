//! The goal of a change: the peers that a region should have, its leader, or the neighbour that it should absorb.

use crate::{Epoch, PeerId, PeerIdentity, PeerRole, Region, RegionId, StoreId};

/// The state that a region should reach. Peers are voters and learners in order of id, without the roles of a
/// joint configuration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Goal {
    /// It has exactly these peers, and any voter leads.
    Peers(Vec<PeerIdentity>),
    /// It keeps its peers, and is led on this store.
    Leader(StoreId),
    /// It has these peers, and then is led on this store.
    PeersAndLeader(Vec<PeerIdentity>, StoreId),
    /// It absorbs its right neighbour, which has this epoch.
    Absorb(RegionId, Epoch),
}

impl Goal {
    /// Returns the goal of exactly these voters and learners, one a store. Peers that the region has keep their ids; new ones
    /// have id zero until [`Goal::name_peers`] gives them one.
    #[must_use]
    pub fn on_stores(region: &Region, voters: &[StoreId], learners: &[StoreId]) -> Goal {
        let peer = |store_id: &StoreId, role| {
            let id = region.find_peer_on(*store_id).map_or(PeerId(0), |peer| peer.id);
            PeerIdentity { id, store_id: *store_id, role }
        };
        let voters = voters.iter().map(|id| peer(id, PeerRole::Voter));
        let mut peers: Vec<PeerIdentity> =
            voters.chain(learners.iter().map(|id| peer(id, PeerRole::Learner))).collect();
        peers.sort_unstable();
        Goal::Peers(peers)
    }

    /// Returns the goal that the region absorbs its right neighbour.
    #[must_use]
    pub fn absorbing(source: &Region) -> Goal {
        Goal::Absorb(source.id, source.epoch)
    }

    /// Returns the goal of these peers and this leader. Without peers, those of the region stay.
    #[must_use]
    pub fn new(peers: Vec<PeerIdentity>, leader: Option<StoreId>) -> Goal {
        match leader {
            None => Goal::Peers(peers),
            Some(leader) if peers.is_empty() => Goal::Leader(leader),
            Some(leader) => Goal::PeersAndLeader(peers, leader),
        }
    }

    /// Returns the peers that the region should have; none if its peers stay as they are.
    #[must_use]
    pub fn peers(&self) -> &[PeerIdentity] {
        match self {
            Goal::Peers(peers) | Goal::PeersAndLeader(peers, _) => peers,
            Goal::Leader(_) | Goal::Absorb(..) => &[],
        }
    }

    /// Returns the store that should lead.
    #[must_use]
    pub fn leader(&self) -> Option<StoreId> {
        match self {
            Goal::Leader(leader) | Goal::PeersAndLeader(_, leader) => Some(*leader),
            Goal::Peers(_) | Goal::Absorb(..) => None,
        }
    }

    /// Returns the neighbour that the region should absorb.
    #[must_use]
    pub fn absorbs(&self) -> Option<(RegionId, Epoch)> {
        match self {
            Goal::Absorb(id, epoch) => Some((*id, *epoch)),
            Goal::Peers(_) | Goal::Leader(_) | Goal::PeersAndLeader(..) => None,
        }
    }

    /// Returns the number of peers without an id.
    #[must_use]
    pub fn unnamed_count(&self) -> usize {
        self.peers().iter().filter(|peer| peer.id == PeerId(0)).count()
    }

    /// Gives new peers their ids: `first_id` and those that follow it. See [`crate::ClusterId::peer_id`].
    pub fn name_peers(&mut self, first_id: u64) {
        let (Goal::Peers(peers) | Goal::PeersAndLeader(peers, _)) = self else { return };
        let unnamed = peers.iter_mut().filter(|peer| peer.id == PeerId(0));
        unnamed.zip(first_id..).for_each(|(peer, id)| peer.id = PeerId(id));
        peers.sort_unstable();
    }

    /// Returns the stores with a peer in this role, ascending.
    #[must_use]
    pub fn stores_with(&self, role: PeerRole) -> Vec<StoreId> {
        let peers = self.peers().iter().filter(|peer| peer.role == role);
        let mut store_ids: Vec<StoreId> = peers.map(|peer| peer.store_id).collect();
        store_ids.sort_unstable();
        store_ids
    }

    /// Returns whether a region has the peers of this goal.
    #[must_use]
    pub fn has_peers_of(&self, region: &Region) -> bool {
        self.peers().is_empty() || self.peers() == region.peers
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Epoch, KeyRange, RegionId};

    #[test]
    fn peers_that_stay_keep_their_ids_and_new_ones_get_one() {
        let peer =
            |id: u64, store: u64, role| PeerIdentity { id: PeerId(id), store_id: StoreId(store), role };
        let peers = vec![peer(7, 1, PeerRole::Voter), peer(8, 2, PeerRole::Learner)];
        let region = Region { id: RegionId(2), range: KeyRange::ALL, epoch: Epoch::FIRST, peers };
        let mut goal = Goal::on_stores(&region, &[StoreId(2), StoreId(3)], &[StoreId(4)]);
        assert_eq!(goal.unnamed_count(), 2);
        goal.name_peers(20);
        let expected =
            [peer(8, 2, PeerRole::Voter), peer(20, 3, PeerRole::Voter), peer(21, 4, PeerRole::Learner)];
        assert_eq!(goal.peers(), expected);
        assert_eq!(goal.stores_with(PeerRole::Voter), [StoreId(2), StoreId(3)]);
        assert!(!goal.has_peers_of(&region) && Goal::Leader(StoreId(1)).has_peers_of(&region));
    }
}
