//! The pace of work that may take only a share of the time, or some bytes a second.

use std::time::Duration;

use crate::Instant;

/// The time at which all work so far would have ended at its pace.
#[derive(Clone, Copy, Debug, Default)]
pub struct Pacer(Instant);

impl Pacer {
    /// Counts work that began at `began`, and takes `time` at its pace. Earlier time in which nothing ran is lost.
    pub fn charge(&mut self, began: Instant, time: Duration) {
        self.0 = self.0.max(began) + time;
    }

    /// Counts bytes in the same way. A rate of zero is no limit.
    pub fn charge_bytes(&mut self, began: Instant, bytes: u64, bytes_per_second: u64) {
        let nanos = bytes.saturating_mul(1_000_000_000).checked_div(bytes_per_second);
        self.charge(began, Duration::from_nanos(nanos.unwrap_or(0)));
    }

    /// Ends the rest at this time at the latest.
    pub fn limit(&mut self, latest: Instant) {
        self.0 = self.0.min(latest);
    }

    /// Returns the earliest time of further work.
    #[must_use]
    pub fn ready_at(self) -> Instant {
        self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn charges_add_up_and_idle_time_earns_nothing() {
        let (mut pacer, at) = (Pacer::default(), Instant::from_millis);
        pacer.charge_bytes(at(5_000), 500, 1_000);
        pacer.charge_bytes(at(5_100), 250, 1_000);
        pacer.charge_bytes(at(5_200), 250, 0);
        assert_eq!(pacer.ready_at(), at(5_750));
    }
}
