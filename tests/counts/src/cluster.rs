//! Three stores on RocksDB, whose actors run in a fixed order.

use std::{
    collections::BTreeMap,
    path::Path,
    sync::{Arc, atomic::Ordering, mpsc},
};

use actor::{ActorId, Clock, Runnable};
use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use engine_rocks::{Options, RocksKv, RocksLog};
use store::{AdminAction, AdminRequest, Config, Ports, RegionStatus, Responder, Store, bootstrap};
use types::{
    ClusterId, ClusterVersion, Goal, PeerIdentity, PeerRole, Region, RegionId, Split, SplitChild, StoreId,
};

use crate::{
    ports::{Lanes, World},
    stage::{Stage, Stages},
};

pub(crate) const CLUSTER: ClusterId = ClusterId(7_000_000_000_000_000_007);

/// The virtual time between two batches of requests.
const STEP_MS: u64 = 8;
/// The virtual time after which followers know the last commit index.
const COMMITS_KNOWN_MS: u64 = 440;

const FIRST: StoreId = StoreId(bootstrap::FIRST_ID);
const CHILDREN_PER_SPLIT: usize = 1_998;

pub(crate) struct Cluster<'a> {
    pub(crate) stages: &'a Stages,
    pub(crate) world: Arc<World>,
    pub(crate) stores: Arc<BTreeMap<StoreId, Store>>,
    lanes: Vec<(StoreId, Arc<Lanes>)>,
    actors: Vec<Box<dyn Runnable>>,
    last_id: u64,
}

impl<'a> Cluster<'a> {
    /// Starts the stores, with a region between each two of the ascending `boundaries`, and leaders in equal parts.
    pub(crate) fn start(stages: &'a Stages, folder: &Path, boundaries: &[Bytes]) -> Result<Cluster<'a>> {
        let (world, stores, lanes, actors) = Default::default();
        let mut cluster = Cluster { stages, world, stores, lanes, actors, last_id: 2 * FIRST.0 };
        let ids = [0, 1, 2].map(|at| StoreId(FIRST.0 + at));
        for id in ids {
            let store = cluster.open(id, folder)?;
            store.set_stores(ids.to_vec());
            store.raise_version(ClusterVersion::LATEST);
            Arc::make_mut(&mut cluster.stores).insert(id, store);
        }
        cluster.pass(2_000)?;
        let mut peers = cluster.first_region()?.peers.clone();
        for store_id in ids.into_iter().skip(1) {
            peers.push(PeerIdentity {
                id: CLUSTER.peer_id(cluster.next_id()),
                store_id,
                role: PeerRole::Voter,
            });
        }
        let change_id = cluster.next_id();
        cluster.change(AdminAction::Goal { goal: Goal::Peers(peers.clone()), epoch: None, change_id })?;
        ensure!(cluster.first_region()?.peers == peers, "the first region lacks replicas");
        for keys in boundaries.rchunks(CHILDREN_PER_SPLIT) {
            let child = |key: &Bytes| SplitChild {
                start_key: key.clone(),
                region_id: RegionId(cluster.next_id()),
                peer_ids: ids.map(|_| CLUSTER.peer_id(cluster.next_id())).to_vec(),
            };
            let children = keys.iter().map(child).collect();
            let (change_id, epoch) = (cluster.next_id(), cluster.first_region()?.epoch);
            cluster.change(AdminAction::Split(Split {
                change_id,
                epoch,
                leader_stores: ids.to_vec(),
                children,
            }))?;
        }
        Ok(cluster)
    }

    fn open(&mut self, id: StoreId, folder: &Path) -> Result<Store> {
        // A compaction would fall into the counted time in one run, and not in the next.
        let variant = "level0_file_num_compaction_trigger=64".to_owned();
        let options = Options { variant, has_synced_file: true, ..Options::default() };
        let log = Arc::new(RocksLog::open(&folder.join(format!("log-{id}")), &options)?);
        if id == FIRST {
            bootstrap::init(&*log, CLUSTER, id)?;
        } else {
            bootstrap::join(&*log, CLUSTER, id)?;
        }
        let ident = bootstrap::start(&*log)?.context("the store has no identity")?;
        let lanes = Arc::<Lanes>::default();
        let ports = Ports {
            log,
            kv: Arc::new(RocksKv::open(&folder.join(format!("kv-{id}")), &options)?),
            transport: lanes.clone(),
            placement: self.world.clone(),
            clock: self.world.clone(),
            scheduler: self.world.clone(),
            fatal: Arc::new(|reason| panic!("the store stops: {reason}")),
        };
        let (store, actors) =
            Store::open(Config { seed: id.0, ..Config::default() }, ident, ports, ActorId(0))?;
        lanes.ledger.get_or_init(|| Arc::clone(store.ledger()));
        // A server has two meters: for placement, and for operators.
        drop([store.meter_load(), store.meter_load()]);
        self.lanes.push((id, lanes));
        self.actors.extend(actors);
        Ok(store)
    }

    fn next_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    fn first_region(&self) -> Result<Arc<Region>> {
        self.stores[&FIRST].find_region(b"").context("the first region is missing")
    }

    fn change(&mut self, action: AdminAction) -> Result<()> {
        let (sender, result) = mpsc::channel();
        let responder = Responder::new(move |result| drop(sender.send(result)));
        self.stores[&FIRST].admin(AdminRequest { region_id: RegionId::FIRST, action, responder });
        self.pass(2_000)?;
        Ok(result.try_recv()??)
    }

    /// Returns the region of a stored key, and its leader.
    pub(crate) fn locate(&self, key: &[u8]) -> Option<(Arc<Region>, PeerIdentity)> {
        let store = &self.stores[&FIRST];
        let RegionStatus { region, leader, .. } = store.region(store.find_region(key)?.id)?;
        region.zip(leader)
    }

    /// Lets the followers apply all writes, and moves these into table files, so that no cost is left for later.
    pub(crate) fn flush(&mut self) -> Result<()> {
        self.pass(COMMITS_KNOWN_MS)?;
        let stores = Arc::clone(&self.stores);
        Ok(self.stages.run(Stage::Engine, move || stores.values().try_for_each(Store::flush))?)
    }

    fn pass(&mut self, millis: u64) -> Result<()> {
        (0..millis / STEP_MS).try_for_each(|_| self.step())
    }

    /// Runs all actors until none has work, and moves the clock on.
    pub(crate) fn step(&mut self) -> Result<()> {
        while self.run_actors() | self.deliver()? {}
        self.world.millis.fetch_add(STEP_MS, Ordering::Relaxed);
        Ok(())
    }

    fn run_actors(&mut self) -> bool {
        let (now, mut has_run) = (self.world.now(), false);
        for mut actor in std::mem::take(&mut self.actors) {
            if actor.take_mail(usize::MAX) || actor.deadline().is_some_and(|at| at <= now.monotonic) {
                has_run = true;
                actor = self.stages.run(Stage::of_actor(actor.name()), move || {
                    actor.run(now);
                    actor
                });
            }
            self.actors.push(actor);
        }
        has_run
    }

    fn deliver(&self) -> Result<bool> {
        if self.lanes.iter().all(|(_, lanes)| lanes.is_empty()) {
            return Ok(false);
        }
        let (lanes, stores) = (self.lanes.clone(), Arc::clone(&self.stores));
        let deliver = move || lanes.iter().try_for_each(|(from, lanes)| lanes.deliver(*from, &stores));
        self.stages.run(Stage::Network, deliver).map(|()| true)
    }
}
