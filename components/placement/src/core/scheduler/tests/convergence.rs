//! Clusters in which every region reaches its goal at once. They come to rest, their stores are balanced, and no change
//! costs more moves than necessary.

use super::*;
use crate::core::limits::{
    BALANCE_TOLERANCE_BYTES_MIN, BALANCE_TOLERANCE_PERCENT, OPERATIONS_PER_SOURCE_MAX, transfers_running_max,
};

const MIB: u64 = 1 << 20;

struct Cluster {
    stores: BTreeMap<StoreId, StoreSummary>,
    regions: Vec<Region>,
    leaders: BTreeMap<RegionId, StoreId>,
    /// The sizes of regions, as far as they are known.
    sizes: BTreeMap<RegionId, u64>,
    busy: BTreeMap<RegionId, Busy>,
    /// The number of copied voters, and their bytes.
    moved: (usize, u64),
}

impl Cluster {
    /// Returns a cluster whose stores 1 to 3 have a peer of every region. Store 1 leads all, and the others are empty.
    fn with_empty_stores(region_count: u64, store_count: u64) -> Cluster {
        let live = StoreSummary::default();
        let regions: Vec<Region> =
            (0..region_count).map(|at| region(&format!("{}: 1 2 3", 10 + at))).collect();
        Cluster {
            stores: (1..=store_count).map(|id| (StoreId(id), live)).collect(),
            leaders: regions.iter().map(|region| (region.id, StoreId(1))).collect(),
            regions,
            sizes: BTreeMap::new(),
            busy: BTreeMap::new(),
            moved: (0, 0),
        }
    }

    fn with_sizes(mut self, mut size: impl FnMut(u64) -> u64) -> Cluster {
        self.sizes = self.regions.iter().map(|region| (region.id, size(region.id.0 - 10))).collect();
        self
    }

    fn count(&mut self) {
        for (id, store) in &mut self.stores {
            let peers = self.regions.iter().filter(|region| region.find_peer_on(*id).is_some());
            store.peer_count = peers.clone().count();
            let load = |it: &Region| {
                Some(self.busy.get(&it.id)?.of_peer(&it.find_peer_on(*id)?, Some(self.leaders[&it.id])))
            };
            (store.load, store.overloaded_for) = (peers.clone().filter_map(load).sum(), Duration::MAX);
            store.size_bytes = peers.filter_map(|region| self.sizes.get(&region.id)).sum();
            store.leader_count = self.leaders.values().filter(|leader| *leader == id).count();
        }
    }

