//! The wall clocks of all stores, compared by their heartbeats: they determine this store's time, and show whether its own
//! clock is wrong.
//!
//! A clock is a *lead* here: its lead over this store's monotonic clock, in milliseconds. The leads of correct clocks
//! differ only by the time that a heartbeat takes. If a majority of the live stores, this one included, agrees on another
//! time, this store uses that time.
//!
//! A machine may also start with a wrong clock. So a store doubts its time until other stores have confirmed or
//! corrected it.

use types::Instant;

use crate::limits::{
    CLOCK_OFFSET_MAX_MS, CLOCK_SETTLE, CLOCK_START_OFFSET_MAX_MS, EXPIRY_CLOCK_WINDOW,
    LEASE_WALL_GAIN_MAX_MS, STORE_HEARTBEAT_LATE_MAX_MS, WALL_LEAD_WINDOW,
};

/// This store's judgement of its own wall clock.
#[derive(Debug)]
pub(super) struct WallClock {
    /// The time that the store uses.
    lead_ms: i64,
    /// The lead of the store's own clock over the majority's; zero if no majority disagrees with it.
    offset_ms: i64,
    is_off: bool,
    /// Another time that no majority confirms, as a lead, and since when it has been shown.
    unconfirmed: Option<(i64, Instant)>,
    start: Start,
    /// The lowest leads that the store has used in this window of time and in the one before; `None` until its first doubt ends.
    lowest: Option<([i64; 2], Instant)>,
}

/// The evidence for the time with which the store has started.
#[derive(Clone, Copy, Debug)]
enum Start {
    /// The store has heard no other clock.
    Unheard { since: Instant },
    /// The store has heard one other clock, which shows another time.
    Disputed { since: Instant },
    /// Other stores have confirmed or corrected it.
    Checked,
}

impl WallClock {
    pub(super) fn new(now: Instant, lead_ms: i64) -> WallClock {
        let start = Start::Unheard { since: now };
        WallClock { lead_ms, offset_ms: 0, is_off: false, unconfirmed: None, start, lowest: None }
    }

    /// Returns whether the store still waits for other clocks to check the time with which it has started.
    pub(super) fn is_doubted(&self, now: Instant) -> bool {
        match self.start {
            Start::Unheard { since } | Start::Disputed { since } => now.since(since) < CLOCK_SETTLE,
            Start::Checked => false,
        }
    }

    pub(super) fn lead_ms(&self) -> i64 {
        self.lead_ms
    }

    /// Returns the lowest lead of the last hour or two.
    pub(super) fn settled_lead_ms(&self) -> Option<i64> {
        self.lowest.map(|([present_ms, before_ms], _)| present_ms.min(before_ms))
    }

    pub(super) fn offset_ms(&self) -> i64 {
        self.offset_ms
    }

    /// Returns whether the store's own clock is wrong.
    pub(super) fn is_off(&self) -> bool {
        self.is_off
    }

    /// Compares the store's own clock with those of the live stores.
    pub(super) fn judge(&mut self, now: Instant, own_ms: i64, others_ms: &[i64]) {
        self.offset_ms = offset_from_majority(own_ms, others_ms);
        // Hysteresis: a clock at the bound does not change sides with every heartbeat.
        let bound_ms = if self.is_off { CLOCK_OFFSET_MAX_MS / 2 } else { CLOCK_OFFSET_MAX_MS };
        self.is_off = self.offset_ms.unsigned_abs() > bound_ms;
        let lead_ms = if self.is_off { own_ms - self.offset_ms } else { own_ms };
        self.check_start(now, lead_ms, others_ms);
        let is_near = |other_ms: i64| other_ms.abs_diff(lead_ms) <= CLOCK_OFFSET_MAX_MS;
        let agreeing_count =
            others_ms.iter().filter(|other| is_near(**other)).count() + usize::from(!self.is_off);
        let is_confirmed = !others_ms.is_empty() && agreeing_count * 2 > others_ms.len() + 1;
        // A jump that no other store confirms may be over in a moment. A clock that jumps once more begins anew.
        let shown = self.unconfirmed.filter(|(shown_ms, _)| is_near(*shown_ms)).unwrap_or((lead_ms, now));
        if is_confirmed || is_near(self.lead_ms) || now.since(shown.1) >= CLOCK_SETTLE {
            self.lead_ms = lead_ms;
            self.unconfirmed = None;
        } else {
            self.unconfirmed = Some(shown);
        }
        if !self.is_doubted(now) {
            let (lowest_ms, began) = self.lowest.get_or_insert(([self.lead_ms; 2], now));
            if now.since(*began) >= EXPIRY_CLOCK_WINDOW {
                (*lowest_ms, *began) = ([self.lead_ms, lowest_ms[0]], now);
            }
            lowest_ms[0] = lowest_ms[0].min(self.lead_ms);
        }
    }

