//! The liveness worker: it exchanges store heartbeats, and judges the other stores and this one for all regions.

mod clock;
mod fitness;
mod link;
mod pace;
mod pair;
mod pause;
mod progress;
mod speed;
mod threads;
mod ttl_writes;

use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use actor::{Now, Worker};
use engine::{LogBatch, StoreIdent};
use telemetry::names;
use types::{Instant, RegionId, StoreId};

use self::{
    clock::{OtherClocks, WallClock},
    fitness::Fitness,
    pair::OtherStore,
    ttl_writes::TtlWrites,
};
use crate::{
    config::Config,
    directory::RegionDirectory,
    disk::space::Space,
    error_handler::ErrorHandler,
    health::state::{
        own::{self, OwnHealth, StoreCondition},
        witness::Witnesses,
    },
    lease::SupportExchange,
    limits::{
        ANSWER_HELD_MAX, DIGEST_INTERVAL, MANY_STORES, PROBE_INTERVAL, PROBE_INTERVAL_AT_REST,
        PROBE_INTERVAL_RARE, PULSE_INTERVAL, STORE_HEARTBEAT_INTERVAL_MAX, WEDGED_AFTER,
    },
    mail::{LivenessMail, LogTask, RaftMail, Unreachable},
    message::{
        Confirmation, Lane, LinkReport, SleepDigest, SleepMessage, StoreHeartbeat, StoreMessage,
        SupportMessage,
    },
    outbox::Outbox,
    ports::Transport,
    router::Router,
    shared::{Shared, parts},
    view::Views,
};

parts! {
    config: Config,
    error_handler: ErrorHandler,
    directory: RegionDirectory,
    health: OwnHealth,
    router: Router,
    views: Views,
    witnesses: Witnesses,
}

/// The actor that sends heartbeats, and judges the other stores and this one.
pub(crate) struct Liveness {
    parts: Parts,
    ident: StoreIdent,
    support: SupportExchange,
    transport: Arc<dyn Transport>,
    stores: BTreeMap<StoreId, OtherStore>,
    next_heartbeat: Instant,
    /// Of each raft worker.
    pulses: Vec<Pulse>,
    clock: WallClock,
    ttl_writes: TtlWrites,
    fitness: Fitness,
}

impl Liveness {
    pub(crate) fn new(shared: &Shared, transport: Arc<dyn Transport>) -> Liveness {
        let now = shared.clock.now();
        Liveness {
            stores: BTreeMap::new(),
            next_heartbeat: Instant::ZERO,
            pulses: vec![Pulse::new(now.monotonic); shared.config.raft_worker_count],
            clock: WallClock::new(now.monotonic, own::wall_lead_ms(now)),
            ttl_writes: TtlWrites::new(shared, Arc::clone(&transport)),
            fitness: Fitness::new(shared),
            parts: Parts::of(shared),
            ident: shared.ident,
            support: SupportExchange::new(shared),
            transport,
        }
    }

