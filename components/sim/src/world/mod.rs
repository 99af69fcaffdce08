//! The world in which stores run: time, network, disks, processes, and the order of all events.
//!
//! ```text
//!   Agenda ──▶ World::step ──▶ one Host: one look, round, frame or call
//!     ▲                             │ mail, messages, answers, deadlines
//!     └──────── draws ◀─────────────┘
//! ```

mod agenda;
mod call;
pub mod clock;
mod faults;
mod flaws;
mod host;
mod images;
pub mod network;
pub mod pool;
mod process;
mod proposals;
mod rng;
mod scans;
mod stall;
mod summary;
mod time;
mod trace;
pub(crate) mod truth;
mod versions;

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use engine::{KvEngine, LogEngine};
use raft::MessageBody;
use store::{
    BarrierId, BarrierMessage, BarrierRequest, Lane, RegionStatus, SnapshotMessage, SnapshotStatus, Store,
    StoreMessage, Unreachable,
};
use types::{
    ClusterVersion, Incarnation, RegionId, StoreId, StoreRecord, StoreSurvey, Token, txn::Timestamp,
};

pub(crate) use self::process::KnownSettings;
pub use self::{
    agenda::Alarm,
    call::{AnswerBody, Answered, Call, CallBody, CallId},
    faults::Counters,
    host::Clocks,
    process::Origin,
    rng::Rng,
    time::Moment,
    trace::Trace,
    versions::OpenData,
};
use self::{
    agenda::{Agenda, Event, HostEvent},
    clock::MachineClock,
    host::Host,
    network::{Delivery, Network, Rates, Site},
    pool::{Next, Ticket, draw_mail_max, draw_wake_delay},
    process::{Birth, Process},
    stall::StallingKv,
    summary::Summary,
};

/// The number of a machine, from zero on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct HostId(pub usize);

/// The probability, in thousandths, that a frame of an earlier connection reaches a new process.
const GHOST_PERMILLE: u64 = 100;
/// The share of rounds before which the KV engine flushes on its own, as RocksDB does when a memtable is full.
const OWN_FLUSH_PERMILLE: u64 = 1;

/// The election timeouts that the stores of one cluster may have, from the length of a promise to several seconds.
const ELECTION_TIMEOUTS: [Duration; 4] =
    [Duration::from_millis(500), Duration::from_millis(600), Duration::from_secs(1), Duration::from_secs(4)];

pub struct World {
    now: Moment,
    agenda: Agenda,
    network: Network,
    hosts: Vec<Host>,
    host_of: BTreeMap<StoreId, HostId>,
    config: store::Config,
    rng: Rng,
    disk_rng: Rng,
    /// Draws the rounds that stall inside engine calls, if any do.
    stall_rng: Option<Rng>,
    seed: u64,
    last_call: CallId,
    trace: Trace,
    counters: Counters,
    is_calm: bool,
    /// True if each start of a store uses another election timeout.
    has_mixed_settings: bool,
    /// The number of zones, in which the machines stand in turns. Zero: they have no labels.
    zone_count: usize,
    open_log: OpenLog,
    open_data: OpenData,
    barrier_fault: Option<BarrierFault>,
    /// The highest version of an entry that was sent, with its sender.
    highest_sent: Option<(ClusterVersion, HostId)>,
    /// The entries with configurations that leaders have sent.
    proposed: BTreeSet<(RegionId, types::Term, types::Index)>,
    /// A message that its store should not have sent.
    pub(crate) misstep: Option<String>,
    /// True if a disk has had a value that is wrong and readable. Snapshots may have copied it.
    pub(crate) has_had_wrong_value: bool,
    /// The last time at which a value was corrupt.
    pub(crate) corrupted_at: Moment,
    pub(crate) truth: Arc<parking_lot::Mutex<truth::Truth>>,
}

/// The function that opens the log of a machine. It gets the log in memory, which knows the faults of the disk.
pub type OpenLog = Box<dyn Fn(HostId, Arc<dyn LogEngine>) -> engine::Result<Arc<dyn LogEngine>>>;

