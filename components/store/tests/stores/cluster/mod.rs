//! Stores with simulated disks and connections: their starts and ends, and the loop that runs them.

mod network;
mod observe;
mod old_entries;
mod operations;
mod requests;

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use actor::{ActorId, Clock, Runnable, Scheduler};
use engine::{KvEngine, LogEngine, mem::MemDisk};
use store::{Config, Lane, PlacementClient, Ports, Store, StoreMessage, bootstrap};
use types::{ClusterId, ClusterVersion, Instant, StoreId};

pub(crate) use self::{
    network::heartbeat_body,
    operations::{CHILD, led_on, to_peers},
    requests::Pending,
};
use self::{
    network::{Alters, Frame, Loses, Wire},
    observe::Placement,
};
use crate::{
    clocks::{MachineClock, TrueTime},
    memory::held_bytes,
    mortal::{Fuse, MortalLog},
    slow_kv::{SlowKv, SnapshotDelay},
};

/// The limit of each store's ledger.
pub(crate) const LEDGER_BYTES: u64 = 1 << 20;

/// The stores of a cluster with three stores.
pub(crate) const STORES: [StoreId; 3] = [StoreId(1_000), StoreId(1_001), StoreId(1_002)];

const FIRST_STORE: StoreId = StoreId(bootstrap::FIRST_ID);

const CLUSTER: ClusterId = ClusterId(77);

/// The most rounds in which all actors become idle without a change of the time. No test needs nearly as many.
const SETTLE_ROUNDS_MAX: usize = 10_000;

/// Stores with their disks and connections.
pub(crate) struct Cluster {
    stores: BTreeMap<StoreId, Running>,
    wire: Arc<Mutex<VecDeque<Frame>>>,
    time: Arc<TrueTime>,
    snapshot_delay: Arc<SnapshotDelay>,
    /// True while the engines report too many files in level 0.
    pub(crate) is_crowded: Arc<AtomicBool>,
    /// True while all stores let files wait for the compaction of a deleted range.
    pub(crate) is_clearing: Arc<AtomicBool>,
    compared_commits: Arc<AtomicU64>,
    cut: BTreeSet<StoreId>,
    /// Connections that lose all messages, each in one direction.
    cut_links: BTreeSet<(StoreId, StoreId)>,
    /// Decides which messages are lost.
    loses: Option<Box<Loses>>,
    alters: Option<Box<Alters>>,
    stalled: Option<StoreId>,
    hanging: BTreeSet<(StoreId, &'static str)>,
    /// True if the cluster drops messages after their delivery. Otherwise `sent` keeps them, and their memory stays
    /// reserved in the sender's ledger.
    pub(crate) is_forgetful: bool,
    /// The size above which a region is split, or zero for no limit.
    region_split_bytes: u64,
    memory_limit_bytes: u64,
    /// The version with which a new store begins.
    first_version: ClusterVersion,
    has_lease_reads: bool,
    /// Election timeouts of stores that do not have the default.
    election_timeouts: BTreeMap<StoreId, Duration>,
    /// Errors with which the wall clocks of stores start, in milliseconds.
    wall_errors_ms: BTreeMap<StoreId, i64>,
    /// All delivered messages.
    pub(crate) sent: Vec<(Lane, StoreMessage)>,
    /// The placement module that all stores share.
    pub(crate) placement: Arc<Placement>,
}

struct Running {
    store: Store,
    disk: MemDisk,
    log: Arc<dyn LogEngine>,
    kv: Arc<dyn KvEngine>,
    actors: Vec<Box<dyn Runnable>>,
    clock: Arc<MachineClock>,
    fuse: Arc<Fuse>,
}

/// A scheduler that does nothing, because the loop looks at every mailbox.
struct Unscheduled;

impl Scheduler for Unscheduled {
    fn wake(&self, _: ActorId) {}
}

impl Cluster {
    /// Starts `count` stores at the latest version. The first one bootstraps the cluster and leads its regions.
    pub(crate) fn with_stores(count: u64) -> Cluster {
        Cluster::with_stores_that_split(count, 0)
    }

    /// Starts `count` stores at the previous version, for a test of a gate or of [`Cluster::finalize`].
    pub(crate) fn unfinalized(count: u64) -> Cluster {
        Cluster { first_version: ClusterVersion::OLDEST_RUNNING, ..Cluster::empty() }.with_started(count)
    }

    /// Starts three stores, and gives the first region a voter on each.
    pub(crate) fn three_voters() -> Cluster {
        let mut cluster = Cluster::empty().with_started(3);
        cluster.grow_to_three_voters();
        cluster
    }

