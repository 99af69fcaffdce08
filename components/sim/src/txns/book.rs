//! The record of all transactions, and of what is known about their statuses.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use check::txn::Record;
use types::txn::{Prewrite, Timestamp};

#[derive(Default)]
pub(super) struct Book {
    pub(super) records: Vec<Record>,
    /// The primaries of the transactions that have sent a prewrite, by start timestamp, until they have shown their statuses.
    primaries: BTreeMap<Timestamp, Bytes>,
    /// The commit timestamp of each transaction whose status is known. Zero: it is rolled back.
    statuses: BTreeMap<Timestamp, Timestamp>,
    /// The latest commit that was acknowledged.
    pub(super) known_ts: Timestamp,
    /// The same for each key.
    pub(super) known_of_keys: BTreeMap<Vec<u8>, Timestamp>,
    /// The transactions of the faulty client, which may have any number of final statuses.
    pub(super) faulty: BTreeSet<Timestamp>,
    /// The keys that prewrites have named, by transaction.
    pub(super) locked: BTreeSet<(Timestamp, Bytes)>,
    pub(super) violation: Option<String>,
}

impl Book {
    pub(super) fn on_prewrite(&mut self, prewrite: &Prewrite) {
        self.locked
            .extend(prewrite.mutations.iter().map(|mutation| (prewrite.start_ts, mutation.key.clone())));
        if !self.statuses.contains_key(&prewrite.start_ts) && !self.faulty.contains(&prewrite.start_ts) {
            self.primaries.insert(prewrite.start_ts, prewrite.primary.clone());
        }
    }

    /// Takes what a client was told, or a key has shown. All must agree.
    pub(super) fn on_final_status(&mut self, start_ts: Timestamp, commit_ts: Timestamp) {
        if self.faulty.contains(&start_ts) {
            return;
        }
        let before = *self.statuses.entry(start_ts).or_insert(commit_ts);
        if before != commit_ts {
            self.fail(format!(
                "T2, T17, T18: transaction {start_ts} has two final statuses: {before} and {commit_ts}"
            ));
        }
    }

    /// Takes the commit of the transaction at `place`, which its client was told.
    pub(super) fn on_acknowledged(&mut self, place: usize, commit_ts: Timestamp) {
        self.on_final_status(self.records[place].start_ts, commit_ts);
        self.known_ts = self.known_ts.max(commit_ts);
        for key in self.records[place].writes.keys() {
            let known_ts = self.known_of_keys.entry(key.clone()).or_default();
            *known_ts = commit_ts.max(*known_ts);
        }
    }

    pub(super) fn fail(&mut self, text: String) {
        self.violation.get_or_insert(text);
    }

    /// Takes the status that a primary has shown.
    pub(super) fn on_status(&mut self, start_ts: Timestamp, commit_ts: Timestamp) {
        // Another GC coordinator may have asked first, and let the versions go.
        if self.primaries.remove(&start_ts).is_some() {
            self.on_final_status(start_ts, commit_ts);
        }
    }

    /// Returns a transaction that began up to a timestamp, with its primary, which has not shown its status.
    pub(super) fn find_open(&self, max_ts: Timestamp) -> Option<(Timestamp, Bytes)> {
        self.primaries.range(..=max_ts).next().map(|(start_ts, primary)| (*start_ts, primary.clone()))
    }

    pub(super) fn is_committed_by(&self, start_ts: Timestamp, ts: Timestamp) -> bool {
        self.statuses.get(&start_ts).is_some_and(|commit_ts| (Timestamp(1)..=ts).contains(commit_ts))
    }

    pub(super) fn committed_count(&self) -> u64 {
        self.statuses.values().filter(|commit_ts| !commit_ts.is_zero()).count() as u64
    }

    /// Returns the records with their statuses.
    pub(super) fn history(&self) -> Vec<Record> {
        let commit_ts = |record: &Record| {
            self.statuses.get(&record.start_ts).filter(|_| !record.writes.is_empty()).copied()
        };
        self.records
            .iter()
            .map(|record| Record { commit_ts: commit_ts(record).unwrap_or_default(), ..record.clone() })
            .collect()
    }
}
