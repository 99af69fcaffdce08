//! Timestamps: unique, ascending, and never repeated by a later leader.
//!
//! A leader gives only timestamps whose physical part is below the committed bound, and a new leader begins at the bound that
//! it finds: so all of its timestamps are above all earlier ones. The wall clock pulls the physical part forward. While the
//! clock runs back or stands still, logical ticks are consumed instead. When a millisecond has none left, the next one begins
//! early, but no faster than time passes, save for a short burst.
//!
//! Locks expire by the physical part, so it must not stand still for long. While it is ahead of the clock by more than a new leader
//! may have skipped, it goes on at nine tenths of the speed of time, until the clock has caught up.

use actor::Now;
use types::{Instant, WallTime};

use crate::core::{
    api::Timestamp,
    limits::{TSO_AHEAD_MS, TSO_BATCH_MAX, TSO_SHORT_WINDOW_PART, TSO_SMALL_COUNT, TSO_WINDOW_MS},
};

/// The largest physical part that fits into a 64-bit version.
const PHYSICAL_MAX: u64 = u64::MAX >> Timestamp::LOGICAL_BITS;

const LOGICAL_MAX: u32 = (1 << Timestamp::LOGICAL_BITS) - 1;

/// The timestamps of one leadership.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Tso {
    /// The committed bound: physical parts below it may be given.
    bound_ms: u64,
    /// The last timestamp that was given, or counts as given.
    last: Timestamp,
    /// The number of milliseconds that were begun early, as of `counted_at`.
    early_ms: u64,
    /// Each millisecond that has passed since this time makes up for an early one.
    counted_at: Instant,
    /// The instant and the physical part from which the pace counts.
    origin: (Instant, u64),
}

/// The reason why no timestamps are given.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NotNow {
    Bound,
    /// Callers ask for timestamps faster than time passes.
    TooFast,
}

impl Tso {
    /// Returns the last timestamp that counts as given.
    pub(crate) fn last(&self) -> Timestamp {
        self.last
    }

    /// Begins a leadership that found this bound committed; zero: none yet. Everything below it counts as given.
    pub(crate) fn new(bound_ms: u64, now: Instant) -> Tso {
        let last = match bound_ms.checked_sub(1) {
            Some(physical_ms) => Timestamp { physical_ms, logical: LOGICAL_MAX },
            None => Timestamp::default(),
        };
        Tso { bound_ms, last, early_ms: 0, counted_at: Instant::ZERO, origin: (now, last.physical_ms) }
    }

    /// Counts all timestamps of this millisecond as given, and so those before it.
    pub(crate) fn pass(&mut self, physical_ms: u64, now: Instant) {
        if self.last.physical_ms < physical_ms {
            *self = Tso { bound_ms: self.bound_ms, ..Tso::new(physical_ms.min(PHYSICAL_MAX - 1) + 1, now) };
        }
    }

    /// Takes `count` timestamps, from 1 to [`TSO_BATCH_MAX`], and returns the last. The others precede it with the same
    /// physical part.
    pub(crate) fn take(&mut self, now: Now, count: u32) -> Result<Timestamp, NotNow> {
        assert!(count >= 1, "an empty batch has no last timestamp");
        assert!(count <= TSO_BATCH_MAX, "a batch lies within one millisecond");
        let time = self.time(now);
        let next = self.next(time, count);
        if next.physical_ms >= self.bound_ms {
            return Err(NotNow::Bound);
        }
        if next.physical_ms > self.last.physical_ms {
            let is_early = next.physical_ms > wall_ms(time);
            self.early_ms = if is_early { self.count_early(now.monotonic, count)? } else { 0 };
            self.counted_at = now.monotonic;
        }
        assert!(next > self.last, "timestamps ascend");
        self.last = next;
        if time == now.wall {
            self.origin = (now.monotonic, next.physical_ms);
        }
        Ok(next)
    }

    /// Returns the number of milliseconds begun early, with one more, unless that is too many. Small batches still have a
    /// share when large ones have used up theirs.
    fn count_early(&self, now: Instant, count: u32) -> Result<u64, NotNow> {
        let passed_ms = u64::try_from(now.since(self.counted_at).as_millis()).unwrap_or(u64::MAX);
        let early_ms = self.early_ms.saturating_sub(passed_ms) + 1;
        let early_max = if count <= TSO_SMALL_COUNT { 2 * TSO_AHEAD_MS } else { TSO_AHEAD_MS };
        if early_ms > early_max { Err(NotNow::TooFast) } else { Ok(early_ms) }
    }

