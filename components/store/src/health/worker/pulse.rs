//! The pulse of the raft workers: liveness sends each a question now and then, and the worker answers when it reads its mail.
//!
//! Store heartbeats come from another thread, and would go on while a raft worker hangs. Idle followers would then wait for
//! its leaders for ever. So a store sends no heartbeats while one of its raft workers has not answered for too long.

use std::time::Duration;

use types::Instant;

use crate::limits::PULSE_INTERVAL;

/// The last question to one actor, and its last answer.
#[derive(Clone, Copy, Debug)]
pub(super) struct Pulse {
    asked_number: u64,
    asked_at: Instant,
    answered_number: u64,
    /// True if it had nothing to do when it answered last.
    pub(super) is_at_rest: bool,
}

impl Pulse {
    pub(super) fn new(now: Instant) -> Pulse {
        Pulse { asked_number: 0, asked_at: now, answered_number: 0, is_at_rest: false }
    }

    /// Returns the number of the next question, if it is time for one. Only one question waits at a time, so that an
    /// actor that hangs does not find thousands of them later.
    pub(super) fn request(&mut self, now: Instant) -> Option<u64> {
        let is_due = self.answered_number == self.asked_number && now.since(self.asked_at) >= PULSE_INTERVAL;
        is_due.then(|| {
            self.asked_number += 1;
            self.asked_at = now;
            self.asked_number
        })
    }

    pub(super) fn on_answer(&mut self, number: u64, is_at_rest: bool) {
        self.answered_number = self.answered_number.max(number);
        self.is_at_rest = is_at_rest;
    }

    /// Returns whether the last question has waited for longer than this.
    pub(super) fn is_silent(&self, now: Instant, timeout: Duration) -> bool {
        self.answered_number < self.asked_number && now.since(self.asked_at) > timeout
    }

    /// Excuses a delay of the whole store, which is no evidence against one of its actors.
    pub(super) fn forgive(&mut self, lateness: Duration) {
        self.asked_at += lateness;
    }
}
