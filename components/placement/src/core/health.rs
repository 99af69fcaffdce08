//! Regions that cannot be served, or could not survive the loss of another store: an operator's first question.

use types::{RegionRoute, StoreId};

use super::need::{has_live_majority, live_copy_count};

/// Numbers of regions by what they lack.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Health {
    pub region_count: usize,
    /// Regions without a majority on live stores. Clients can neither read nor write them.
    pub without_majority_count: usize,
    /// Regions without a known leader on a live store, those without a majority included.
    pub without_leader_count: usize,
    /// Regions with fewer copies on live stores than wanted.
    pub few_copies_count: usize,
}

impl Health {
    /// Counts a region that should have `wanted_count` copies.
    pub fn add(
        &mut self,
        route: &RegionRoute,
        wanted_count: usize,
        is_live: impl Fn(StoreId) -> bool + Copy,
    ) {
        let has_majority = has_live_majority(&route.region, is_live);
        let has_leader = has_majority && route.leader.is_some_and(|leader| is_live(leader.store_id));
        self.region_count += 1;
        self.without_majority_count += usize::from(!has_majority);
        self.without_leader_count += usize::from(!has_leader);
        self.few_copies_count += usize::from(live_copy_count(&route.region, is_live) < wanted_count);
    }
}

#[cfg(test)]
mod tests {
    use types::{Epoch, KeyRange, Peer, PeerId, PeerRole, Region, RegionId, RegionSize};

    use super::*;

    fn route(leader: Option<u64>) -> RegionRoute {
        let peer = |id: u64| Peer { id: PeerId(id), store_id: StoreId(id), role: PeerRole::Voter };
        let peers = [1, 2, 3].map(peer).to_vec();
        RegionRoute {
            region: Region { id: RegionId(2), range: KeyRange::ALL, epoch: Epoch::FIRST, peers },
            leader: leader.map(peer),
            stand_in: None,
            down_peers: Vec::new(),
            pending_peers: Vec::new(),
            size: RegionSize::default(),
        }
    }

    #[test]
    fn a_dead_store_leads_nothing_and_has_no_copy() {
        let count = |leader, live: &[u64]| {
            let mut health = Health::default();
            health.add(&route(leader), 3, |id| live.contains(&id.0));
            (health.without_majority_count, health.without_leader_count, health.few_copies_count)
        };
        assert_eq!(count(Some(1), &[1, 2, 3]), (0, 0, 0));
        assert_eq!(count(None, &[1, 2, 3]), (0, 1, 0));
        assert_eq!(count(Some(1), &[1, 2]), (0, 0, 1));
        assert_eq!(count(Some(3), &[1, 2]), (0, 1, 1));
        assert_eq!(count(Some(1), &[1]), (1, 1, 1), "a leader alone cannot commit");
    }
}