    fn on_mail(&mut self, now: Instant, mail: LivenessMail) {
        match mail {
            LivenessMail::Heartbeat { from, heartbeat } => self.on_heartbeat(now, from, heartbeat),
            LivenessMail::Unreachable { store, how: Unreachable::Refused } => {
                self.parts.witnesses.excuse(|id| id == store);
                self.suspect(now, store);
            }
            // The transport reconnects first. Only a refusal shows that no process is there.
            LivenessMail::Unreachable { how: Unreachable::Broken, .. } => {}
            LivenessMail::Support { from, request, epoch, held_micros } => {
                if let Some(store) = self.stores.get_mut(&from)
                    && self.support.on_answer(now, from, request, epoch, &mut store.received_support)
                {
                    let held = Duration::from_micros(held_micros.into());
                    store.link.on_round_trip(now, now.since(request.sent_at + held));
                    self.tell(now, from);
                }
            }
            // This worker withdraws an epoch before it lets the raft workers vote, so the answer is never out of date.
            LivenessMail::Question { from, question } => {
                let epoch = self.stores.get(&from).and_then(|store| store.given_support.epoch());
                let time = (question.asker == Router::TIME_ASKER && !self.clock.is_doubted())
                    .then(|| self.parts.health.time(now).wall);
                let answer = SupportMessage::Confirmation(Confirmation { question, epoch, time });
                self.transport.send(from, Lane::Liveness, vec![StoreMessage::Support(answer)]);
            }
            LivenessMail::TtlWrites(writes) => self.ttl_writes.hold(writes),
            LivenessMail::Time(question, time) => {
                self.ttl_writes.on_answer(now, question, [self.parts.health.time(now).wall, time])
            }
            LivenessMail::Stores(stores) => self.on_stores(now, &stores),
            LivenessMail::Probe { from, probe } => {
                self.stores.entry(from).and_modify(|store| store.link.on_probe(probe));
            }
            LivenessMail::Pulse { at, number, is_at_rest } => self.pulses[at].on_answer(number, is_at_rest),
            LivenessMail::Space(space) => self.fitness.space = space,
            LivenessMail::SteppedDown => self.fitness.failures.begin_pause(now),
            LivenessMail::Stopping => self.fitness.is_stopping = true,
            LivenessMail::Resigned(is_resigned) => self.fitness.is_resigned = is_resigned,
            LivenessMail::HandsOverWhenSlow(does) => self.fitness.hands_over_when_slow = does,
            LivenessMail::Preference(preference) => self.fitness.preference = preference,
            LivenessMail::Slept(changes) => {
                for (id, change) in changes {
                    if let Some(store) = self.stores.get_mut(&id) {
                        store.leading.join(change.leading);
                        store.following.join(change.following);
                    }
                }
            }
            LivenessMail::Digest { from, digest } => self.on_digest(from, digest),
            LivenessMail::Compare { from } => {
                self.parts.router.broadcast_raft(|| RaftMail::ListSleepers(from));
            }
        }
    }

    fn on_stores(&mut self, now: Instant, stores: &[StoreId]) {
        self.parts.witnesses.excuse(|id| !stores.contains(&id));
        let gone: Vec<_> = self.stores.keys().filter(|id| !stores.contains(id)).copied().collect();
        for id in gone {
            // No peer may rely on a store whose heartbeats are ignored.
            if let Some(store) = self.stores.get_mut(&id) {
                store.suspect(now);
                store.is_member = false;
            }
            self.tell(now, id);
        }
        for id in stores.iter().filter(|id| **id != self.ident.store_id) {
            self.stores.entry(*id).or_insert_with(|| OtherStore::new(now, now + DIGEST_INTERVAL)).is_member =
                true;
        }
    }

    fn on_heartbeat(&mut self, now: Instant, from: StoreId, heartbeat: StoreHeartbeat) {
        let may_hold = self.is_at_rest() || self.stores.len() >= MANY_STORES;
        let Some(store) = self.stores.get_mut(&from).filter(|store| store.is_member) else { return };
        metrics::counter!(names::STORE_HEARTBEATS_RECEIVED).increment(1);
        let (was_suspected, is_news) = (store.is_suspected(), store.is_news(&heartbeat));
        if store.on_heartbeat(now, self.ident.incarnation, heartbeat) {
            // Both clocks of this machine may have stood still, as in a hypervisor's pause: leases may have ended
            // meanwhile.
            tracing::debug!(
                store = from.0,
                "the wall clock of another store has jumped ahead of this one's clocks"
            );
            self.parts.health.distrust_leases(now);
        }
        if was_suspected && store.is_live() {
            tracing::info!(name: telemetry::EVENT, store = from.0, "store {from} is back");
        }
        let given_before = store.given_support.epoch();
        if is_news
            && let Some(answer) =
                self.support.answer(now, heartbeat.support_request, store.is_live(), &mut store.given_support)
        {
            let is_renewal = given_before.is_some() && store.given_support.deadline().is_none();
            let delay = store.link.round_trip().map(|time| time + self.next_heartbeat.since(now));
            // No lease rests on the support of an unrelated store.
            if is_renewal
                && (store.pace.is_rare() || (may_hold && delay.is_some_and(|it| it <= ANSWER_HELD_MAX)))
            {
                store.held_answer = Some((answer, now));
            } else {
                store.held_answer = None;
                // The raft workers know the epoch before a leader can name it.
                self.tell(now, from);
                self.transport.send(from, Lane::Liveness, vec![StoreMessage::Support(answer)]);
            }
        }
        self.tell(now, from);
    }

