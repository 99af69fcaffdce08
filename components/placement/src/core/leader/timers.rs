//! The times of the placement leader's recurring work.
//!
//! Events call for the scheduler at any rate, and one look visits every region. So an event only brings the next look
//! forward, and never into the pause after the last one. The pause grows with the number of regions.

use actor::Now;
use types::Instant;

use crate::core::limits::{
    GOAL_REPEAT_INTERVAL, SCHEDULE_FREE_REGIONS, SCHEDULE_INTERVAL, SCHEDULE_PAUSE_PER_REGION,
    SCHEDULE_PAUSES_IDLE,
};

/// The times of recurring work.
#[derive(Debug)]
pub(super) struct Timers {
    pub(super) schedule_at: Instant,
    /// The earliest time of the next look, which bounds the cost of looking however many regions there are.
    schedule_not_before: Instant,
    pub(super) repeat_goals_at: Instant,
}

impl Timers {
    pub(super) fn new(now: Now) -> Timers {
        Timers {
            schedule_at: now.monotonic,
            schedule_not_before: now.monotonic,
            repeat_goals_at: now.monotonic + GOAL_REPEAT_INTERVAL,
        }
    }

    pub(super) fn is_schedule_due(&self, now: Now) -> bool {
        self.schedule_at <= now.monotonic
    }

    /// Brings the next look forward, because of an event that may call for a change.
    pub(super) fn schedule_soon(&mut self, now: Now) {
        self.schedule_at = self.schedule_at.min(self.schedule_not_before.max(now.monotonic));
    }

    /// Sets the time of the next look after one at this many regions.
    pub(super) fn on_scheduled(&mut self, now: Now, region_count: usize) {
        let counted = region_count.saturating_sub(SCHEDULE_FREE_REGIONS);
        let pause = SCHEDULE_PAUSE_PER_REGION * u32::try_from(counted).unwrap_or(u32::MAX);
        self.schedule_not_before = now.monotonic + pause;
        self.schedule_at = now.monotonic + SCHEDULE_INTERVAL.max(pause * SCHEDULE_PAUSES_IDLE);
    }
}
