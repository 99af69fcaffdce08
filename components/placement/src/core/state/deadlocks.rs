//! The detection of deadlocks among the waits of all stores.
//!
//! Only the placement leader's memory has the waits. A store reports a wait again at least every second, so a new placement
//! leader soon knows them all.
//!
//! # Caveats
//!
//! The report of a wait's end may come late. A transaction then gets a deadlock that it has just escaped, and is repeated.

use std::collections::{BTreeMap, VecDeque, btree_map::Entry};

use bytes::Bytes;
use types::{
    Instant,
    txn::{KeyWait, Timestamp, Wait, WaitVerdict},
};

use crate::core::{
    api::request::ReportWait,
    limits::{WAIT_CHAIN_MAX, WAIT_KEYS_BYTES_MAX, WAIT_LIFE, WAITS_MAX},
};

/// The waits, which form no cycle.
#[derive(Debug, Default)]
pub(crate) struct Waits {
    /// The time at which each one is forgotten, and its key. An empty key is unknown.
    known: BTreeMap<Wait, (Instant, Bytes)>,
    key_bytes: usize,
    next_sweep: Instant,
}

impl Waits {
    /// Takes a report. It leaves out a wait that would close a cycle.
    pub(crate) fn report(
        &mut self,
        now: Instant,
        ReportWait { waiter, holder, key, is_over }: ReportWait,
    ) -> WaitVerdict {
        if now >= self.next_sweep {
            self.known.retain(|_, (end, _)| *end > now);
            self.key_bytes = self.known.values().map(|(_, key)| key.len()).sum();
            self.next_sweep = now + WAIT_LIFE;
        }
        self.key_bytes -= self.known.remove(&Wait { waiter, holder }).map_or(0, |(_, key)| key.len());
        if is_over {
            return WaitVerdict::default();
        }
        if let Some(path) = self.find_path(now, holder, waiter) {
            // A store that names no key may not know chains.
            let chain =
                if key.is_empty() { Vec::new() } else { self.chain(&path, KeyWait { waiter, holder, key }) };
            return WaitVerdict { is_deadlock: true, chain };
        }
        if self.known.len() < WAITS_MAX {
            let fits = self.key_bytes + key.len() <= WAIT_KEYS_BYTES_MAX;
            // A slice would keep its whole frame in memory.
            let key = if fits { Bytes::copy_from_slice(&key) } else { Bytes::new() };
            self.key_bytes += key.len();
            self.known.insert(Wait { waiter, holder }, (now + WAIT_LIFE, key));
        }
        WaitVerdict::default()
    }

    /// Returns the fewest waits by which one transaction waits for another, the last of them first.
    fn find_path(&self, now: Instant, first: Timestamp, last: Timestamp) -> Option<Vec<Wait>> {
        let mut reached_by = BTreeMap::from([(first, None::<Wait>)]);
        let mut open = VecDeque::from([first]);
        while let Some(waiter) = open.pop_front() {
            let own = Wait { waiter, holder: Timestamp::ZERO }..=Wait { waiter, holder: Timestamp::MAX };
            for (wait, _) in self.known.range(own).filter(|(_, (end, _))| *end > now) {
                if let Entry::Vacant(entry) = reached_by.entry(wait.holder) {
                    entry.insert(Some(*wait));
                    open.push_back(wait.holder);
                }
            }
        }
        Some(std::iter::successors(*reached_by.get(&last)?, |wait| reached_by[&wait.waiter]).collect())
    }

    /// Returns the chain of a path and the wait that closes it. A long one keeps its end, on which clients act.
    fn chain(&self, path: &[Wait], closing: KeyWait) -> Vec<KeyWait> {
        let with_key = |wait: &Wait| KeyWait {
            waiter: wait.waiter,
            holder: wait.holder,
            key: self.known[wait].1.clone(),
        };
        let waits = path.iter().take(WAIT_CHAIN_MAX - 1).rev().map(with_key);
        waits.filter(|wait| !wait.key.is_empty()).chain([closing]).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn wait(waiter: u64, holder: u64) -> ReportWait {
        ReportWait {
            waiter: Timestamp(waiter),
            holder: Timestamp(holder),
            key: format!("k{holder}").into(),
            is_over: false,
        }
    }

    #[test]
    fn only_the_wait_that_closes_a_cycle_is_a_deadlock() {
        let (mut waits, now) = (Waits::default(), Instant::ZERO);
        let reports = [wait(1, 2), wait(2, 3), wait(1, 3), wait(4, 1), wait(3, 1), wait(1, 2), wait(2, 1)];
        assert_eq!(
            reports.map(|report| waits.report(now, report).is_deadlock),
            [false, false, false, false, true, false, true]
        );
    }

    #[test]
    fn a_wait_ends_by_its_report_or_by_its_age() {
        let (mut waits, now) = (Waits::default(), Instant::ZERO);
        let reports = [wait(1, 2), ReportWait { is_over: true, ..wait(1, 2) }, wait(2, 1), wait(1, 2)];
        assert_eq!(reports.map(|report| waits.report(now, report).is_deadlock), [false, false, false, true]);
        assert!(!waits.report(now + WAIT_LIFE, wait(1, 2)).is_deadlock);
    }

    #[test]
    fn the_chain_runs_from_the_holder_to_the_reported_wait() {
        let (mut waits, now) = (Waits::default(), Instant::ZERO);
        for report in [wait(1, 2), wait(3, 1), wait(1, 5), wait(2, 4)] {
            waits.report(now, report);
        }
        let chain = waits.report(now, wait(4, 3)).chain;
        let shown: Vec<_> =
            chain.iter().map(|it| format!("{} {} {}", it.waiter, it.holder, it.key.escape_ascii())).collect();
        assert_eq!(shown, ["3 1 k1", "1 2 k2", "2 4 k4", "4 3 k3"]);
        let without_key = waits.report(now, ReportWait { key: Bytes::new(), ..wait(4, 3) });
        assert_eq!(without_key, WaitVerdict { is_deadlock: true, chain: Vec::new() });
    }

    #[test]
    fn chains_and_keys_are_bounded_and_hide_no_deadlock() {
        let (mut waits, now, key) = (Waits::default(), Instant::ZERO, Bytes::from(vec![0; 8 << 10]));
        for at in 1..2_000 {
            waits.report(now, ReportWait { key: key.clone(), ..wait(at, at + 1) });
        }
        assert_eq!(waits.key_bytes, WAIT_KEYS_BYTES_MAX);
        let chain = waits.report(now, wait(500, 1)).chain;
        assert_eq!((chain.len(), chain[WAIT_CHAIN_MAX - 2].holder), (WAIT_CHAIN_MAX, Timestamp(500)));
        assert!(waits.report(now, wait(2_000, 1)).is_deadlock);
        waits.report(now + WAIT_LIFE, wait(1, 2));
        assert_eq!(waits.key_bytes, 2);
    }
}
