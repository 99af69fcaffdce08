//! The real placement leader with many simulated stores, through growth, the loss of a zone and a moving hot spot.
//!
//! Stores report every second. A region reaches its goal in the second after it gets it. `make scale` runs 100 stores with
//! 200,000 regions, and prints the figures.
#![allow(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "the time of a round is printed, and decides nothing"
)]

use std::{collections::BTreeSet, mem::take};

use types::{Digest, Index, StoreState};

use super::*;
use crate::core::{
    api::{
        protocol::{BusyRegion, Order, Spread, Traffic},
        request::ChangeSettings,
    },
    limits::REPORT_REGIONS_MAX,
    state::rows::Row,
};

/// Longer than the scheduler waits before it moves a replica for load or for bytes.
const QUIET_SECONDS: u64 = 90;

const ZONE_COUNT: u64 = 5;

/// The width of a region's range at first. Keys are numbers.
const WIDTH: u64 = 1 << 10;

struct Fleet {
    bench: Bench,
    group: Group,
    stores: BTreeMap<StoreId, Store>,
    regions: BTreeMap<RegionId, Led>,
    /// The regions by their first keys.
    starts: BTreeMap<u64, RegionId>,
    /// The keys that clients use, with the requests a second to each.
    hot: (std::ops::Range<u64>, u64),
    second: u64,
    /// The last second in which anything has changed, and in which a peer has moved.
    changed_at: u64,
    moved_at: u64,
    moved_bytes: u64,
    /// The times of the rounds in which the scheduler has looked.
    looks: Vec<Duration>,
}

#[derive(Default)]
struct Store {
    record: StoreRecord,
    report_count: u64,
    is_silent: bool,
    /// The regions that it leads, and has not reported as they are.
    changed: BTreeSet<RegionId>,
    digests: Vec<Digest>,
}

struct Led {
    region: Region,
    leader: StoreId,
    term: Term,
    size_bytes: u64,
}

fn key(number: u64) -> Bytes {
    if number == 0 { Bytes::new() } else { Bytes::copy_from_slice(&number.to_be_bytes()) }
}

fn number(key: &[u8]) -> u64 {
    key.try_into().map_or(0, u64::from_be_bytes)
}

fn draw(seed: u64, end: u64) -> u64 {
    let mixed = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15);
    ((mixed ^ mixed >> 29).wrapping_mul(0xbf58_476d_1ce4_e5b9) >> 32) % end
}

impl Fleet {
    /// Returns a cluster at rest. Its regions have from 32 to 96 MiB, and lie in three zones each.
    fn new(store_count: u64, region_count: u64) -> Fleet {
        let (bench, group) = begun();
        let (stores, regions, starts) = Default::default();
        let (second, changed_at, moved_at, moved_bytes, looks) = Default::default();
        let mut fleet = Fleet {
            bench,
            group,
            stores,
            regions,
            starts,
            hot: (0..0, 0),
            second,
            changed_at,
            moved_at,
            moved_bytes,
            looks,
        };
        let replace_after = Some(Duration::from_secs(60));
        fleet
            .bench
            .call(&mut fleet.group, ChangeSettings { replace_after, ..ChangeSettings::default() })
            .unwrap();
        let mut rows = vec![Row::Region(RegionId::FIRST, None), Row::NextId(1 << 32)];
        rows.extend((0..store_count).map(|at| Row::Store(fleet.add_store(FIRST_STORE + at).clone())));
        let peers = (0..ZONE_COUNT).map(|at| voter(2_000 + at, FIRST_STORE + at)).collect();
        fleet.put(
            Region { peers, epoch: Epoch { conf_version: 9, version: 1 }, ..first(1) },
            StoreId(FIRST_STORE),
            0,
        );
        for at in 0..region_count {
            let (id, per_zone) = (10_000 + 4 * at, store_count / ZONE_COUNT);
            let row =
                |replica: u64| (at / ZONE_COUNT + draw(at / store_count * 3 + replica, per_zone)) % per_zone;
            let mut peers: Vec<_> = (0..3)
                .map(|replica| {
                    voter(
                        id + 1 + replica,
                        FIRST_STORE + row(replica) * ZONE_COUNT + (at + replica) % ZONE_COUNT,
                    )
                })
                .collect();
            let (leader, end) = (peers[0].store_id, (at + 1) % region_count * WIDTH);
            peers.sort_unstable();
            let region = Region { range: KeyRange::new(key(at * WIDTH), key(end)), peers, ..first(id) };
            rows.push(Row::Region(region.id, Some(region.clone())));
            fleet.put(region, leader, (32 + draw(at, 64)) << 20);
        }
        for (key, value) in rows.iter().map(Row::encode) {
            drop(
                value
                    .map(|value| fleet.group.rows.insert(key.clone(), value))
                    .unwrap_or_else(|| fleet.group.rows.remove(&key)),
            );
        }
        fleet.bench = Bench::new(FIRST_STORE);
        fleet.group.term = fleet.group.term.next();
        fleet.bench.placement_leader.on_leader(
            fleet.bench.now,
            Some(StoreId(FIRST_STORE)),
            Some(fleet.group.term),
        );
        fleet.settle();
        fleet.come_to_rest("start", QUIET_SECONDS);
        fleet
    }