    /// Does the same as `three_voters`, with `lease_reads`.
    pub(crate) fn three_voters_with_leases() -> Cluster {
        let mut cluster = Cluster { has_lease_reads: true, ..Cluster::empty() }.with_started(3);
        cluster.grow_to_three_voters();
        cluster
    }

    /// Starts `count` stores that report regions with more than `region_split_bytes` bytes. Zero means no limit.
    pub(crate) fn with_stores_that_split(count: u64, region_split_bytes: u64) -> Cluster {
        Cluster { region_split_bytes, ..Cluster::empty() }.with_started(count)
    }

    /// Starts one store with memory for thousands of writes.
    pub(crate) fn with_much_memory() -> Cluster {
        Cluster { memory_limit_bytes: 64 * LEDGER_BYTES, ..Cluster::empty() }.with_started(1)
    }

    /// Starts `count` stores whose regions may grow far beyond their largest answer, which has 7 MiB.
    pub(crate) fn with_large_regions(count: u64) -> Cluster {
        let (region_split_bytes, memory_limit_bytes) = (1 << 30, 16 * LEDGER_BYTES);
        Cluster { region_split_bytes, memory_limit_bytes, ..Cluster::empty() }.with_started(count)
    }

    /// Returns the time that all clocks follow.
    pub(crate) fn true_time(&self) -> Arc<TrueTime> {
        Arc::clone(&self.time)
    }

    fn with_started(self, count: u64) -> Cluster {
        let mut cluster = self;
        for id in (1_000..1_000 + count).map(StoreId) {
            cluster.start(id, MemDisk::new());
        }
        let ids = cluster.stores();
        cluster.stores.values().for_each(|running| running.store.set_stores(ids.clone()));
        cluster.advance(Duration::from_secs(2));
        cluster
    }

    fn start(&mut self, id: StoreId, disk: MemDisk) {
        let (log, kv) = disk.open();
        let fuse = Arc::<Fuse>::default();
        let log: Arc<dyn LogEngine> = Arc::new(MortalLog { engine: log, fuse: Arc::clone(&fuse) });
        let time = Arc::clone(&self.time);
        let clock = MachineClock::new(Arc::clone(&time));
        clock.set_wall_ahead(self.wall_errors_ms.remove(&id).unwrap_or(0));
        let kv: Arc<dyn KvEngine> = Arc::new(SlowKv {
            engine: kv,
            delay: Arc::clone(&self.snapshot_delay),
            is_crowded: Arc::clone(&self.is_crowded),
            is_clearing: Arc::clone(&self.is_clearing),
            pass: Box::new(move |nanos| time.pass(Duration::from_nanos(nanos))),
            fuse: Arc::clone(&fuse),
        });
        let opened = Arc::default();
        if log.ident().expect("memory does not fail").is_none() {
            store::version::save(&*log, self.first_version).expect("memory does not fail");
        }
        if id == StoreId(bootstrap::FIRST_ID) {
            bootstrap::init(&*log, CLUSTER, id).expect("memory does not fail");
        } else {
            bootstrap::join(&*log, CLUSTER, id).expect("memory does not fail");
        }
        let ident =
            bootstrap::start(&*log).expect("memory does not fail").expect("the store has an identity");
        let default = Config::default();
        let config = Config {
            seed: id.0,
            log_kept_entries: 10,
            log_lag_entries_max: 50,
            flush_bytes: 1,
            has_lease_reads: self.has_lease_reads,
            memory_limit_bytes: self.memory_limit_bytes,
            region_split_bytes: self.region_split_bytes,
            election_timeout: self.election_timeouts.get(&id).copied().unwrap_or(default.election_timeout),
            ..default
        };
        let ports = Ports {
            log: Arc::clone(&log),
            kv: Arc::clone(&kv),
            transport: Arc::new(Wire {
                from: id,
                frames: Arc::clone(&self.wire),
                store: Arc::clone(&opened),
                compared_commits: Arc::clone(&self.compared_commits),
                fuse: Arc::clone(&fuse),
            }),
            placement: Arc::clone(&self.placement) as Arc<dyn PlacementClient>,
            clock: Arc::clone(&clock) as Arc<dyn Clock>,
            scheduler: Arc::new(Unscheduled),
            fatal: fatal(Arc::clone(&fuse)),
        };
        let (store, actors) = Store::open(config, ident, ports, ActorId(0)).expect("the store opens");
        assert!(opened.set(store.clone()).is_ok(), "a wire has one sender");
        self.stores.insert(id, Running { store, disk, log, kv, actors, clock, fuse });
    }

