//! The judgement whether this store can do a leader's work (decision 0052).
//!
//! A store can be alive and still serve badly. Its threads, disk, links and clock each give reasons against leading, and this
//! file joins them into the one verdict that raft workers, other stores and placement get. The verdict only moves
//! leaderships: safety never depends on it.

use telemetry::names;
use types::{Instant, Reason, Unfitness};

use super::{Liveness, pause::Failures, speed::Speed, threads::Threads};
use crate::{
    disk::space::Space,
    health::state::{fitness::LeaderPreference, waits::Waits},
    limits::{LEADS_AGAIN_AFTER, SLOW_ROUND_TRIP_MICROS_MIN, SLOW_SYNC_MICROS_MIN},
    mail::RaftMail,
    shared::Shared,
};

/// The reasons that end by themselves, and may come back as soon as the store leads again.
const FAILURES: [Reason; 6] = [
    Reason::LogStuck,
    Reason::ApplyStuck,
    Reason::ReadStuck,
    Reason::LinksStuck,
    Reason::Slow,
    Reason::SlowLinks,
];

/// The facts by which a store judges itself.
pub(super) struct Fitness {
    pub(super) threads: Threads,
    /// The reasons of the threads and links that were stuck at the last heartbeat.
    stuck: Unfitness,
    pub(super) disk: Speed,
    pub(super) links: Speed,
    round_trips: Waits,
    pub(super) failures: Failures,
    /// The outages of this store that most others have counted.
    outage_count: u16,
    /// True if the present failure does not count: most other stores have shared it, or the store has not led since its last one.
    is_failure_excused: bool,
    pub(super) hands_over_when_slow: bool,
    pub(super) preference: LeaderPreference,
    pub(super) space: Space,
    pub(super) is_stopping: bool,
    pub(super) is_resigned: bool,
    /// The reasons for which this store should lead nothing now, as its heartbeats report them.
    pub(super) unfitness: Unfitness,
}

impl Fitness {
    pub(super) fn new(shared: &Shared) -> Fitness {
        Fitness {
            threads: Threads::of(shared),
            stuck: Unfitness::default(),
            disk: Speed::new(SLOW_SYNC_MICROS_MIN),
            links: Speed::new(SLOW_ROUND_TRIP_MICROS_MIN),
            round_trips: Waits::default(),
            failures: Failures::default(),
            outage_count: 0,
            is_failure_excused: false,
            hands_over_when_slow: true,
            preference: LeaderPreference::default(),
            space: Space::Ample,
            is_stopping: false,
            is_resigned: false,
            unfitness: Unfitness::default(),
        }
    }
}

impl Liveness {
    /// Looks at threads, links and outages. One bad link has two ends, so only most links count against a store.
    pub(super) fn judge_progress(&mut self, now: Instant) {
        for (id, store) in &mut self.stores {
            if store.is_connected(now) {
                store.link.judge(now, *id, |lane| self.transport.progress(*id, lane));
            } else {
                store.link.reset();
            }
        }
        for (at, place) in ["append-lane", "snapshot-lane"].into_iter().enumerate() {
            let age = self.stores.values().map(|store| store.link.ages()[at]).max().unwrap_or_default();
            metrics::gauge!(names::STORE_OLDEST_WORK_SECONDS, "place" => place).set(age.as_secs_f64());
        }
        self.count_outages(now);

        let live = || self.stores.values().filter(|store| store.is_live());
        let fitness = &mut self.fitness;
        let are_links_stuck =
            of_most(live().filter(|store| store.is_related).map(|store| store.link.is_stuck()));
        fitness.stuck = fitness.threads.judge(now).and(Reason::LinksStuck, are_links_stuck);
        let mut waits = self.parts.health.syncs.lock();
        waits.add_read(fitness.threads.read_age());
        fitness.disk.judge(now, &mut waits, live().map(|store| store.sync_micros));
        drop(waits);
        let round_trip = of_most(live().map(|store| store.link.round_trip()));
        round_trip.into_iter().for_each(|time| fitness.round_trips.add(time, 0));
        let usual = live().map(|store| store.link.reported.round_trip_micros);
        fitness.links.judge(now, &mut fitness.round_trips, usual);
        fitness.is_failure_excused |= of_most(live().map(|store| has_failure(store.unfitness)));
        // Transactions and feeds need placement. Only behind a broken link can another store do better.
        let is_cut_off = self.stores.values().any(|store| !store.is_connected(now));
        let lacks_timestamps = is_cut_off && self.parts.health.lacks_timestamps(now);
        fitness.stuck = fitness.stuck.and(Reason::NoTimestamps, lacks_timestamps);
    }