    fn add_store(&mut self, id: u64) -> &StoreRecord {
        let labels = vec![("zone".to_owned(), format!("zone-{}", self.stores.len() as u64 % ZONE_COUNT))];
        let record =
            StoreRecord { labels: labels.into_iter().collect(), state: StoreState::Up, ..record(id) };
        &self.stores.entry(record.id).or_insert_with(|| Store { record, ..Store::default() }).record
    }

    fn put(&mut self, region: Region, leader: StoreId, size_bytes: u64) {
        let (id, term) = (region.id, Term(10 + self.second));
        self.starts.extend((id != RegionId::PLACEMENT).then(|| (number(&region.range.start_key), id)));
        self.stores.get_mut(&leader).unwrap().changed.insert(id);
        self.regions.insert(id, Led { region, leader, term, size_bytes });
        self.changed_at = self.second;
    }

    fn settle(&mut self) {
        loop {
            let is_look = matches!(&self.bench.placement_leader.phase, Phase::Serving(it) if it.timers.is_schedule_due(self.bench.now));
            let began = std::time::Instant::now();
            let effects = self.bench.placement_leader.end_round(self.bench.now);
            self.looks.extend(is_look.then(|| began.elapsed()));
            if effects.is_empty() {
                return self.bench.answers.clear();
            }
            effects.into_iter().for_each(|effect| self.bench.carry_out(effect, &mut self.group));
        }
    }

    /// Returns each hot region with its hot keys.
    fn hot_regions(&self) -> impl Iterator<Item = (&Led, std::ops::Range<u64>)> {
        let std::ops::Range { start, end } = self.hot.0;
        self.starts.range(start..end).map(move |(first, id)| {
            (&self.regions[id], *first..number(&self.regions[id].region.range.end_key).min(end))
        })
    }

    fn report(&mut self, id: StoreId) {
        let busy = self.hot_regions().filter(|(led, _)| led.leader == id).map(|(led, keys)| {
            let (rate, spread) =
                ((keys.end - keys.start) * self.hot.1, Spread::Middle(key(keys.start.midpoint(keys.end))));
            BusyRegion { region_id: led.region.id, read_rate: rate / 2, write_rate: rate / 2, spread }
        });
        let traffic =
            self.second.is_multiple_of(2).then(|| Traffic { regions: busy.collect(), other_rate: 2_000 });
        let region_split_bytes = self.split_bytes();
        let store = self.stores.get_mut(&id).unwrap();
        let changed = std::iter::from_fn(|| store.changed.pop_first())
            .take(REPORT_REGIONS_MAX)
            .map(|id| &self.regions[&id]);
        let leads = changed.filter(|led| led.leader == id).map(|led| LeaderReport {
            region: led.region.clone(),
            leader: led.region.find_peer_on(id).unwrap(),
            term: led.term,
            down_peers: Vec::new(),
            pending_peers: Vec::new(),
            size: RegionSize { size_bytes: led.size_bytes, key_count: 0 },
        });
        let (leads, follows) = (leads.collect(), store.report_count);
        store.report_count += 1;
        let split_growth =
            RegionSize { size_bytes: region_split_bytes - RegionSize::AUTO_MIN.size_bytes, key_count: 0 };
        let load = StoreLoad {
            capacity_bytes: 1 << 41,
            available_bytes: 1 << 40,
            region_split_bytes,
            split_growth,
            ..StoreLoad::default()
        };
        let (record, has_more) = (store.record.clone(), !store.changed.is_empty());
        let report = StoreReport {
            record,
            number: follows + 1,
            follows,
            is_full: follows == 0,
            has_more,
            load,
            leads,
            traffic,
            digests: take(&mut store.digests),
            ..StoreReport::default()
        };
        self.bench.send(id.0, Request::Report(Box::new(report)));
    }

