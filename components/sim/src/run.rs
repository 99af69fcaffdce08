//! One run: a cluster, its clients and its faults, from the first store to the last check.

use std::{collections::BTreeMap, fmt, time::Duration};

use crate::{
    backups::Backups,
    care::{Cause, Overlaps, ending},
    checks::{self, Violation},
    clients::{Clients, Workload},
    feeds::Feeds,
    operator::{Operator, REGIONS_MAX},
    outage::{self, Figures, Outage},
    plan::Plan,
    readers::Readers,
    scene::Scene,
    txns::Txns,
    world::{Moment, Rng, Trace, World},
};

/// The time beyond its minimum that a run may take to reach enough requests and faults.
const EXTRA: Duration = Duration::from_secs(300);

/// The time without faults in which every client must finish a request.
const RECOVERY_MAX: Duration = Duration::from_secs(10);

/// The time without faults and requests in which all peers of a region must become equal.
const CONVERGENCE_MAX: Duration = Duration::from_secs(15);

/// The time without faults in which a backup must succeed. It may have to end one that faults have delayed.
const BACKUP_MAX: Duration = Duration::from_secs(120);

/// The time without faults in which transactions must end, and their locks and old versions must go.
const SWEEP_MAX: Duration = Duration::from_secs(90);

/// The time without faults in which watches must catch up. One may be down for a while, and then read in small pages.
const WATCH_MAX: Duration = Duration::from_secs(60);

/// The time on top for each unread row, without lease reads. Under a tiny memory limit a page has a single row, and each page waits
/// for a heartbeat: up to two intervals, and one pause of the journal worker.
const CONFIRMED_PAGE_MAX: Duration = Duration::from_millis(250);

/// The number of sessions that read from any peer. They are few, so that the clients still make most of the load.
const READER_COUNT: usize = 3;

/// The numbers of machines, all entries equally likely. The cost of a run grows with their square.
const HOST_COUNTS: [usize; 16] = [3, 3, 3, 3, 3, 3, 3, 3, 3, 3, 4, 5, 5, 5, 7, 9];

/// From this size on, a cluster has few regions and memory for large entries. So a store shares regions with only a few others, and
/// a fault may block all lanes of a region but few of its store.
const LARGE_HOST_COUNT: usize = 7;

/// The least extent of a run.
#[derive(Clone, Copy, Debug)]
pub struct Goal {
    /// Virtual time with faults.
    pub time: Duration,
    pub requests: u64,
    pub faults: u64,
    /// True if the invariants are checked less often, for a faster search.
    pub has_sparse_checks: bool,
}

/// The counts of a run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Totals {
    /// Virtual time with faults.
    pub time: Duration,
    /// Steps of the world.
    pub steps: u64,
    pub requests: u64,
    /// Successful requests among these.
    pub succeeded: u64,
    /// Reads of sessions that a follower answered alone.
    pub follower_reads: u64,
    pub faults: u64,
    /// Killed processes.
    pub crashes: u64,
    /// Machines that lost power.
    pub power_losses: u64,
    /// Paused processes and suspended machines.
    pub pauses: u64,
    /// Cut networks.
    pub partitions: u64,
    /// Successful transfers of leaders.
    pub transfers: u64,
    /// Changes of regions' peers that have begun.
    pub moves: u64,
    /// Changes among these that add or promote a learner.
    pub learners: u64,
    /// Finished splits.
    pub splits: u64,
    /// Finished calls that split at several keys.
    pub divisions: u64,
    /// Finished calls that scatter regions.
    pub scatters: u64,
    /// Comparisons of replicas that an operator has seen end soundly.
    pub verifications: u64,
    /// Upgrades that have reached every store.
    pub upgrades: u64,
    /// Backups that were restored, and entered the history.
    pub backups: u64,
    /// Changes that watches have delivered.
    pub changes: u64,
    /// Transactions that were committed.
    pub transactions: u64,
    /// Scans that a store answered for a region as it was.
    pub past_scans: u64,
    /// Regions that a neighbour has absorbed.
    pub merges: u64,
    /// Repeated requests for splits.
    pub repeats: u64,
    /// Regions with keys at the end.
    pub regions: u64,
    /// Regions among these that the stores split off because others were too large.
    pub own_regions: u64,
    /// Regions that returned to a store that they had left, under a new peer id.
    pub returns: u64,
    /// Completely received snapshots.
    pub snapshots: u64,
    /// Terms that had a leader.
    pub elections: u64,
    /// Peers that fell asleep.
    pub sleeps: u64,
    /// Peers that woke.
    pub wakes: u64,
    /// Timestamps from placement.
    pub timestamps: u64,
    /// Stores that stopped because their disk failed.
    pub stops: u64,
    /// Requests that a store refused because its memory was full.
    pub refusals: u64,
    pub by_kind: BTreeMap<String, u64>,
    pub overlaps: Overlaps,
    /// The regions that have lost their last correct replica, by cause.
    pub losses: BTreeMap<Cause, u64>,
    pub outages: Figures,
}

