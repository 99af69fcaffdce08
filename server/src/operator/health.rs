//! The problems of regions: the faults of stores, and the copies that count (docs/reference/health.md). `status`, the lists of
//! regions and the gauges all ask here, so they agree.

use std::collections::{BTreeMap, BTreeSet};

use placement::{has_live_majority, live_copy_count};
use store::{Reason, Unfitness};
use types::{Copies, CopyFacts, PeerId, PeerIdentity, RegionId, RegionRoute, StoreId};

/// A reason for an operator to look at a region, the worst one first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Problem {
    /// No majority of its voters is on live stores: it can be neither read nor written.
    NoMajority,
    /// Its leader, or each majority of its voters, has a copy that takes no writes.
    NoWrites,
    /// No peer on a live store is known to lead it.
    NoLeader,
    /// The store of its leader has damaged data, so reads may fail.
    NoReads,
    /// A copy is damaged, or its copies differ.
    Damaged,
    /// Fewer of its copies count than are wanted.
    FewCopies,
    /// A peer lags too far behind to count on.
    Behind,
}

/// The problems of one region.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RegionHealth {
    pub(crate) problems: Vec<Problem>,
    /// Voters that are up to date, on live stores without a fault.
    pub(crate) copy_count: usize,
}

/// The state of a store whose copies do not count.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    /// It serves, but not for long.
    Leaving,
    /// It takes the writes of the placement group only.
    Full,
    /// It finishes no write.
    Stuck,
    /// It takes writes, and cannot read all of its data.
    Damaged,
}

/// A live store, as the asked store sees it.
#[derive(Clone, Debug, Default)]
pub(super) struct LiveStore {
    pub(super) unfitness: Unfitness,
    /// True if its heartbeats are missing although it answers, as while it opens its data, or if it has a diverged log.
    pub(super) is_doubted: bool,
    /// Empty if it has no such label.
    pub(super) zone: String,
}

/// The facts by which regions are judged.
pub(super) struct Conditions {
    pub(super) live: BTreeMap<StoreId, LiveStore>,
    pub(super) copies_wanted: usize,
}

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
    pub(crate) copy_count_min: Option<usize>,
    /// The zones without which a region has no majority.
    pub(crate) vital_zones: BTreeSet<String>,
    pub(crate) shares: BTreeMap<StoreId, Share>,
}

/// The regions with a copy on one store.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Share {
    pub(crate) region_count: u64,
    pub(crate) leader_count: u64,
    pub(crate) size_bytes: u64,
}

impl Fault {
    /// Returns the faults behind the reasons for which a store leads nothing.
    pub(super) fn all(unfitness: Unfitness) -> impl Iterator<Item = Fault> {
        Reason::ALL.into_iter().filter(move |reason| unfitness.has(*reason)).filter_map(Fault::of)
    }

    fn of(reason: Reason) -> Option<Fault> {
        match reason {
            // The store follows as well as any other, and leads if no other one can.
            Reason::ClockOff | Reason::Resigned | Reason::Slow => None,
            Reason::Stopping => Some(Fault::Leaving),
            Reason::DiskFull => Some(Fault::Full),
            Reason::ApplyStuck | Reason::LogStuck => Some(Fault::Stuck),
            Reason::Damaged => Some(Fault::Damaged),
        }
    }

    fn stops_writes(self, region_id: RegionId) -> bool {
        match self {
            Fault::Leaving | Fault::Damaged => false,
            Fault::Full => region_id != RegionId::PLACEMENT,
            Fault::Stuck => true,
        }
    }
}

