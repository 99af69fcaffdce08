//! The sums over the problems of regions (docs/reference/health.md).

use std::collections::{BTreeMap, BTreeSet};

pub(crate) use placement::core::problems::{Conditions, Fault, LiveStore, Problem, RegionHealth};
use types::{RegionId, RegionRoute, StoreId};

/// The sums over the regions of a cluster.
#[derive(Debug, Default)]
pub(crate) struct Health {
    pub(crate) region_count: u64,
    /// Regions that the scrub should have verified by now.
    pub(crate) unverified_count: u64,
    /// Regions that it has verified within its interval.
    pub(crate) verified_count: u64,
    problem_counts: BTreeMap<Problem, u64>,
    pub(crate) placement_group_problems: Vec<Problem>,
    pub(crate) replica_count_min: Option<usize>,
    /// The zones without which a region has no majority.
    pub(crate) vital_zones: BTreeSet<String>,
    pub(crate) vital_machines: BTreeSet<String>,
    pub(crate) shares: BTreeMap<StoreId, Share>,
    /// The region with the most bytes.
    pub(crate) largest: Option<RegionRoute>,
}

/// The regions with a replica on one store.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Share {
    pub(crate) region_count: u64,
    pub(crate) leader_count: u64,
    /// The replicas that a permanent pin keeps there.
    pub(crate) pinned_count: u64,
    pub(crate) size_bytes: u64,
}

impl Health {
    /// Counts a region, or notes the problems of the placement group. Returns its problems.
    pub(super) fn add(&mut self, route: &RegionRoute, conditions: &Conditions) -> Vec<Problem> {
        let RegionHealth { problems, replica_count } = conditions.judge(route);
        self.replica_count_min =
            Some(self.replica_count_min.map_or(replica_count, |least| least.min(replica_count)));
        add_vital(&mut self.vital_zones, route, conditions, |store| &store.zone);
        add_vital(&mut self.vital_machines, route, conditions, |store| &store.machine);
        if route.region.id == RegionId::PLACEMENT {
            self.placement_group_problems.clone_from(&problems);
            return problems;
        }
        self.region_count += 1;
        if self.largest.as_ref().is_none_or(|it| it.size.size_bytes < route.size.size_bytes) {
            self.largest = Some(route.clone());
        }
        let leader = route.leader.filter(|_| !problems.contains(&Problem::NoLeader));
        for peer in &route.region.peers {
            let share = self.shares.entry(peer.store_id).or_default();
            share.region_count += 1;
            share.pinned_count += u64::from(
                route.pins.iter().any(|pin| pin.until.is_none() && pin.holds_replica_on(peer.store_id)),
            );
            share.leader_count += u64::from(leader.is_some_and(|leader| leader.id == peer.id));
            share.size_bytes += route.size.size_bytes;
        }
        problems.iter().for_each(|problem| *self.problem_counts.entry(*problem).or_default() += 1);
        problems
    }

    /// Returns the number of regions with a problem.
    pub(crate) fn count(&self, problem: Problem) -> u64 {
        self.problem_counts.get(&problem).copied().unwrap_or_default()
    }
}

/// Adds the zones or the machines without which a region has no majority.
fn add_vital(
    vital: &mut BTreeSet<String>,
    route: &RegionRoute,
    conditions: &Conditions,
    place_of: fn(&LiveStore) -> &String,
) {
    let find_place = |id| conditions.live.get(&id).map(place_of);
    for place in route.region.peers.iter().filter_map(|peer| find_place(peer.store_id)) {
        if !vital.contains(place) && !conditions.replicas(route).can_spare(|id| find_place(id) == Some(place))
        {
            vital.insert(place.clone());
        }
    }
}

#[cfg(test)]
pub(super) mod tests {
    use types::{Epoch, KeyRange, PeerId, PeerIdentity, PeerRole, Reason, Region, Unfitness};

    use super::{Problem::*, *};
    use crate::{operator::route_of, testing::documented};

    /// Returns a region with voters on these stores, led by the first one.
    pub(in crate::operator) fn route(id: u64, stores: &[u64]) -> RegionRoute {
        let peer =
            |id: &u64| PeerIdentity { id: PeerId(10 + id), store_id: StoreId(*id), role: PeerRole::Voter };
        let peers = stores.iter().map(peer).collect();
        let region = Region { id: RegionId(id), range: KeyRange::ALL, epoch: Epoch::FIRST, peers };
        route_of(region, stores.first().map(peer))
    }

    pub(in crate::operator) fn conditions(stores: impl IntoIterator<Item = (u64, LiveStore)>) -> Conditions {
        Conditions {
            live: stores.into_iter().map(|(id, store)| (StoreId(id), store)).collect(),
            replicas_wanted: 3,
        }
    }

    /// Returns three live stores, of which `unfit` have a reason.
    fn with(reason: Reason, unfit: &[u64]) -> Conditions {
        let bits = |id| if unfit.contains(&id) { reason as u32 } else { 0 };
        let stuck = |id| (1..=3).filter(|_| bits(id) == Reason::LinksStuck as u32).map(StoreId).collect();
        let store = |id| LiveStore {
            unfitness: Unfitness::from_bits(bits(id)),
            unreachable: stuck(id),
            ..LiveStore::default()
        };
        conditions([1, 2, 3].map(|id| (id, store(id))))
    }

