//! Liveness: every pair of stores exchanges heartbeats, so that their regions need none (decision 0020).
//!
//! A store that is silent is suspected. A suspicion starts elections, and never shortens a promise. So safety does not
//! depend on it (decision 0023).

mod clock;
mod pair;
mod pulse;
mod speed;
mod support;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use actor::{Now, Worker};
use engine::LogBatch;
use telemetry::names;
use types::{Instant, StoreId};

use self::{clock::WallClock, pair::OtherStore, pulse::Pulse, speed::Speed};
pub(crate) use self::{pair::OtherHealth, pulse::WatchedActor, speed::Syncs};
use crate::{
    StoreCondition,
    apply::ApplyMail,
    disk::log_writer::LogTask,
    health::{
        fitness::{Reason, Unfitness},
        lease_clock::LeaseClock,
        own,
    },
    limits::{
        DIGEST_INTERVAL, LEADS_AGAIN_AFTER, STORE_HEARTBEAT_INTERVAL_MAX, STUCK_TIMEOUTS, WEDGED_AFTER,
    },
    message::{SleepDigest, SleepMessage, StoreHeartbeat, StoreMessage, SupportEpoch, SupportRequest},
    ports::Lane,
    round::{RaftMail, outbox::Outbox},
    shared::Shared,
};

/// The way in which a connection to a store failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unreachable {
    /// The connection broke or timed out.
    Broken,
    /// The machine refused a new connection: no process listens there.
    Refused,
}

/// Mail of the liveness worker.
pub(crate) enum LivenessMail {
    /// From another store.
    Heartbeat { from: StoreId, heartbeat: StoreHeartbeat },
    /// Another store's answer to a request for support.
    Support { from: StoreId, request: SupportRequest, epoch: Option<SupportEpoch> },
    /// The transport could not deliver.
    Unreachable { store: StoreId, how: Unreachable },
    /// The stores of the cluster.
    Stores(Vec<StoreId>),
    /// An actor of this store is at work. `is_at_rest`: it has no timers, and waits for mail.
    Pulse { actor: WatchedActor, number: u64, is_at_rest: bool },
    /// The disk of this store has become full (`true`), or has room again.
    DiskFull(bool),
    /// This store is about to stop.
    Stopping,
    /// An operator has asked this store to lead nothing, or to lead again.
    Resigned(bool),
    /// The settings let a store with a slow disk hand over (`true`), or not.
    HandsOverWhenSlow(bool),
    /// Peers of a raft worker have fallen asleep, or have woken.
    Slept(Vec<(StoreId, SleepChange)>),
    /// From another store: a digest of the regions that sleep there, led there, by this store's agreement.
    Digest { from: StoreId, digest: SleepDigest },
    /// Another store asks for the list behind this store's digest.
    Compare { from: StoreId },
}

/// The change of a pair's digests.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct SleepChange {
    /// Of the sleeping regions that are led here.
    pub(crate) leading: SleepDigest,
    /// Of the sleeping regions that are led there.
    pub(crate) following: SleepDigest,
}

/// The actor that sends heartbeats, and judges the other stores and this one.
pub(crate) struct Liveness {
    shared: Arc<Shared>,
    stores: BTreeMap<StoreId, OtherStore>,
    next_heartbeat: Instant,
    pulses: Vec<(WatchedActor, Pulse)>,
    clock: WallClock,
    lease_clock: LeaseClock,
    /// The number of epochs in which this run has supported another store.
    epoch_count: u64,
    speed: Speed,
    hands_over_when_slow: bool,
    is_disk_full: bool,
    is_stopping: bool,
    is_resigned: bool,
    /// The reasons for which this store should lead nothing now, as its heartbeats report them.
    unfitness: Unfitness,
}

impl Liveness {
    pub(crate) fn new(shared: Arc<Shared>) -> Liveness {
        let now = shared.clock.now();
        let raft = (0..shared.config.raft_worker_count).map(WatchedActor::Raft);
        let apply = (0..shared.config.apply_worker_count).map(WatchedActor::Apply);
        let watched = raft.chain(apply).chain([WatchedActor::Log]);
        Liveness {
            stores: BTreeMap::new(),
            next_heartbeat: Instant::ZERO,
            pulses: watched.map(|actor| (actor, Pulse::new(now.monotonic))).collect(),
            clock: WallClock::new(now.monotonic, own::wall_lead_ms(now)),
            lease_clock: LeaseClock::default(),
            epoch_count: 0,
            speed: Speed::default(),
            hands_over_when_slow: true,
            is_disk_full: false,
            is_stopping: false,
            is_resigned: false,
            unfitness: Unfitness::default(),
            shared,
        }
    }