    fn reach(&mut self, RegionGoal { region_id, epoch, goal, .. }: RegionGoal) {
        assert_eq!(goal.absorbs(), None, "no regions are small enough to merge");
        let Led { region, leader, size_bytes, .. } = &self.regions[&region_id];
        let (mut region, size_bytes, led_by) =
            (region.clone(), *size_bytes, goal.leader().unwrap_or(*leader));
        if region.epoch != epoch || (goal.has_peers_of(&region) && led_by == *leader) {
            return;
        }
        if !goal.has_peers_of(&region) {
            self.moved_bytes += size_bytes
                * goal.peers().iter().filter(|peer| region.find_peer(peer.id).is_none()).count() as u64;
            (region.peers, region.epoch.conf_version, self.moved_at) =
                (goal.peers().to_vec(), epoch.conf_version + 3, self.second);
        }
        let leader = self.elect(&region, led_by);
        self.put(region, leader, size_bytes);
    }

    fn elect(&self, region: &Region, first: StoreId) -> StoreId {
        let live = region.peers.iter().map(|peer| peer.store_id).filter(|id| !self.stores[id].is_silent);
        live.min_by_key(|id| (*id != first, draw(region.id.0 * 1_000 + id.0, 1 << 20))).unwrap()
    }

    fn split(&mut self, region_id: RegionId, epoch: Epoch, key: Bytes) {
        let Led { region, leader, size_bytes, .. } = &self.regions[&region_id];
        if region.epoch != epoch || !region.range.contains_key(&key) || region.range.start_key == key {
            return;
        }
        let (mut left, leader, size_bytes) = (region.clone(), *leader, size_bytes / 2);
        left.epoch.version += 1;
        let id = 10_000 + 4 * self.regions.len() as u64;
        let peers = (1..).zip(&left.peers).map(|(at, peer)| voter(id + at, peer.store_id.0)).collect();
        let range = KeyRange::new(key.clone(), std::mem::replace(&mut left.range.end_key, key));
        self.put(Region { id: RegionId(id), range, epoch: left.epoch, peers }, leader, size_bytes);
        self.put(left, leader, size_bytes);
    }

    fn hash(&mut self, region_id: RegionId, began: WallTime) {
        for PeerIdentity { id: peer_id, store_id, .. } in self.regions[&region_id].region.peers.clone() {
            let (index, own_since) = (Index(9), Digest::ALWAYS);
            let digest = Digest { region_id, peer_id, began, index, hash: 0, own_since, copied_from: None };
            self.stores.get_mut(&store_id).unwrap().digests.push(digest);
        }
    }

    fn settings(&mut self) -> &mut ClusterSettings {
        let Phase::Serving(serving) = &mut self.bench.placement_leader.phase else {
            panic!("it has no rows")
        };
        &mut serving.cluster.settings
    }

    fn split_bytes(&mut self) -> u64 {
        self.settings().auto_region_bytes.max(RegionSize::AUTO_MIN.size_bytes)
    }

