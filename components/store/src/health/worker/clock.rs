//! The wall clocks of all stores, compared by their heartbeats: they determine this store's time, and show whether its own
//! clock is wrong.
//!
//! A clock is a *lead* here: its lead over this store's monotonic clock, in milliseconds. The leads of correct clocks
//! differ only by the time that a heartbeat takes. Every member of the cluster has a vote, and the median decides. A member
//! that is not heard votes for the time that this store has had so far, which the monotonic clock carries on. So a wrong clock
//! gains nothing when the stores that have outvoted it stop.
//!
//! A machine may also start with a wrong clock. So a store doubts its time until it has got the time of a running store, or
//! other clocks have confirmed or corrected its own.

use types::Instant;

use crate::limits::{
    CLOCK_DISSENT_MIN, CLOCK_OFFSET_MAX_MS, CLOCK_SETTLE, CLOCK_START_OFFSET_MAX_MS, EXPIRY_CLOCK_WINDOW,
    LEASE_WALL_GAIN_MAX_MS, STORE_HEARTBEAT_LATE_MAX_MS, WALL_LEAD_WINDOW,
};

/// This store's judgement of its own wall clock.
#[derive(Debug)]
pub(super) struct WallClock {
    /// The time that the store uses.
    lead_ms: i64,
    /// The lead of the store's own clock over the time that has won the vote.
    offset_ms: i64,
    is_off: bool,
    /// Another time that no majority confirms, as a lead, and since when it has been shown.
    unconfirmed: Option<(i64, Instant)>,
    start: Start,
    /// The lowest leads that the store has used in this window of time and in the one before; `None` until its doubt ends.
    lowest: Option<([i64; 2], Instant)>,
}

/// The other members of the cluster, as leads.
#[derive(Debug, Default)]
pub(super) struct OtherClocks {
    /// The wall clocks of the live ones.
    pub(super) walls_ms: Vec<i64>,
    /// The times that the live ones use, without those that they doubt.
    pub(super) times_ms: Vec<i64>,
    /// The latest of those times, among the members whose time has ever agreed with this store's.
    pub(super) latest_ms: Option<i64>,
    pub(super) unheard_count: usize,
    /// True if one of them has a peer of a region of this store.
    pub(super) shares_regions: bool,
}

/// The evidence for the time with which the store has started.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Start {
    /// The store has heard no other clock.
    Unheard { since: Instant },
    /// The store has heard other clocks, which show another time.
    Disputed { since: Instant },
    /// Other stores have confirmed or corrected it, or the store depends on none.
    Checked,
}

impl WallClock {
    pub(super) fn new(now: Instant, lead_ms: i64) -> WallClock {
        let start = Start::Unheard { since: now };
        WallClock { lead_ms, offset_ms: 0, is_off: false, unconfirmed: None, start, lowest: None }
    }