    /// Withdraws the support that is not wanted any more, and whose promise has ended. A suspicion often comes before that.
    fn withdraw_support(&mut self, now: Instant) {
        let due = self
            .stores
            .iter()
            .filter(|(_, store)| store.given_support.deadline().is_some_and(|at| at <= now));
        let due: Vec<_> = due.map(|(id, _)| *id).collect();
        due.into_iter().for_each(|id| self.tell(now, id));
        self.stores.retain(|_, store| store.is_member || store.given_support.epoch().is_some());
    }

    fn suspect(&mut self, now: Instant, id: StoreId) {
        let Some(store) = self.stores.get_mut(&id) else { return };
        if !store.is_suspected() {
            tracing::warn!(store = id.0, "store {id} is suspected to be down");
        }
        store.suspect(now);
        self.tell(now, id);
    }

    /// Reports the health of a store to the raft workers, if it has changed.
    fn tell(&mut self, now: Instant, id: StoreId) {
        let health = self.stores.get_mut(&id).and_then(|store| store.judge(now));
        if let Some(health) = health {
            self.parts.router.broadcast_raft(|| RaftMail::OtherHealth(id, health));
        }
    }

    /// Compares another store's digest of sleeping regions with the regions that sleep here. If they differ, a follower
    /// may rely on a leader that does not exist.
    fn on_digest(&mut self, from: StoreId, digest: SleepDigest) {
        let Some(store) = self.stores.get(&from) else { return };
        if store.following == digest {
            return;
        }
        tracing::debug!(store = from.0, theirs = ?digest, ours = ?store.following, "comparing idle regions");
        metrics::counter!(names::SLEEP_COMPARISONS).increment(1);
        let mut outbox = Outbox::default();
        outbox.push(from, Lane::Liveness, StoreMessage::Sleep(SleepMessage::Compare));
        outbox.send(&*self.transport);
    }

    /// Notes the stores whose failure must be noticed at once. Placement and every other store watch each other.
    fn find_related_stores(&mut self) {
        let needs_all = self.parts.views.find(RegionId::PLACEMENT).is_some();
        for (id, store) in &mut self.stores {
            store.is_related = needs_all || self.parts.directory.shares_with(*id);
        }
    }

    fn send_heartbeats(&mut self, now: Now) {
        let clock_error_ms =
            (!self.clock.is_doubted()).then(|| own::wall_lead_ms(now) - self.clock.lead_ms());
        let (wall, now) = (now.wall, now.monotonic);
        let own = self.ident.incarnation;
        let mut outbox = Outbox::default();
        let is_wedged = self.is_wedged(now);
        let is_idle = self.is_at_rest() && !self.parts.health.sends_snapshots.load(Ordering::Relaxed);
        let probe_interval = if is_idle { PROBE_INTERVAL_AT_REST } else { PROBE_INTERVAL };
        let refuses_entries = self.fitness.space == Space::Out;
        let (witnesses, support_request) = (&self.parts.witnesses, self.support.request(now));
        let local_rows = witnesses.take_unsaved(now);
        if !local_rows.is_empty() {
            let batch = LogBatch { local_rows, ..LogBatch::default() };
            self.parts.router.log_writer.send(LogTask { batch, ..LogTask::default() });
        }
        for (id, store) in self.stores.iter_mut().filter(|(_, store)| !is_wedged && store.is_member) {
            let interval = if store.is_related { probe_interval } else { PROBE_INTERVAL_RARE };
            if store.is_connected(now) {
                for probe in store.link.probe(now, own, interval).into_iter().flatten() {
                    outbox.push(*id, probe.lane, StoreMessage::Probe(probe));
                }
            }
            if !store.is_heartbeat_due(now, !self.fitness.unfitness.is_fit()) {
                continue;
            }
            let heartbeat = store.next_heartbeat(own, wall, self.fitness.unfitness);
            let link = LinkReport {
                round_trip_micros: self.fitness.links.mean_micros,
                outage_count: store.outages.count(now),
                refuses_entries,
                may_slow: store.pace.offers(),
                ..store.link.report(now, heartbeat.heard_incarnation)
            };
            outbox.push(
                *id,
                Lane::Liveness,
                StoreMessage::Heartbeat(StoreHeartbeat {
                    clock_error_ms,
                    sync_micros: self.fitness.disk.mean_micros,
                    sync_mark: witnesses.own_mark(*id),
                    heard_mark: witnesses.mark_of(*id),
                    // The followers there must be free of leaders that cannot hear them.
                    support_request: (!store.is_silent(now)).then_some(support_request),
                    link,
                    ..heartbeat
                }),
            );
            if let Some(answer) = store.take_held_answer(now) {
                outbox.push(*id, Lane::Liveness, StoreMessage::Support(answer));
            }
            metrics::counter!(names::STORE_HEARTBEATS_SENT).increment(1);
            if store.next_digest <= now {
                store.next_digest = now + DIGEST_INTERVAL;
                let digest = SleepMessage::Digest(store.leading);
                outbox.push(*id, Lane::Liveness, StoreMessage::Sleep(digest));
            }
        }
        outbox.send(&*self.transport);
        for (pulse, mailbox) in self.pulses.iter_mut().zip(&self.parts.router.raft) {
            pulse.request(now).into_iter().for_each(|number| mailbox.send(RaftMail::Pulse(number)));
        }
    }

