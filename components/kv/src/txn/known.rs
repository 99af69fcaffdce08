//! An applier's knowledge of its region's rows, with which a prewrite reads fewer of them.
//!
//! Each key of a prewrite asks for a status record of its own transaction, and nearly never finds one, but the search passes the
//! filters of every level. So the applier keeps a bound of the start timestamps of the region's status records, and a later
//! transaction needs no search. It sees the new records itself, and a [`Survey`] reads the older ones in the background.
//!
//! **Invariant:** every answer is the one that a read would give, so replicas may know different things. Debug builds make that
//! read too. An operation that changes the region's rows by other means than its commands must drop this knowledge.

use std::{
    ops::ControlFlow,
    sync::{Arc, OnceLock, Weak},
};

use bytes::Bytes;
use engine::KvSnapshot;
use types::{KeyRange, txn::Timestamp};

use crate::{
    Result,
    keys::{EngineRange, FIXED_LEN, TxnRow},
    limits::SURVEY_AFTER_READS,
    read::Budget,
};

/// The knowledge of one region's applier.
#[derive(Debug, Default)]
pub struct Known {
    /// The safe point and the archive point, by their engine keys, as far as they have been read.
    points: Vec<([u8; FIXED_LEN], Option<Bytes>)>,
    /// The highest start timestamp of the status records that were written while this existed.
    written_ts: Timestamp,
    /// That of the earlier ones. `None` before the survey, and empty until its end.
    surveyed_ts: Option<Arc<OnceLock<Timestamp>>>,
    read_count: usize,
}

/// A search for the highest start timestamp among the status records of a region.
#[derive(Debug)]
pub struct Survey {
    /// `None` at the end.
    rest: Option<EngineRange>,
    highest_ts: Timestamp,
    result: Weak<OnceLock<Timestamp>>,
}

impl Known {
    /// Returns the survey once, after enough reads of status records to be worth its work. The engine must have
    /// all writes of the region so far.
    pub fn begin_survey(&mut self, range: &KeyRange) -> Option<Survey> {
        (self.surveyed_ts.is_none() && self.read_count >= SURVEY_AFTER_READS).then(|| Survey {
            rest: Some(TxnRow::Mark.range(range)),
            highest_ts: Timestamp::ZERO,
            result: Arc::downgrade(self.surveyed_ts.insert(Arc::default())),
        })
    }

    /// Returns false if no key of the region has a status record of this transaction.
    pub(super) fn may_have_record(&mut self, start_ts: Timestamp) -> bool {
        self.read_count += 1;
        let surveyed_ts = self.surveyed_ts.as_ref().and_then(|result| result.get());
        surveyed_ts.is_none_or(|ts| start_ts <= self.written_ts.max(*ts))
    }

    pub(super) fn find_point(&self, engine_key: [u8; FIXED_LEN]) -> Option<Option<Bytes>> {
        self.points.iter().find(|(key, _)| *key == engine_key).map(|(_, row)| row.clone())
    }

    pub(super) fn keep_point(&mut self, engine_key: [u8; FIXED_LEN], row: Option<Bytes>) {
        self.points.push((engine_key, row));
    }

    pub(super) fn on_write(&mut self, engine_key: &[u8]) {
        if engine_key.first() == Some(&(TxnRow::Mark as u8)) {
            self.written_ts = self.written_ts.max(TxnRow::Mark.split(engine_key).1);
        }
        self.points.retain(|(key, _)| key != engine_key);
    }
}

impl Survey {
    /// Returns whether it has its result, or nobody wants that any more.
    #[must_use]
    pub fn is_done(&self) -> bool {
        self.rest.is_none() || self.result.strong_count() == 0
    }

    /// Reads the next status records. Each slice may have a newer snapshot, because the applier sees the records that come meanwhile.
    pub fn advance(&mut self, snapshot: &dyn KvSnapshot, budget: &mut Budget) -> Result<()> {
        let (Some(rest), Some(result)) = (self.rest.take(), self.result.upgrade()) else { return Ok(()) };
        snapshot.scan(&rest.start_key, &rest.end_key, false, &mut |engine_key, value| {
            self.highest_ts = self.highest_ts.max(TxnRow::Mark.split(engine_key).1);
            budget.spend_pair(engine_key, value);
            if !budget.is_spent() {
                return ControlFlow::Continue(());
            }
            self.rest = Some(EngineRange { start_key: [engine_key, &[0]].concat(), ..rest.clone() });
            ControlFlow::Break(())
        })?;
        if self.rest.is_none() {
            result.get_or_init(|| self.highest_ts);
        }
        Ok(())
    }
}