    /// Returns whether the store still waits for other clocks to check the time with which it has started.
    pub(super) fn is_doubted(&self) -> bool {
        self.start != Start::Checked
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

    /// Returns whether the store's own clock is wrong, or has long been in a dispute that no store can decide.
    pub(super) fn is_off(&self) -> bool {
        self.is_off
    }

    /// Compares the store's own clock with those of the other members.
    pub(super) fn judge(&mut self, now: Instant, own_ms: i64, others: &OtherClocks) {
        if self.is_doubted() {
            self.lead_ms = own_ms;
            let Some(lead_ms) = self.check_start(now, own_ms, others) else { return };
            (self.start, self.lead_ms, self.is_off) = (Start::Checked, lead_ms, false);
        }
        self.offset_ms = own_ms - self.vote(own_ms, others);
        // Hysteresis: a clock at the bound does not change sides with every heartbeat.
        let bound_ms = if self.is_off { CLOCK_OFFSET_MAX_MS / 2 } else { CLOCK_OFFSET_MAX_MS };
        self.is_off = self.offset_ms.unsigned_abs() > bound_ms;
        let lead_ms = if self.is_off { own_ms - self.offset_ms } else { own_ms };
        let walls_ms = &others.walls_ms;
        let agreeing_count =
            walls_ms.iter().filter(|other| are_near(**other, lead_ms)).count() + usize::from(!self.is_off);
        let is_confirmed = !walls_ms.is_empty() && agreeing_count * 2 > walls_ms.len() + 1;
        // A jump that no other store confirms may be over in a moment. A clock that jumps once more begins anew.
        let shown = self.unconfirmed.filter(|(shown_ms, _)| are_near(*shown_ms, lead_ms));
        let shown = shown.unwrap_or((lead_ms, now));
        let is_followed = others.latest_ms.is_some_and(|latest_ms| are_near(latest_ms, lead_ms));
        if is_confirmed
            || is_followed
            || are_near(self.lead_ms, lead_ms)
            || now.since(shown.1) >= CLOCK_SETTLE
        {
            self.lead_ms = lead_ms;
            self.unconfirmed = None;
        } else {
            self.unconfirmed = Some(shown);
        }
        let (lowest_ms, began) = self.lowest.get_or_insert(([self.lead_ms; 2], now));
        if now.since(*began) >= EXPIRY_CLOCK_WINDOW {
            (*lowest_ms, *began) = ([self.lead_ms, lowest_ms[0]], now);
        }
        lowest_ms[0] = lowest_ms[0].min(self.lead_ms);
    }

    /// Returns the store's first checked time, if there is evidence for one.
    fn check_start(&mut self, now: Instant, own_ms: i64, others: &OtherClocks) -> Option<i64> {
        let since = match (self.start, others.walls_ms.is_empty()) {
            (Start::Checked, _) => return None,
            (Start::Unheard { since } | Start::Disputed { since }, true) => {
                return (!others.shares_regions && now.since(since) >= CLOCK_SETTLE).then_some(own_ms);
            }
            (Start::Disputed { since }, false) => since,
            (Start::Unheard { .. }, false) => now,
        };
        self.start = Start::Disputed { since };
        if !others.times_ms.is_empty() {
            let (time_ms, _) = middle(others.times_ms.clone());
            return (are_near(time_ms, own_ms) || now.since(since) >= CLOCK_DISSENT_MIN).then_some(time_ms);
        }
        // Among three clocks, one that is wrong is outvoted even if the other two differ.
        let (low_ms, high_ms) = middle([&others.walls_ms[..], &[own_ms]].concat());
        self.offset_ms = own_ms - if are_near(own_ms, low_ms) { high_ms } else { low_ms };
        self.is_off = now.since(since) >= CLOCK_SETTLE;
        (low_ms.abs_diff(high_ms) <= CLOCK_START_OFFSET_MAX_MS).then(|| own_ms.clamp(low_ms, high_ms))
    }

    /// Returns the median of all members' clocks. The time so far stands in for the unheard ones, and breaks a tie.
    fn vote(&self, own_ms: i64, others: &OtherClocks) -> i64 {
        let kept_ms = if others.times_ms.iter().any(|time_ms| are_near(*time_ms, own_ms)) {
            // The monotonic clock may have missed a pause, by which the wall clock was then set ahead.
            own_ms
        } else {
            // Two times that have agreed part when a monotonic clock misses a pause, so the later one is right.
            let time_ms = others.latest_ms.filter(|it| *it > self.lead_ms && !are_near(*it, self.lead_ms));
            let time_ms = time_ms.unwrap_or(self.lead_ms);
            // A clock that shows the same time does not drift as the monotonic one does.
            let mut clocks_ms = [own_ms].into_iter().chain(others.walls_ms.iter().copied());
            clocks_ms.find(|clock_ms| are_near(*clock_ms, time_ms)).unwrap_or(time_ms)
        };
        let unheard_ms = vec![kept_ms; others.unheard_count];
        let (low_ms, high_ms) = middle([&others.walls_ms[..], &unheard_ms, &[own_ms]].concat());
        kept_ms.clamp(low_ms, high_ms)
    }
}

fn are_near(one_ms: i64, other_ms: i64) -> bool {
    one_ms.abs_diff(other_ms) <= CLOCK_OFFSET_MAX_MS
}

/// Returns the lower and the upper median of at least one lead.
fn middle(mut leads_ms: Vec<i64>) -> (i64, i64) {
    leads_ms.sort_unstable();
    (leads_ms[(leads_ms.len() - 1) / 2], leads_ms[leads_ms.len() / 2])
}

/// Another store's clock, by its heartbeats. A heartbeat loses time on its way, so the highest lead of the last heartbeats
/// is the most exact.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct HeardClock {
    /// The highest leads of this window of time and of the one before it; `None`: no heartbeat came.
    highest_ms: [Option<i64>; 2],
    window_at: Instant,
    /// Its lead over the time that its store uses; `None` while that store doubts its time.
    pub(super) error_ms: Option<i64>,
    has_agreed: bool,
}

