//! The timing of a question that the agent repeats until it has an answer.

use std::time::Duration;

use types::Instant;

use crate::core::{
    api::Error,
    limits::{CALL_BACKOFF, CALL_DEADLINE, CALL_RETRY_AFTER, COPY_BYTES_PER_SECOND_MIN, REGION_ROW_BYTES},
};

/// The hints that the agent follows one after the other. Then it pauses, because the stores do not agree yet.
const HOPS_MAX: u8 = 3;

/// The attempts to get an answer. Calls, splits and reports are all timed by it; reports have no deadline.
#[derive(Debug, Default)]
pub(super) struct Timing {
    deadline: Instant,
    next_at: Instant,
    /// True if the last attempt has no response yet.
    is_sent: bool,
    hops: u8,
    failure: Option<Error>,
}

impl Timing {
    pub(super) fn new(now: Instant) -> Timing {
        Timing { deadline: now + CALL_DEADLINE, next_at: now, ..Timing::default() }
    }

    pub(super) fn is_due(&self, now: Instant) -> bool {
        self.next_at <= now
    }

    pub(super) fn is_over(&self, now: Instant) -> bool {
        self.deadline <= now
    }

    pub(super) fn is_sent(&self) -> bool {
        self.is_sent
    }

    /// Returns whether the last attempt has had no response for too long.
    pub(super) fn is_late(&self, now: Instant) -> bool {
        self.is_sent && self.is_due(now)
    }

    pub(super) fn next_at(&self) -> Instant {
        self.next_at
    }

    /// Returns the time of the next attempt, or the deadline if that comes first.
    pub(super) fn wake_at(&self) -> Instant {
        self.next_at.min(self.deadline)
    }

    /// Notes an attempt. Without a response the next one follows at `again_at`.
    pub(super) fn on_sent(&mut self, again_at: Instant) {
        self.is_sent = true;
        self.next_at = again_at;
    }

    /// Makes the next attempt due at once.
    pub(super) fn retry(&mut self, now: Instant) {
        self.is_sent = false;
        self.next_at = now;
    }

    /// Makes the next attempt due after a pause. `failure` becomes the result if the deadline passes first.
    pub(super) fn pause(&mut self, now: Instant, failure: Option<Error>) {
        self.pause_for(now, CALL_RETRY_AFTER, failure);
    }

    /// As [`Timing::pause`], with the pause that a [`Refusals`] has chosen.
    pub(super) fn pause_for(&mut self, now: Instant, pause: Duration, failure: Option<Error>) {
        self.retry(now + pause);
        self.failure = failure.or_else(|| self.failure.take());
    }

    /// Makes no attempt until [`Timing::retry`] or [`Timing::pause`], because the answer to another question is needed first.
    pub(super) fn rest(&mut self) {
        self.retry(self.deadline);
    }

    /// Follows a hint to another store at once, or pauses if there is none or there were too many.
    pub(super) fn redirect(&mut self, now: Instant, has_hint: bool, pause: Duration, failure: Option<Error>) {
        if has_hint && self.hops < HOPS_MAX {
            self.hops += 1;
            self.retry(now);
        } else {
            self.hops = 0;
            self.pause_for(now, pause, failure);
        }
    }

    pub(super) fn into_failure(self) -> Option<Error> {
        self.failure
    }
}

/// Chooses the pause after a refusal by placement. Refusals that outlast an election may go on for hours, so the retries slow down.
/// Only an answer ends that: behind broken links, one leader after the other is elected and never serves.
#[derive(Debug, Default)]
pub(super) struct Refusals {
    refused_since: Option<Instant>,
}

impl Refusals {
    /// Notes a refusal, and returns the pause before the next attempt.
    pub(super) fn on_refused(&mut self, now: Instant) -> Duration {
        let is_lasting = now.since(*self.refused_since.get_or_insert(now)) >= CALL_DEADLINE;
        if is_lasting { CALL_BACKOFF } else { CALL_RETRY_AFTER }
    }

    pub(super) fn on_answer(&mut self) {
        self.refused_since = None;
    }
}

/// Returns the time that a list of regions needs on the narrowest link. A repetition within it would only queue behind the list.
pub(super) fn transfer_time(region_count: usize, key_bytes: usize) -> Duration {
    Duration::from_millis(
        (region_count * REGION_ROW_BYTES + key_bytes) as u64 * 1_000 / COPY_BYTES_PER_SECOND_MIN,
    )
}