    /// Accepts `lead_ms` as the store's first checked time, if other clocks vouch for it.
    fn check_start(&mut self, now: Instant, lead_ms: i64, others_ms: &[i64]) {
        match (self.start, others_ms) {
            (Start::Checked, _) | (_, []) => {}
            (start, [other_ms]) if other_ms.abs_diff(lead_ms) > CLOCK_START_OFFSET_MAX_MS => {
                if let Start::Unheard { .. } = start {
                    self.start = Start::Disputed { since: now };
                }
            }
            // Among three clocks, one that is wrong is outvoted even if the other two differ.
            _ => (self.start, self.lead_ms) = (Start::Checked, lead_ms),
        }
    }
}

/// Returns the lead of `own_ms` over the time of a majority; zero if no majority is on one side of it.
fn offset_from_majority(own_ms: i64, others_ms: &[i64]) -> i64 {
    let mut all_ms = others_ms.to_vec();
    all_ms.push(own_ms);
    all_ms.sort_unstable();
    let (low, high) = (all_ms[(all_ms.len() - 1) / 2], all_ms[all_ms.len() / 2]);
    own_ms - own_ms.clamp(low, high)
}

/// Another store's clock, by its heartbeats. A heartbeat loses time on its way, so the highest lead of the last heartbeats
/// is the most exact.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct HeardClock {
    /// The highest leads of this window of time and of the one before it; `None`: no heartbeat came.
    highest_ms: [Option<i64>; 2],
    window_at: Instant,
}

impl HeardClock {
    pub(super) fn lead_ms(&self) -> Option<i64> {
        self.highest_ms.into_iter().max().flatten()
    }

