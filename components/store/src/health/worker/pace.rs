//! The rare heartbeats between two stores that share no region (decision 0056).
//!
//! Each of the two *offers* in its heartbeats to do with fewer. A store bears a long silence once both have offered, and keeps
//! one only when the other has confirmed its offer. A store that needs the other again withdraws its offer at once.
//!
//! **Invariant:** the pace decides only how soon a failure is noticed. A promise of support has the same length at any pace.

use std::time::Duration;

use types::Instant;

use crate::limits::{RARE_HEARTBEAT_INTERVAL, RARE_SUSPECT_AFTER, SUSPECT_AFTER};

#[derive(Debug, Default)]
pub(super) struct Pace {
    /// The number of the first heartbeat with this store's present offer.
    offered_from: Option<u64>,
    is_offered_there: bool,
    sent_at: Instant,
    /// The last time at which a long silence was allowed.
    rare_at: Instant,
}

impl Pace {
    /// Makes or withdraws the offer. Returns whether the heartbeat with this number is sent now.
    pub(super) fn is_due(&mut self, now: Instant, offers: bool, number: u64, confirmed_number: u64) -> bool {
        self.note_time(now);
        self.offered_from = offers.then(|| self.offered_from.unwrap_or(number));
        let is_agreed = self.is_offered_there && self.offered_from.is_some_and(|it| it <= confirmed_number);
        let is_due = !is_agreed || now.since(self.sent_at) >= RARE_HEARTBEAT_INTERVAL;
        if is_due {
            self.sent_at = now;
        }
        is_due
    }

    pub(super) fn on_heartbeat(&mut self, now: Instant, offers: bool) {
        self.note_time(now);
        self.is_offered_there = offers;
    }

    pub(super) fn offers(&self) -> bool {
        self.offered_from.is_some()
    }

    pub(super) fn is_rare(&self) -> bool {
        self.offers() && self.is_offered_there
    }

    /// Returns the longest harmless silence after a sign of life at `since`.
    pub(super) fn silence_max(&self, since: Instant) -> Duration {
        if self.is_rare() {
            return RARE_SUSPECT_AFTER;
        }
        (self.rare_at.since(since) + SUSPECT_AFTER).min(RARE_SUSPECT_AFTER)
    }

    fn note_time(&mut self, now: Instant) {
        if self.is_rare() {
            self.rare_at = now;
        }
    }
}
