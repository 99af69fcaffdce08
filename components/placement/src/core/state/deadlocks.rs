//! The detection of deadlocks among the waits of all stores.
//!
//! Only the placement leader's memory has the waits. A store reports a wait again at least every second, so a new placement
//! leader soon knows them all.
//!
//! # Caveats
//!
//! The report of a wait's end may come late. A transaction then gets a deadlock that it has just escaped, and is repeated.

use std::collections::{BTreeMap, BTreeSet};

use types::{
    Instant,
    txn::{Timestamp, Wait},
};

use crate::core::{
    api::request::ReportWait,
    limits::{WAIT_LIFE, WAITS_MAX},
};

/// The waits, which form no cycle.
#[derive(Debug, Default)]
pub(crate) struct Waits {
    /// The time at which each one is forgotten.
    ends: BTreeMap<Wait, Instant>,
    next_sweep: Instant,
}

impl Waits {
    /// Takes a report. Returns true, and leaves the wait out, if it would close a cycle.
    pub(crate) fn report(
        &mut self,
        now: Instant,
        ReportWait { waiter, holder, is_over }: ReportWait,
    ) -> bool {
        if now >= self.next_sweep {
            self.ends.retain(|_, end| *end > now);
            self.next_sweep = now + WAIT_LIFE;
        }
        let is_deadlock = !is_over && self.waits_for(now, holder, waiter);
        if is_over || is_deadlock {
            self.ends.remove(&Wait { waiter, holder });
        } else if self.ends.len() < WAITS_MAX {
            self.ends.insert(Wait { waiter, holder }, now + WAIT_LIFE);
        }
        is_deadlock
    }

    /// Returns whether a transaction waits for another, directly or through others.
    fn waits_for(&self, now: Instant, first: Timestamp, last: Timestamp) -> bool {
        let (mut seen, mut open) = (BTreeSet::from([first]), vec![first]);
        while let Some(waiter) = open.pop() {
            let own = self
                .ends
                .range(Wait { waiter, holder: Timestamp::ZERO }..=Wait { waiter, holder: Timestamp::MAX });
            open.extend(
                own.filter(|(wait, end)| **end > now && seen.insert(wait.holder))
                    .map(|(wait, _)| wait.holder),
            );
        }
        seen.contains(&last)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn wait(waiter: u64, holder: u64) -> ReportWait {
        ReportWait { waiter: Timestamp(waiter), holder: Timestamp(holder), is_over: false }
    }

    #[test]
    fn only_the_wait_that_closes_a_cycle_is_a_deadlock() {
        let (mut waits, now) = (Waits::default(), Instant::ZERO);
        let reports = [wait(1, 2), wait(2, 3), wait(1, 3), wait(4, 1), wait(3, 1), wait(1, 2), wait(2, 1)];
        assert_eq!(
            reports.map(|report| waits.report(now, report)),
            [false, false, false, false, true, false, true]
        );
    }

    #[test]
    fn a_wait_ends_by_its_report_or_by_its_age() {
        let (mut waits, now) = (Waits::default(), Instant::ZERO);
        let reports = [wait(1, 2), ReportWait { is_over: true, ..wait(1, 2) }, wait(2, 1), wait(1, 2)];
        assert_eq!(reports.map(|report| waits.report(now, report)), [false, false, false, true]);
        assert!(!waits.report(now + WAIT_LIFE, wait(1, 2)));
    }
}