/// The result of a run.
#[derive(Debug)]
pub struct Report {
    pub totals: Totals,
    /// The hash of the trace.
    pub digest: u64,
    /// The trace, if it was kept.
    pub trace: Option<String>,
    pub failure: Option<Violation>,
}

impl Default for Goal {
    fn default() -> Goal {
        Goal { time: Duration::from_secs(20), requests: 1_000, faults: 5, has_sparse_checks: false }
    }
}

#[must_use]
pub fn run(seed: u64, goal: Goal, is_trace_kept: bool) -> Report {
    let mut rng = Rng::new(seed, "run");
    let host_count = rng.pick(&HOST_COUNTS);
    let workload = Workload::of_run(&mut rng);
    let mut config = draw_config(&mut rng);
    let mut region_count = draw_region_count(&mut rng);
    if host_count >= LARGE_HOST_COUNT {
        (config.region_split_bytes, config.memory_limit_bytes) = (0, 64 << 20);
        region_count = region_count.min(host_count);
    }
    let mut world = World::new(seed, host_count, config.clone(), Trace::new(is_trace_kept));
    world.note(format_args!(
        "seed {seed}: {host_count} machines, {region_count} regions, {workload:?}, {config:?}"
    ));
    if rng.happens(300) {
        world.note(format_args!("stores have different settings"));
        world.mix_settings();
    }
    if rng.happens(300) {
        world.set_zone_count(2 + rng.place(3));
    }
    let clients = Clients::new(seed, workload);
    let operator = Operator::new(seed, workload.key_count, region_count);
    let mut scene = Scene::new(world, clients, operator, Plan::of_all(seed, workload.client_count));
    scene.checks.is_sparse = goal.has_sparse_checks;
    scene.readers = Readers::new(seed, READER_COUNT, workload.key_count);
    if rng.happens(200) {
        scene.operator.begin_upgrade(&mut scene.world, seed);
        scene.plan.favour_merges();
        scene.plan.favour_disputes();
    }
    if rng.happens(400) {
        scene.world.stall_engine_calls();
    }
    if rng.happens(500) {
        scene.backups = Some(Backups::begin(&mut scene.world, seed, None));
    }
    if rng.happens(500) {
        scene.txns = Some(Txns::begin(&mut scene.world, seed, workload.key_count));
    }
    if rng.happens(500) {
        scene.feeds = Some(Feeds::begin(&mut scene.world, seed, workload.key_count, rng.happens(500)));
    }
    let (mut time, mut outages) = Default::default();
    let outcome = play(&mut scene, seed, goal, &mut time, &mut outages);
    let failure = outcome.err();
    if let Some(violation) = &failure {
        scene.world.note(format_args!("violation: {violation}"));
    }
    let totals = Totals::of(&scene, time, outages);
    let trace = scene.world.into_trace();
    Report { totals, digest: trace.digest(), trace: trace.into_text(), failure }
}

