//! Plans on a cluster without faults, and whole divisions, by seed, on one that changes and fails.

use std::collections::BTreeSet;

use types::{PeerId, PeerIdentity, PeerRole, Random, RegionSize, StoreId};

use super::*;
use crate::core::{api::SplitAt, limits::SPLIT_KEYS_MAX};

fn region(id: u64, start_key: &Bytes, end_key: &Bytes, version: u64) -> Region {
    let peer =
        |store| PeerIdentity { id: PeerId(10 * id + store), store_id: StoreId(store), role: PeerRole::Voter };
    Region {
        id: RegionId(id),
        range: KeyRange { start_key: start_key.clone(), end_key: end_key.clone() },
        epoch: Epoch { conf_version: 1, version },
        peers: (1..=3).map(peer).collect(),
    }
}

fn route(region: Region) -> RegionRoute {
    RegionRoute {
        soundness: types::Soundness::default(),
        pins: Vec::new(),
        region,
        leader: None,
        stand_in: None,
        down_peers: Vec::new(),
        pending_peers: Vec::new(),
        size: RegionSize::default(),
    }
}

fn key(at: usize) -> Bytes {
    Bytes::from(format!("k{at:05}"))
}

fn keys_of(request: &SplitRequest) -> &[Bytes] {
    let SplitAt::Keys(keys) = &request.at else { panic!("keys are named: {request:?}") };
    keys
}

/// A cluster that carries out each split.
struct Cluster {
    regions: BTreeMap<RegionId, Region>,
    next_id: u64,
    led: BTreeMap<StoreId, usize>,
}

impl Cluster {
    fn new(count: usize) -> Cluster {
        let none = Bytes::new();
        let bounds: Vec<Bytes> =
            (0..count).map(|at| if at == 0 { none.clone() } else { key(1_000 * at) }).collect();
        let ends = bounds.iter().skip(1).chain([&none]);
        let regions = bounds
            .iter()
            .zip(ends)
            .zip(2..)
            .map(|((start, end), id)| (RegionId(id), region(id, start, end, 1)));
        Cluster { regions: regions.collect(), next_id: 1_000, led: BTreeMap::new() }
    }

    fn split(&mut self, request: &SplitRequest) -> Vec<Region> {
        let keys = keys_of(request);
        assert!((1..=SPLIT_KEYS_MAX).contains(&keys.len()));
        let parent = self.regions[&request.region_id].clone();
        assert_eq!(request.epoch, Some(parent.epoch));
        let is_inside = |key: &Bytes| *key > parent.range.start_key && parent.range.contains_key(key);
        assert!(keys.iter().all(is_inside));
        let version = parent.epoch.version + keys.len() as u64;
        let starts = [&parent.range.start_key].into_iter().chain(keys);
        let ends = keys.iter().chain([&parent.range.end_key]);
        let mut parts = Vec::new();
        for (start, end) in starts.zip(ends) {
            let id = if parts.is_empty() { parent.id.0 } else { self.next_id };
            self.next_id += 1;
            parts.push(region(id, start, end, version));
        }
        if let Some(store) = request.first_leader {
            *self.led.entry(store).or_default() += keys.len();
        }
        self.regions.extend(parts.iter().map(|part| (part.id, part.clone())));
        parts
    }
}

#[test]
fn long_keys_are_divided_among_splits_that_a_store_takes() {
    let mut cluster = Cluster::new(1);
    let mut plan = Plan::new((0..300).map(|at| format!("{at:08000}").into()).collect());
    plan.learn(cluster.regions.values().cloned().map(route).collect());
    while let Some(request) = plan.requests().pop() {
        assert!(keys_of(&request).iter().map(Bytes::len).sum::<usize>() <= 512 << 10);
        plan.on_split(cluster.split(&request));
    }
    assert_eq!(cluster.regions.len(), 301);
}

