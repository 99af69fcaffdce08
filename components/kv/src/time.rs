//! The time by which the values of a region expire, for commands and queries alike (decision 0024).

use types::WallTime;

use crate::{
    limits::CLOCK_SKEW_MAX_MS,
    value::{Expiry, Stored},
};

/// The time of one request in one region.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RegionTime {
    /// The latest time that the region has seen, this request's included. It never goes back.
    pub clock: WallTime,
    /// The same, unless the region clock is too far ahead to be right: then the time of the request.
    pub present: WallTime,
}

impl RegionTime {
    /// Returns the time of a request that a store takes at `wall`.
    #[must_use]
    pub fn new(region_clock: WallTime, wall: WallTime) -> RegionTime {
        let clock = region_clock.max(wall);
        RegionTime { clock, present: if clock.0 - wall.0 > CLOCK_SKEW_MAX_MS { wall } else { clock } }
    }

    /// Returns whether a value exists at this time.
    #[must_use]
    pub fn is_live(self, stored: &Stored<'_>) -> bool {
        stored.expiry.is_none_or(|expiry| self.seconds_until(expiry) > 0)
    }

    /// Returns the seconds until a value expires, rounded up. Zero: it has expired.
    #[must_use]
    pub fn seconds_until(self, expiry: Expiry) -> u64 {
        let (end, now) = match expiry {
            Expiry::ByRegionClock(end) => (end, self.clock),
            Expiry::ByPresentTime(end) => (end, self.present),
        };
        end.0.saturating_sub(now.0).div_ceil(1_000)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Region clock, wall time, and then the two times of the request.
    #[test]
    fn the_present_time_waits_for_a_small_lead_and_ignores_a_large_one() {
        for (region_clock, wall, clock, present) in
            [(5_000, 6_000, 6_000, 6_000), (5_000, 3_000, 5_000, 5_000), (5_000, 2_999, 5_000, 2_999)]
        {
            let time = RegionTime::new(WallTime(region_clock), WallTime(wall));
            assert_eq!((time.clock.0, time.present.0), (clock, present));
        }
    }
}