    /// Makes the latest version active on all stores.
    pub(crate) fn finalize(&mut self) {
        self.stores.values().for_each(|running| running.store.raise_version(ClusterVersion::LATEST));
        self.settle();
    }

    /// Kills a store and starts it again.
    pub(crate) fn restart(&mut self, id: StoreId) {
        let disk = self.kill(id);
        self.start(id, disk);
        let ids = self.stores();
        self.stores[&id].store.set_stores(ids);
    }

    /// Restarts a store whose wall clock is wrong from the start.
    pub(crate) fn restart_with_wall_ahead(&mut self, id: StoreId, millis: i64) {
        self.wall_errors_ms.insert(id, millis);
        self.restart(id);
    }

    /// Restarts a store with another election timeout.
    pub(crate) fn restart_with_election_timeout(&mut self, id: StoreId, timeout: Duration) {
        self.election_timeouts.insert(id, timeout);
        self.restart(id);
    }

    /// Cuts the power of several stores at once, so that they lose all unsynced writes. Starts those in `returning`
    /// again.
    pub(crate) fn lose_power(&mut self, ids: &[StoreId], returning: &[StoreId]) {
        self.lose_power_but(0, ids, returning);
    }

    /// Does the same as `lose_power`, but the first `kept` unsynced writes survive.
    pub(crate) fn lose_power_but(&mut self, kept: u64, ids: &[StoreId], returning: &[StoreId]) {
        let mut disks = BTreeMap::new();
        for id in ids {
            let running = self.stores.remove(id).expect("the store runs");
            running.disk.power_loss(&mut |bound| kept.min(bound - 1));
            disks.insert(*id, running.disk);
        }
        for (id, disk) in disks {
            if returning.contains(&id) {
                self.start(id, disk);
            }
        }
        let ids = self.stores();
        self.stores.values().for_each(|running| running.store.set_stores(ids.clone()));
    }

    pub(crate) fn store(&self, id: StoreId) -> &Store {
        &self.stores[&id].store
    }

    /// Returns the counter of a store's disk operations, which can also let the store die at one of them.
    pub(crate) fn fuse(&self, id: StoreId) -> &Fuse {
        &self.stores[&id].fuse
    }

    /// Returns the first store right after `init`, before any of its actors has run.
    pub(crate) fn bootstrapped() -> Cluster {
        let mut cluster = Cluster::empty();
        cluster.start(FIRST_STORE, MemDisk::new());
        cluster
    }

    fn empty() -> Cluster {
        Cluster {
            stores: BTreeMap::new(),
            wire: Arc::default(),
            time: Arc::default(),
            snapshot_delay: Arc::default(),
            is_crowded: Arc::default(),
            is_clearing: Arc::default(),
            compared_commits: Arc::default(),
            cut: BTreeSet::new(),
            cut_links: BTreeSet::new(),
            loses: None,
            alters: None,
            stalled: None,
            hanging: BTreeSet::new(),
            is_forgetful: false,
            region_split_bytes: 0,
            memory_limit_bytes: LEDGER_BYTES,
            first_version: ClusterVersion::LATEST,
            has_lease_reads: Config::default().has_lease_reads,
            election_timeouts: BTreeMap::new(),
            wall_errors_ms: BTreeMap::new(),
            sent: Vec::new(),
            placement: Arc::default(),
        }
    }

    /// Sets the time that each snapshot of the KV engine takes from now on.
    pub(crate) fn snapshots_take(&self, duration: Duration) {
        let nanos = u64::try_from(duration.as_nanos()).expect("it is short");
        self.snapshot_delay.0.store(nanos, Ordering::Relaxed);
    }

    /// Lets an actor run its last round while another one has just taken a snapshot.
    pub(crate) fn run_behind_next_snapshot(&mut self, id: StoreId, name: &str) {
        let running = self.stores.get_mut(&id).expect("the store runs");
        let at = running.actors.iter().position(|actor| actor.name() == name).expect("it has this actor");
        let (mut actor, now) = (running.actors.remove(at), running.clock.now());
        *self.snapshot_delay.1.lock().expect("no test panics here") = Some(Box::new(move || {
            assert!(actor.take_mail(usize::MAX), "it has work");
            actor.run(now);
        }));
    }

    pub(crate) fn stores(&self) -> Vec<StoreId> {
        self.stores.keys().copied().collect()
    }