    /// Returns the milliseconds by which the next timestamp would be ahead of the clock.
    pub(crate) fn lead_ms(&self, now: Now) -> u64 {
        self.next(self.time(now), 1).physical_ms.saturating_sub(now.wall.0)
    }

    /// Returns the bound to commit now, if less than half of the window is left.
    pub(crate) fn wanted_bound(&self, now: Now, window_ms: u64) -> Option<u64> {
        let base_ms = self.next(self.time(now), TSO_BATCH_MAX).physical_ms;
        // Each new leader skips the window. Timestamps that are ahead get a short one, or restarts would add up.
        let ahead_by = |window_ms: u64| {
            (wall_ms(now.wall) + window_ms).max(base_ms.saturating_add(window_ms / TSO_SHORT_WINDOW_PART))
        };
        (self.bound_ms < ahead_by(window_ms / 2))
            .then(|| ahead_by(window_ms).min(PHYSICAL_MAX))
            .filter(|bound_ms| *bound_ms > self.bound_ms)
    }

    /// Takes a committed bound.
    pub(crate) fn set_bound(&mut self, bound_ms: u64) {
        assert!(bound_ms >= self.bound_ms, "apply refuses a lower bound");
        self.bound_ms = bound_ms;
    }

    /// Returns the time that pulls the physical part forward.
    fn time(&self, now: Now) -> WallTime {
        let passed_ms =
            u64::try_from((now.monotonic.since(self.origin.0) * 9 / 10).as_millis()).unwrap_or(u64::MAX);
        let paced_ms = self.origin.1.saturating_add(passed_ms);
        if paced_ms > now.wall.0.saturating_add(TSO_WINDOW_MS) { WallTime(paced_ms) } else { now.wall }
    }

    fn next(&self, wall: WallTime, count: u32) -> Timestamp {
        let wall_ms = wall_ms(wall);
        if wall_ms > self.last.physical_ms {
            return Timestamp { physical_ms: wall_ms, logical: count - 1 };
        }
        match self.last.logical.checked_add(count) {
            Some(logical) if logical <= LOGICAL_MAX => {
                Timestamp { physical_ms: self.last.physical_ms, logical }
            }
            Some(_) | None => Timestamp { physical_ms: self.last.physical_ms + 1, logical: count - 1 },
        }
    }
}

