//! The rows that a store keeps beyond their life, because a consumer could not get them yet.
//!
//! A watch that a lock, a region or placement holds back tells all stores its position. They keep the later rows for as long again as
//! it has waited, so it has time to catch up, and a short wait costs little space. A store that has been down has heard no watch, so
//! it keeps everything until consumers can be back.

use std::time::Duration;

use types::{Instant, feed::Position};

use crate::limits::{HOLD_AFTER_START, HOLD_LIFE_MIN, HOLD_REPORTED_FOR, HOLDS_MAX};

#[derive(Default)]
pub(crate) struct Holds {
    /// Each position with the end of its hold. None makes another one needless.
    list: Vec<(Position, Instant)>,
    /// The longest lag that a watch has recently told, and when.
    longest: Option<(Duration, Instant)>,
    /// The time at which a store that has started with rows could serve watches again.
    resumed_at: Option<Instant>,
    is_running: bool,
}

impl Holds {
    /// Keeps the rows after the position of a watch that is `lag` behind.
    pub(crate) fn add(&mut self, now: Instant, after: Position, lag: Duration, life: Duration) {
        if self.held_for(now) <= Some(lag) {
            self.longest = Some((lag, now));
        }
        let mut new = (after, now + lag.max(HOLD_LIFE_MIN).min(life));
        self.list.retain(|(position, until)| *until > now && (*position < new.0 || *until > new.1));
        if self.list.iter().all(|(position, until)| *position > new.0 || *until < new.1) {
            if let Some((position, until)) = (self.list.len() == HOLDS_MAX).then(|| self.list.pop()).flatten()
            {
                new = (position.min(new.0), until.max(new.1));
            }
            self.list.push(new);
        }
    }

    /// Notes the end of the store's start: without a timestamp it serves no watch.
    pub(crate) fn on_survey(&mut self, now: Instant, has_rows: bool, has_timestamp: bool) {
        if !self.is_running {
            (self.resumed_at, self.is_running) = (has_rows.then_some(now), has_timestamp || !has_rows);
        }
    }

    /// Returns the position after which all rows are held.
    pub(crate) fn position(&self, now: Instant, life: Duration) -> Position {
        let of_start = self.resumed_at.map(|at| (Position::default(), at + HOLD_AFTER_START.min(life)));
        let open = self.list.iter().chain(&of_start).filter(|(_, until)| *until > now);
        open.map(|(position, _)| *position).min().unwrap_or(Position::MAX)
    }

    /// Returns the lag of the watch that is held back longest now.
    pub(crate) fn held_for(&self, now: Instant) -> Option<Duration> {
        self.longest.filter(|(_, at)| now.since(*at) < HOLD_REPORTED_FOR).map(|(lag, _)| lag)
    }
}

#[cfg(test)]
mod tests {
    use types::txn::Timestamp;

    use super::*;

    #[test]
    fn many_holds_take_little_memory_and_each_lasts_its_time() {
        let (mut holds, life) = (Holds::default(), Duration::from_hours(1));
        let (at, time) = (|ts| Position::end_of(Timestamp(ts)), Duration::from_secs);
        for second in 0..1_000 {
            let now = Instant::ZERO + time(second);
            holds.add(now, at(second), time(100), life);
            let due = second.saturating_sub(99);
            assert!((at(due.saturating_sub(100))..=at(due)).contains(&holds.position(now, life)));
            assert!(holds.list.len() <= HOLDS_MAX);
        }
        assert_eq!(holds.position(Instant::ZERO + time(1_100), life), Position::MAX);
    }
}