    /// Scales the data of every region, and splits those above the limit. Returns the number of splits.
    fn resize(&mut self, percent: u64) -> usize {
        let (limit, count) = (self.split_bytes(), self.regions.len());
        for id in Vec::from_iter(self.starts.values().copied()) {
            let Led { region, leader, size_bytes, .. } = self.regions.remove(&id).unwrap();
            let (start, end, epoch) =
                (number(&region.range.start_key), number(&region.range.end_key), region.epoch);
            self.put(region, leader, size_bytes * percent / 100);
            if self.regions[&id].size_bytes > limit {
                self.split(id, epoch, key(start.midpoint(if end == 0 { start + WIDTH } else { end })));
            }
        }
        (0..5).for_each(|_| self.pass_second());
        self.regions.len() - count
    }

    fn join(&mut self, count: u64) {
        for at in 0..count {
            let record =
                StoreRecord { address: format!("new-{at}:1"), registration_nonce: 1 + at, ..record(0) };
            let id = self.bench.call(&mut self.group, RegisterStore { record }).unwrap().store_id;
            self.add_store(id.0);
        }
    }

    fn pass_second(&mut self) {
        self.second += 1;
        self.bench.now.monotonic += Duration::from_secs(1);
        self.bench.now.wall.0 += 1_000;
        take(&mut self.bench.goals).into_iter().for_each(|(_, goal)| self.reach(goal));
        for order in take(&mut self.bench.pushes).into_iter().flat_map(|(_, push)| push.orders) {
            match order {
                Order::Split(region_id, epoch, key) => self.split(region_id, epoch, key),
                Order::Digest(region_id, command) => self.hash(region_id, command.began),
                Order::Dispute(_) | Order::Quarantine(..) => panic!("{order:?}"),
            }
        }
        let live: Vec<_> =
            self.stores.iter().filter(|(_, store)| !store.is_silent).map(|(id, _)| *id).collect();
        live.into_iter().for_each(|id| self.report(id));
        self.settle();
    }

    /// Runs until nothing has changed for some seconds, and prints the figures. Returns the bytes that were copied.
    fn come_to_rest(&mut self, what: &str, quiet_seconds: u64) -> u64 {
        let began = self.second;
        (self.changed_at, self.moved_at) = (began, began);
        while self.second < self.changed_at + quiet_seconds {
            self.pass_second();
            assert!(self.second < began + 50_000, "{what}: the cluster does not come to rest");
        }
        self.bench.placement_leader.check_invariants();
        let mut looks = take(&mut self.looks);
        looks.sort_unstable();
        let [median, p99] = [50, 99].map(|percent| looks[looks.len() * percent / 100]);
        let (moved, rest) = (self.moved_at - began, self.changed_at - began);
        println!(
            "{what}: {} GiB copied in {moved} s, at rest after {rest} s; a look takes {median:.1?}, p99 {p99:.1?}",
            self.moved_bytes >> 30
        );
        take(&mut self.moved_bytes)
    }

    fn sum_by_store(&self, parts: impl Iterator<Item = (StoreId, u64)>, first: u64) -> Vec<u64> {
        let live = self.stores.iter().filter(|(_, store)| !store.is_silent);
        let mut sums: BTreeMap<_, _> = live.map(|(id, _)| (*id, first)).collect();
        parts.for_each(|(id, part)| *sums.get_mut(&id).expect("no replica is on a lost store") += part);
        sums.into_values().collect()
    }

    /// Checks that every region lies in three zones, and returns the bytes of each live store.
    fn bytes_by_store(&self) -> Vec<u64> {
        for Led { region, .. } in self.regions.values() {
            let zones: BTreeSet<_> =
                region.peers.iter().map(|peer| self.stores[&peer.store_id].record.location()[0]).collect();
            assert!(zones.len() >= 3, "{region:?}");
        }
        let replicas = self
            .regions
            .values()
            .flat_map(|led| led.region.peers.iter().map(|peer| (peer.store_id, led.size_bytes)));
        self.sum_by_store(replicas, 0)
    }