/// The result of one step.
#[derive(Debug)]
pub enum Step {
    /// An event at a host, which only the checks need to know.
    Host(HostId),
    /// An event at a host that changes none of its peers: an actor has looked into its mailbox, or a message has
    /// arrived.
    Still(HostId),
    /// A client or an operator gets an answer.
    Answer(Box<Answered>),
    Alarm(Alarm),
    Started(HostId),
    /// A store has stopped by itself for this reason, although its disk had no fault.
    Stopped(HostId, String),
}

impl World {
    /// Returns a world with `host_count` machines, which have no stores yet.
    #[must_use]
    pub fn new(seed: u64, host_count: usize, config: store::Config, trace: Trace) -> World {
        let mut rng = Rng::new(seed, "world");
        let rates = Rates::of_run(&mut rng);
        let hosts = (0..host_count).map(|_| Host::new(MachineClock::new(&mut rng))).collect();
        World {
            now: Moment::ZERO,
            agenda: Agenda::default(),
            network: Network::new(Rng::new(seed, "network"), rates),
            hosts,
            host_of: BTreeMap::new(),
            config,
            rng,
            disk_rng: Rng::new(seed, "disk"),
            stall_rng: None,
            seed,
            last_call: CallId(0),
            trace,
            counters: Counters::default(),
            is_calm: false,
            has_mixed_settings: false,
            zone_count: 0,
            open_log: Box::new(|_, log| Ok(log)),
            open_data: Box::new(|_, kv| kv),
            barrier_fault: None,
            highest_sent: None,
            proposed: BTreeSet::new(),
            misstep: None,
            has_had_wrong_value: false,
            corrupted_at: Moment::ZERO,
            truth: Arc::default(),
        }
    }

    /// Gives the stores other logs than those in memory, from their next start on.
    pub fn set_logs(&mut self, open_log: OpenLog) {
        self.open_log = open_log;
    }

    #[must_use]
    pub fn has_lease_reads(&self) -> bool {
        self.config.has_lease_reads
    }

    pub(crate) fn memory_limit_bytes(&self) -> u64 {
        self.config.memory_limit_bytes
    }

    /// Returns the longest election timeout that a store may have.
    pub(crate) fn election_timeout_max(&self) -> Duration {
        ELECTION_TIMEOUTS
            .into_iter()
            .filter(|_| self.has_mixed_settings)
            .max()
            .unwrap_or(self.config.election_timeout)
    }

    /// Puts the machines into zones, from the next start of their stores on.
    pub fn set_zone_count(&mut self, count: usize) {
        self.zone_count = count;
    }

    #[must_use]
    pub fn zone_of(&self, host: HostId) -> Option<String> {
        host.0.checked_rem(self.zone_count).map(|zone| format!("zone-{zone}"))
    }

    /// Makes stores start with different settings from now on, as in a rolling restart that changes them.
    pub fn mix_settings(&mut self) {
        self.has_mixed_settings = true;
    }

    #[must_use]
    pub fn now(&self) -> Moment {
        self.now
    }

    pub fn network(&mut self) -> &mut Network {
        &mut self.network
    }

    pub fn hosts(&self) -> impl Iterator<Item = HostId> + use<> {
        (0..self.hosts.len()).map(HostId)
    }

    /// Returns every store that has started and has not lost its disk, in order of ids.
    #[must_use]
    pub fn stores(&self) -> Vec<StoreId> {
        self.host_of.keys().copied().collect()
    }

    #[must_use]
    pub fn host_of(&self, store: StoreId) -> Option<HostId> {
        self.host_of.get(&store).copied()
    }

    /// Returns the store of a machine if its process runs. The process may be paused.
    #[must_use]
    pub fn store(&self, host: HostId) -> Option<&Store> {
        self.hosts[host.0].process.as_ref().filter(|_| !self.is_on_image(host)).map(|process| &process.store)
    }

    pub(crate) fn settings(&self, host: HostId) -> Option<KnownSettings> {
        self.hosts[host.0].process.as_ref().map(|process| Arc::clone(&process.news.settings))
    }

    /// Returns whether it is known how a machine gets its store.
    #[must_use]
    pub fn has_origin(&self, host: HostId) -> bool {
        self.hosts[host.0].origin.is_some()
    }

