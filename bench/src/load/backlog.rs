//! The backlog of an open loop: the requests that are due and have not ended, whether or not they were sent.

use std::{cell::Cell, ops::Range, time::Duration};

use super::Schedule;
use crate::{
    figures::{float, whole},
    limits::{BACKLOG_SHARE_MIN, BACKLOG_TIME_MIN, RAMP_UP},
};

pub(super) struct Backlog {
    per_second: f64,
    /// The time in which as many requests should end as become due.
    steady: Range<Duration>,
    ended_count: Cell<u64>,
}

impl Backlog {
    pub(super) fn new(schedule: &Schedule, warmup: Duration) -> Backlog {
        let steady = warmup.max(RAMP_UP.min(schedule.end / 2))..schedule.end;
        Backlog { per_second: schedule.per_second, steady, ended_count: Cell::new(0) }
    }

    pub(super) fn on_ended(&self, now: Duration) {
        self.ended_count.update(|count| count + u64::from(self.steady.contains(&now)));
    }

    /// Returns the requests by which it has grown in a whole run; zero if that is noise.
    pub(super) fn growth(&self) -> u64 {
        let due_count = self.per_second * self.steady.end.saturating_sub(self.steady.start).as_secs_f64();
        let growth = due_count - float(self.ended_count.get());
        let noise =
            1.0 + (self.per_second * BACKLOG_TIME_MIN.as_secs_f64()).max(due_count * BACKLOG_SHARE_MIN);
        if growth > noise { whole(growth) } else { 0 }
    }
}
