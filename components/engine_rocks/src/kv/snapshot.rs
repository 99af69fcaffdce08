//! A snapshot of the KV.
//!
//! A scan over thousands of tombstones would hold up every read behind it. So a scan seeks past the ranges that are known to
//! be [empty](super::empty), and reports a place with many tombstones. There it goes on if it may wait, and fails with
//! [`Error::WouldWait`] otherwise.
//!
//! **Invariant:** a scan that goes on resumes behind its last pair, so the visitor sees each pair once, in order.

use std::{ops::ControlFlow, sync::Arc};

use bytes::Bytes;
use crossbeam_channel::Sender;
use engine::{Error, KvSnapshot, Result, Visit};

use super::{
    empty::Probe,
    layers::{Ending, Layer, Limits, Purpose},
    spans::{Span, Spans},
};

/// The most deleted rows that a scan skips between two pairs without a report: some tens of microseconds.
const SKIPPED_MAX: u64 = 128;
/// The most seeks between two pairs without a report, which take as long.
const SEEKS_MAX: usize = 8;

pub(super) struct Snapshot {
    pub(super) layers: Box<dyn Layer>,
    /// Ranges without a pair in this snapshot.
    pub(super) empty: Arc<Spans>,
    pub(super) reports: Sender<Option<Probe>>,
    pub(super) purpose: Purpose,
}

/// A snapshot whose reads fail where they would take long.
struct WithoutWaiting<'a>(&'a Snapshot);

impl Snapshot {
    pub(super) fn limits(&self, may_wait: bool) -> Limits {
        Limits { may_wait, skipped_max: None, purpose: self.purpose }
    }

    fn limits_for_keys(&self, may_wait: bool) -> Limits {
        Limits { purpose: Purpose::Keys, ..self.limits(may_wait) }
    }

    /// Scans a range, unless it has many deleted keys in a row. `rest` becomes the part behind the last pair that was visited.
    pub(super) fn scan_or_report(
        &self,
        rest: &mut Span,
        is_reverse: bool,
        limits: Limits,
        visit: Visit<'_>,
    ) -> Result<Ending> {
        let limits = Limits { skipped_max: Some(SKIPPED_MAX), ..limits };
        let ending = self.scan_within(rest, is_reverse, limits, visit)?;
        if ending == Ending::TooManySkipped {
            // If too many reports wait, a later scan repeats this one.
            drop(self.reports.try_send(Some(Probe { span: rest.clone(), is_reverse })));
        }
        Ok(ending)
    }

    /// Scans a range, however many deleted keys it has.
    pub(super) fn scan_all(&self, mut span: Span, is_reverse: bool, visit: Visit<'_>) -> Result<()> {
        self.scan_within(&mut span, is_reverse, self.limits(true), visit).map(drop)
    }

    fn scan_within(
        &self,
        rest: &mut Span,
        is_reverse: bool,
        limits: Limits,
        visit: Visit<'_>,
    ) -> Result<Ending> {
        let whole = rest.clone();
        let mut gaps = self.empty.overlapping(&whole.start, &whole.end);
        let (mut start, mut end) = (whole.start.as_slice(), whole.end.as_slice());
        let (mut flow, mut seek_count) = (ControlFlow::Continue(()), 0);
        while start < end && flow.is_continue() {
            seek_count += 1;
            if seek_count > SEEKS_MAX && limits.skipped_max.is_some() {
                return Ok(Ending::TooManySkipped);
            }
            // The piece up to the next empty range. The scan goes on behind that range.
            let (from, to) = match if is_reverse { gaps.next_back() } else { gaps.next() } {
                Some(gap) if is_reverse => (gap.end.as_slice(), std::mem::replace(&mut end, &gap.start)),
                Some(gap) => (std::mem::replace(&mut start, &gap.end), gap.start.as_slice()),
                None => (std::mem::replace(&mut start, end), end),
            };
            if from >= to {
                continue;
            }
            let ending = self.layers.scan(from, to, is_reverse, limits, &mut |key, value| {
                rest.keep_behind(key, is_reverse);
                (flow, seek_count) = (visit(key, value), 0);
                flow
            })?;
            if ending == Ending::TooManySkipped {
                return Ok(ending);
            }
        }
        Ok(Ending::Done)
    }

    fn scan_with(
        &self,
        limits: Limits,
        start_key: &[u8],
        end_key: &[u8],
        is_reverse: bool,
        visit: Visit<'_>,
    ) -> Result<()> {
        if end_key.is_empty() {
            // Only tools scan without an end.
            return self.layers.scan(start_key, end_key, is_reverse, limits, visit).map(drop);
        }
        let mut rest = Span::new(start_key, end_key);
        if limits.may_wait && limits.purpose == Purpose::Sizes {
            // No client waits for it, so it has nothing to report.
            return self.scan_all(rest, is_reverse, visit);
        }
        match self.scan_or_report(&mut rest, is_reverse, limits, visit)? {
            Ending::Done => Ok(()),
            Ending::TooManySkipped if limits.may_wait => {
                self.scan_within(&mut rest, is_reverse, limits, visit).map(drop)
            }
            Ending::TooManySkipped => Err(Error::WouldWait),
        }
    }
}

impl KvSnapshot for Snapshot {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>> {
        self.layers.get(key, self.limits(true))
    }

    fn scan(&self, start_key: &[u8], end_key: &[u8], is_reverse: bool, visit: Visit<'_>) -> Result<()> {
        self.scan_with(self.limits(true), start_key, end_key, is_reverse, visit)
    }

    fn scan_keys(&self, start_key: &[u8], end_key: &[u8], is_reverse: bool, visit: Visit<'_>) -> Result<()> {
        self.scan_with(self.limits_for_keys(true), start_key, end_key, is_reverse, visit)
    }

    fn without_waiting(&self) -> Box<dyn KvSnapshot + '_> {
        Box::new(WithoutWaiting(self))
    }
}

impl KvSnapshot for WithoutWaiting<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>> {
        self.0.layers.get(key, self.0.limits(false))
    }

    fn scan(&self, start_key: &[u8], end_key: &[u8], is_reverse: bool, visit: Visit<'_>) -> Result<()> {
        self.0.scan_with(self.0.limits(false), start_key, end_key, is_reverse, visit)
    }

    fn scan_keys(&self, start_key: &[u8], end_key: &[u8], is_reverse: bool, visit: Visit<'_>) -> Result<()> {
        self.0.scan_with(self.0.limits_for_keys(false), start_key, end_key, is_reverse, visit)
    }

    fn without_waiting(&self) -> Box<dyn KvSnapshot + '_> {
        self.0.without_waiting()
    }
}

/// The snapshot of an engine that must not be read any more.
pub(crate) struct NoSnapshot;

impl KvSnapshot for NoSnapshot {
    fn get(&self, _: &[u8]) -> Result<Option<Bytes>> {
        Err(Error::Poisoned)
    }

    fn scan(&self, _: &[u8], _: &[u8], _: bool, _: Visit<'_>) -> Result<()> {
        Err(Error::Poisoned)
    }

    fn without_waiting(&self) -> Box<dyn KvSnapshot + '_> {
        Box::new(NoSnapshot)
    }
}