    /// Returns the leader of a region. If several peers believe that they lead, returns the one with the highest term.
    #[must_use]
    pub fn leader_of(&self, region_id: RegionId) -> Option<(HostId, RegionStatus)> {
        let statuses = self.hosts().filter_map(|host| Some((host, self.store(host)?.region(region_id)?)));
        let leaders =
            statuses.filter(|(_, status)| status.leader.is_some_and(|leader| leader.id == status.peer.id));
        leaders.max_by_key(|(_, status)| status.term)
    }

    /// Returns the regions with keys of which some running store has a peer with data, in order of ids.
    #[must_use]
    pub fn client_regions(&self) -> Vec<RegionId> {
        let statuses = self.hosts().filter_map(|host| self.store(host)).flat_map(|store| store.regions());
        let with_keys = statuses.filter(|peer| peer.id != RegionId::PLACEMENT && peer.region.is_some());
        with_keys.map(|peer| peer.id).collect::<BTreeSet<_>>().into_iter().collect()
    }

    /// Returns the surveys of the running stores, for a recovery.
    #[must_use]
    pub fn surveys(&self) -> Vec<StoreSurvey> {
        self.hosts()
            .filter_map(|host| self.store(host)?.survey(self.hosts[host.0].known_stores.clone()).ok())
            .collect()
    }

    /// Returns the engines of a machine's running process.
    #[must_use]
    pub fn engines(&self, host: HostId) -> Option<(&dyn LogEngine, &dyn KvEngine)> {
        self.hosts[host.0].process.as_ref().map(|process| (&*process.log, &*process.kv))
    }

    /// Returns a machine's right disk, also while it runs on an older directory.
    #[must_use]
    pub fn disk(&self, host: HostId) -> &engine::mem::MemDisk {
        let host = &self.hosts[host.0];
        if let images::Image::InUse(disk) = &host.image { disk } else { &host.disk }
    }

    #[must_use]
    pub fn clock(&self, host: HostId) -> &MachineClock {
        &self.hosts[host.0].clock
    }

    /// Returns the number of processes that a machine has had.
    #[must_use]
    pub fn generation(&self, host: HostId) -> u64 {
        self.hosts[host.0].generation
    }

    /// Returns the number of faults so far, by kind.
    #[must_use]
    pub fn counters(&self) -> Counters {
        self.counters
    }

    /// Adds a line to the trace.
    pub fn note(&mut self, what: fmt::Arguments<'_>) {
        self.trace.line(self.now, what);
    }

    /// Returns the trace.
    #[must_use]
    pub fn into_trace(self) -> Trace {
        self.trace
    }

    /// Sets a reminder.
    pub fn alarm(&mut self, at: Moment, alarm: Alarm) {
        self.agenda.add(at.max(self.now), Event::Alarm(alarm));
    }

    /// Sends a call over the network. It may never be answered.
    pub fn call(&mut self, from: Site, to: HostId, body: CallBody) -> CallId {
        self.last_call = CallId(self.last_call.0 + 1);
        let id = self.last_call;
        match (from, &body) {
            // Printing their filling would take most of the run's time.
            (Site::Probes, CallBody::Write(context, _)) => {
                self.note(format_args!("call {} to {} probes r{}", id.0, to.0, context.region_id))
            }
            _ => self.note(format_args!("call {} from {from:?} to {}: {body:?}", id.0, to.0)),
        }
        match self.network.send(self.now, from, Site::Host(to), Lane::Append) {
            // The network never repeats a call, because a broken connection ends it.
            Delivery::Arrives(arrivals) => {
                let call = Call { id, from, body };
                self.agenda.add(arrivals[0], Event::Host(to, HostEvent::Call(Box::new(call))));
            }
            Delivery::Lost | Delivery::Blocks { .. } | Delivery::Cut => {}
        }
        id
    }

    /// Returns whether a question of one machine to another, and its answer, get through the network now.
    pub fn makes_round_trip(&mut self, from: HostId, to: HostId) -> bool {
        [(from, to), (to, from)].into_iter().all(|(from, to)| {
            matches!(
                self.network.send(self.now, Site::Host(from), Site::Host(to), Lane::Liveness),
                Delivery::Arrives(_)
            )
        })
    }

