//! The slowing of writes while compactions are behind. The rate falls steadily as the backlog grows, so writers settle at the
//! rate that compactions sustain. RocksDB's own stalls, which stop all writes for seconds, begin only beyond this range.
#![allow(clippy::disallowed_types, reason = "I/O shell: it paces writes by the clock")]

use std::{
    thread,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use rocksdb::{DB, properties};

use crate::files;

/// The files in level 0 at which the slowing begins, and at which it is greatest.
const LEVEL0_COUNTS: (u64, u64) = (12, 36);
/// The slowing also begins when compactions owe this many table files, or half of all data if that is more. It is greatest at
/// four times as much.
const OWED_TABLES: u64 = 32;
/// The bytes a second at the beginning of the slowing, and at its end.
const RATES: (f64, f64) = (256e6, 1e6);
/// The longest delay of one write. A store whose apply takes much longer counts as stuck.
const DELAY_MAX: Duration = Duration::from_millis(500);
/// A write that takes this long without a delay has met a stall of RocksDB.
const STALL_MIN: Duration = Duration::from_millis(100);
const LOOK_INTERVAL: Duration = Duration::from_millis(50);

/// The work that compactions owe.
#[derive(Clone, Copy, Default)]
pub(super) struct Backlog {
    pub(super) level0_count: u64,
    pub(super) pending_bytes: u64,
    /// The bytes a second that writers may write; `None`: any number.
    pub(super) rate: Option<f64>,
}

pub(super) struct Throttle {
    table_bytes: u64,
    state: Mutex<State>,
}

struct State {
    backlog: Backlog,
    next_look: Instant,
    /// The time until which the writes so far have used the rate up.
    busy_until: Instant,
    stalled: Duration,
}

impl Throttle {
    pub(super) fn new(table_bytes: u64) -> Throttle {
        let now = Instant::now();
        let state =
            State { backlog: Backlog::default(), next_look: now, busy_until: now, stalled: Duration::ZERO };
        Throttle { table_bytes, state: Mutex::new(state) }
    }

    pub(super) fn backlog(&self, db: &DB) -> Backlog {
        let (now, mut state) = (Instant::now(), self.state.lock());
        if now >= state.next_look {
            let level0_count = files::property(db, properties::num_files_at_level(0));
            let pending_bytes = files::pending_compaction_bytes(db);
            let all_bytes = files::property(db, properties::LIVE_SST_FILES_SIZE);
            let owed_max = (OWED_TABLES * self.table_bytes).max(all_bytes / 2);
            state.backlog =
                Backlog { level0_count, pending_bytes, rate: rate(level0_count, pending_bytes, owed_max) };
            state.next_look = now + LOOK_INTERVAL;
        }
        state.backlog
    }

    /// Returns the time for which writes were held back, in all.
    pub(super) fn stalled(&self) -> Duration {
        self.state.lock().stalled
    }

    /// Carries out a write when the rate allows it.
    #[expect(clippy::cast_precision_loss, reason = "a delay may be rounded")]
    pub(super) fn pace<T>(&self, db: &DB, size_bytes: usize, write: impl FnOnce() -> T) -> T {
        if let Some(rate) = self.backlog(db).rate {
            let (now, mut state) = (Instant::now(), self.state.lock());
            let from = state.busy_until.max(now);
            let until = (from + Duration::from_secs_f64(size_bytes as f64 / rate)).min(now + DELAY_MAX);
            state.busy_until = until;
            state.stalled += until - from;
            drop(state);
            thread::sleep(until - now);
        }
        let began = Instant::now();
        let result = write();
        let took = began.elapsed();
        if took >= STALL_MIN {
            self.state.lock().stalled += took;
        }
        result
    }
}

/// Returns the rate for a backlog. Each equal step of the backlog divides it by the same factor.
#[expect(clippy::cast_precision_loss, reason = "a rate may be rounded")]
fn rate(level0_count: u64, pending_bytes: u64, owed_max: u64) -> Option<f64> {
    let share =
        |value: u64, (from, to): (u64, u64)| Some(value.checked_sub(from)? as f64 / (to - from) as f64);
    let shares = [share(level0_count, LEVEL0_COUNTS), share(pending_bytes, (owed_max, 4 * owed_max))];
    let worst = shares.into_iter().flatten().reduce(f64::max)?.min(1.0);
    Some(RATES.0 * (RATES.1 / RATES.0).powf(worst))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rate_falls_in_small_steps_with_the_worse_of_both_backlogs() {
        let megabytes = |level0_count, pending_bytes| {
            rate(level0_count, pending_bytes, 100).map(|rate| format!("{:.0}", rate / 1e6))
        };
        assert_eq!(megabytes(11, 99), None);
        assert_eq!(
            [12, 13, 24, 36, 90].map(|count| megabytes(count, 0).unwrap()),
            ["256", "203", "16", "1", "1"]
        );
        assert_eq!([100, 250, 400].map(|bytes| megabytes(13, bytes).unwrap()), ["203", "16", "1"]);
    }
}