    /// Takes the lead that a heartbeat shows. Returns whether the other clock has gained on this store's monotonic clock:
    /// then the other one was set, or this one has missed time.
    pub(super) fn on_heartbeat(&mut self, now: Instant, lead_ms: i64) -> bool {
        // No heartbeat is delayed for so long: the other clock was set back.
        if self
            .lead_ms()
            .is_some_and(|known_ms| known_ms.saturating_sub(lead_ms) > STORE_HEARTBEAT_LATE_MAX_MS)
        {
            self.highest_ms = [None, None];
        }
        let known_ms = self.lead_ms();
        let age = now.since(self.window_at);
        if age >= WALL_LEAD_WINDOW {
            let is_next = age < 2 * WALL_LEAD_WINDOW;
            self.highest_ms = [None, self.highest_ms[0].filter(|_| is_next)];
            self.window_at = now;
        }
        self.highest_ms[0] = self.highest_ms[0].max(Some(lead_ms));
        known_ms
            .is_some_and(|known_ms| lead_ms.saturating_sub(known_ms) > LEASE_WALL_GAIN_MAX_MS.cast_signed())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY_MS: i64 = 86_400_000;

    fn at(millis: u64) -> Instant {
        Instant::from_millis(millis)
    }

    /// Returns a clock that another store has confirmed.
    fn checked() -> WallClock {
        let mut clock = WallClock::new(at(0), 0);
        clock.judge(at(0), 0, &[0]);
        clock
    }

    /// Own clock, the others', and then the time that the store uses, unless it still doubts.
    #[test]
    fn the_time_at_the_start_is_doubted_until_other_clocks_check_it() {
        for (own, others, time) in [
            (0, vec![], None),
            (DAY_MS, vec![0], None),
            (0, vec![-900], Some(0)),
            (DAY_MS, vec![0, 3], Some(3)),
            (DAY_MS, vec![0, 9_000], Some(9_000)),
        ] {
            let mut clock = WallClock::new(at(0), own);
            clock.judge(at(100), own, &others);
            assert_eq!(
                (!clock.is_doubted(at(100))).then_some(clock.lead_ms()),
                time,
                "{own} among {others:?}"
            );
        }
    }

    /// After a power loss the machines return one by one, and the third one decides.
    #[test]
    fn a_doubt_ends_after_a_while_and_the_first_dissent_renews_it() {
        let mut clock = WallClock::new(at(0), DAY_MS);
        assert!(clock.is_doubted(at(9_999)) && !clock.is_doubted(at(10_000)));
        clock.judge(at(30_000), DAY_MS, &[0]);
        clock.judge(at(39_000), DAY_MS, &[0]);
        assert!(clock.is_doubted(at(39_999)) && !clock.is_doubted(at(40_000)));
    }

    /// Own clock, the others', and then how far the own one is off.
    #[test]
    fn a_clock_is_off_where_a_majority_shows_another_time() {
        for (own, others, offset) in [
            (0, vec![], 0),
            (DAY_MS, vec![0], 0),
            (DAY_MS, vec![0, 3], DAY_MS - 3),
            (0, vec![DAY_MS, 3], -3),
            (-DAY_MS, vec![0, 3], -DAY_MS),
            (DAY_MS, vec![DAY_MS, 0, 0], 0),
            (DAY_MS, vec![0, 0, 0], DAY_MS),
            (DAY_MS, vec![DAY_MS, 0, 0, 3], DAY_MS - 3),
        ] {
            assert_eq!(offset_from_majority(own, &others), offset, "{own} among {others:?}");
        }
    }

    /// Of two stores none can tell whose clock is right. One that was a little off for long and then leaps is not believed
    /// sooner.
    #[test]
    fn each_jump_that_nobody_confirms_has_to_last() {
        let mut clock = checked();
        clock.judge(at(0), 3_000, &[-3_000]);
        clock.judge(at(9_900), DAY_MS, &[-3_000]);
        clock.judge(at(10_000), DAY_MS, &[-3_000]);
        assert_eq!(clock.lead_ms(), 0);
        clock.judge(at(19_900), DAY_MS, &[-3_000]);
        assert_eq!(clock.lead_ms(), DAY_MS);
    }

    #[test]
    fn a_store_whose_clock_is_off_goes_by_the_others_until_it_is_right_again() {
        let mut clock = checked();
        clock.judge(at(100), DAY_MS, &[0, 3]);
        assert_eq!((clock.is_off(), clock.offset_ms(), clock.lead_ms()), (true, DAY_MS - 3, 3));
        clock.judge(at(200), 400, &[0, 3]);
        assert!(clock.is_off(), "it is not near enough yet");
        clock.judge(at(300), 200, &[0, 3]);
        assert_eq!((clock.is_off(), clock.lead_ms()), (false, 200));
    }

    #[test]
    fn a_jump_that_the_others_have_made_too_is_taken_at_once() {
        let mut clock = checked();
        clock.judge(at(100), DAY_MS, &[DAY_MS, 0]);
        assert_eq!(clock.lead_ms(), DAY_MS);
    }

    #[test]
    fn a_jump_ahead_is_settled_after_an_hour_or_two_and_a_jump_back_at_once() {
        const HOUR_MS: u64 = 3_600_000;
        assert_eq!(WallClock::new(at(0), 0).settled_lead_ms(), None);
        let mut clock = checked();
        let mut settled = |millis, lead_ms| {
            clock.judge(at(millis), lead_ms, &[lead_ms; 2]);
            clock.settled_lead_ms()
        };
        assert_eq!(
            [HOUR_MS - 1, HOUR_MS, 2 * HOUR_MS - 1, 2 * HOUR_MS].map(|millis| settled(millis, DAY_MS)),
            [0, 0, 0, DAY_MS].map(Some)
        );
        assert_eq!(settled(2 * HOUR_MS + 1, 7), Some(7));
    }

    #[test]
    fn a_jump_that_nobody_confirms_is_taken_when_it_lasts() {
        for others in [vec![], vec![0]] {
            let mut clock = checked();
            clock.judge(at(100), DAY_MS, &others);
            clock.judge(at(200), 1, &others);
            assert_eq!(clock.lead_ms(), 1, "it was over soon");
            clock.judge(at(300), DAY_MS, &others);
            clock.judge(at(10_299), DAY_MS, &others);
            assert_eq!(clock.lead_ms(), 1);
            clock.judge(at(10_300), DAY_MS, &others);
            assert_eq!((clock.is_off(), clock.lead_ms()), (false, DAY_MS));
        }
    }

    #[test]
    fn heartbeats_that_are_late_say_nothing_and_those_that_gain_do() {
        let mut heard = HeardClock::default();
        assert!(!heard.on_heartbeat(at(100), 1_000));
        assert!(!heard.on_heartbeat(at(200), 700), "it was late");
        assert!(!heard.on_heartbeat(at(300), 1_050));
        assert_eq!(heard.lead_ms(), Some(1_050));
        assert!(heard.on_heartbeat(at(400), 1_101));
        // A clock that was set back is believed when nothing else was heard for a while.
        for second in 1..6 {
            heard.on_heartbeat(at(second * 1_000), 200);
        }
        assert_eq!(heard.lead_ms(), Some(200));
    }

    /// Two clocks that are wrong one after the other must not confirm each other.
    #[test]
    fn a_clock_that_is_right_again_is_believed_with_its_next_heartbeat() {
        let mut heard = HeardClock::default();
        heard.on_heartbeat(at(100), DAY_MS);
        heard.on_heartbeat(at(200), 3);
        assert_eq!(heard.lead_ms(), Some(3));
    }
}