    fn view(&mut self, seed: u64) -> ClusterView<'_> {
        self.count();
        let summary = |region| summary_of(region, &self.stores, &self.leaders, &self.sizes, &[]);
        ClusterView {
            stores: self.stores.clone(),
            regions: self.regions.iter().map(summary).collect(),
            busy: self.busy.clone(),
            voter_count: 3,
            budget: 64,
            seed,
            ..ClusterView::default()
        }
    }

    /// Schedules once, and brings every region to its goal. Returns the number of goals.
    fn step(&mut self, seed: u64) -> usize {
        let goals = schedule(self.view(seed));
        self.check_limits(&goals);
        let count = goals.len();
        goals.into_iter().for_each(|change| self.reach(change.region_id, &change.goal));
        count
    }

    fn check_limits(&self, goals: &Goals) {
        let (mut arriving, mut leaving) = (BTreeMap::new(), BTreeMap::new());
        let mut transfers = 0;
        for Change { region_id, goal, .. } in goals {
            let region = self.regions.iter().find(|region| region.id == *region_id).unwrap();
            transfers += usize::from(goal.peers().is_empty());
            if goal.peers().is_empty() {
                continue;
            }
            let ids = goal.stores_with(PeerRole::Voter);
            let new = ids.iter().filter(|id| region.find_peer_on(**id).is_none());
            new.for_each(|id| *arriving.entry(*id).or_insert(0) += 1);
            let old = region.peers.iter().map(|peer| peer.store_id);
            let up = old.filter(|id| !self.stores[id].is_leaving() && !ids.contains(id));
            up.for_each(|id| *leaving.entry(id).or_insert(0) += 1);
        }
        assert!(arriving.values().all(|count| *count <= OPERATIONS_PER_TARGET_MAX), "{arriving:?}");
        assert!(leaving.values().all(|count| *count <= OPERATIONS_PER_SOURCE_MAX), "{leaving:?}");
        assert!(transfers <= transfers_running_max(self.stores.len()));
    }

    fn reach(&mut self, region_id: RegionId, goal: &Goal) {
        let region = self.regions.iter_mut().find(|region| region.id == region_id).unwrap();
        if let Some(id) = goal.leader() {
            let peers = if goal.peers().is_empty() { &region.peers } else { goal.peers() };
            assert!(peers.iter().any(|peer| peer.store_id == id), "the leader is no voter");
            self.leaders.insert(region_id, id);
        }
        if goal.peers().is_empty() {
            return;
        }
        let ids = goal.stores_with(PeerRole::Voter);
        assert!(ids.windows(2).all(|pair| pair[0] < pair[1]), "two voters on one store: {ids:?}");
        assert_eq!(ids.len(), 3);
        let new_count = ids.iter().filter(|id| region.find_peer_on(**id).is_none()).count();
        self.moved.0 += new_count;
        self.moved.1 += new_count as u64 * self.sizes.get(&region.id).unwrap_or(&0);
        let peer = |store_id: &StoreId| PeerIdentity {
            id: PeerId(region.id.0 * 100 + store_id.0),
            store_id: *store_id,
            role: PeerRole::Voter,
        };
        region.peers = ids.iter().map(peer).collect();
        if !ids.contains(&self.leaders[&region_id]) {
            self.leaders.insert(region_id, ids[0]);
        }
    }

    /// Schedules until there is no goal left, and checks that no new one follows. Returns the number of moved voters.
    fn settle(&mut self) -> usize {
        let moved_count = self.moved.0;
        for seed in 0..2_000 {
            if self.step(seed) == 0 {
                let is_still = (0..20).all(|look| self.step(seed + look) == 0);
                assert!(is_still, "the cluster moves again");
                return self.moved.0 - moved_count;
            }
        }
        panic!("the cluster does not come to rest: {:?}", self.stores);
    }

    fn counts(&mut self, of: impl Fn(&StoreSummary) -> usize) -> Vec<usize> {
        self.count();
        self.stores.values().map(of).collect()
    }

    /// Returns the differences between stores that take part, in peers, leaders and bytes, and the difference in bytes that
    /// is allowed.
    fn spread(&mut self) -> (usize, usize, u64, u64) {
        self.count();
        let up = || self.stores.values().filter(|store| store.is_up());
        fn apart<T: Ord + Copy + std::ops::Sub<Output = T>>(of: impl Iterator<Item = T> + Clone) -> T {
            of.clone().max().unwrap() - of.min().unwrap()
        }
        let sum: u64 = up().map(|store| store.size_bytes).sum();
        let allowed = sum / up().count() as u64 * BALANCE_TOLERANCE_PERCENT / 100;
        // An exchange halves a difference at best, so one region may be too large to move.
        let largest = self.sizes.values().max().unwrap_or(&0) * 4 / 3;
        let peers = up().map(|store| store.peer_count).collect::<Vec<_>>();
        let leaders = up().map(|store| store.leader_count).collect::<Vec<_>>();
        let bytes = up().map(|store| store.size_bytes).collect::<Vec<_>>();
        (
            apart(peers.into_iter()),
            apart(leaders.into_iter()),
            apart(bytes.into_iter()),
            allowed.max(BALANCE_TOLERANCE_BYTES_MIN).max(largest),
        )
    }

    fn check_balance(&mut self, context: &str) {
        let (peers, leaders, bytes, allowed_bytes) = self.spread();
        assert!(peers <= 1, "{context}: {peers} peers apart");
        assert!(leaders <= 1, "{context}: {leaders} leaders apart");
        assert!(bytes <= allowed_bytes, "{context}: {bytes} bytes apart, {allowed_bytes} are allowed");
    }
}

/// Random numbers from the scheduler's own hash.
struct Draw(u64);

impl Draw {
    fn below(&mut self, end: u64) -> u64 {
        self.0 += 1;
        tie_break(self.0, RegionId(7), StoreId(9)) % end
    }

    /// Returns the size of a region. Most are small, some large, and a few have 96 MiB.
    fn size(&mut self) -> u64 {
        match self.below(10) {
            0..5 => self.below(MIB),
            5..8 => self.below(16 * MIB),
            8 => self.below(64 * MIB),
            _ => 64 * MIB + self.below(32 * MIB),
        }
    }
}

