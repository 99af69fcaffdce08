//! The clocks of one machine. They have every error that the store promises to tolerate, and no others (decisions 0015
//! and 0023).
//!
//! The monotonic clock drifts. It may also miss time, like the clock of a suspended machine that does not count the
//! suspension. Then the wall clock shows the gap, and a store judges its leases by that. So the wall clock must not be
//! set back just before a suspension: [`MachineClock::may_miss_time`] tells whether one is allowed.

use std::{sync::Arc, time::Duration};

use actor::Clock;
use parking_lot::Mutex;
use types::{Instant, WallTime};

use super::{Moment, Rng};

/// The wall clock at the beginning of each run, in milliseconds since 1970: a day in 2026.
const WALL_START_MS: u64 = 1_780_000_000_000;

/// The time after a jump of the wall clock in which a suspension is not allowed, because the jump could hide it. It is
/// longer than any lease.
const JUMP_SHADOW: Duration = Duration::from_secs(2);

/// The largest error of a wall clock that may pass for the time of day. Stores must not go by a larger one unnoticed.
const PLAUSIBLE_ERROR_MS: u64 = 60_000;

const BILLION: i128 = 1_000_000_000;

/// The clocks of one machine. The world sets the true time, and all others read.
pub struct MachineClock {
    state: Mutex<ClockState>,
}

struct ClockState {
    true_now: Moment,
    /// The true time and the monotonic reading since which the present rate applies.
    anchor: (Moment, u64),
    drift_ppb: i64,
    wall_offset_ms: i64,
    /// The largest plausible offset before the present one.
    earlier_error_ms: u64,
    jumped_at: Option<Moment>,
    /// The monotonic reading at the start of the present process.
    started_at: u64,
    /// The readings of the machine at which time was missed, with its length.
    missed: Vec<(u64, Duration)>,
}

impl MachineClock {
    /// Returns clocks with random offsets and the usual drift of a quartz.
    #[must_use]
    pub fn new(rng: &mut Rng) -> Arc<MachineClock> {
        let signed = |drawn: u64, middle: i64| i64::try_from(drawn).unwrap_or(0) - middle;
        let state = ClockState {
            true_now: Moment::ZERO,
            anchor: (Moment::ZERO, rng.below(1_000_000_000)),
            drift_ppb: signed(rng.below(400_001), 200_000),
            // The offsets are small enough that no store believes its own clock to be wrong.
            wall_offset_ms: signed(rng.below(401), 200),
            earlier_error_ms: 0,
            jumped_at: None,
            started_at: 0,
            missed: Vec::new(),
        };
        Arc::new(MachineClock { state: Mutex::new(state) })
    }

    /// Advances the true time.
    pub fn set_true_now(&self, now: Moment) {
        let mut state = self.state.lock();
        debug_assert!(now >= state.true_now, "true time does not run back");
        state.true_now = now;
    }

    /// Starts the monotonic clock of a new process at zero.
    pub fn restart(&self) {
        let mut state = self.state.lock();
        state.started_at = state.raw(state.true_now);
    }

    /// Makes the monotonic clock too fast by this rate, or too slow if it is negative.
    pub fn set_drift(&self, drift_ppb: i64) {
        let mut state = self.state.lock();
        state.anchor = (state.true_now, state.raw(state.true_now));
        state.drift_ppb = drift_ppb;
    }

    /// Moves the wall clock forward or back.
    pub fn jump_wall(&self, by_ms: i64) {
        let mut state = self.state.lock();
        state.shift_wall(by_ms);
        state.jumped_at = Some(state.true_now);
    }

    /// Returns the largest error that the wall clock has had, among those that may pass for the time of day.
    #[must_use]
    pub fn error_max(&self) -> Duration {
        Duration::from_millis(self.state.lock().error_ms())
    }

    /// Returns whether the wall clock would show a suspension now.
    #[must_use]
    pub fn may_miss_time(&self) -> bool {
        let state = self.state.lock();
        state.jumped_at.is_none_or(|at| state.true_now.since(at) > JUMP_SHADOW)
    }

    /// Makes the monotonic clock miss the last `missed`, which the wall clock has counted. All of this time must lie
    /// after the start of the process and after the last change of the rate.
    pub fn miss_time(&self, missed: Duration) {
        let mut state = self.state.lock();
        state.anchor.0 = state.anchor.0 + missed;
        let reading = state.raw(state.true_now);
        state.missed.push((reading, missed));
    }

    /// Makes both clocks miss the last `missed`, as if a hypervisor had paused the machine.
    pub fn stand_still(&self, missed: Duration) {
        self.miss_time(missed);
        self.state.lock().shift_wall(-i64::try_from(missed.as_millis()).unwrap_or(i64::MAX));
    }

    /// Returns the time that the monotonic clock has missed since the process read `reading`.
    #[must_use]
    pub fn missed_since(&self, reading: Instant) -> Duration {
        let state = self.state.lock();
        let reading = reading.0.saturating_add(state.started_at);
        state.missed.iter().filter(|(at, _)| *at >= reading).map(|(_, missed)| *missed).sum()
    }