impl HeardClock {
    pub(super) fn lead_ms(&self) -> Option<i64> {
        self.highest_ms.into_iter().max().flatten()
    }

    /// Returns the time that its store uses, as a lead.
    pub(super) fn time_ms(&self) -> Option<i64> {
        self.lead_ms()?.checked_sub(self.error_ms?)
    }

    /// Returns that time, if it is near this store's `own_ms` or has ever been.
    pub(super) fn agreed_time_ms(&mut self, own_ms: i64) -> Option<i64> {
        let time_ms = self.time_ms()?;
        self.has_agreed |= are_near(time_ms, own_ms);
        self.has_agreed.then_some(time_ms)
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

    /// Returns members that are all heard, and tell no time of their own.
    fn all(walls_ms: &[i64]) -> OtherClocks {
        OtherClocks {
            walls_ms: walls_ms.to_vec(),
            shares_regions: !walls_ms.is_empty(),
            ..Default::default()
        }
    }

    /// Returns one live member with its wall clock and its time, beside one that is down.
    fn one_of_two(wall_ms: i64, time_ms: i64) -> OtherClocks {
        OtherClocks { times_ms: vec![time_ms], unheard_count: 1, ..all(&[wall_ms]) }
    }

    /// Returns a clock that another store has confirmed.
    fn checked() -> WallClock {
        let mut clock = WallClock::new(at(0), 0);
        clock.judge(at(0), 0, &all(&[0]));
        clock
    }

    /// Own clock, the others', and then the time that the store uses, unless it still doubts.
    #[test]
    fn the_time_at_the_start_is_doubted_until_other_clocks_check_it() {
        for (own, others, time) in [
            (0, vec![], None),
            (DAY_MS, vec![0], None),
            (DAY_MS, vec![DAY_MS, 0, 0], None),
            (0, vec![-900], Some(0)),
            (DAY_MS, vec![0, 3], Some(3)),
            (DAY_MS, vec![0, 9_000], Some(9_000)),
        ] {
            let mut clock = WallClock::new(at(0), own);
            clock.judge(at(100), own, &all(&others));
            assert_eq!((!clock.is_doubted()).then_some(clock.lead_ms()), time, "{own} among {others:?}");
        }
    }

    #[test]
    fn only_a_store_that_shares_no_region_ends_its_doubt_by_itself() {
        for (shares_regions, millis, is_doubted) in
            [(false, 9_999, true), (false, 10_000, false), (true, 99_000, true)]
        {
            let mut clock = WallClock::new(at(0), DAY_MS);
            clock.judge(at(millis), DAY_MS, &OtherClocks { shares_regions, unheard_count: 2, ..all(&[]) });
            assert_eq!((clock.is_doubted(), clock.settled_lead_ms().is_none()), (is_doubted, is_doubted));
        }
    }

    #[test]
    fn a_first_heartbeat_that_is_late_does_not_put_the_clock_in_the_wrong() {
        let mut clock = WallClock::new(at(0), 0);
        clock.judge(at(100), 0, &one_of_two(-3_000, -3_000));
        assert!(clock.is_doubted() && !clock.is_off());
        clock.judge(at(200), 0, &one_of_two(-2, -2));
        assert_eq!((clock.is_doubted(), clock.is_off(), clock.lead_ms()), (false, false, 0));
    }

    /// Own clock, the others', the number of unheard members, and then how far the own one is off. The time so far is zero.
    #[test]
    fn a_clock_is_off_unless_a_majority_of_the_members_is_on_its_side() {
        for (own, others, unheard_count, offset) in [
            (DAY_MS, vec![], 0, 0),
            (DAY_MS, vec![], 2, DAY_MS),
            (DAY_MS, vec![0], 0, DAY_MS),
            (0, vec![DAY_MS], 1, 0),
            (DAY_MS, vec![DAY_MS], 1, 0),
            (DAY_MS, vec![0, 3], 0, DAY_MS - 3),
            (0, vec![DAY_MS, 3], 0, -3),
            (-DAY_MS, vec![0, 3], 0, -DAY_MS),
            (DAY_MS, vec![DAY_MS, 0, 0], 0, DAY_MS),
            (DAY_MS, vec![DAY_MS, 0], 2, DAY_MS),
            (DAY_MS, vec![DAY_MS, 0, 0, 3], 0, DAY_MS - 3),
        ] {
            let mut clock = checked();
            clock.judge(at(100), own, &OtherClocks { unheard_count, ..all(&others) });
            assert_eq!(clock.offset_ms(), offset, "{own} among {others:?} and {unheard_count} more");
        }
    }

    #[test]
    fn the_kept_time_follows_a_right_clock_while_the_monotonic_one_drifts() {
        let mut clock = checked();
        for step in 1..=100 {
            clock.judge(
                at(step * 1_000),
                DAY_MS,
                &one_of_two(-40 * step.cast_signed(), -40 * step.cast_signed()),
            );
        }
        assert_eq!((clock.is_off(), clock.lead_ms()), (true, -4_000));
    }

    #[test]
    fn a_jump_to_the_time_that_another_store_uses_is_a_correction() {
        let mut clock = checked();
        clock.judge(at(100), 60_000, &OtherClocks { unheard_count: 2, ..one_of_two(60_000, 60_000) });
        assert_eq!((clock.is_off(), clock.lead_ms()), (false, 60_000));
    }

    #[test]
    fn a_store_whose_clock_is_off_goes_by_the_others_until_it_is_right_again() {
        let mut clock = checked();
        clock.judge(at(100), DAY_MS, &all(&[0, 3]));
        assert_eq!((clock.is_off(), clock.offset_ms(), clock.lead_ms()), (true, DAY_MS - 3, 3));
        clock.judge(at(200), 400, &all(&[0, 3]));
        assert!(clock.is_off(), "it is not near enough yet");
        clock.judge(at(300), 200, &all(&[0, 3]));
        assert_eq!((clock.is_off(), clock.lead_ms()), (false, 200));
    }

    #[test]
    fn a_jump_that_the_others_have_made_too_is_taken_at_once() {
        let mut clock = checked();
        clock.judge(at(100), DAY_MS, &all(&[DAY_MS, 0]));
        assert_eq!(clock.lead_ms(), DAY_MS);
    }

    #[test]
    fn a_jump_ahead_is_settled_after_an_hour_or_two_and_a_jump_back_at_once() {
        const HOUR_MS: u64 = 3_600_000;
        assert_eq!(WallClock::new(at(0), 0).settled_lead_ms(), None);
        let mut clock = checked();
        let mut settled = |millis, lead_ms| {
            clock.judge(at(millis), lead_ms, &all(&[lead_ms; 2]));
            clock.settled_lead_ms()
        };
        assert_eq!(
            [HOUR_MS - 1, HOUR_MS, 2 * HOUR_MS - 1, 2 * HOUR_MS].map(|millis| settled(millis, DAY_MS)),
            [0, 0, 0, DAY_MS].map(Some)
        );
        assert_eq!(settled(2 * HOUR_MS + 1, 7), Some(7));
    }

    /// A clock that was a little off for long and then leaps is not believed sooner.
    #[test]
    fn the_only_store_of_a_cluster_takes_a_jump_when_it_lasts() {
        let mut clock = checked();
        let mut time_at = |millis, own_ms| {
            clock.judge(at(millis), own_ms, &all(&[]));
            clock.lead_ms()
        };
        assert_eq!([time_at(100, DAY_MS), time_at(200, 1)], [0, 1], "it was over soon");
        assert_eq!([time_at(300, 3_000), time_at(10_000, DAY_MS), time_at(19_999, DAY_MS)], [1; 3]);
        assert_eq!(time_at(20_000, DAY_MS), DAY_MS);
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
