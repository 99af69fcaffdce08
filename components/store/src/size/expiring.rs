//! The estimate of the time at which a region has enough expired values for a search. The applier reads nothing for it.

use kv::{limits::EXPIRED_PART, read::Expiries};
use types::WallTime;

/// It stands for every expiry from the year 2106 on.
const LATEST_SECONDS: u32 = u32::MAX - 1;

/// One peer's estimate, with times in seconds since 1970.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Expiring {
    /// The time of the next search, by the values that the last one has seen.
    pub(crate) due_seconds: u32,
    /// The bytes that were written with a time to live since that search began.
    pub(crate) written_bytes: u32,
    /// The earliest expiry among the values in `written_bytes`, if there are any.
    pub(crate) earliest_seconds: u32,
    /// No value expires before this time, however small it is. Zero: it is not known. The largest number: no value has an expiry.
    pub(crate) first_seconds: u32,
}

impl Expiring {
    /// The estimate in a row of format 1. A search is due, and no write changes that.
    pub(crate) const UNKNOWN: Expiring = Expiring { due_seconds: 0, first_seconds: 0, ..Expiring::NEVER };

    /// The estimate of a region in which nothing expires.
    pub(crate) const NEVER: Expiring =
        Expiring { due_seconds: u32::MAX, written_bytes: 0, earliest_seconds: 0, first_seconds: u32::MAX };

    /// Notes that a search begins. If it fails, the next one is due at once.
    pub(crate) fn begin_search(&mut self) {
        *self = Expiring { due_seconds: 1, first_seconds: self.first_seconds, ..Expiring::NEVER };
    }

    /// Counts bytes that expire at `end` or later.
    pub(crate) fn note(&mut self, size_bytes: u64, end: WallTime) {
        let written_bytes = u32::try_from(size_bytes).unwrap_or(u32::MAX);
        let earliest_seconds = seconds(end);
        let first_seconds = if written_bytes > 0 { earliest_seconds.min(LATEST_SECONDS) } else { u32::MAX };
        *self = self.join(Expiring { written_bytes, earliest_seconds, first_seconds, ..Expiring::NEVER });
    }

    /// Takes the result of the search.
    pub(crate) fn on_searched(&mut self, due: Option<WallTime>, first: WallTime) {
        self.due_seconds = due.map_or(u32::MAX, seconds).max(1);
        let written = if self.written_bytes > 0 { self.earliest_seconds } else { u32::MAX };
        let has_any = self.written_bytes > 0 || first < WallTime(u64::MAX);
        self.first_seconds = if has_any { seconds(first).min(written).min(LATEST_SECONDS) } else { u32::MAX };
    }

    /// Returns whether any value may have expired by `time`.
    pub(crate) fn may_begin_by(self, time: WallTime) -> bool {
        self.first_seconds < LATEST_SECONDS && u64::from(self.first_seconds) <= time.0 / 1_000
    }

    /// Returns what a read at `time` may meet.
    pub(crate) fn at(self, time: WallTime) -> Expiries {
        match self.first_seconds {
            u32::MAX => Expiries::None,
            // The estimate is rounded up to a second.
            _ if self.may_begin_by(WallTime(time.0.saturating_add(1_000))) => Expiries::Any,
            _ => Expiries::Later,
        }
    }

    /// Returns whether a region of this size may have enough values that have expired by `now`.
    pub(crate) fn is_due(self, now: WallTime, size_bytes: u64) -> bool {
        let is_much =
            u64::from(self.written_bytes) > (size_bytes / EXPIRED_PART).min(u64::from(u32::MAX) - 1);
        let due_seconds =
            if is_much { self.due_seconds.min(self.earliest_seconds) } else { self.due_seconds };
        due_seconds < u32::MAX && u64::from(due_seconds) <= now.0 / 1_000
    }

    /// Returns the estimate of two regions together.
    pub(crate) fn join(self, other: Expiring) -> Expiring {
        let due_seconds = self.due_seconds.min(other.due_seconds);
        if due_seconds == 0 {
            return Expiring::UNKNOWN;
        }
        let written = [self, other].into_iter().filter(|part| part.written_bytes > 0);
        Expiring {
            due_seconds,
            written_bytes: self.written_bytes.saturating_add(other.written_bytes),
            earliest_seconds: written.map(|part| part.earliest_seconds).min().unwrap_or(0),
            first_seconds: self.first_seconds.min(other.first_seconds),
        }
    }
}

fn seconds(time: WallTime) -> u32 {
    u32::try_from(time.0.div_ceil(1_000)).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the first second at which a region of 100 bytes is due.
    fn due(expiring: Expiring) -> Option<u64> {
        (0..100).find(|second| expiring.is_due(WallTime(second * 1_000), 100))
    }

    #[test]
    fn writes_make_a_search_due_when_they_are_a_quarter_and_the_first_has_expired() {
        let mut expiring = Expiring::NEVER;
        expiring.note(20, WallTime(29_001));
        assert_eq!(due(expiring), None);
        expiring.note(20, WallTime(50_000));
        assert_eq!(due(expiring), Some(30));
        expiring.on_searched(Some(WallTime(10_000)), WallTime(5_000));
        assert_eq!(due(expiring), Some(10));
        assert!(!Expiring::NEVER.is_due(WallTime(u64::MAX), 0));
    }

    #[test]
    fn the_latest_expiry_is_told_from_none() {
        let (mut expiring, now) = (Expiring::NEVER, WallTime(5_000));
        assert_eq!([expiring.at(now), Expiring::UNKNOWN.at(now)], [Expiries::None, Expiries::Any]);
        expiring.note(20, WallTime(u64::MAX));
        assert_eq!(expiring.at(now), Expiries::Later);
        for (first, expected) in [(u64::MAX - 1, Expiries::Later), (u64::MAX, Expiries::None)] {
            expiring.begin_search();
            expiring.on_searched(None, WallTime(first));
            assert_eq!(expiring.at(now), expected);
        }
    }

    #[test]
    fn an_unknown_estimate_is_due_and_stays_unknown() {
        let mut unknown = Expiring::UNKNOWN;
        unknown.note(50, WallTime(9_000));
        assert_eq!([unknown, Expiring::NEVER.join(unknown)], [Expiring::UNKNOWN; 2]);
        assert_eq!(due(unknown), Some(0));
    }
}