    /// Gives a machine a store, and starts it.
    pub fn bootstrap(&mut self, host: HostId, origin: Origin, known_stores: Vec<StoreRecord>) {
        self.hosts[host.0].marker.raise(origin.version());
        self.hosts[host.0].origin = Some(origin);
        self.hosts[host.0].known_stores = known_stores;
        self.agenda.add(self.now, Event::Start(host));
    }

    /// Returns the record with which a machine asks for a store id.
    #[must_use]
    pub fn applicant(&self, host: HostId) -> StoreRecord {
        let record = process::record(address(host), StoreId(0), Incarnation(0), self.binary(host));
        // The nonce changes whenever the machine has lost its store.
        let registration_nonce = (self.hosts[host.0].lost_generation << 32) + host.0 as u64 + 1;
        StoreRecord { registration_nonce, ..record }
    }

    /// Processes the next event. Returns `None` if there is none before `end`.
    pub fn step(&mut self, end: Moment) -> Option<Step> {
        if self.agenda.first_at()? > end {
            return None;
        }
        let (at, event) = self.agenda.take_first()?;
        self.set_now(at);
        let step = match event {
            Event::Host(host, event) => self.at_host(host, event),
            Event::Start(host) => self.start(host),
            Event::Resume(host, number) => self.resume(host, number),
            Event::Answer(answered) => {
                self.trace
                    .line(self.now, format_args!("answer to call {}: {:?}", answered.id.0, answered.body));
                Step::Answer(answered)
            }
            Event::Alarm(alarm) => Step::Alarm(alarm),
        };
        Some(step)
    }

    fn set_now(&mut self, now: Moment) {
        self.now = now;
        self.hosts.iter().for_each(|host| host.clock.set_true_now(now));
    }

    fn at_host(&mut self, id: HostId, event: HostEvent) -> Step {
        if let Some(pause) = &mut self.hosts[id.0].pause {
            pause.held.push(event);
            return Step::Still(id);
        }
        let is_round = matches!(event, HostEvent::Round { .. });
        match event {
            HostEvent::Look { generation, ticket } => self.look(id, generation, ticket),
            HostEvent::Round { generation, ticket } => self.round(id, generation, ticket),
            HostEvent::Frame { generation, from, messages } => self.frame(id, generation, from, messages),
            HostEvent::Unreachable { generation, store, how } => {
                if let Some(process) = self.hosts[id.0].process_of(generation) {
                    self.trace
                        .line(self.now, format_args!("host {} cannot reach store {store}: {how:?}", id.0));
                    process.store.on_unreachable(store, how);
                }
            }
            HostEvent::Call(call) => self.arrive(id, *call),
            HostEvent::Scan { generation, call, event } => self.step_scan(id, generation, call, *event),
        }
        let step = self.settle(id);
        if !is_round && matches!(step, Step::Host(_)) { Step::Still(id) } else { step }
    }

    fn look(&mut self, id: HostId, generation: u64, ticket: Ticket) {
        let host = &mut self.hosts[id.0];
        let clock = Arc::clone(&host.clock);
        let mail_max = draw_mail_max(&mut self.rng);
        let Some(process) = host.process_of(generation) else { return };
        match process.pool.look(ticket, mail_max, &*clock) {
            Some(Next::Works(ticket)) => {
                let work = process.pool.work(ticket.actor);
                let is_reader = process.pool.name(ticket.actor).starts_with("disk-read");
                let begins = if is_reader { self.now.max(host.reads_hang_until) } else { self.now };
                let took = host.draw_service_time(&mut self.rng, work);
                self.agenda.add(begins + took, Event::Host(id, HostEvent::Round { generation, ticket }));
            }
            Some(Next::Sleeps(ticket, Some(deadline))) => {
                let at = clock.moment_of(deadline).max(Moment(self.now.0 + 1));
                self.agenda.add(at, Event::Host(id, HostEvent::Look { generation, ticket }));
            }
            Some(Next::Sleeps(_, None)) | None => {}
        }
    }