/// Returns random settings that make rare events frequent, such as flushes after a few hundred bytes, and logs of a few
/// dozen entries.
fn draw_config(rng: &mut Rng) -> store::Config {
    store::Config {
        seed: 0,
        raft_worker_count: 1 + rng.place(2),
        apply_worker_count: 1 + rng.place(2),
        read_worker_count: 1 + rng.place(2),
        flush_bytes: rng.between(200, 8 << 10),
        log_kept_entries: rng.between(4, 64),
        log_lag_entries_max: rng.between(16, 128),
        reserve_bytes: 1,
        sleep_after: rng.skewed(Duration::from_millis(20), Duration::from_secs(3)),
        // The limit ranges from one that a few writes fill to one that is never reached.
        memory_limit_bytes: rng.pick(&[4 << 10, 8 << 10, 64 << 10, 64 << 20]),
        // A machine whose clocks both stand still cannot serve reads under a lease.
        has_lease_reads: rng.happens(200),
        // In some runs the stores split regions by themselves, and in a few of these down to the last key.
        region_split_bytes: if rng.happens(300) { rng.between(40, 1 << 10) } else { 0 },
        ..store::Config::default()
    }
}

/// Returns the number of regions with which a run begins: mostly one, and sometimes many.
fn draw_region_count(rng: &mut Rng) -> usize {
    if rng.happens(880) {
        return 1;
    }
    // All orders of magnitude are equally likely.
    let at_most: usize = 1 << rng.between(2, 8);
    let count = at_most / 2 + rng.place(at_most / 2);
    // Some runs have the most regions possible.
    if rng.happens(250) { REGIONS_MAX } else { count.min(REGIONS_MAX) }
}

fn play(
    scene: &mut Scene,
    seed: u64,
    goal: Goal,
    time: &mut Duration,
    outages: &mut Figures,
) -> Result<(), Violation> {
    scene.operator.begin(&mut scene.world);
    scene.clients.begin(&mut scene.world);
    scene.readers.begin(&mut scene.world);
    scene.plan.begin(&mut scene.world);
    scene.care.look(&mut scene.world, false)?;
    // 1. Faults, until there were enough events of each kind.
    let end = Moment::ZERO + goal.time;
    let is_enough = |scene: &Scene| {
        scene.world.now() >= end
            && scene.clients.finished_count() >= goal.requests
            && scene.plan.fault_count >= goal.faults
    };
    scene.advance(end + EXTRA, is_enough)?;
    *time = scene.world.now().since(Moment::ZERO);
    if outage::is_possible(&scene.world) {
        *outages = Outage::draw(seed).play(scene, seed)?;
    }
    ending::heal(scene)?;
    recover(scene)?;
    ending::end_operations(scene)
}