#[test]
fn an_empty_store_gets_its_share_and_then_nothing_moves() {
    let mut cluster = Cluster::with_empty_stores(300, 4);
    assert_eq!(cluster.settle(), 225, "the number of moves");
    assert_eq!(cluster.counts(|store| store.peer_count), [225; 4]);
    assert_eq!(cluster.counts(|store| store.leader_count), [75; 4]);
}

#[test]
fn a_store_that_drains_loses_everything_and_one_that_is_used_again_gets_its_share() {
    let mut cluster = Cluster::with_empty_stores(100, 4);
    cluster.settle();
    cluster.stores.get_mut(&StoreId(2)).unwrap().eligibility = Eligibility::Draining { is_live: true };
    cluster.settle();
    assert_eq!(cluster.counts(|store| store.peer_count), [100, 0, 100, 100]);
    assert_eq!(cluster.counts(|store| store.leader_count)[1], 0);
    cluster.stores.get_mut(&StoreId(2)).unwrap().eligibility = Eligibility::Open;
    cluster.settle();
    assert_eq!(cluster.counts(|store| store.peer_count), [75; 4]);
}

/// A store that has lost its disk returns under a new id.
#[test]
fn a_retired_store_is_replaced() {
    let mut cluster = Cluster::with_empty_stores(100, 4);
    let gone = cluster.stores.get_mut(&StoreId(3)).unwrap();
    gone.eligibility = Eligibility::Removed { is_live: false };
    cluster.settle();
    assert_eq!(cluster.counts(|store| store.peer_count), [100, 100, 0, 100]);
}

/// The moves that balance the numbers of peers also balance the bytes, as far as possible.
#[test]
fn an_empty_store_gets_its_share_of_bytes() {
    let mut draw = Draw(1);
    let mut cluster = Cluster::with_empty_stores(300, 4).with_sizes(|_| draw.size());
    let moved_count = cluster.settle();
    cluster.check_balance("a fourth store");
    assert!((225..250).contains(&moved_count), "{moved_count} voters for 225");
    let (sum, moved) = (cluster.sizes.values().sum::<u64>() * 3 / 4, cluster.moved.1);
    assert!(moved < sum * 5 / 4, "{moved} bytes for {sum}");
}

/// The stores differ only by bytes: every large region is on stores 1 to 3.
#[test]
fn bytes_are_balanced_where_numbers_are_balanced() {
    let mut cluster = Cluster::with_empty_stores(200, 6).with_sizes(|at| if at < 100 { 64 * MIB } else { 0 });
    for region in &mut cluster.regions[100..] {
        *region = super::region(&format!("{}: 4 5 6", region.id));
        cluster.leaders.insert(region.id, StoreId(4));
    }
    let moved_count = cluster.settle();
    cluster.check_balance("six stores");
    assert!(
        (270..=300).contains(&moved_count),
        "{moved_count}: half of the large regions change places with small ones"
    );
}

/// The stores differ although no region is much larger than another one.
#[test]
fn regions_that_differ_little_balance_much() {
    let mut cluster =
        Cluster::with_empty_stores(200, 6).with_sizes(|at| if at < 100 { 12 * MIB } else { 9 * MIB });
    for region in &mut cluster.regions[100..] {
        *region = super::region(&format!("{}: 4 5 6", region.id));
        cluster.leaders.insert(region.id, StoreId(4));
    }
    cluster.settle();
    cluster.check_balance("six stores");
}

/// A cluster of random sizes comes to rest with balanced stores, after any of them has come, drained, died or returned.
#[test]
fn whatever_happens_the_cluster_comes_to_rest() {
    for seed in 0..40 {
        let mut draw = Draw(seed * 1_000);
        let store_count = 4 + draw.below(5);
        let region_count = 40 + draw.below(200);
        let mut cluster = Cluster::with_empty_stores(region_count, store_count);
        let (mut draining, mut full) = (None, BTreeSet::new());
        for round in 0..6 {
            match draw.below(5) {
                0 => cluster.sizes = cluster.regions.iter().map(|region| (region.id, draw.size())).collect(),
                1 => cluster.sizes.values_mut().for_each(|size| *size = *size * (75 + draw.below(50)) / 100),
                2 => {
                    let id = StoreId(cluster.stores.len() as u64 + 1);
                    let live = StoreSummary::default();
                    cluster.stores.insert(id, live);
                }
                3 => draining = Some(StoreId(1 + draw.below(cluster.stores.len() as u64))),
                _ => {
                    let id = StoreId(1 + draw.below(cluster.stores.len() as u64));
                    if !full.remove(&id) {
                        full.insert(id);
                    }
                }
            }
            for (id, store) in &mut cluster.stores {
                store.eligibility = match () {
                    () if draining == Some(*id) => Eligibility::Draining { is_live: true },
                    () if full.contains(id) => Eligibility::Full,
                    () => Eligibility::Open,
                };
            }
            cluster.settle();
            if full.is_empty() {
                cluster.check_balance(&format!("seed {seed}, round {round}"));
            }
        }
    }
}