    /// Shows a process that its narrow lanes move.
    fn report_progress(&self, id: HostId) {
        for (to, lane) in self.network.flaws.moving(self.now, Site::Host(id)) {
            if let (Site::Host(to), Some(process)) = (to, &self.hosts[id.0].process) {
                process
                    .wire
                    .progress
                    .lock()
                    .extend(self.hosts[to.0].store_id.map(|to| ((to, lane), self.now.0)));
            }
        }
    }

    fn round(&mut self, id: HostId, generation: u64, ticket: Ticket) {
        self.report_progress(id);
        let host = &mut self.hosts[id.0];
        if self.rng.happens(OWN_FLUSH_PERMILLE) {
            host.disk.background_flush(&mut |bound| self.rng.below(bound));
        }
        let before = host.disk.counters();
        let Some(Process { pool, .. }) = host.process_of(generation) else { return };
        self.trace.line(self.now, format_args!("host {} {}", id.0, pool.name(ticket.actor)));

        let (is_stalled, work) = (pool.is_stalled(ticket.actor), pool.work(ticket.actor));
        let stalls = is_stalled || self.draw_stall(id, work);
        let host = &mut self.hosts[id.0];
        let Some(Process { pool, .. }) = host.process_of(generation) else { return };
        let ran = if stalls { pool.run_to_call(ticket) } else { pool.run(ticket).map(|next| (next, None)) };
        let Some((ticket, call)) = ran else { return };
        let (wait, event) = match call {
            Some(call) => (call.draw_length(&mut self.rng), HostEvent::Round { generation, ticket }),
            None => (host.draw_flush_time(&mut self.rng, before), HostEvent::Look { generation, ticket }),
        };
        self.agenda.add(self.now + wait, Event::Host(id, event));
    }

    fn frame(&mut self, id: HostId, generation: u64, from: StoreId, messages: Vec<StoreMessage>) {
        let host = &mut self.hosts[id.0];
        let is_ghost = host.generation != generation;
        // A connection names its store, so a frame never reaches another store.
        if is_ghost && (generation <= host.lost_generation || !self.rng.happens(GHOST_PERMILLE)) {
            return;
        }
        if let Some(process) = &host.process {
            self.trace
                .line(self.now, format_args!("host {} hears store {from}: {}", id.0, Summary(&messages)));
            process.store.receive(from, messages);
            return;
        }
        let refusing = host.store_id.filter(|_| host.is_powered);
        if let (Some(sender), Some(store)) = (self.host_of(from), refusing) {
            self.tell_unreachable(sender, store, Unreachable::Refused, Duration::from_millis(5));
        }
    }

    fn arrive(&mut self, id: HostId, call: Call) {
        let host = &mut self.hosts[id.0];
        if let Some(process) = &mut host.process {
            self.trace.line(self.now, format_args!("host {} gets call {}", id.0, call.id.0));
            host.open_calls.insert(call.id, call.from);
            return process.call(call);
        }
        if host.is_powered {
            self.answer(id, call.id, call.from, AnswerBody::Refused, None);
        }
    }

    /// Takes the output of a process after an event.
    fn settle(&mut self, id: HostId) -> Step {
        let host = &mut self.hosts[id.0];
        let Some(process) = &mut host.process else { return Step::Host(id) };
        for ticket in process.pool.take_woken() {
            let at = self.now + draw_wake_delay(&mut self.rng);
            let event = HostEvent::Look { generation: host.generation, ticket };
            self.agenda.add(at, Event::Host(id, event));
        }
        debug_assert_eq!(process.pool.find_forgotten(), None, "an actor with mail was not woken");
        if let Some(stores) = process.news.take_stores() {
            process.store.set_stores(stores.iter().map(|store| store.id).collect());
            host.known_stores = stores;
        }
        let (sent, answers, fatal) = (process.wire.take(), process.answers.take(), process.news.take_fatal());
        let from = host.store_id;
        for (to, lane, messages) in sent {
            if let Some(from) = from {
                self.transmit(id, from, to, lane, messages);
            }
        }
        for (call, body, token) in answers {
            if let Some(body) = self.follow_scan(id, call, body)
                && let Some(client) = self.hosts[id.0].open_calls.remove(&call)
            {
                self.answer(id, call, client, body, token);
            }
        }
        match fatal {
            Some(reason) => self.stop_itself(id, reason),
            None => Step::Host(id),
        }
    }

