//! The stores and regions around a placement leader. They report and follow goals only when a script says so.

use std::mem::take;

use types::StoreStatus;

use super::{scrub::Disks, *};
use crate::core::api::need::has_live_majority;

pub(super) struct Cluster {
    pub(super) bench: Bench,
    pub(super) group: Group,
    pub(super) stores: BTreeMap<StoreId, Store>,
    /// The regions as their leaders know them, which may be ahead of the placement leader.
    pub(super) regions: BTreeMap<RegionId, Region>,
    pub(super) leaders: BTreeMap<RegionId, StoreId>,
    pub(super) silent: Vec<StoreId>,
    pub(super) unfit: Vec<StoreId>,
    pub(super) unreachable: BTreeMap<StoreId, Vec<StoreId>>,
    /// The free bytes of each disk that is not half empty. A disk has 100.
    pub(super) free_bytes: BTreeMap<StoreId, u64>,
    /// The size of every region.
    pub(super) size: RegionSize,
    /// Goals that leaders have received and not followed yet.
    pub(super) received: Vec<RegionGoal>,
    /// The peers that a region has had or was offered on a store, the oldest first.
    pub(super) peer_ids: BTreeMap<(RegionId, StoreId), Vec<PeerId>>,
    /// The operations that the script has shown, in that order.
    pub(super) operation_ids: Vec<u64>,
    pub(super) disks: Disks,
    /// The term in the next report. It rises, so that the last store to claim a region leads it.
    term: Term,
}

pub(super) struct Store {
    pub(super) name: String,
    pub(super) record: StoreRecord,
    /// The number of its reports to the present placement leader.
    report_count: u64,
}

impl Cluster {
    /// Returns a cluster as `init` makes it on store `a`.
    pub(super) fn bootstrapped() -> Cluster {
        Cluster::at_version(ClusterVersion::LATEST)
    }

    pub(super) fn at_version(version: ClusterVersion) -> Cluster {
        let (bench, group) = begun_at(version);
        let (a, ids) = (bench.store_id, [1, 2].map(RegionId));
        Cluster {
            bench,
            group,
            stores: [(a, Store { name: "a".to_owned(), record: record_at(version, a.0), report_count: 0 })]
                .into(),
            regions: ids.map(|id| (id, first(id.0))).into(),
            leaders: ids.map(|id| (id, a)).into(),
            silent: Vec::new(),
            unfit: Vec::new(),
            unreachable: BTreeMap::new(),
            free_bytes: BTreeMap::new(),
            size: RegionSize::default(),
            received: Vec::new(),
            peer_ids: ids.map(|id| ((id, a), vec![first(id.0).peers[0].id])).into(),
            operation_ids: Vec::new(),
            disks: Disks::default(),
            term: Term(5),
        }
    }

    pub(super) fn call<C: PlacementRequest + Into<LeaderCall>>(
        &mut self,
        call: C,
    ) -> Result<C::Answer, Error> {
        self.bench.call(&mut self.group, call)
    }

    pub(super) fn status(&mut self, store_id: StoreId) -> StoreStatus {
        self.call(GetStore { store_id }).unwrap().expect("the store has no row")
    }

    /// Returns the id of a store. A number stands for itself, so that a script can name an unknown store.
    pub(super) fn store_id(&self, name: &str) -> StoreId {
        let store = self.stores.values().find(|store| store.name == name);
        store.map_or_else(|| StoreId(name.parse().expect(name)), |store| store.record.id)
    }

    pub(super) fn store_ids(&self, names: &[&str]) -> Vec<StoreId> {
        names.iter().filter(|name| **name != "none").map(|name| self.store_id(name)).collect()
    }

    /// Registers a store. Stores such as `c` and `c2` have the same address.
    pub(super) fn register(&mut self, name: &str) -> Result<StoreId, Error> {
        let before = self.stores.values().find(|store| name.starts_with(&store.name));
        let address = before.map_or_else(|| format!("{name}:1"), |store| store.record.address.clone());
        self.register_at(name, address)
    }

    pub(super) fn register_at(&mut self, name: &str, address: String) -> Result<StoreId, Error> {
        let nonce = u64::from_str_radix(name, 36).unwrap();
        let id = self.bench.register(&mut self.group, &address, nonce)?;
        let record = StoreRecord { address, ..record_at(self.bench.first_version, id.0) };
        self.stores.entry(id).or_insert_with(|| Store { name: name.to_owned(), record, report_count: 0 });
        Ok(id)
    }