#[test]
fn many_keys_become_regions_in_a_few_steps_with_leaders_on_every_store() {
    for (region_count, key_count, steps_max) in
        [(1, 1, 1), (1, 5, 1), (1, 31, 2), (1, 999, 2), (1, 9_999, 2), (1, 40_000, 3), (7, 3_000, 2)]
    {
        let mut cluster = Cluster::new(region_count);
        let keys: Vec<Bytes> = (1..=key_count).map(key).collect();
        let mut plan = Plan::new(keys.clone());
        plan.learn(cluster.regions.values().cloned().map(route).collect());
        let mut steps = 0;
        loop {
            let requests = plan.requests();
            if requests.is_empty() {
                break;
            }
            steps += 1;
            for request in requests {
                plan.on_split(cluster.split(&request));
            }
        }
        assert!(steps <= steps_max, "{key_count} keys took {steps} steps");
        assert_eq!((plan.finished_percent(), plan.span()), (100, None));
        let starts: BTreeSet<_> =
            cluster.regions.values().map(|region| region.range.start_key.clone()).collect();
        assert!(keys.iter().all(|key| starts.contains(key)));
        assert_eq!(plan.born().len(), cluster.regions.len() - region_count);
        if key_count > 30 {
            let counts: Vec<usize> = cluster.led.values().copied().collect();
            let (least, most) = (counts.iter().min().unwrap(), counts.iter().max().unwrap());
            assert!(counts.len() == 3 && most - least <= most / 3, "{key_count} keys: {counts:?}");
        }
    }
}

#[test]
fn what_begins_a_region_already_is_done() {
    let mut cluster = Cluster::new(3);
    let mut plan = Plan::new(vec![Bytes::new(), key(1_000), key(1_500), key(1_500)]);
    assert_eq!(plan.finished_percent(), 0);
    plan.learn(cluster.regions.values().cloned().map(route).collect());
    assert_eq!(plan.finished_percent(), 66);
    let requests = plan.requests();
    assert_eq!(requests.len(), 1);
    assert_eq!((requests[0].region_id, keys_of(&requests[0])), (RegionId(3), &[key(1_500)][..]));
    // The split was refused, because another caller has split the region meanwhile.
    let other = SplitRequest { at: SplitAt::Keys(vec![key(1_200)]), ..requests[0].clone() };
    let parts = cluster.split(&other);
    plan.learn(parts.into_iter().map(route).collect());
    let requests = plan.requests();
    assert_eq!((requests.len(), requests[0].region_id), (1, RegionId(1_001)));
    plan.on_split(cluster.split(&requests[0]));
    assert_eq!((plan.finished_percent(), plan.born().len()), (100, 1));
    assert_eq!(Plan::new(Vec::new()).finished_percent(), 100);
}

#[test]
fn a_store_that_does_not_answer_leads_nothing() {
    let mut plan = Plan::new((1..=30).map(key).collect());
    let whole = region(2, &Bytes::new(), &Bytes::new(), 1);
    let down_peers = vec![whole.peers[1].id];
    plan.learn(vec![RegionRoute { down_peers, ..route(whole.clone()) }]);
    let mut cluster = Cluster::new(1);
    loop {
        let requests = plan.requests();
        if requests.is_empty() {
            break;
        }
        for request in requests {
            assert_ne!(request.first_leader, Some(StoreId(2)));
            plan.on_split(cluster.split(&request));
        }
    }
    assert_eq!(cluster.led.keys().map(|id| id.0).collect::<Vec<_>>(), [1, 3]);
}

/// A cluster whose directory is behind, whose regions others split too, and whose answers are errors now and then.
struct Unsteady {
    cluster: Cluster,
    /// The regions as the directory has them.
    known: BTreeMap<RegionId, Region>,
    random: Random,
    /// The number of faults to come: errors, or splits by another caller.
    faults_left: usize,
}

impl Unsteady {
    fn split(&mut self, request: &SplitRequest) -> Result<Vec<Region>> {
        if self.faults_left > 0 && self.random.place(4) == 0 {
            self.faults_left -= 1;
            if self.random.place(2) == 0 {
                return Err(Error::Unavailable { reason: "an election".to_owned() });
            }
            let region = &self.cluster.regions[&request.region_id];
            let epoch = Some(region.epoch);
            let other = SplitRequest {
                epoch,
                at: SplitAt::Keys(vec![keys_of(request)[0].clone()]),
                ..request.clone()
            };
            if region.range.start_key < keys_of(&other)[0] && region.range.contains_key(&keys_of(&other)[0]) {
                self.cluster.split(&other);
            }
        }
        let current = self.cluster.regions[&request.region_id].epoch;
        if request.epoch != Some(current) {
            return Err(Error::EpochNotMatch { region_id: request.region_id, current });
        }
        Ok(self.cluster.split(request))
    }