    fn on_mail(&mut self, now: Instant, mail: LivenessMail) {
        match mail {
            LivenessMail::Heartbeat { from, heartbeat } => self.on_heartbeat(now, from, heartbeat),
            LivenessMail::Unreachable { store, how: Unreachable::Refused } => {
                self.shared.witnesses.excuse(|id| id == store);
                self.suspect(now, store);
            }
            // The transport reconnects first. Only a refusal shows that no process is there.
            LivenessMail::Unreachable { how: Unreachable::Broken, .. } => {}
            LivenessMail::Support { from, request, epoch } => self.on_support(now, from, request, epoch),
            LivenessMail::Stores(stores) => self.on_stores(now, &stores),
            LivenessMail::Pulse { actor, number, is_at_rest } => {
                let pulse = self.pulses.iter_mut().find(|(known, _)| *known == actor);
                if let Some((_, pulse)) = pulse {
                    pulse.on_answer(number, is_at_rest);
                }
            }
            LivenessMail::DiskFull(is_full) => self.is_disk_full = is_full,
            LivenessMail::Stopping => self.is_stopping = true,
            LivenessMail::Resigned(is_resigned) => self.is_resigned = is_resigned,
            LivenessMail::HandsOverWhenSlow(does) => self.hands_over_when_slow = does,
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
                self.shared.router.broadcast_raft(|| RaftMail::ListSleepers(from));
            }
        }
    }

    fn on_stores(&mut self, now: Instant, stores: &[StoreId]) {
        self.shared.witnesses.excuse(|id| !stores.contains(&id));
        let gone: Vec<_> = self.stores.keys().filter(|id| !stores.contains(id)).copied().collect();
        for id in gone {
            // No peer may sleep by an agreement with a store whose heartbeats are ignored.
            if let Some(store) = self.stores.get_mut(&id) {
                store.suspect(now);
                store.is_member = false;
            }
            self.tell(now, id);
        }
        for id in stores.iter().filter(|id| **id != self.shared.ident.store_id) {
            self.stores.entry(*id).or_insert_with(|| OtherStore::new(now, now + DIGEST_INTERVAL)).is_member =
                true;
        }
    }

    fn on_heartbeat(&mut self, now: Instant, from: StoreId, heartbeat: StoreHeartbeat) {
        let Some(store) = self.stores.get_mut(&from).filter(|store| store.is_member) else { return };
        metrics::counter!(names::STORE_HEARTBEATS_RECEIVED).increment(1);
        let (was_suspected, is_news) = (store.is_suspected(), store.is_news(&heartbeat));
        if store.on_heartbeat(now, self.shared.ident.incarnation, heartbeat) {
            // Both clocks of this machine may have stood still, as in a hypervisor's pause: leases may have ended
            // meanwhile.
            tracing::debug!(
                store = from.0,
                "the wall clock of another store has gained on this one's clocks"
            );
            self.shared.health.distrust_leases(now);
        }
        if was_suspected && store.is_live() {
            tracing::info!(name: telemetry::EVENT, store = from.0, "store {from} is back");
        }
        if is_news {
            self.give_support(now, from, heartbeat.support_request);
        }
        self.tell(now, from);
    }

    fn suspect(&mut self, now: Instant, id: StoreId) {
        let Some(store) = self.stores.get_mut(&id) else { return };
        if !store.is_suspected() {
            tracing::info!(name: telemetry::EVENT, store = id.0, "store {id} is suspected to be down");
        }
        store.suspect(now);
        self.tell(now, id);
    }

    /// Reports the health of a store to the raft workers, if it has changed.
    fn tell(&mut self, now: Instant, id: StoreId) {
        let health = self.stores.get_mut(&id).and_then(|store| store.judge(now));
        if let Some(health) = health {
            self.shared.router.broadcast_raft(|| RaftMail::OtherHealth(id, health));
        }
    }

    /// Compares another store's digest of sleeping regions with the regions that sleep here. If they differ, a follower
    /// may rely on a leader that does not exist.
    fn on_digest(&mut self, from: StoreId, digest: SleepDigest) {
        let Some(store) = self.stores.get(&from) else { return };
        if store.following == digest {
            return;
        }
        tracing::debug!(store = from.0, theirs = ?digest, ours = ?store.following, "sleepers are compared");
        metrics::counter!(names::SLEEP_COMPARISONS).increment(1);
        let mut outbox = Outbox::default();
        outbox.push(from, Lane::Liveness, StoreMessage::Sleep(SleepMessage::Compare));
        outbox.send(&*self.shared.transport);
    }

    fn send_heartbeats(&mut self, now: Now) {
        let (wall, now) = (now.wall, now.monotonic);
        let own = self.shared.ident.incarnation;
        let mut outbox = Outbox::default();
        let is_wedged = self.is_wedged(now);
        let (witnesses, support_request) = (self.shared.witnesses(), self.request_support(now));
        if let Some(local_rows) = witnesses.map(|it| it.take_unsaved(now)).filter(|rows| !rows.is_empty()) {
            let batch = LogBatch { local_rows, ..LogBatch::default() };
            self.shared.router.log_writer.send(LogTask { batch, ..LogTask::default() });
        }
        for (id, store) in self.stores.iter_mut().filter(|(_, store)| !is_wedged && store.is_member) {
            outbox.push(
                *id,
                Lane::Liveness,
                StoreMessage::Heartbeat(StoreHeartbeat {
                    sync_micros: self.speed.sync_micros,
                    sync_mark: witnesses.and_then(|it| it.own_mark(*id)),
                    heard_mark: witnesses.and_then(|it| it.mark_of(*id)),
                    // The followers there must be free of leaders that cannot hear them.
                    support_request: support_request.filter(|_| !store.is_silent(now)),
                    ..store.next_heartbeat(own, wall, self.unfitness)
                }),
            );
            metrics::counter!(names::STORE_HEARTBEATS_SENT).increment(1);
            if store.next_digest <= now {
                store.next_digest = now + DIGEST_INTERVAL;
                let digest = SleepMessage::Digest(store.leading);
                outbox.push(*id, Lane::Liveness, StoreMessage::Sleep(digest));
            }
        }
        outbox.send(&*self.shared.transport);
        self.ask_pulses(now);
        let suspected: Vec<_> =
            self.stores.iter().filter(|(_, store)| store.is_suspected()).map(|(id, _)| *id).collect();
        metrics::gauge!(names::STORE_SUSPECTED).set(suspected.len() as f64);
        let others = self.stores.iter().map(|(id, store)| (*id, store.unfitness));
        *self.shared.health.condition.lock() = StoreCondition {
            unfitness: self.unfitness,
            clock_offset_ms: self.clock.offset_ms(),
            suspected,
            unfit_stores: others.filter(|(_, unfitness)| !unfitness.is_fit()).collect(),
            is_time_doubted: self.clock.is_doubted(now),
        };
    }

    fn ask_pulses(&mut self, now: Instant) {
        let router = &self.shared.router;
        // While all regions sleep, no client waits for a write.
        let is_at_rest = self.is_at_rest();
        for (actor, pulse) in &mut self.pulses {
            match *actor {
                WatchedActor::Raft(at) => {
                    pulse
                        .ask(now)
                        .into_iter()
                        .for_each(|number| router.raft[at].send(RaftMail::Pulse(number)));
                }
                WatchedActor::Apply(_) | WatchedActor::Log if is_at_rest => {}
                WatchedActor::Apply(at) => {
                    let mail = pulse.ask(now).map(|number| ApplyMail::Pulse(*actor, number));
                    mail.into_iter().for_each(|mail| router.apply[at].send(mail));
                }
                WatchedActor::Log => {
                    let task =
                        pulse.ask(now).map(|number| LogTask { pulse: Some(number), ..LogTask::default() });
                    task.into_iter().for_each(|task| router.log_writer.send(task));
                }
            }
        }
    }

    /// Returns whether all regions sleep.
    fn is_at_rest(&self) -> bool {
        self.pulses.iter().all(|(actor, pulse)| !matches!(actor, WatchedActor::Raft(_)) || pulse.is_at_rest)
    }

    /// Returns whether a raft worker hangs. Then this store must not seem alive: followers that sleep under its heartbeats
    /// would rely on a leader that does not answer.
    fn is_wedged(&self, now: Instant) -> bool {
        let is_silent = |pulse: &Pulse| pulse.is_silent(now, WEDGED_AFTER);
        self.pulses.iter().any(|(actor, pulse)| matches!(actor, WatchedActor::Raft(_)) && is_silent(pulse))
    }

    /// Compares the wall clocks of all live stores.
    #[expect(clippy::cast_precision_loss, reason = "a gauge of seconds may be rounded")]
    fn judge_clock(&mut self, now: Now) {
        let live = self.stores.values().filter(|store| store.is_live());
        let others_ms: Vec<i64> = live.filter_map(|store| store.clock.lead_ms()).collect();
        self.clock.judge(now.monotonic, own::wall_lead_ms(now), &others_ms);
        self.shared.health.set_time(
            self.clock.lead_ms(),
            self.clock.settled_lead_ms(),
            self.clock.is_doubted(now.monotonic),
        );
        metrics::gauge!(names::STORE_CLOCK_OFFSET_SECONDS).set(self.clock.offset_ms() as f64 / 1_000.0);
    }

    /// Judges whether this store should lead. The raft workers get a change at once, and other stores get it with the
    /// next heartbeat.
    fn judge_self(&mut self, now: Instant) {
        let timeout = self.shared.config.election_timeout * STUCK_TIMEOUTS;
        let is_stuck = |is_meant: fn(&WatchedActor) -> bool| {
            self.pulses.iter().any(|(actor, pulse)| is_meant(actor) && pulse.is_silent(now, timeout))
        };
        let unfitness = Unfitness::default()
            .and(Reason::Stopping, self.is_stopping)
            .and(Reason::Resigned, self.is_resigned)
            .and(Reason::Damaged, self.shared.damage.is_found())
            .and(Reason::ClockOff, self.clock.is_off())
            .and(Reason::Slow, self.speed.is_slow && self.hands_over_when_slow)
            .and(Reason::DiskFull, self.is_disk_full)
            .and(Reason::ApplyStuck, is_stuck(|actor| matches!(actor, WatchedActor::Apply(_))))
            .and(Reason::LogStuck, is_stuck(|actor| matches!(actor, WatchedActor::Log)));
        let before = std::mem::replace(&mut self.unfitness, unfitness);
        if unfitness == before {
            return;
        }
        for reason in Reason::ALL.into_iter().filter(|reason| before.has(*reason) != unfitness.has(*reason)) {
            self.log_news(reason, unfitness.has(reason));
        }
        let leads_from = if unfitness.is_fit() { now + LEADS_AGAIN_AFTER } else { Instant::MAX };
        self.shared.health.set_leads_from(leads_from);
        self.shared.router.broadcast_raft(|| RaftMail::OwnFitness(unfitness));
    }

    fn log_news(&self, reason: Reason, is_given: bool) {
        let (name, clock_offset_ms) = (reason.name(), self.clock.offset_ms());
        metrics::gauge!(names::STORE_UNFIT, "reason" => name).set(f64::from(u8::from(is_given)));
        if reason == Reason::Stopping {
            tracing::info!(
                name: telemetry::EVENT,
                "this store is about to stop, and hands over the regions that it leads"
            );
        } else if reason == Reason::Slow && is_given {
            let (own, usual) =
                (self.speed.sync_micros.div_ceil(1_000), self.speed.usual_micros.div_ceil(1_000));
            tracing::warn!(
                reason = name,
                "this store hands over the regions that it leads: an fsync takes {own} ms here, and {usual} ms on other stores"
            );
        } else if is_given {
            tracing::warn!(
                reason = name,
                clock_offset_ms,
                "this store hands over the regions that it leads: {}",
                reason.advice()
            );
        } else {
            tracing::info!(
                name: telemetry::EVENT,
                reason = name,
                clock_offset_ms,
                "this store may lead regions again, unless it has another reason not to"
            );
        }
    }

    /// Returns the time between two heartbeats.
    fn interval(&self) -> Duration {
        if self.is_at_rest() && self.stores.values().all(OtherStore::is_live) {
            STORE_HEARTBEAT_INTERVAL_MAX
        } else {
            self.shared.config.heartbeat_interval.min(STORE_HEARTBEAT_INTERVAL_MAX)
        }
    }

    /// Extends the time limits of others by the time for which this store itself was stalled: the delay is no evidence
    /// against them.
    fn forgive(&mut self, lateness: Duration) {
        self.stores.values_mut().for_each(|store| store.forgive(lateness));
        self.pulses.iter_mut().for_each(|(_, pulse)| pulse.forgive(lateness));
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
        self.send_heartbeats(clocks);
        // 3. Judge silence.
        let ids: Vec<_> = self.stores.keys().copied().collect();
        for id in ids {
            if self.stores.get(&id).is_some_and(|store| store.is_silent(now) && !store.is_suspected()) {
                self.suspect(now, id);
            }
            self.tell(now, id);
        }
        self.judge_clock(clocks);
        let others = self.stores.values().filter(|store| store.is_live()).map(|store| store.sync_micros);
        self.speed.judge(now, &mut self.shared.health.syncs.lock(), others);
    }
}

impl Worker for Liveness {
    type Mail = LivenessMail;

    fn round(&mut self, now: Now, mail: &mut Vec<LivenessMail>) {
        self.lease_clock.note_wall_lead(now);
        // Mail first: heartbeats that came while this store was stalled count.
        for mail in mail.drain(..) {
            self.on_mail(now.monotonic, mail);
        }
        if now.monotonic >= self.next_heartbeat {
            self.tick(now);
        } else if self.clock.is_doubted(now.monotonic) {
            // Clients wait for this judgement, so it does not wait for the next tick.
            self.judge_clock(now);
        }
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
