//! The lead of the wall clock over the monotonic clock at the beginning of a lease.
//!
//! A monotonic clock may stand still while its machine is suspended. A read notices that by a lead that has changed since the
//! lease began, and then does not trust the lease.

use std::collections::VecDeque;

use actor::Now;
use types::Instant;

use crate::health::state::own::wall_lead_ms;

/// The leads of a worker's recent rounds.
#[derive(Default)]
pub(crate) struct LeaseClock {
    /// Each lead in milliseconds behind the time from which it held, the oldest first.
    wall_leads: VecDeque<(Instant, i64)>,
}

impl LeaseClock {
    pub(crate) fn note_wall_lead(&mut self, now: Now) {
        let lead = wall_lead_ms(now);
        if self.wall_leads.back().is_none_or(|(_, last)| *last != lead) {
            self.wall_leads.push_back((now.monotonic, lead));
        }
        // One reading older than every lease stays in front.
        let horizon = now.monotonic - raft::LEASE;
        while self.wall_leads.get(1).is_some_and(|(at, _)| *at < horizon) {
            self.wall_leads.pop_front();
        }
    }

    /// Returns the lead in the round that sent the message on which a lease rests.
    pub(crate) fn lead_at(&self, sent_at: Instant) -> i64 {
        let at = self.wall_leads.partition_point(|(at, _)| *at <= sent_at);
        self.wall_leads.get(at.saturating_sub(1)).map_or(0, |(_, lead)| *lead)
    }
}
