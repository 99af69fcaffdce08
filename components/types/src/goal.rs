//! The goal of a change: the peers that a region should have, its leader, or the neighbour that it should absorb.

use crate::{Epoch, PeerId, PeerIdentity, PeerRole, Region, RegionId, StoreId};

/// The peers and the leader that a region should have.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Goal {
    /// Voters and learners in order of peer id, without the roles of a joint configuration. Empty: the peers stay as they are.
    pub peers: Vec<PeerIdentity>,
    /// The store whose voter leads; `None`: any voter may.
    pub leader: Option<StoreId>,
    /// The right neighbour that the region absorbs, at this epoch. Such a goal names neither peers nor a leader.
    pub absorbs: Option<(RegionId, Epoch)>,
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
        Goal::with_peers(peers)
    }

    /// Returns the goal of exactly these peers, which are in order of id.
    #[must_use]
    pub fn with_peers(peers: Vec<PeerIdentity>) -> Goal {
        Goal { peers, ..Goal::default() }
    }

    /// Returns the goal that the region absorbs its right neighbour.
    #[must_use]
    pub fn absorbing(source: &Region) -> Goal {
        Goal { absorbs: Some((source.id, source.epoch)), ..Goal::default() }
    }

    /// Returns the goal that the region keeps its peers and is led on this store.
    #[must_use]
    pub fn led_on(store_id: StoreId) -> Goal {
        Goal { leader: Some(store_id), ..Goal::default() }
    }

    /// Returns the number of peers without an id.
    #[must_use]
    pub fn unnamed_count(&self) -> usize {
        self.peers.iter().filter(|peer| peer.id == PeerId(0)).count()
    }

    /// Gives new peers their ids: `first_id` and those that follow it.
    pub fn name_peers(&mut self, first_id: u64) {
        let unnamed = self.peers.iter_mut().filter(|peer| peer.id == PeerId(0));
        unnamed.zip(first_id..).for_each(|(peer, id)| peer.id = PeerId(id));
        self.peers.sort_unstable();
    }

    /// Returns the stores with a peer in this role, ascending.
    #[must_use]
    pub fn stores_with(&self, role: PeerRole) -> Vec<StoreId> {
        let peers = self.peers.iter().filter(|peer| peer.role == role);
        let mut store_ids: Vec<StoreId> = peers.map(|peer| peer.store_id).collect();
        store_ids.sort_unstable();
        store_ids
    }

    /// Returns whether a region has the peers of this goal.
    #[must_use]
    pub fn has_peers_of(&self, region: &Region) -> bool {
        self.peers.is_empty() || self.peers == region.peers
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
        assert_eq!(goal.peers, expected);
        assert_eq!(goal.stores_with(PeerRole::Voter), [StoreId(2), StoreId(3)]);
        assert!(!goal.has_peers_of(&region) && Goal::led_on(StoreId(1)).has_peers_of(&region));
    }
}