/// Clients write, so sizes change by a few per cent at every look. Balanced stores keep their peers.
#[test]
fn sizes_that_drift_move_nothing() {
    for seed in 0..20 {
        let mut draw = Draw(seed * 1_000);
        let mut cluster = Cluster::with_empty_stores(200, 5).with_sizes(|_| draw.size());
        cluster.settle();
        let settled = cluster.sizes.clone();
        let moved_count = cluster.moved.0;
        for look in 0..200 {
            for (id, size) in &mut cluster.sizes {
                let step = (settled[id] / 8).max(MIB);
                *size = (settled[id] + draw.below(2 * step)).saturating_sub(step);
            }
            cluster.step(look);
        }
        let moved_count = cluster.moved.0 - moved_count;
        assert!(moved_count <= 4, "seed {seed}: {moved_count} voters");
    }
}

/// Without the sizes of all regions, or if all are zero, the scheduler balances numbers and exchanges no regions.
#[test]
fn sizes_that_are_not_known_move_nothing() {
    for known_count in [0, 100, 180] {
        let mut draw = Draw(known_count);
        let mut cluster = Cluster::with_empty_stores(200, 4).with_sizes(|_| draw.size());
        cluster.sizes.retain(|id, _| id.0 - 10 < known_count);
        assert_eq!(cluster.settle(), 150, "{known_count} known");
    }
    let mut cluster = Cluster::with_empty_stores(200, 4).with_sizes(|_| 0);
    assert_eq!(cluster.settle(), 150);
}

#[test]
fn disks_of_unequal_size_fill_evenly() {
    for seed in 0..10 {
        let mut draw = Draw(seed * 1_000);
        let mut cluster = Cluster::with_empty_stores(600, 8).with_sizes(|_| draw.size());
        let sizes = [1, 1, 1, 1, 2, 2, 4, 4].map(|size: u64| size << 40);
        cluster.stores.values_mut().zip(sizes).for_each(|(store, size)| store.disk = Disk::new(size, size));
        cluster.settle();
        assert_eq!(
            cluster.counts(|store| store.peer_count / 10),
            [11, 11, 11, 11, 22, 22, 45, 45],
            "seed {seed}"
        );
        let levels =
            || cluster.stores.values().zip(sizes).map(|(store, size)| store.size_bytes / (size >> 40));
        assert!(
            levels().max().unwrap() * 100 < levels().min().unwrap() * 125,
            "seed {seed}: {:?}",
            Vec::from_iter(levels())
        );
    }
}

/// No kind of balancing undoes the moves by load, so they end.
#[test]
fn under_steady_load_the_stores_are_relieved_and_the_cluster_comes_to_rest() {
    for seed in 0..60 {
        let mut draw = Draw(seed * 1_000);
        let mut cluster =
            Cluster::with_empty_stores(60 + draw.below(100), 4 + draw.below(6)).with_sizes(|_| draw.size());
        cluster.settle();
        let is_small = seed % 2 == 0;
        let hot = cluster.regions.iter().filter(|region| region.find_peer_on(StoreId(1)).is_some());
        for region in hot.take(if is_small { 40 } else { 6 }) {
            let [read_rate, write_rate] = [(); 2].map(|()| draw.below(if is_small { 500 } else { 20_000 }));
            cluster
                .busy
                .insert(region.id, Busy { read_rate, write_rate, lasted: Duration::MAX, ..Busy::default() });
        }
        cluster.settle();
        let loads: Vec<_> = cluster.stores.values().map(|store| store.load).collect();
        let mean = loads.iter().sum::<u64>() / loads.len() as u64;
        assert!(!is_small || loads.iter().all(|load| load * 10 <= mean * 13), "seed {seed}: {loads:?}");
    }
}