fn wall_ms(wall: WallTime) -> u64 {
    wall.0.min(PHYSICAL_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Both clocks at this many milliseconds.
    fn at(millis: u64) -> Now {
        Now { monotonic: Instant::from_millis(millis), wall: WallTime(millis) }
    }

    /// Begins at `bound_ms` and raises the bound once, as a leader does before it gives anything.
    fn led(bound_ms: u64, wall: u64) -> Tso {
        let mut tso = Tso::new(bound_ms, at(wall).monotonic);
        let bound_ms = tso.wanted_bound(at(wall), TSO_WINDOW_MS).expect("a new leader has nothing to give");
        tso.set_bound(bound_ms);
        tso
    }

    #[test]
    fn timestamps_pass_those_of_another_cluster_only_under_a_new_bound() {
        let mut tso = led(0, 5_000);
        tso.pass(900_000, at(5_000).monotonic);
        assert_eq!(tso.take(at(5_000), 1), Err(NotNow::Bound));
        tso.set_bound(tso.wanted_bound(at(5_000), TSO_WINDOW_MS).expect("it has none left"));
        tso.pass(7, at(5_000).monotonic);
        assert_eq!(tso.take(at(5_000), 1), Ok(Timestamp { physical_ms: 900_001, logical: 0 }));
    }

    #[test]
    fn the_last_of_a_batch_is_returned() {
        let mut tso = led(0, 5_000);
        assert_eq!(tso.take(at(5_000), 1), Ok(Timestamp { physical_ms: 5_000, logical: 0 }));
        assert_eq!(tso.take(at(5_000), 10), Ok(Timestamp { physical_ms: 5_000, logical: 10 }));
        assert_eq!(tso.take(at(5_001), 10), Ok(Timestamp { physical_ms: 5_001, logical: 9 }));
    }

    #[test]
    fn a_wall_clock_that_runs_back_consumes_logical_ticks() {
        let mut tso = led(0, 5_000);
        assert_eq!(tso.take(at(5_000), 3), Ok(Timestamp { physical_ms: 5_000, logical: 2 }));
        assert_eq!(tso.take(at(10), 3), Ok(Timestamp { physical_ms: 5_000, logical: 5 }));
        assert_eq!(tso.take(at(0), 1), Ok(Timestamp { physical_ms: 5_000, logical: 6 }));
    }

    #[test]
    fn a_full_millisecond_goes_over_to_the_next() {
        let mut tso = led(0, 5_000);
        assert_eq!(tso.take(at(5_000), TSO_BATCH_MAX).map(|last| last.logical), Ok(LOGICAL_MAX));
        assert_eq!(tso.take(at(5_000), 1), Ok(Timestamp { physical_ms: 5_001, logical: 0 }));
        assert_eq!(
            tso.take(at(5_000), TSO_BATCH_MAX),
            Ok(Timestamp { physical_ms: 5_002, logical: LOGICAL_MAX })
        );
    }

    #[test]
    fn nothing_is_given_at_the_bound() {
        let mut tso = led(0, 5_000);
        let bound_ms = tso.bound_ms;
        assert_eq!(bound_ms, 8_000);
        assert_eq!(tso.take(at(bound_ms), 1), Err(NotNow::Bound));
        assert!(tso.take(at(bound_ms - 1), 1).is_ok());
        let mut given = 0;
        while tso.take(at(0), TSO_BATCH_MAX).is_ok() {
            given += 1;
        }
        assert_eq!(given, 0, "the last millisecond below the bound has been begun");
        let bound_ms = tso.wanted_bound(at(0), TSO_WINDOW_MS).expect("the bound is used up");
        tso.set_bound(bound_ms);
        assert!(tso.take(at(0), 1).is_ok());
    }

    #[test]
    fn the_bound_stays_within_its_window() {
        let mut tso = led(0, 5_000);
        for step in 0..20_000_u64 {
            // The wall clock runs back every seven seconds.
            let wall = WallTime(5_000 + step % 7_000);
            let now = Now { monotonic: Instant::from_millis(step), wall };
            if let Some(bound_ms) = tso.wanted_bound(now, TSO_WINDOW_MS) {
                assert!(bound_ms <= tso.time(now).0.max(tso.last.physical_ms + 1) + TSO_WINDOW_MS);
                tso.set_bound(bound_ms);
            }
            let count = if step % 5 == 0 { TSO_BATCH_MAX } else { 3 };
            assert!(tso.take(now, count).is_ok());
        }
    }

    #[test]
    fn timestamps_that_are_ahead_go_on_until_the_clock_has_caught_up() {
        let mut tso = led(65_000, 5_000);
        let mut physical_at = |millis| {
            tso.wanted_bound(at(millis), TSO_WINDOW_MS)
                .into_iter()
                .for_each(|bound_ms| tso.set_bound(bound_ms));
            tso.take(at(millis), 1).unwrap().physical_ms
        };
        assert_eq!((5_000..=15_000).map(&mut physical_at).max(), Some(73_999));
        assert_eq!(physical_at(115_000), 163_999);
        assert_eq!((115_000..=600_000).step_by(100).map(physical_at).max(), Some(600_000));
    }

    #[test]
    fn restarts_do_not_add_up() {
        let mut bound_ms = 0;
        for wall in (5_000..50_000).step_by(1_000) {
            bound_ms = led(bound_ms, wall).bound_ms;
            assert!(bound_ms <= wall + TSO_WINDOW_MS);
        }
    }

    #[test]
    fn every_leader_is_above_all_before_it() {
        let mut bound_ms = 0;
        let mut highest = Timestamp::default();
        // Each leader's clock is further behind than that of the one before.
        for leader in 0..50_u64 {
            let wall = WallTime(1_000_000 - leader * 10_000);
            let mut tso = led(bound_ms, wall.0);
            for _ in 0..100 {
                let last = tso.take(at(wall.0), 1_000).expect("the window has room");
                assert!(last > highest);
                assert!(last.logical >= 999, "the first of the batch has no negative logical part");
                highest = last;
            }
            bound_ms = tso.bound_ms;
        }
    }

    /// A client that asks for the largest batches in a loop cannot push the time ahead of the clock.
    #[test]
    fn timestamps_stay_near_the_clock() {
        let mut tso = led(0, 5_000);
        for millis in 5_000..7_000 {
            while let Ok(last) = tso.take(at(millis), TSO_BATCH_MAX) {
                assert!(last.physical_ms <= millis + TSO_AHEAD_MS, "{last:?} at {millis}");
            }
            assert!(tso.take(at(millis), 10).is_ok(), "the others are served");
            if let Some(bound_ms) = tso.wanted_bound(at(millis), TSO_WINDOW_MS) {
                tso.set_bound(bound_ms);
            }
        }
    }

    #[test]
    fn a_version_orders_like_its_timestamp() {
        let low = Timestamp { physical_ms: 7, logical: LOGICAL_MAX };
        let high = Timestamp { physical_ms: 8, logical: 0 };
        assert_eq!(low.version() + 1, high.version());
    }
}
