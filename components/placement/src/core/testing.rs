//! A placement group and the identities of stores, for the tests of placement leader and agent.

use std::{collections::BTreeMap, ops::Bound};

use bytes::Bytes;
use types::{
    ClusterId, ClusterVersion, Condition, Incarnation, KeyMode, PlacementTxn, StoreId, StoreRecord, Term,
};

use super::state::identity::Identity;

/// Returns the record of a store whose binary and directory have the latest version.
pub(crate) fn record(id: u64) -> StoreRecord {
    record_at(ClusterVersion::LATEST, id)
}

pub(crate) fn record_at(version: ClusterVersion, id: u64) -> StoreRecord {
    StoreRecord {
        id: StoreId(id),
        address: format!("store-{id}:1"),
        incarnation: Incarnation(1),
        cluster_version_max: version,
        data_format: version,
        ..StoreRecord::default()
    }
}

/// Returns the identity of a store that has saved the version of its directory.
pub(crate) fn identity(record: StoreRecord, seed: u64) -> Identity {
    Identity { cluster_id: ClusterId(9), key_mode: KeyMode::Raw, version: record.data_format, record, seed }
}

/// The placement group: its rows, and the term in which it is led.
#[derive(Default)]
pub(crate) struct Group {
    pub(crate) rows: BTreeMap<Bytes, Bytes>,
    pub(crate) term: Term,
    /// True if the group applies transactions without telling their proposer.
    pub(crate) is_silent: bool,
    /// True if reads and proofs of leadership fail.
    pub(crate) is_unconfirmed: bool,
    /// The most rows of a transaction for which the store has memory.
    pub(crate) rows_max: Option<usize>,
    pub(crate) applied_count: usize,
}

/// Rows of one page: few, so that every test reads several pages.
const PAGE_ROWS: usize = 4;

impl Group {
    /// Returns the page of rows behind a key.
    pub(crate) fn page(&self, after: &Bytes) -> Vec<(Bytes, Bytes)> {
        let behind = self.rows.range::<Bytes, _>((Bound::Excluded(after), Bound::Unbounded));
        behind.take(PAGE_ROWS).map(|(key, value)| (key.clone(), value.clone())).collect()
    }

    pub(crate) fn apply(&mut self, txn: &PlacementTxn) -> Result<(), String> {
        if txn.term != self.term {
            return Err("another store leads".to_owned());
        }
        if self.rows_max.is_some_and(|most| txn.writes.len() > most) {
            return Err("too many bytes are under way".to_owned());
        }
        let holds = |condition: &Condition| match condition {
            Condition::Absent { key } => !self.rows.contains_key(key),
            Condition::Equals { key, value } => self.rows.get(key) == Some(value),
            Condition::AtMost { key, number } => self
                .rows
                .get(key)
                .is_none_or(|row| u64::from_be_bytes(row.as_ref().try_into().unwrap()) <= *number),
        };
        if !txn.conditions.iter().all(holds) {
            return Err("the rows have changed".to_owned());
        }
        for (key, value) in &txn.writes {
            match value {
                Some(value) => self.rows.insert(key.clone(), value.clone()),
                None => self.rows.remove(key),
            };
        }
        self.applied_count += 1;
        if self.is_silent { Err("the answer was lost".to_owned()) } else { Ok(()) }
    }
}