    fn load_by_store(&self) -> Vec<u64> {
        let replicas = self.hot_regions().flat_map(|(led, keys)| {
            let rate = (keys.end - keys.start) * self.hot.1;
            led.region
                .peers
                .iter()
                .map(move |peer| (peer.store_id, if peer.store_id == led.leader { rate } else { rate / 4 }))
        });
        self.sum_by_store(replicas, 2_000)
    }
}

/// Returns the largest number in per cent of the mean.
fn peak_percent(numbers: &[u64]) -> u64 {
    numbers.iter().max().unwrap() * 100 * numbers.len() as u64 / numbers.iter().sum::<u64>()
}

#[test]
fn a_large_cluster_grows_loses_a_zone_and_follows_a_hot_spot() {
    let is_large = std::env::var_os("SCALE").is_some();
    let (store_count, region_count) = if is_large { (100, 200_000) } else { (20, 2_000) };
    let mut fleet = Fleet::new(store_count, region_count);

    let new_count = store_count / 10;
    fleet.join(new_count);
    let needed_bytes = fleet.bytes_by_store().iter().sum::<u64>() * new_count / (store_count + new_count);
    let percent = fleet.come_to_rest("a tenth more stores", QUIET_SECONDS) * 100 / needed_bytes;
    println!("  {percent} % of the necessary bytes");
    assert!(
        percent <= 120 && peak_percent(&fleet.bytes_by_store()) <= 110,
        "{percent} %: {:?}",
        fleet.bytes_by_store()
    );

    fleet.stores.values_mut().for_each(|store| store.is_silent = store.record.location()[0] == "zone-4");
    let orphans = fleet.regions.values().filter(|led| fleet.stores[&led.leader].is_silent);
    for (region, leader, size_bytes) in
        orphans.map(|led| (led.region.clone(), led.leader, led.size_bytes)).collect::<Vec<_>>()
    {
        fleet.put(region.clone(), fleet.elect(&region, leader), size_bytes);
    }
    fleet.come_to_rest("the loss of a zone", 180);
    assert!(peak_percent(&fleet.bytes_by_store()) <= 110, "{:?}", fleet.bytes_by_store());

    for place in 1..4 {
        let start = region_count / 4 * place * WIDTH;
        fleet.hot = (start..start + WIDTH, store_count);
        let (before, count) = (peak_percent(&fleet.load_by_store()), fleet.regions.len());
        fleet.come_to_rest("a hot region", QUIET_SECONDS);
        let after = peak_percent(&fleet.load_by_store());
        println!(
            "  from {before} % of the mean load to {after} %, with {} splits",
            fleet.regions.len() - count
        );
        assert!(before > 500 && after <= 130, "{:?}", fleet.load_by_store());
    }
}

#[test]
fn the_region_size_follows_the_data_and_its_changes_split_nothing() {
    let store_count = if std::env::var_os("SCALE").is_some() { 100 } else { 5 };
    let mut fleet = Fleet::new(store_count, 20 * store_count);
    fleet.settings().merge_after = Duration::from_secs(10);
    let mut sizes = Vec::new();
    while fleet.bytes_by_store().iter().sum::<u64>() / store_count < 1_000_000_000_000 {
        fleet.resize(105);
        sizes.push(fleet.split_bytes() >> 20);
    }
    sizes.dedup();
    assert_eq!(sizes, [96, 128, 256, 512, 1_024, 2_048, 3_072]);
    let count = 3 * fleet.starts.len() as u64 / store_count;
    println!("a store with 1 TB has {count} regions");
    assert!((400..600).contains(&count), "{count}");

    fleet.join(store_count / 5);
    fleet.come_to_rest("a fifth more stores", QUIET_SECONDS);
    assert_eq!((fleet.split_bytes() >> 20, fleet.resize(100)), (3_072, 0));

    fleet.resize(5);
    fleet.come_to_rest("the deletion of 95 % of the data", QUIET_SECONDS);
    // The largest regions have about 150 MiB, and must be able to double.
    assert_eq!((fleet.split_bytes() >> 20, fleet.resize(100)), (512, 0));
}