/// Ends all faults, and checks that the cluster serves every client again, that its peers become equal, and that clients saw
/// a linearizable history.
pub fn recover(scene: &mut Scene) -> Result<(), Violation> {
    // 2. No faults: the cluster recovers, and serves every client.
    scene.plan.end();
    scene.operator.end_divisions();
    scene.operator.end_upgrade();
    scene.world.calm();
    scene.world.note(format_args!("calm"));
    let served_before = scene.clients.served_counts();
    let timestamps_before = scene.operator.timestamp_count;
    let is_served = |scene: &Scene| {
        scene.operator.timestamp_count > timestamps_before
            && scene.clients.served_counts().iter().zip(&served_before).all(|(now, before)| now > before)
    };
    if !scene.advance(scene.world.now() + RECOVERY_MAX, is_served)? {
        return Err(Violation::NotServed { within: RECOVERY_MAX, statuses: checks::show(&scene.world) });
    }
    if let Some(before) = scene.backups.as_ref().map(Backups::restored_count) {
        let has_backup =
            |scene: &Scene| scene.backups.as_ref().is_some_and(|backups| backups.restored_count() > before);
        if !scene.advance(scene.world.now() + BACKUP_MAX, has_backup)? {
            return Err(Violation::Backup(format!(
                "none succeeds without faults\n{}",
                checks::show(&scene.world)
            )));
        }
    }
    scene.backups.iter_mut().for_each(Backups::stop);
    // 3. No requests: all peers become equal.
    scene.clients.stop();
    scene.readers.stop();
    end_transactions(scene)?;
    end_feeds(scene)?;
    scene.txns.iter().try_for_each(|txns| txns.check().map(drop))?;
    loop {
        let (deadline, region_count) =
            (scene.world.now() + CONVERGENCE_MAX, scene.world.client_regions().len());
        let is_settled =
            scene.advance(deadline, |scene| are_idle(scene) && checks::unsettled(&scene.world).is_none())?;
        // Without clients all regions turn cold, and placement may merge them. That ends, so it gets more time.
        if is_settled || scene.world.client_regions().len() >= region_count {
            break;
        }
    }
    scene.checks.at_end(&scene.world)?;
    scene.operator.check_splits(&scene.checks.regions_seen())?;
    let hosts: Vec<_> = scene.world.hosts().collect();
    hosts.into_iter().for_each(|host| scene.world.count_refusals(host));
    // 4. Some order of the requests explains the clients' answers.
    scene.clients.history().check().map(drop).map_err(|violation| Violation::History(Box::new(violation)))
}

/// Stops the transactions, and checks that their locks and old versions go.
fn end_transactions(scene: &mut Scene) -> Result<(), Violation> {
    scene.txns.iter_mut().for_each(Txns::stop);
    let leftover = |scene: &Scene| scene.txns.as_ref()?.leftover(&scene.world);
    scene.advance(scene.world.now() + SWEEP_MAX, |scene| leftover(scene).is_none())?;
    if let Some(what) = leftover(scene) {
        return Err(Violation::Txn(format!("{what}\n{}", checks::show(&scene.world))));
    }
    Ok(())
}

/// Checks that the watches catch up, and that the journals go with their feeds.
fn end_feeds(scene: &mut Scene) -> Result<(), Violation> {
    let newest = scene.world.truth.lock().newest();
    let stuck =
        |scene: &Scene, what| Err(Violation::Feed(format!("W5: {what}\n{}", checks::show(&scene.world))));
    let page_time = if scene.world.has_lease_reads() { Duration::ZERO } else { CONFIRMED_PAGE_MAX };
    let time = WATCH_MAX + page_time * scene.feeds.as_ref().map_or(0, Feeds::unread_row_count);
    if !scene
        .advance(scene.world.now() + time, |scene| scene.feeds.iter().all(|it| it.have_caught_up(newest)))?
    {
        return stuck(scene, "a watch does not catch up");
    }
    scene.feeds.iter_mut().for_each(|feeds| feeds.stop(&mut scene.world));
    if !scene.advance(scene.world.now() + CONVERGENCE_MAX, |scene| {
        scene.feeds.iter().all(|it| it.are_gone(&scene.world))
    })? {
        return stuck(scene, "a journal outlasts its feed");
    }
    Ok(())
}

fn are_idle(scene: &Scene) -> bool {
    scene.clients.are_idle() && scene.readers.are_idle()
}

impl Totals {
    /// The names of the columns in the output of [`Totals`].
    pub const HEADER: &str = "   time    steps    ops     ok  reads faults crash power pause  part trans moves learn split merge again  regs   own retur  snap elect sleep  wake    ts  stop  txns";

