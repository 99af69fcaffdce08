//! The bound on the bytes that are on their way to a store.
//!
//! A connection keeps the order of calls, so an answer shows that all calls before it have arrived. Only the later ones count,
//! and a region that does not answer holds up no other. Each answer also shows how many bytes the connection has carried in which
//! time. The window is what it carries within most of a timeout.

use std::time::Duration;

use types::Instant;

use super::CallTerms;
use crate::limits::{WINDOW_FIRST_BYTES, WINDOW_GROWTH};

#[derive(Debug)]
pub(super) struct Window {
    pub(super) size_bytes: u64,
    /// The bytes of all calls so far, and of those that have arrived.
    sent_bytes: u64,
    arrived_bytes: u64,
    /// The latency without a backlog. No smaller window shortens it.
    least_latency: Duration,
    /// The last call that left with none before it, and none beside it in its message.
    lone: Option<Place>,
    /// The last time at which a call left or was answered.
    active_at: Instant,
}

/// The place of a call in a window.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Place {
    pub(super) sent_at: Instant,
    end_bytes: u64,
    /// The bytes that were on their way when it left, with its own.
    backlog_bytes: u64,
}

impl Window {
    pub(super) fn new() -> Window {
        Window {
            size_bytes: WINDOW_FIRST_BYTES,
            sent_bytes: 0,
            arrived_bytes: 0,
            least_latency: Duration::ZERO,
            lone: None,
            active_at: Instant::ZERO,
        }
    }

    /// Returns the place of a call that may leave now.
    pub(super) fn admit(&mut self, now: Instant, terms: &CallTerms) -> Option<Place> {
        // All calls of a full window may be stuck in the store. The answer to one more shows that.
        let is_probe = terms.is_small() && now.since(self.active_at) >= terms.timeout;
        if self.sent_bytes - self.arrived_bytes > self.size_bytes && !is_probe {
            return None;
        }
        self.active_at = now;
        self.sent_bytes += terms.window_bytes;
        let place = Place {
            sent_at: now,
            end_bytes: self.sent_bytes,
            backlog_bytes: self.sent_bytes - self.arrived_bytes,
        };
        self.lone = if place.backlog_bytes == terms.window_bytes {
            Some(place)
        } else {
            self.lone.filter(|lone| lone.sent_at < now)
        };
        Some(place)
    }

    /// Takes an answer. A store's refusal is quick, and no sign that it can take more.
    pub(super) fn on_answer(&mut self, now: Instant, place: Place, terms: &CallTerms, is_refused: bool) {
        self.active_at = now;
        if self.has_arrived(place) {
            return;
        }
        self.arrived_bytes = place.end_bytes;
        let latency = now.since(place.sent_at);
        if self.lone == Some(place) || latency < self.least_latency {
            self.least_latency = latency;
        }
        let wanted =
            terms.timeout.max(3 * self.least_latency).min(terms.deadline.since(place.sent_at)) / 4 * 3;
        let micros = |time: Duration| u64::try_from(time.as_micros()).unwrap_or(u64::MAX).max(1);
        let carried_bytes = place.backlog_bytes.saturating_mul(micros(wanted)) / micros(latency);
        self.size_bytes = match latency > wanted {
            true => self.size_bytes.min(carried_bytes),
            false if is_refused => self.size_bytes,
            false => self.size_bytes.max(carried_bytes.min(WINDOW_GROWTH * place.backlog_bytes)),
        };
    }

    pub(super) fn has_arrived(&self, place: Place) -> bool {
        place.end_bytes <= self.arrived_bytes
    }

    /// Frees the place of a call that will get no answer.
    pub(super) fn forget(&mut self, place: Place) {
        self.arrived_bytes = self.arrived_bytes.max(place.end_bytes);
    }
}