    /// Returns the true moment at which the monotonic clock of the process will show `reading`, if its rate stays the
    /// same.
    #[must_use]
    pub fn moment_of(&self, reading: Instant) -> Moment {
        let state = self.state.lock();
        let wanted = i128::from(reading.0) + i128::from(state.started_at) - i128::from(state.anchor.1);
        let elapsed = wanted * BILLION / (BILLION + i128::from(state.drift_ppb));
        let elapsed = u64::try_from(elapsed.max(0)).unwrap_or(u64::MAX / 2);
        // The division rounds down, so one more nanosecond makes sure that the reading is reached.
        Moment(state.anchor.0.0.saturating_add(elapsed).saturating_add(1))
    }
}

impl Moment {
    /// Returns the time of day by a correct clock.
    #[must_use]
    pub fn wall(self) -> WallTime {
        WallTime(WALL_START_MS + self.0 / 1_000_000)
    }
}

impl ClockState {
    fn shift_wall(&mut self, by_ms: i64) {
        (self.earlier_error_ms, self.wall_offset_ms) = (self.error_ms(), self.wall_offset_ms + by_ms);
    }

    fn error_ms(&self) -> u64 {
        let present_ms = Some(self.wall_offset_ms.unsigned_abs()).filter(|it| *it <= PLAUSIBLE_ERROR_MS);
        self.earlier_error_ms.max(present_ms.unwrap_or(0))
    }

    /// Returns the machine's monotonic reading at a true moment.
    fn raw(&self, at: Moment) -> u64 {
        let elapsed = i128::from(at.0) - i128::from(self.anchor.0.0);
        let elapsed = elapsed.max(0) * (BILLION + i128::from(self.drift_ppb)) / BILLION;
        self.anchor.1 + u64::try_from(elapsed).expect("a run lasts minutes")
    }
}

impl Clock for MachineClock {
    fn monotonic(&self) -> Instant {
        let state = self.state.lock();
        Instant(state.raw(state.true_now).saturating_sub(state.started_at))
    }

    fn wall(&self) -> WallTime {
        let state = self.state.lock();
        WallTime(state.true_now.wall().0.saturating_add_signed(state.wall_offset_ms))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn clock() -> Arc<MachineClock> {
        MachineClock::new(&mut Rng::new(5, "clock"))
    }

    fn at(millis: u64) -> Moment {
        Moment(millis * 1_000_000)
    }

    #[test]
    fn drift_changes_the_rate_and_not_the_reading() {
        let clock = clock();
        clock.set_drift(0);
        clock.set_true_now(at(1_000));
        let before = clock.monotonic();
        clock.set_drift(10_000_000);
        assert_eq!(clock.monotonic(), before);
        clock.set_true_now(at(2_000));
        assert_eq!(clock.monotonic().since(before), Duration::from_millis(1_010));
    }

    #[test]
    fn a_suspension_is_missed_by_one_clock_only() {
        let clock = clock();
        clock.set_drift(0);
        clock.set_true_now(at(1_000));
        let (monotonic, wall) = (clock.monotonic(), clock.wall());
        clock.set_true_now(at(1_700));
        clock.miss_time(Duration::from_millis(700));
        assert_eq!(clock.monotonic(), monotonic);
        assert_eq!(clock.wall().0 - wall.0, 700);
        clock.set_true_now(at(1_800));
        assert_eq!(clock.monotonic().since(monotonic), Duration::from_millis(100));
    }

    #[test]
    fn both_clocks_can_stand_still() {
        let clock = clock();
        clock.set_true_now(at(1_000));
        let (monotonic, wall) = (clock.monotonic(), clock.wall());
        clock.set_true_now(at(1_700));
        clock.stand_still(Duration::from_millis(700));
        assert_eq!((clock.monotonic(), clock.wall()), (monotonic, wall));
    }

    #[test]
    fn a_deadline_is_reached_at_its_moment_and_not_before() {
        let clock = clock();
        for drift_ppb in [-40_000_000, -137, 0, 1, 200_000, 40_000_000] {
            clock.set_drift(drift_ppb);
            clock.restart();
            let deadline = clock.monotonic() + Duration::from_millis(333);
            let moment = clock.moment_of(deadline);
            clock.set_true_now(Moment(moment.0 - 10));
            assert!(clock.monotonic() < deadline);
            clock.set_true_now(moment);
            assert!(clock.monotonic() >= deadline, "{drift_ppb}");
        }
    }

    #[test]
    fn a_wall_jump_forbids_suspensions_for_a_while() {
        let clock = clock();
        clock.set_true_now(at(5_000));
        assert!(clock.may_miss_time());
        clock.jump_wall(-3_000);
        assert!(!clock.may_miss_time());
        clock.set_true_now(at(8_000));
        assert!(clock.may_miss_time());
    }
}