impl Conditions {
    /// Returns the problems of a region.
    pub(super) fn judge(&self, route: &RegionRoute) -> RegionHealth {
        let region = &route.region;
        let takes_writes =
            |id| self.live.contains_key(&id) && !self.faults(id).any(|fault| fault.stops_writes(region.id));
        let has_majority = has_live_majority(region, |id| self.live.contains_key(&id));
        let leader =
            route.leader.map(|peer| peer.store_id).filter(|id| has_majority && self.live.contains_key(id));
        // The leader may reach stores that this one does not, so its complaints are judged by themselves.
        let commits = |leader| takes_writes(leader) && has_live_majority(region, |id| follows(route, id));
        let is_writable = has_live_majority(region, takes_writes) && leader.is_none_or(commits);
        let copy_count = self.copies(route).count();
        // Each voter raises the majority, so a region with more of them than wanted needs those too.
        let needed_count = self.copies_wanted.max(live_copy_count(region, |_| true));
        let problems = [
            (Problem::NoMajority, !has_majority),
            (Problem::NoWrites, has_majority && !is_writable),
            (Problem::NoLeader, leader.is_none()),
            (Problem::NoReads, leader.is_some_and(|id| self.faults(id).any(|fault| fault == Fault::Damaged))),
            (Problem::Damaged, route.soundness.is_disputed || !route.soundness.damaged_peers.is_empty()),
            (Problem::FewCopies, copy_count < needed_count),
            (Problem::Behind, !route.pending_peers.is_empty()),
        ];
        let problems = problems.into_iter().filter_map(|(problem, is_there)| is_there.then_some(problem));
        RegionHealth { problems: problems.collect(), copy_count }
    }

    pub(super) fn copies<'a>(
        &'a self,
        route: &'a RegionRoute,
    ) -> Copies<'a, impl Fn(&PeerIdentity) -> CopyFacts> {
        let is_harmless =
            |store: &LiveStore| Reason::ALL.iter().all(|it| it.is_harmless() || !store.unfitness.has(*it));
        route
            .copies(move |id| self.live.get(&id).is_some_and(|store| !store.is_doubted && is_harmless(store)))
    }

    fn faults(&self, id: StoreId) -> impl Iterator<Item = Fault> {
        Fault::all(self.live.get(&id).map(|store| store.unfitness).unwrap_or_default())
    }
}

/// Returns whether the region's leader has no complaint about the peer on a store.
fn follows(route: &RegionRoute, id: StoreId) -> bool {
    let is_there = |peer: &PeerId| route.region.find_peer(*peer).is_some_and(|peer| peer.store_id == id);
    !route.down_peers.iter().chain(&route.pending_peers).any(is_there)
}