    fn transmit(&mut self, id: HostId, from: StoreId, to: StoreId, lane: Lane, messages: Vec<StoreMessage>) {
        let Some(target) = self.host_of(to) else { return };
        let messages = self.break_barriers(target, messages);
        self.note_versions(id, &messages);
        self.hosts[id.0].sent_at = self.now;
        for message in &messages {
            self.watch_images(id, target, message);
            self.watch_proposals(id, message);
        }
        self.counters.frames += 1;
        let runs = messages.chunk_by(summary::are_one_window);
        self.counters.region_messages +=
            runs.map(|run| summary::region_item_count(&run[0]) as u64).sum::<u64>();
        self.counters.store_messages +=
            messages.iter().filter(|message| summary::region_item_count(message) == 0).count() as u64;
        self.counters.snapshots += messages.iter().filter(|message| is_snapshot_end(message)).count() as u64;
        let generation = self.hosts[target.0].generation;
        let bytes = messages.iter().map(summary::size_bytes).sum::<usize>() as u64;
        let is_chunk =
            |message: &&StoreMessage| matches!(message, StoreMessage::Snapshot(SnapshotMessage::Chunk(_)));
        self.counters.chunk_bytes +=
            messages.iter().filter(is_chunk).map(summary::size_bytes).sum::<usize>() as u64;
        match self.network.send_bytes(self.now, (Site::Host(id), Site::Host(target), lane), bytes) {
            Delivery::Arrives(arrivals) => {
                self.counters.payload_bytes += bytes - (summary::HEAD_BYTES * messages.len()) as u64;
                for at in arrivals {
                    let event = HostEvent::Frame {
                        generation,
                        from,
                        messages: messages.iter().map(carried).collect(),
                    };
                    self.agenda.add(at, Event::Host(target, event));
                }
            }
            Delivery::Lost => {}
            Delivery::Blocks { until } => self.block_lane(id, to, lane, until),
            // Keep-alives notice a cut link after a while. For the simulation it suffices that one frame in many does.
            Delivery::Cut if self.rng.happens(20) => {
                self.tell_unreachable(id, to, Unreachable::Broken, Duration::from_secs(2));
            }
            Delivery::Cut => {}
        }
    }

    /// Shows a sender what the transport would: the socket's buffer takes the first bytes, and later the pings time out.
    fn block_lane(&mut self, id: HostId, store: StoreId, lane: Lane, until: Moment) {
        let Host { process: Some(process), generation, .. } = &self.hosts[id.0] else { return };
        process.wire.progress.lock().insert((store, lane), self.now.0);
        let event = HostEvent::Unreachable { generation: *generation, store, how: Unreachable::Broken };
        self.agenda.add(until, Event::Host(id, event));
    }

    fn tell_unreachable(&mut self, id: HostId, store: StoreId, how: Unreachable, at_last: Duration) {
        let at = self.now + self.rng.skewed(Duration::from_micros(200), at_last);
        let generation = self.hosts[id.0].generation;
        self.agenda.add(at, Event::Host(id, HostEvent::Unreachable { generation, store, how }));
    }

    fn answer(&mut self, from: HostId, id: CallId, to: Site, body: AnswerBody, token: Option<Token>) {
        if let Delivery::Arrives(arrivals) = self.network.send(self.now, Site::Host(from), to, Lane::Append) {
            self.agenda.add(arrivals[0], Event::Answer(Box::new(Answered { id, to, from, body, token })));
        }
    }

