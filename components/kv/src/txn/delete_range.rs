//! The deletion of a range of keys (docs/internals/transactions.md).
//!
//! A newest version is all that is left of its transaction's status on that key. Locks on other keys and repeated requests may
//! still ask for it, so it gets a status record first, and the deletion leaves those records to the garbage collection.

use bytes::Bytes;
use engine::KvSnapshot;
use types::{
    KeyRange,
    txn::{KeepStatuses, Timestamp, TxnOutcome},
};

use super::{archive::find_newest, codec::Version, rows::Rows};
use crate::{Result, Round, command::Scope, keys::TxnRow, read::Budget};

/// Returns the first keys of a range with a value that was committed after the safe point, and the rest of the range.
pub fn find_recent(
    range: &KeyRange,
    safe_point: Timestamp,
    snapshot: &dyn KvSnapshot,
    budget: &mut Budget,
) -> Result<(Vec<Bytes>, Option<KeyRange>)> {
    find_newest(range, snapshot, budget, |row| {
        Version::value_committed_at(row).is_some_and(|ts| ts > safe_point)
    })
}

pub(super) fn keep_statuses(request: &KeepStatuses, rows: &mut Rows<'_>) -> Result<TxnOutcome> {
    rows.raise_safe_point(request.safe_point, None)?;
    for key in &request.keys {
        // A deleted key has its record already.
        if let Some(version) = rows.newest(key)?.filter(|it| it.value.is_some()) {
            rows.record_commit(key, &version);
        }
    }
    Ok(TxnOutcome::Done)
}

/// Removes the rows of a range. Without the status record of a rollback, a late prewrite would let its transaction commit a part of its keys.
pub(super) fn apply(range: &KeyRange, scope: &Scope<'_>, round: &mut Round) {
    let keeps_records = scope.rules.keeps_status_records;
    for kind in TxnRow::ALL.into_iter().filter(|kind| !(keeps_records && *kind == TxnRow::Mark)) {
        let rows = kind.range(range);
        round.batch_mut().delete_range(&[&rows.start_key], &[&rows.end_key]);
    }
}
