//! The removal of old versions. A leader searches its region's status records, and every peer removes the same rows
//! at the same index.

use std::ops::ControlFlow;

use bytes::Bytes;
use engine::KvSnapshot;
use types::{
    KeyRange, RegionId,
    txn::{Collect, StatusRecordKey, Timestamp, TxnOutcome},
};

use super::{codec::StatusRecord, rows::Rows};
use crate::{
    Error, Result,
    keys::{EngineRange, TxnRow},
    limits::{COLLECT_BYTES_MAX, COLLECT_RECORDS_MAX},
    read::Budget,
};

/// A position in the status records of a region.
pub struct Search {
    region_id: RegionId,
    safe_point: Timestamp,
    /// `None` at the end.
    rest: Option<EngineRange>,
}

impl Search {
    #[must_use]
    pub fn new(region_id: RegionId, range: &KeyRange, safe_point: Timestamp) -> Search {
        Search { region_id, safe_point, rest: Some(TxnRow::Mark.range(range)) }
    }

    #[must_use]
    pub fn is_done(&self) -> bool {
        self.rest.is_none()
    }

    /// Reads the next status records. Returns the command that removes those which are due, if there are some.
    pub fn advance(&mut self, snapshot: &dyn KvSnapshot, budget: &mut Budget) -> Result<Option<Collect>> {
        let Some(EngineRange { start_key, end_key }) = self.rest.take() else { return Ok(None) };
        let (mut records, mut key_bytes, mut failure) = (Vec::new(), 0, None);
        snapshot.scan(&start_key, &end_key, false, &mut |engine_key, value| {
            let (key, start_ts) = TxnRow::Mark.split(engine_key);
            match StatusRecord::decode(value) {
                Ok(record) if record.due_ts <= self.safe_point => {
                    key_bytes += key.len();
                    records.push(StatusRecordKey { key: Bytes::copy_from_slice(key), start_ts });
                }
                Ok(_) => {}
                Err(malformed) => {
                    failure = Some(Error::corruption(self.region_id, key, malformed));
                    return ControlFlow::Break(());
                }
            }
            budget.spend_pair(engine_key, value);
            if budget.is_spent() || records.len() == COLLECT_RECORDS_MAX || key_bytes >= COLLECT_BYTES_MAX {
                self.rest =
                    Some(EngineRange { start_key: [engine_key, &[0]].concat(), end_key: end_key.clone() });
                return ControlFlow::Break(());
            }
            ControlFlow::Continue(())
        })?;
        failure.map_or_else(
            || Ok((!records.is_empty()).then_some(Collect { marks: records, safe_point: self.safe_point })),
            Err,
        )
    }
}

pub(super) fn apply(request: &Collect, rows: &mut Rows<'_>) -> Result<TxnOutcome> {
    rows.raise_safe_point(request.safe_point, None)?;
    for StatusRecordKey { key, start_ts } in &request.marks {
        // A deletion may have been replaced since the search, which postpones its status record.
        let Some(record) =
            rows.status_record(key, *start_ts)?.filter(|record| record.due_ts <= request.safe_point)
        else {
            continue;
        };
        rows.delete(TxnRow::Mark.key_at(key, *start_ts));
        rows.delete_value(key, record.value_ts);
        let is_newest = |rows: &mut Rows<'_>| {
            Ok::<_, Error>(rows.newest(key)?.is_some_and(|it| it.start_ts == *start_ts))
        };
        // Two commits of one timestamp have one row, and the second may still be read.
        let is_taken_over = rows.has_heads
            && record.commit_ts == record.due_ts
            && rows.older(key, record.commit_ts)?.is_some_and(|it| it.start_ts != *start_ts);
        if record.commit_ts == record.due_ts && is_newest(rows)? {
            rows.delete(TxnRow::Newest.key(key));
            rows.delete(TxnRow::Archived.key(key));
        } else if !record.commit_ts.is_zero() && !is_taken_over {
            rows.delete(TxnRow::Older.key_at(key, record.commit_ts));
        }
    }
    Ok(TxnOutcome::Done)
}
