//! Each caller's share of the audit files that all clients and strangers write to.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

/// The most lines of one caller in a period. At this rate it takes 20 days to fill a listing, and over a year to fill the files.
const LINES_MAX: usize = 100;
const PERIOD: Duration = Duration::from_hours(24);

/// The most callers with a quota in one period: some hundred kilobytes. Further ones have none.
const CALLERS_MAX: usize = 4_096;

/// The number of lines in the present period, by name and host.
pub(super) struct Quotas {
    since: Instant,
    counts: BTreeMap<(String, String), usize>,
}

impl Quotas {
    pub(super) fn new(now: Instant) -> Quotas {
        Quotas { since: now, counts: BTreeMap::new() }
    }

    /// Counts a line of the caller at `host:port`. Returns whether it is within the quota.
    pub(super) fn take(&mut self, name: &str, address: &str, now: Instant) -> bool {
        if now >= self.since + PERIOD {
            *self = Quotas::new(now);
        }
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
        let caller = (name.to_owned(), host.to_owned());
        if self.counts.len() >= CALLERS_MAX && !self.counts.contains_key(&caller) {
            return false;
        }
        let count = self.counts.entry(caller).or_default();
        *count += 1;
        *count <= LINES_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quota_covers_all_connections_of_one_caller_for_one_period() {
        let now = Instant::now();
        let mut quotas = Quotas::new(now);
        let within = (0..2 * LINES_MAX).filter(|port| quotas.take("app", &format!("a:{port}"), now));
        assert_eq!(within.count(), LINES_MAX);
        assert!(quotas.take("other", "a:1", now) && quotas.take("app", "b:1", now));
        assert!(quotas.take("app", "a:1", now + PERIOD));
    }
}