    fn drive(&mut self, division: &mut Division) -> Result<Outcome> {
        let mut action = division.on(Event::Continue);
        for _ in 0..1_000 {
            action = match action {
                Action::Scan(range) => {
                    let overlapping = self.known.values().filter(|region| region.range.overlaps(&range));
                    let mut regions: Vec<Region> = overlapping.cloned().collect();
                    regions.sort_by(|left, right| left.range.start_key.cmp(&right.range.start_key));
                    regions.truncate(SCAN_REGIONS_MAX);
                    division.on(Event::Scanned(Ok(regions.into_iter().map(route).collect())))
                }
                Action::Split(requests) => {
                    let mut next = Action::None;
                    for request in requests {
                        assert_eq!(next, Action::None);
                        next = division.on(Event::Split(self.split(&request)));
                    }
                    next
                }
                Action::None => panic!("nothing runs"),
                Action::AwaitRegions(regions) => {
                    self.known = self.cluster.regions.clone();
                    assert!(regions.iter().all(|(id, epoch)| self.known[id].epoch.covers(*epoch)));
                    division.on(Event::Continue)
                }
                Action::Wait(_) => {
                    if self.random.place(2) == 0 {
                        self.known = self.cluster.regions.clone();
                    }
                    division.on(Event::Continue)
                }
                Action::Finish(result) => return result,
            };
        }
        panic!("the division does not end");
    }
}

#[test]
fn regions_begin_at_every_key_although_others_split_them_too() {
    for seed in 0..300 {
        let cluster = Cluster::new(5);
        let known = cluster.regions.clone();
        let mut unsteady = Unsteady { cluster, known, random: Random::new(seed), faults_left: 6 };
        let keys: Vec<Bytes> = (0..40).map(|_| key(1 + unsteady.random.place(4_999))).collect();
        // Each error costs a retry, and so does each round in which the directory is still behind.
        let mut division = Division::new(KeyMode::Raw, keys.clone(), 100).unwrap();
        let outcome = unsteady.drive(&mut division).unwrap();
        assert_eq!(outcome.finished_percent, 100, "seed {seed}");
        let starts: BTreeSet<_> =
            unsteady.cluster.regions.values().map(|region| region.range.start_key.clone()).collect();
        assert!(keys.iter().all(|key| starts.contains(key)), "seed {seed}");
        assert!(outcome.born.iter().all(|id| unsteady.cluster.regions.contains_key(id)));
    }
}

#[test]
fn a_division_ends_with_what_was_done_when_no_retry_is_left() {
    let busy = || Event::Split(Err(Error::Busy { reason: "splits".to_owned() }));
    let whole = || Event::Scanned(Ok(vec![route(region(2, &Bytes::new(), &Bytes::new(), 1))]));
    let mut division = Division::new(KeyMode::Raw, vec![key(1)], 2).unwrap();
    for _ in 0..2 {
        assert!(matches!(division.on(Event::Continue), Action::Scan(_)));
        assert!(matches!(division.on(whole()), Action::Split(_)));
        assert_eq!(division.on(busy()), Action::Wait(DIVISION_PAUSE));
    }
    assert!(matches!(division.on(Event::Continue), Action::Scan(_)));
    assert!(matches!(division.on(whole()), Action::Split(_)));
    assert!(matches!(division.on(busy()), Action::Finish(Err(Error::Busy { .. }))));
    assert_eq!(division.outcome(), Outcome { finished_percent: 0, born: vec![] });
}

/// The directory answers in pages, and the last region of a page may have no end.
#[test]
fn every_page_of_the_directory_is_read() {
    let keys = vec![key(1), key(90_000)];
    let regions = |range: std::ops::Range<usize>, end: Bytes| {
        let ends: Vec<Bytes> = (range.start + 1..range.end).map(key).chain([end]).collect();
        let regions = range.zip(ends).map(|(at, end)| route(region(at as u64 + 1, &key(at), &end, 1)));
        Event::Scanned(Ok(regions.collect()))
    };
    let mut division = Division::new(KeyMode::Raw, keys.clone(), 0).unwrap();
    assert!(matches!(division.on(Event::Continue), Action::Scan(_)));
    let next = division.on(regions(1..SCAN_REGIONS_MAX + 1, key(SCAN_REGIONS_MAX + 1)));
    let Action::Scan(rest) = next else { panic!("the last key is on the next page") };
    assert_eq!(rest.start_key, key(SCAN_REGIONS_MAX + 1));
    let mut division = Division::new(KeyMode::Raw, keys, 0).unwrap();
    assert!(matches!(division.on(Event::Continue), Action::Scan(_)));
    let next = division.on(regions(1..SCAN_REGIONS_MAX + 1, Bytes::new()));
    assert!(matches!(next, Action::Split(_)), "nothing lies behind a region without end: {next:?}");
}