    /// Takes this store's outages from the other stores, because a crash would erase its own count.
    fn count_outages(&mut self, now: Instant) {
        let live_count = self.stores.values().filter(|store| store.is_live()).count();
        if 2 * (live_count + 1) <= self.stores.len() + 1 {
            self.stores.values_mut().for_each(|store| store.is_excused |= !store.is_live());
        }
        // Rare heartbeats show no short outage.
        let count = of_most(
            self.stores
                .values()
                .filter(|store| store.is_related)
                .map(|store| store.link.reported.outage_count),
        );
        let before = std::mem::replace(&mut self.fitness.outage_count, count);
        // The first outage is free: it may be a restart without a signal.
        self.fitness.failures.add(now, count.saturating_sub(before.max(1)));
    }

    /// Judges whether this store should lead. The raft workers get a change at once, and other stores get it with the
    /// next heartbeat.
    pub(super) fn judge_self(&mut self, now: Instant) {
        let before = self.fitness.unfitness;
        match (has_failure(before), has_failure(self.find_reasons(now))) {
            (false, true) => self.fitness.is_failure_excused = !self.parts.health.may_lead(now),
            (true, false) => self.fitness.failures.add(now, u16::from(!self.fitness.is_failure_excused)),
            (false, false) | (true, true) => {}
        }
        let unfitness = self.find_reasons(now);
        if unfitness == before {
            return;
        }
        self.fitness.unfitness = unfitness;
        for reason in Reason::ALL.into_iter().filter(|reason| before.has(*reason) != unfitness.has(*reason)) {
            self.log_news(reason, unfitness.has(reason));
        }
        let leads_from = if unfitness.is_fit() { now + LEADS_AGAIN_AFTER } else { Instant::MAX };
        self.parts.health.set_leads_from(leads_from);
        self.parts.router.broadcast_raft(|| RaftMail::OwnFitness(unfitness));
    }

    fn find_reasons(&self, now: Instant) -> Unfitness {
        let it = &self.fitness;
        // With `leader_zones` the operator has weighed the distances.
        let minds_distance = it.hands_over_when_slow && it.preference == LeaderPreference::Anywhere;
        Unfitness::default()
            .and(Reason::Stopping, it.is_stopping)
            .and(Reason::Resigned, it.is_resigned)
            .and(Reason::Corrupt, self.parts.error_handler.has_corruption())
            .and(Reason::ClockOff, self.clock.is_off())
            .and(Reason::DiskFull, it.space.is_full())
            .and(Reason::Slow, it.disk.is_slow && it.hands_over_when_slow)
            .and(Reason::ApplyStuck, it.stuck.has(Reason::ApplyStuck))
            .and(Reason::LogStuck, it.stuck.has(Reason::LogStuck))
            .and(Reason::ReadStuck, it.stuck.has(Reason::ReadStuck))
            .and(Reason::LinksStuck, it.stuck.has(Reason::LinksStuck))
            .and(Reason::NoTimestamps, it.stuck.has(Reason::NoTimestamps))
            .and(Reason::SlowLinks, it.links.is_slow && minds_distance)
            .and(Reason::Flapping, it.failures.is_pausing(now))
    }

    fn log_news(&self, reason: Reason, is_given: bool) {
        let (name, clock_offset_ms) = (reason.name(), self.clock.offset_ms());
        metrics::gauge!(names::STORE_UNFIT, "reason" => name).set(f64::from(u8::from(is_given)));
        let speeds = [
            (Reason::Slow, "an fsync or a read", &self.fitness.disk),
            (Reason::SlowLinks, "a round trip", &self.fitness.links),
        ];
        if reason == Reason::Stopping {
            tracing::info!(
                name: telemetry::EVENT,
                "this store is about to stop, and hands over the regions that it leads"
            );
        } else if is_given && let Some((_, step, speed)) = speeds.iter().find(|it| it.0 == reason) {
            let (own, usual) = (speed.mean_micros.div_ceil(1_000), speed.usual_micros.div_ceil(1_000));
            tracing::warn!(
                reason = name,
                "this store hands over the regions that it leads: {step} takes {own} ms here, and {usual} ms on other stores"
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
}

/// Returns the highest value that more than half of the other stores reach.
fn of_most<T: Ord + Default>(values: impl Iterator<Item = T>) -> T {
    let mut values = Vec::from_iter(values);
    values.sort_unstable();
    let at = values.len().saturating_sub(1) / 2;
    values.into_iter().nth(at).unwrap_or_default()
}

fn has_failure(unfitness: Unfitness) -> bool {
    FAILURES.into_iter().any(|reason| unfitness.has(reason))
}