    /// Shows the judgements to operators, and to the snapshot worker.
    fn publish(&self, now: Instant) {
        let lanes = self.stores.iter().map(|(id, store)| (*id, store.link.snapshot_lanes()));
        *self.parts.health.snapshot_lanes.lock() = lanes.collect();
        let suspected: Vec<_> =
            self.stores.iter().filter(|(_, store)| store.is_suspected()).map(|(id, _)| *id).collect();
        metrics::gauge!(names::STORE_SUSPECTED).set(suspected.len() as f64);
        let others = self.stores.iter().map(|(id, store)| (*id, store.unfitness));
        let is_member = |id: StoreId| self.stores.get(&id).is_some_and(|store| store.is_member);
        let unreachable =
            self.stores.iter().filter(|(_, it)| it.is_member && (it.is_silent(now) || it.link.is_stuck()));
        *self.parts.health.condition.lock() = StoreCondition {
            unfitness: self.fitness.unfitness,
            clock_offset_ms: self.clock.offset_ms(),
            suspected,
            unreachable: unreachable.map(|(id, _)| *id).collect(),
            missing_witnesses: self.parts.witnesses.report_missing(now, is_member),
            unfit_stores: others.filter(|(_, unfitness)| !unfitness.is_fit()).collect(),
            is_time_doubted: self.clock.is_doubted(),
            delays: self.stores.iter().flat_map(|(id, store)| store.link.delays(now, *id)).collect(),
        };
    }

    /// Returns whether all regions sleep.
    fn is_at_rest(&self) -> bool {
        self.pulses.iter().all(|pulse| pulse.is_at_rest)
    }

    /// Returns whether a raft worker hangs. Then this store must not seem alive: followers that sleep under its heartbeats
    /// would rely on a leader that does not answer.
    fn is_wedged(&self, now: Instant) -> bool {
        self.pulses.iter().any(|pulse| pulse.is_silent(now, WEDGED_AFTER))
    }

    /// Compares the wall clocks of all members.
    #[expect(clippy::cast_precision_loss, reason = "a gauge of seconds may be rounded")]
    fn judge_clock(&mut self, now: Now) {
        let mut others = OtherClocks::default();
        for (id, store) in self.stores.iter_mut().filter(|(_, store)| store.is_member) {
            others.shares_regions |= self.clock.is_doubted() && self.parts.directory.shares_with(*id);
            if let Some(wall_ms) = store.clock.lead_ms().filter(|_| store.is_live()) {
                others.walls_ms.push(wall_ms);
                others.times_ms.extend(store.clock.time_ms());
                others.latest_ms = others.latest_ms.max(store.clock.agreed_time_ms(self.clock.lead_ms()));
            } else {
                others.unheard_count += 1;
            }
        }
        self.clock.judge(now.monotonic, own::wall_lead_ms(now), &others);
        self.parts.health.set_time(
            self.clock.lead_ms(),
            self.clock.settled_lead_ms(),
            self.clock.is_doubted(),
        );
        metrics::gauge!(names::STORE_CLOCK_OFFSET_SECONDS).set(self.clock.offset_ms() as f64 / 1_000.0);
    }

    /// Returns the time between two heartbeats.
    fn interval(&self) -> Duration {
        if self.is_at_rest() && self.stores.values().all(OtherStore::is_live) {
            STORE_HEARTBEAT_INTERVAL_MAX
        } else {
            self.parts.config.heartbeat_interval.min(STORE_HEARTBEAT_INTERVAL_MAX)
        }
    }