    /// Replaces the placement leader by one that knows only the rows.
    pub(super) fn replace_placement_leader(&mut self) {
        self.bench = Bench { now: self.bench.now, ..Bench::at_version(self.bench.first_version, 1_000) };
        self.bench.lead(&mut self.group);
        self.received.clear();
        self.stores.values_mut().for_each(|store| store.report_count = 0);
    }

    /// Makes exactly these stores silent. Only regions with a live majority have a leader that reports.
    pub(super) fn silence(&mut self, silent: Vec<StoreId>) {
        self.leaders = self.regions.values().map(|region| (region.id, elect(region, &silent))).collect();
        self.silent = silent;
        self.report_all();
    }

    pub(super) fn report_all(&mut self) {
        let live: Vec<_> = self.stores.keys().copied().filter(|id| !self.silent.contains(id)).collect();
        for store_id in live {
            self.send(store_id, self.report_of(store_id));
        }
    }

    /// Returns a report of all regions that a store leads.
    pub(super) fn report_of(&self, store_id: StoreId) -> StoreReport {
        let led = self.regions.values().filter(|region| self.leaders[&region.id] == store_id);
        let leads = led.map(|region| LeaderReport {
            region: region.clone(),
            leader: region.find_peer_on(store_id).unwrap(),
            term: self.term,
            down_peers: Vec::new(),
            pending_peers: Vec::new(),
            size: self.size,
        });
        let is_full = self.stores[&store_id].report_count == 0;
        let unreachable = self.unreachable.get(&store_id).cloned().unwrap_or_default();
        StoreReport { is_full, unreachable, leads: leads.collect(), ..StoreReport::default() }
    }

    pub(super) fn restart(&mut self, store_id: StoreId) {
        let store = self.stores.get_mut(&store_id).unwrap();
        (store.record.incarnation.0, store.report_count) = (store.record.incarnation.0 + 1, 0);
    }

    /// Sends a report with the store's record, number and load. Returns the id of the request.
    pub(super) fn send(&mut self, store_id: StoreId, report: StoreReport) -> u64 {
        self.term = self.term.next();
        let store = self.stores.get_mut(&store_id).unwrap();
        let follows = store.report_count;
        store.report_count += 1;
        let load = StoreLoad {
            capacity_bytes: 100,
            available_bytes: self.free_bytes.get(&store_id).copied().unwrap_or(50),
            region_split_keys: 1_000,
            is_unfit: self.unfit.contains(&store_id),
            ..StoreLoad::default()
        };
        let report =
            StoreReport { record: store.record.clone(), number: follows + 1, follows, load, ..report };
        let report = self.disks.add_findings(report, &self.regions);
        let id = self.bench.send(store_id.0, Request::Report(Box::new(report)));
        self.bench.settle(&mut self.group);
        id
    }

    /// Delivers the goals that the placement leader has sent, and returns them with their receivers.
    pub(super) fn receive_goals(&mut self) -> Vec<(StoreId, RegionGoal)> {
        let goals = take(&mut self.bench.goals);
        for (_, goal) in &goals {
            goal.goal.peers().iter().for_each(|peer| self.note_peer(goal.region_id, *peer));
            self.received.push(goal.clone());
        }
        goals
    }

    /// Brings regions to the goals that they have by now, as their leaders would. Returns the number of goals reached.
    pub(super) fn obey(&mut self) -> usize {
        self.receive_goals();
        let mut reached: Vec<RegionGoal> = Vec::new();
        for next in take(&mut self.received) {
            let is_current = |id, epoch| self.regions.get(&id).is_some_and(|region| region.epoch == epoch);
            if !is_current(next.region_id, next.epoch)
                || next.goal.absorbs().is_some_and(|(id, epoch)| !is_current(id, epoch))
                || reached.contains(&next)
            {
                continue;
            }
            let source = next.goal.absorbs().and_then(|(id, _)| self.regions.remove(&id));
            let region = self.regions.get_mut(&next.region_id).unwrap();
            if let Some(source) = source {
                region.range.end_key = source.range.end_key;
                region.epoch.version = region.epoch.version.max(source.epoch.version) + 1;
            }
            if !next.goal.has_peers_of(region) {
                region.peers = next.goal.peers().to_vec();
                region.epoch.conf_version += 3;
            }
            let staying = region.find_peer_on(self.leaders[&region.id]).map(|peer| peer.store_id);
            let leader = next.goal.leader().or(staying).unwrap_or_else(|| elect(region, &self.silent));
            self.leaders.insert(region.id, leader);
            reached.push(next);
            self.report_all();
        }
        reached.len()
    }