    fn start(&mut self, id: HostId) -> Step {
        let zone = self.zone_of(id);
        let host = &mut self.hosts[id.0];
        let Some(origin) = host.origin.filter(|_| host.process.is_none()) else { return Step::Host(id) };
        if host.binary < host.marker.format() {
            host.binary = ClusterVersion::LATEST;
        }
        host.is_powered = true;
        host.generation += 1;
        host.clock.restart();
        let seed = self.seed ^ ((id.0 as u64) << 32) ^ host.generation;
        let mut config = store::Config { seed, ..self.config.clone() };
        if self.has_mixed_settings {
            config.election_timeout = self.rng.pick(&ELECTION_TIMEOUTS);
        }
        let (log, kv) = host.disk.open();
        let kv: Arc<dyn KvEngine> = Arc::new(StallingKv((self.open_data)(&log, kv), Arc::clone(&self.truth)));
        let birth = |log| Birth {
            binary: host.binary,
            marker: Arc::clone(&host.marker),
            config,
            clock: Arc::clone(&host.clock),
            log,
            kv,
            origin,
            known_stores: host.known_stores.clone(),
            address: address(host.address_of.unwrap_or(id)),
            zone,
        };
        let opened = (self.open_log)(id, log).map_err(|error| error.to_string());
        match opened.map(birth).and_then(Process::start) {
            Ok((process, store_id)) => {
                self.trace.line(self.now, format_args!("host {} starts store {store_id}", id.0));
                (host.store_id, host.started_at) = (Some(store_id), self.now);
                self.host_of.insert(store_id, id);
                self.adopt(id, process);
                Step::Started(id)
            }
            Err(reason) => {
                self.trace.line(self.now, format_args!("host {} does not start: {reason}", id.0));
                self.stop_itself(id, reason)
            }
        }
    }

    fn adopt(&mut self, id: HostId, process: Process) {
        let host = &mut self.hosts[id.0];
        let generation = host.generation;
        let process = host.process.insert(process);
        process.store.set_stores(host.known_stores.iter().map(|store| store.id).collect());
        for ticket in process.pool.wake_all() {
            let at = self.now + draw_wake_delay(&mut self.rng);
            self.agenda.add(at, Event::Host(id, HostEvent::Look { generation, ticket }));
        }
    }
}

/// Returns the address of a machine's store.
pub(crate) fn address(id: HostId) -> String {
    format!("host-{}:20160", id.0)
}

/// Returns a copy of a message with memory of its own, as the receiver gets it. So the receiver does not keep the
/// sender's memory in use.
fn carried(message: &StoreMessage) -> StoreMessage {
    let mut message = message.clone();
    if let StoreMessage::Raft(envelope) = &mut message
        && let MessageBody::Append { entries, .. } = &mut envelope.message.body
    {
        entries.iter_mut().for_each(|entry| entry.payload = Bytes::copy_from_slice(&entry.payload));
    }
    message
}

/// Returns whether a message reports that a snapshot was received completely.
fn is_snapshot_end(message: &StoreMessage) -> bool {
    matches!(message, StoreMessage::Snapshot(SnapshotMessage::Ack(ack)) if ack.status == SnapshotStatus::Done)
}

/// A deliberate fault in the read barriers of followers. The checks of transactions must find it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BarrierFault {
    /// A barrier is a plain read index, which leaves `max_ts` as it is.
    IgnoresMaxTs,
    /// A barrier raises `max_ts`, but does not wait for the prewrites in flight.
    IgnoresPrewrites,
}

impl World {
    /// Gives all later barriers this fault, or none.
    pub fn set_barrier_fault(&mut self, fault: Option<BarrierFault>) {
        self.barrier_fault = fault;
    }

    /// Returns the messages to a machine as the fault leaves them.
    fn break_barriers(&self, to: HostId, mut messages: Vec<StoreMessage>) -> Vec<StoreMessage> {
        let Some((fault, store)) = self.barrier_fault.zip(self.store(to)) else { return messages };
        let mut twins = Vec::new();
        for message in &mut messages {
            let StoreMessage::Barrier(BarrierMessage::Request(request)) = message else { continue };
            if fault == BarrierFault::IgnoresPrewrites {
                // A twin goes first and raises `max_ts`, without a wait for placement. No follower awaits its response.
                store.note_timestamp(request.ts.0);
                let twin = BarrierRequest { id: BarrierId { number: 0, ..request.id }, ..*request };
                twins.push(StoreMessage::Barrier(BarrierMessage::Request(twin)));
            }
            request.ts = Timestamp::ZERO;
        }
        twins.extend(messages);
        twins
    }
}