    fn of(scene: &Scene, time: Duration, outages: Figures) -> Totals {
        let counters = scene.world.counters();
        Totals {
            time,
            steps: scene.step_count,
            requests: scene.clients.finished_count(),
            succeeded: scene.clients.succeeded_count(),
            follower_reads: scene.readers.follower_read_count(),
            faults: scene.plan.fault_count,
            crashes: counters.crashes,
            power_losses: counters.power_losses,
            pauses: counters.pauses,
            partitions: scene.plan.partition_count,
            transfers: scene.operator.transfer_count,
            moves: scene.operator.move_count,
            learners: scene.operator.learner_count,
            splits: scene.operator.split_count(),
            divisions: scene.operator.division_count,
            scatters: scene.operator.scatter_count,
            verifications: scene.operator.verification_count,
            upgrades: scene.operator.upgrade_count,
            backups: scene.backups.as_ref().map_or(0, Backups::restored_count),
            changes: scene.feeds.as_ref().map_or(0, |feeds| feeds.counts().changes),
            transactions: scene.txns.as_ref().map_or(0, Txns::committed_count),
            past_scans: counters.past_scans,
            merges: scene.checks.regions_seen().len().saturating_sub(scene.world.client_regions().len())
                as u64,
            repeats: scene.operator.repeat_count(),
            regions: scene.world.client_regions().len() as u64,
            own_regions: scene.operator.own_region_count(&scene.world),
            returns: scene.checks.return_count(),
            snapshots: counters.snapshots,
            elections: scene.checks.election_count(),
            sleeps: scene.checks.sleep_count(),
            wakes: scene.checks.wake_count(),
            timestamps: scene.operator.timestamp_count,
            stops: counters.stops,
            refusals: counters.refusals,
            by_kind: scene.plan.by_kind.clone(),
            overlaps: scene.care.overlaps.clone(),
            losses: scene.care.losses.counts.clone(),
            outages,
        }
    }

    /// Adds the counts of another run.
    pub fn add(&mut self, other: &Totals) {
        self.time += other.time;
        self.steps += other.steps;
        self.requests += other.requests;
        self.succeeded += other.succeeded;
        self.follower_reads += other.follower_reads;
        self.faults += other.faults;
        self.crashes += other.crashes;
        self.power_losses += other.power_losses;
        self.pauses += other.pauses;
        self.partitions += other.partitions;
        self.transfers += other.transfers;
        self.moves += other.moves;
        self.learners += other.learners;
        self.splits += other.splits;
        self.divisions += other.divisions;
        self.scatters += other.scatters;
        self.verifications += other.verifications;
        self.upgrades += other.upgrades;
        self.backups += other.backups;
        self.changes += other.changes;
        self.transactions += other.transactions;
        self.past_scans += other.past_scans;
        self.merges += other.merges;
        self.repeats += other.repeats;
        self.regions += other.regions;
        self.own_regions += other.own_regions;
        self.returns += other.returns;
        self.snapshots += other.snapshots;
        self.elections += other.elections;
        self.sleeps += other.sleeps;
        self.wakes += other.wakes;
        self.timestamps += other.timestamps;
        self.stops += other.stops;
        self.overlaps.add(&other.overlaps);
        other.losses.iter().for_each(|(cause, count)| *self.losses.entry(*cause).or_default() += count);
        self.outages.add(other.outages);
        self.refusals += other.refusals;
        for (kind, count) in &other.by_kind {
            *self.by_kind.entry(kind.clone()).or_default() += count;
        }
    }
}

impl fmt::Display for Totals {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{:6.1}s {:8} {:6} {:6} {:6} {:6} {:5} {:5} {:5} {:5} {:5} {:5} {:5} {:5} {:5} {:5} {:5} {:5} {:5} {:5} {:5} {:5} {:5} {:5} {:5} {:5}",
            self.time.as_secs_f64(),
            self.steps,
            self.requests,
            self.succeeded,
            self.follower_reads,
            self.faults,
            self.crashes,
            self.power_losses,
            self.pauses,
            self.partitions,
            self.transfers,
            self.moves,
            self.learners,
            self.splits,
            self.merges,
            self.repeats,
            self.regions,
            self.own_regions,
            self.returns,
            self.snapshots,
            self.elections,
            self.sleeps,
            self.wakes,
            self.timestamps,
            self.stops,
            self.transactions
        )
    }
}