    /// Follows goals until the placement leader sends no more. Returns the number of goals reached.
    pub(super) fn obey_all(&mut self) -> usize {
        let mut count = self.obey();
        // For a while after an operation has failed, each report is answered with the goal to stay as it is.
        let is_stop = |regions: &BTreeMap<RegionId, Region>, goal: &RegionGoal| {
            regions.get(&goal.region_id).is_some_and(|it| *goal == RegionGoal::stop(it, goal.operation_id))
        };
        while !self.bench.goals.iter().all(|(_, goal)| is_stop(&self.regions, goal)) {
            count += self.obey();
            assert!(count < 1_000, "the regions do not come to rest");
        }
        count
    }

    /// Changes a region's peers at its leader. A store gets the last peer that it has had or was offered, if there is one.
    pub(super) fn set_peers(&mut self, region_id: RegionId, words: &[&str]) {
        let mut peers = Vec::new();
        for word in words {
            let store_id = self.store_id(word.trim_end_matches("(learner)").trim_end_matches('*'));
            let role = if word.ends_with("(learner)") { PeerRole::Learner } else { PeerRole::Voter };
            peers.push(PeerIdentity { id: self.peer_id(region_id, store_id), store_id, role });
            if word.ends_with('*') {
                self.leaders.insert(region_id, store_id);
            }
        }
        peers.sort_unstable();
        let region = self.regions.get_mut(&region_id).unwrap();
        region.peers = peers;
        region.epoch.conf_version += 1;
    }

    /// Splits the last region at its leader. The new regions get the next ids, and the same stores.
    pub(super) fn split(&mut self, region_id: RegionId, count: u64) {
        let (last_id, whole) = self.regions.pop_last().unwrap();
        assert_eq!(region_id, last_id, "only the last region has free ids and keys behind it");
        let epoch = Epoch { version: whole.epoch.version + count - 1, ..whole.epoch };
        let end = region_id.0 + count;
        let bound = |id: u64| if id == 2 || id == end { String::new() } else { format!("z{id:03}") };
        for id in (region_id.0..end).map(RegionId) {
            let copy = |peer: &PeerIdentity| PeerIdentity { id: self.peer_id(id, peer.store_id), ..*peer };
            let peers = whole.peers.iter().map(copy).collect();
            let range = KeyRange::new(bound(id.0), bound(id.0 + 1));
            self.regions.insert(id, Region { id, range, epoch, peers });
            self.leaders.insert(id, self.leaders[&region_id]);
        }
    }

    /// Returns the id of a region's last peer on a store, or a new one below those that the placement leader gives out.
    pub(super) fn peer_id(&mut self, region_id: RegionId, store_id: StoreId) -> PeerId {
        let new = PeerId(self.peer_ids.len() as u64);
        *self.peer_ids.entry((region_id, store_id)).or_insert_with(|| vec![new]).last().unwrap()
    }

    fn note_peer(&mut self, region_id: RegionId, peer: PeerIdentity) {
        let place = (region_id, peer.store_id);
        match self.peer_ids.iter().find(|(_, ids)| ids.contains(&peer.id)) {
            Some((known, _)) => assert_eq!(*known, place, "two peers have the same id"),
            None => self.peer_ids.entry(place).or_default().push(peer.id),
        }
    }
}

/// Returns a region's first live store. Without a majority it returns a silent one, so that no leader reports the region.
fn elect(region: &Region, silent: &[StoreId]) -> StoreId {
    let is_live = |id| !silent.contains(&id);
    let has_majority = has_live_majority(region, is_live);
    region.peers.iter().map(|peer| peer.store_id).filter(|id| is_live(*id) == has_majority).min().unwrap()
}