    /// Extends the time limits of others by the time for which this store itself was stalled: the delay is no evidence
    /// against them.
    fn forgive(&mut self, lateness: Duration) {
        self.stores.values_mut().for_each(|store| store.forgive(lateness));
        self.pulses.iter_mut().for_each(|pulse| pulse.forgive(lateness));
        self.fitness.threads.forgive(lateness);
    }

    /// Does the work that is due with each heartbeat.
    fn tick(&mut self, clocks: Now) {
        let now = clocks.monotonic;
        // 1. If this store was stalled, that does not count as silence of the others.
        let interval = self.interval();
        if self.next_heartbeat != Instant::ZERO && now.since(self.next_heartbeat) > interval {
            self.forgive(now.since(self.next_heartbeat));
        }
        // 2. Send the heartbeats.
        self.next_heartbeat = now + interval;
        self.find_related_stores();
        self.send_heartbeats(clocks);
        self.publish(now);
        // 3. Judge silence.
        let ids: Vec<_> = self.stores.keys().copied().collect();
        for id in ids {
            if self.stores.get(&id).is_some_and(|store| store.is_silent(now) && !store.is_suspected()) {
                self.suspect(now, id);
            }
            self.tell(now, id);
        }
        self.judge_clock(clocks);
        self.ttl_writes.tick(now, self.stores.keys().copied());
        // 4. Judge progress.
        self.judge_progress(now);
    }
}

impl Worker for Liveness {
    type Mail = LivenessMail;

    fn round(&mut self, now: Now, mail: &mut Vec<LivenessMail>) {
        self.support.clock.note_wall_lead(now);
        // Mail first: heartbeats that came while this store was stalled count.
        for mail in mail.drain(..) {
            self.on_mail(now.monotonic, mail);
        }
        if now.monotonic >= self.next_heartbeat {
            self.tick(now);
        } else if self.clock.is_doubted() {
            // Clients wait for this judgement, so it does not wait for the next tick.
            self.judge_clock(now);
        }
        self.ttl_writes.ask(|| {
            let live = self.stores.iter().filter(|(_, store)| store.is_live());
            live.min_by_key(|(_, store)| store.link.round_trip().unwrap_or(Duration::MAX)).map(|(id, _)| *id)
        });
        self.withdraw_support(now.monotonic);
        self.judge_self(now.monotonic);
    }

    fn deadline(&self) -> Option<Instant> {
        self.stores
            .values()
            .filter_map(|store| store.given_support.deadline())
            .chain([self.next_heartbeat])
            .min()
    }
}

/// The last question to a raft worker, and its last answer. The worker answers when it reads its mail.
///
/// Store heartbeats come from another thread, and would go on while a raft worker hangs. Idle followers would then wait for
/// its leaders for ever. So a store sends no heartbeats while one of its raft workers has not answered for too long.
#[derive(Clone, Copy, Debug)]
struct Pulse {
    asked_number: u64,
    asked_at: Instant,
    answered_number: u64,
    /// True if it had nothing to do when it answered last.
    is_at_rest: bool,
}

impl Pulse {
    fn new(now: Instant) -> Pulse {
        Pulse { asked_number: 0, asked_at: now, answered_number: 0, is_at_rest: false }
    }

    /// Returns the number of the next question, if it is time for one. Only one question waits at a time, so that an
    /// actor that hangs does not find thousands of them later.
    fn request(&mut self, now: Instant) -> Option<u64> {
        let is_due = self.answered_number == self.asked_number && now.since(self.asked_at) >= PULSE_INTERVAL;
        is_due.then(|| {
            self.asked_number += 1;
            self.asked_at = now;
            self.asked_number
        })
    }

    fn on_answer(&mut self, number: u64, is_at_rest: bool) {
        self.answered_number = self.answered_number.max(number);
        self.is_at_rest = is_at_rest;
    }

    /// Returns whether the last question has waited for longer than this.
    fn is_silent(&self, now: Instant, timeout: Duration) -> bool {
        self.answered_number < self.asked_number && now.since(self.asked_at) > timeout
    }

    /// Excuses a delay of the whole store, which is no evidence against one of its actors.
    fn forgive(&mut self, lateness: Duration) {
        self.asked_at += lateness;
    }
}