    /// Runs all actors until none has work, without a change of the time. Returns the time until one has work again.
    pub(crate) fn settle(&mut self) -> Duration {
        for _ in 0..SETTLE_ROUNDS_MAX {
            let (mut is_idle, mut idle_time) = (!self.deliver(), Duration::MAX);
            let stalled = self.stalled;
            for (id, running) in self.stores.iter_mut().filter(|(id, _)| stalled != Some(**id)) {
                let now = running.clock.now();
                for actor in &mut running.actors {
                    if running.fuse.is_dead() {
                        break;
                    }
                    let is_hanging =
                        self.hanging.iter().any(|(store, name)| store == id && *name == actor.name());
                    if is_hanging {
                        continue;
                    }
                    let has_mail = actor.take_mail(usize::MAX);
                    let deadline = actor.deadline();
                    if has_mail || deadline.is_some_and(|deadline| deadline <= now.monotonic) {
                        actor.run(now);
                        is_idle = false;
                    } else if let Some(deadline) = deadline {
                        idle_time = idle_time.min(deadline.since(now.monotonic));
                    }
                }
            }
            if is_idle {
                return idle_time;
            }
        }
        panic!("an actor has work without end");
    }

    /// Lets time pass in steps of a millisecond.
    pub(crate) fn advance(&mut self, duration: Duration) {
        self.take_steps(duration, Duration::from_millis(1));
    }

    /// Lets a long time pass, in steps of half a heartbeat interval.
    pub(crate) fn pass(&mut self, duration: Duration) {
        self.take_steps(duration, Duration::from_millis(50));
    }

    /// Lets the whole steps of a duration pass. Those in which no actor has work pass at once.
    fn take_steps(&mut self, duration: Duration, step: Duration) {
        let mut steps_left = duration.as_nanos() / step.as_nanos();
        while steps_left > 0 {
            let count = self.settle().as_nanos().div_ceil(step.as_nanos()).min(steps_left);
            self.time.pass(step * u32::try_from(count).expect("it is short"));
            steps_left -= count;
        }
        self.settle();
    }

    /// Returns a store, the clocks of its machine, and the time that all clocks follow.
    pub(crate) fn parts(&self, id: StoreId) -> (&Store, &MachineClock, &TrueTime) {
        (&self.stores[&id].store, &self.stores[&id].clock, &self.time)
    }

    /// Returns a store's disk and its KV engine, for a test that corrupts them.
    pub(crate) fn disk(&self, id: StoreId) -> (&MemDisk, &dyn KvEngine) {
        (&self.stores[&id].disk, &*self.stores[&id].kv)
    }

    pub(crate) fn set_free_bytes(&self, id: StoreId, bytes: u64) {
        self.stores[&id].disk.set_free_bytes(bytes);
    }

    pub(crate) fn hang(&mut self, id: StoreId, actor: &'static str) {
        self.hanging.insert((id, actor));
    }

    pub(crate) fn resume(&mut self, id: StoreId, actor: &'static str) {
        self.hanging.remove(&(id, actor));
    }

    /// Kills a store, and returns its disk. The store stays down.
    pub(crate) fn kill(&mut self, id: StoreId) -> MemDisk {
        let running = self.stores.remove(&id).expect("the store runs");
        running.disk.crash(&mut |_| 0);
        running.disk.clone()
    }

    pub(crate) fn now(&self) -> Instant {
        self.time.now()
    }

    /// Ends a store for good, and returns the number of bytes that it held in memory.
    pub(crate) fn end(&mut self, id: StoreId) -> usize {
        let Running { store, disk, log, kv, actors, .. } = self.stores.remove(&id).expect("the store runs");
        let before = held_bytes();
        drop((store, actors));
        let held = before - held_bytes();
        // The test's disk is in memory, too, and must not count.
        drop((disk, log, kv));
        held
    }

    /// Starts a killed store again.
    pub(crate) fn revive(&mut self, id: StoreId, disk: MemDisk) {
        self.start(id, disk);
        self.stores[&id]
            .store
            .set_stores(BTreeSet::from_iter(STORES.into_iter().chain(self.stores())).into_iter().collect());
    }

    /// Lets time pass while a store does nothing. Messages to it wait.
    pub(crate) fn stall(&mut self, id: StoreId, duration: Duration) {
        self.stalled = Some(id);
        self.advance(duration);
        self.stalled = None;
    }
}

/// Returns the handler of fatal errors. Only a store whose process has died may stop by itself, unless the test allows it.
fn fatal(fuse: Arc<Fuse>) -> store::Fatal {
    Arc::new(move |reason| fuse.on_stop(reason))
}
