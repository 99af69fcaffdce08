//! The archive of deletions. A deleted key keeps its newest version until the safe point passes it, and each scan of a queue would
//! pass those of a whole day. So the deletions that scans meet move to rows of another kind, which only earlier scans read.

use std::ops::ControlFlow;

use bytes::Bytes;
use engine::KvSnapshot;
use types::{
    KeyRange,
    txn::{Archive, Timestamp, TxnOutcome},
};

use super::{codec::Version, rows::Rows};
use crate::{
    Result,
    keys::TxnRow,
    limits::{COLLECT_BYTES_MAX, COLLECT_RECORDS_MAX},
    read::{Budget, live::behind},
};

/// The keys of a range that were deleted up to a timestamp.
#[derive(Clone, Debug)]
pub struct Deletions {
    /// `None` when all are found.
    rest: Option<KeyRange>,
    up_to: Timestamp,
}

impl Deletions {
    #[must_use]
    pub fn new(range: KeyRange, up_to: Timestamp) -> Deletions {
        Deletions { rest: Some(range), up_to }
    }

    #[must_use]
    pub fn is_done(&self) -> bool {
        self.rest.is_none()
    }

    /// Reads the next keys. Returns the command that archives the deleted ones, if there are some.
    pub fn advance(&mut self, snapshot: &dyn KvSnapshot, budget: &mut Budget) -> Result<Option<Archive>> {
        let Some(range) = self.rest.take().filter(|range| !range.is_empty()) else { return Ok(None) };
        let is_deleted = |row: &[u8]| Version::deleted_at(row).is_some_and(|ts| ts <= self.up_to);
        let (keys, rest) = find_newest(&range, snapshot, budget, is_deleted)?;
        self.rest = rest;
        Ok((!keys.is_empty()).then_some(Archive { keys, up_to: self.up_to }))
    }
}

/// Returns the first keys of a range whose newest version is meant, as many as one command takes, and the rest of the range.
pub(super) fn find_newest(
    range: &KeyRange,
    snapshot: &dyn KvSnapshot,
    budget: &mut Budget,
    is_meant: impl Fn(&[u8]) -> bool,
) -> Result<(Vec<Bytes>, Option<KeyRange>)> {
    let (rows, mut keys, mut key_bytes, mut rest) = (TxnRow::Newest.range(range), Vec::new(), 0, None);
    snapshot.scan(&rows.start_key, &rows.end_key, false, &mut |engine_key, row| {
        let (key, _) = TxnRow::Newest.split(engine_key);
        if is_meant(row) {
            key_bytes += key.len();
            keys.push(Bytes::copy_from_slice(key));
        }
        budget.spend_pair(key, row);
        if budget.is_spent() || keys.len() == COLLECT_RECORDS_MAX || key_bytes >= COLLECT_BYTES_MAX {
            rest = behind(key, range, false);
            return ControlFlow::Break(());
        }
        ControlFlow::Continue(())
    })?;
    Ok((keys, rest))
}

pub(super) fn apply(request: &Archive, rows: &mut Rows<'_>) -> Result<TxnOutcome> {
    rows.raise_archive_point(request.up_to)?;
    for key in &request.keys {
        // The key may have been written since the search.
        if let Some(deletion) =
            rows.newest(key)?.filter(|it| it.value.is_none() && it.commit_ts <= request.up_to)
        {
            rows.archive(key, deletion);
        }
    }
    Ok(TxnOutcome::Done)
}