    #[test]
    fn every_reason_of_a_store_gives_regions_the_documented_problem() {
        for reason in Reason::ALL {
            let row = documented("A store is unfit", reason.name());
            for (unfit, cell) in [(&[3][..], row[1]), (&[1, 2, 3], row[2])] {
                let worst = match with(reason, unfit).judge(&route(2, &[1, 2, 3])).problems.first() {
                    None => "Healthy",
                    Some(FewReplicas) => "Degraded: `few-copies`",
                    Some(NoWrites) => "UNAVAILABLE: `no-writes`",
                    Some(NoReads) => "UNAVAILABLE: `no-reads`",
                    Some(other @ (NoMajority | NoLeader | Corrupt | Behind)) => {
                        panic!("{reason:?}: {other:?}")
                    }
                };
                assert_eq!(worst, cell, "{reason:?} on {unfit:?}");
            }
        }
    }

    #[test]
    fn writes_need_the_leader_and_a_majority_and_placement_may_use_the_reserve() {
        let problems = |reason, unfit: &[u64], id| with(reason, unfit).judge(&route(id, &[1, 2, 3])).problems;
        assert_eq!(problems(Reason::DiskFull, &[1], 2), [NoWrites, FewReplicas]);
        assert_eq!(problems(Reason::DiskFull, &[2, 3], 2), [NoWrites, FewReplicas]);
        assert_eq!(problems(Reason::DiskFull, &[1, 2, 3], 1), [FewReplicas]);
        assert_eq!(problems(Reason::LogStuck, &[2, 3], 1), [NoWrites, FewReplicas]);
        assert_eq!(problems(Reason::Corrupt, &[2, 3], 2), [FewReplicas], "the leader reads");
    }

    #[test]
    fn writes_need_the_links_from_the_leader_to_a_quorum_and_no_others() {
        let is_writable =
            |all: &Conditions, stores| !all.judge(&route(2, stores)).problems.contains(&NoWrites);
        // Entries do not pass between two sites. The stores of the small one blame themselves.
        let small = LiveStore {
            unfitness: Unfitness::default().and(Reason::LinksStuck, true),
            unreachable: [1, 2, 3].map(StoreId).into(),
            ..LiveStore::default()
        };
        let mut all =
            conditions((1..=5).map(|id| (id, if id > 3 { small.clone() } else { LiveStore::default() })));
        assert!(is_writable(&all, &[4, 5, 1]) && is_writable(&all, &[1, 2, 4]));
        assert!(!is_writable(&all, &[1, 4, 5]) && !is_writable(&all, &[4, 1, 2]));
        all.live.get_mut(&StoreId(2)).unwrap().unfitness = Unfitness::default().and(Reason::DiskFull, true);
        assert!(!is_writable(&all, &[1, 2, 4]), "the only follower in reach is full");
    }

    #[test]
    fn a_dead_store_leads_nothing_and_has_no_replica() {
        let problems = |live: &[u64]| {
            conditions(live.iter().map(|id| (*id, LiveStore::default())))
                .judge(&route(2, &[1, 2, 3]))
                .problems
        };
        assert_eq!(problems(&[1, 2, 3]), []);
        assert_eq!(problems(&[1, 2]), [FewReplicas]);
        assert_eq!(problems(&[2, 3]), [NoLeader, FewReplicas]);
        assert_eq!(problems(&[1]), [NoMajority, NoLeader, FewReplicas], "a leader alone cannot commit");
    }

    #[test]
    fn three_of_five_voters_are_too_few() {
        let problems = with(Reason::Resigned, &[]).judge(&route(1, &[1, 2, 3, 4, 5])).problems;
        assert_eq!(problems, [FewReplicas], "no further store may fail");
    }

    #[test]
    fn a_replica_that_is_behind_unheard_corrupt_or_on_a_doubted_store_does_not_count() {
        let (mut all, whole) = (with(Reason::Resigned, &[]), route(2, &[1, 2, 3]));
        let behind = RegionRoute { pending_peers: vec![PeerId(12)], ..whole.clone() };
        assert_eq!(
            all.judge(&behind),
            RegionHealth { problems: vec![FewReplicas, Behind], replica_count: 2 }
        );
        let both = RegionRoute { down_peers: vec![PeerId(13)], ..behind };
        assert_eq!(all.judge(&both).problems, [NoWrites, FewReplicas, Behind]);
        let mut corrupt = whole.clone();
        corrupt.soundness.corrupt_peers.push(PeerId(12));
        assert_eq!(
            all.judge(&corrupt),
            RegionHealth { problems: vec![Corrupt, FewReplicas], replica_count: 2 }
        );
        all.live.insert(StoreId(3), LiveStore { is_doubted: true, ..LiveStore::default() });
        assert_eq!(all.judge(&whole).problems, [FewReplicas]);
    }

    #[test]
    fn a_zone_is_vital_if_it_has_the_majority_of_a_region_or_of_the_placement_group() {
        let vital = |group: &[u64], region: &[u64]| {
            let stores = ["a", "a", "b", "c", "", ""]
                .map(|zone| LiveStore { zone: zone.to_owned(), ..LiveStore::default() });
            let (conditions, mut health) = (conditions((1..).zip(stores)), Health::default());
            health.add(&route(1, group), &conditions);
            health.add(&route(2, region), &conditions);
            assert_eq!(health.region_count, 1);
            Vec::from_iter(health.vital_zones)
        };
        assert_eq!(vital(&[1, 2, 3, 4, 5], &[1, 3, 5]), [""; 0]);
        assert_eq!(vital(&[1, 3, 4], &[1, 2, 3]), ["a"]);
        assert_eq!(vital(&[1, 5, 6], &[1, 3, 4]), [""]);
    }
}
