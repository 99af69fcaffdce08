//! The failures of a store, and the pause in its leadership that grows with them.
//!
//! A store that has handed over its leaderships has little work, and so may look healthy at once. The pause keeps it from
//! taking them back only to fail again.

use types::Instant;

use crate::limits::{FAILURES_KEPT, PAUSE_MAX, PAUSE_MIN};

/// A number of recent failures.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Failures {
    count: u16,
    last_at: Instant,
}

impl Failures {
    pub(super) fn add(&mut self, now: Instant, count: u16) {
        if count > 0 {
            *self = Failures { count: self.count(now).saturating_add(count), last_at: now };
        }
    }

    /// Counts a failure that has made clients wait, unless a pause lasts. Even the first such failure begins one.
    pub(super) fn begin_pause(&mut self, now: Instant) {
        if !self.is_pausing(now) {
            self.add(now, if self.count(now) == 0 { 2 } else { 1 });
        }
    }

    pub(super) fn count(self, now: Instant) -> u16 {
        if now.since(self.last_at) < FAILURES_KEPT { self.count } else { 0 }
    }

    /// Returns whether the store with these failures should still lead nothing. One failure can happen to any store.
    pub(super) fn is_pausing(self, now: Instant) -> bool {
        self.count.checked_sub(2).is_some_and(|doublings| {
            now.since(self.last_at) < PAUSE_MIN.saturating_mul(1 << doublings.min(16)).min(PAUSE_MAX)
        })
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn the_pause_doubles_with_each_failure_until_they_are_forgotten() {
        let (mut failures, mut now) = (Failures::default(), Instant::ZERO);
        let mut fail_after = |time| {
            now += time;
            failures.add(now, 1);
            (0..).take_while(|seconds| failures.is_pausing(now + Duration::from_secs(*seconds))).count()
        };
        assert_eq!([PAUSE_MAX; 8].map(&mut fail_after), [0, 10, 20, 40, 80, 160, 320, 320]);
        assert_eq!([FAILURES_KEPT, PAUSE_MIN].map(fail_after), [0, 10]);
    }
}