impl Health {
    /// Counts a region, or notes the problems of the placement group. Returns its problems.
    pub(super) fn add(&mut self, route: &RegionRoute, conditions: &Conditions) -> Vec<Problem> {
        let RegionHealth { problems, copy_count } = conditions.judge(route);
        self.copy_count_min = Some(self.copy_count_min.map_or(copy_count, |least| least.min(copy_count)));
        self.add_vital_zones(route, conditions);
        if route.region.id == RegionId::PLACEMENT {
            self.placement_group_problems.clone_from(&problems);
            return problems;
        }
        self.region_count += 1;
        let leader = route.leader.filter(|_| !problems.contains(&Problem::NoLeader));
        for peer in &route.region.peers {
            let share = self.shares.entry(peer.store_id).or_default();
            share.region_count += 1;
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

    fn add_vital_zones(&mut self, route: &RegionRoute, conditions: &Conditions) {
        for store in route.region.peers.iter().filter_map(|peer| conditions.live.get(&peer.store_id)) {
            let is_in_zone = |id| conditions.live.get(&id).is_some_and(|other| other.zone == store.zone);
            if !self.vital_zones.contains(&store.zone) && !conditions.copies(route).can_spare(is_in_zone) {
                self.vital_zones.insert(store.zone.clone());
            }
        }
    }
}

#[cfg(test)]
pub(super) mod tests {
    use types::{Epoch, KeyRange, PeerIdentity, PeerRole, Region};

    use super::{Problem::*, *};
    use crate::operator::route_of;

    /// Returns the cells of the row in a section of docs/reference/health.md whose first cell has this word.
    pub(in crate::operator) fn documented(heading: &str, word: &str) -> Vec<&'static str> {
        let mut sections = include_str!("../../../docs/reference/health.md").split("\n## ");
        let section = sections.find(|section| section.starts_with(heading)).expect("the heading is there");
        let rows = section.lines().filter_map(|line| line.strip_prefix("| "));
        let mut rows = rows.map(|row| row.trim_end_matches(" |").split(" | ").collect::<Vec<_>>());
        rows.find(|cells| cells[0].contains(&format!("`{word}`")))
            .unwrap_or_else(|| panic!("docs/reference/health.md has no row for {word}"))
    }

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
            copies_wanted: 3,
        }
    }

    /// Returns three live stores, of which `unfit` have a reason.
    fn with(reason: Reason, unfit: &[u64]) -> Conditions {
        let bits = |id| if unfit.contains(&id) { reason as u32 } else { 0 };
        let store = |id| LiveStore { unfitness: Unfitness::from_bits(bits(id)), ..LiveStore::default() };
        conditions([1, 2, 3].map(|id| (id, store(id))))
    }

    #[test]
    fn every_reason_of_a_store_gives_regions_the_documented_problem() {
        for reason in Reason::ALL {
            let row = documented("A store is unfit", reason.name());
            for (unfit, cell) in [(&[3][..], row[1]), (&[1, 2, 3], row[2])] {
                let worst = match with(reason, unfit).judge(&route(2, &[1, 2, 3])).problems.first() {
                    None => "Healthy",
                    Some(FewCopies) => "Degraded: `few-copies`",
                    Some(NoWrites) => "UNAVAILABLE: `no-writes`",
                    Some(NoReads) => "UNAVAILABLE: `no-reads`",
                    Some(other @ (NoMajority | NoLeader | Damaged | Behind)) => {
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
        assert_eq!(problems(Reason::DiskFull, &[1], 2), [NoWrites, FewCopies]);
        assert_eq!(problems(Reason::DiskFull, &[2, 3], 2), [NoWrites, FewCopies]);
        assert_eq!(problems(Reason::DiskFull, &[1, 2, 3], 1), [FewCopies]);
        assert_eq!(problems(Reason::LogStuck, &[2, 3], 1), [NoWrites, FewCopies]);
        assert_eq!(problems(Reason::Damaged, &[2, 3], 2), [FewCopies], "the leader reads");
    }

    #[test]
    fn a_dead_store_leads_nothing_and_has_no_copy() {
        let problems = |live: &[u64]| {
            conditions(live.iter().map(|id| (*id, LiveStore::default())))
                .judge(&route(2, &[1, 2, 3]))
                .problems
        };
        assert_eq!(problems(&[1, 2, 3]), []);
        assert_eq!(problems(&[1, 2]), [FewCopies]);
        assert_eq!(problems(&[2, 3]), [NoLeader, FewCopies]);
        assert_eq!(problems(&[1]), [NoMajority, NoLeader, FewCopies], "a leader alone cannot commit");
    }

    #[test]
    fn three_of_five_voters_are_too_few() {
        let problems = with(Reason::Resigned, &[]).judge(&route(1, &[1, 2, 3, 4, 5])).problems;
        assert_eq!(problems, [FewCopies], "no further store may fail");
    }

    #[test]
    fn a_copy_that_is_behind_unheard_damaged_or_on_a_doubted_store_does_not_count() {
        let (mut all, whole) = (with(Reason::Resigned, &[]), route(2, &[1, 2, 3]));
        let behind = RegionRoute { pending_peers: vec![PeerId(12)], ..whole.clone() };
        assert_eq!(all.judge(&behind), RegionHealth { problems: vec![FewCopies, Behind], copy_count: 2 });
        let both = RegionRoute { down_peers: vec![PeerId(13)], ..behind };
        assert_eq!(all.judge(&both).problems, [NoWrites, FewCopies, Behind]);
        let mut damaged = whole.clone();
        damaged.soundness.damaged_peers.push(PeerId(12));
        assert_eq!(all.judge(&damaged), RegionHealth { problems: vec![Damaged, FewCopies], copy_count: 2 });
        all.live.insert(StoreId(3), LiveStore { is_doubted: true, ..LiveStore::default() });
        assert_eq!(all.judge(&whole).problems, [FewCopies]);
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
