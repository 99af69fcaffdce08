//! Scans.

use std::{collections::VecDeque, ops::ControlFlow};

use engine::KvSnapshot;
use types::{Answer, Scan};

use super::{
    Budget, Progress, ReadScope, answer_size::PairBuffer, check_count, live, passed::Passed,
    without_values::WithoutValues,
};
use crate::{Result, limits::QUERY_PAIRS_MAX};

/// The pairs of several scans, one scan after the other.
pub(super) struct Scans {
    /// The scans that are still to be done.
    scans: VecDeque<Scan>,
    buffer: PairBuffer,
    pub(super) expired: Passed,
    /// True unless the caller knows that no value has expired. Only its value tells that of a key.
    may_meet_expired: bool,
}

impl Scans {
    pub(super) fn new(scans: Vec<Scan>) -> Result<Scans> {
        for scan in &scans {
            check_count("pairs", limit_of(scan), QUERY_PAIRS_MAX)?;
        }
        Ok(Scans {
            scans: scans.into(),
            buffer: PairBuffer::new(),
            expired: Passed::default(),
            may_meet_expired: true,
        })
    }

    pub(super) fn spare_values(&mut self, has_no_expired: impl FnOnce() -> bool) {
        self.may_meet_expired = !(self.scans.iter().any(|scan| scan.is_key_only) && has_no_expired());
    }

    pub(super) fn gathered_bytes(&self) -> usize {
        self.buffer.held_bytes()
    }

    pub(super) fn progress(&self) -> Option<Progress> {
        self.scans.front().map(|scan| Progress::new(self.scans.len(), &scan.range, scan.is_reverse))
    }

    pub(super) fn advance(
        &mut self,
        scope: &ReadScope<'_>,
        snapshot: &dyn KvSnapshot,
        budget: &mut Budget,
    ) -> Result<Option<Answer>> {
        while let Some(scan) = self.scans.front_mut() {
            if budget.is_spent() {
                return Ok(None);
            }
            let keys = WithoutValues(snapshot);
            let snapshot = if scan.is_key_only && !self.may_meet_expired { &keys } else { snapshot };
            if advance_one(scan, scope, snapshot, budget, &mut self.buffer, &mut self.expired)? {
                self.scans.pop_front();
            }
        }
        let buffer = std::mem::replace(&mut self.buffer, PairBuffer::new());
        Ok(Some(Answer::Pairs(buffer.into_pairs())))
    }
}

/// Returns whether the scan is finished. Otherwise `scan` is cut to its rest.
fn advance_one(
    scan: &mut Scan,
    scope: &ReadScope<'_>,
    snapshot: &dyn KvSnapshot,
    budget: &mut Budget,
    buffer: &mut PairBuffer,
    expired: &mut Passed,
) -> Result<bool> {
    if scan.limit == 0 {
        return Ok(true);
    }
    // A scan must never return more pairs than its limit: stock clients subtract the count from the limit as unsigned
    // numbers.
    let full_at = buffer.len() + limit_of(scan);
    let rest =
        live::visit(&scan.range, scan.is_reverse, scope, snapshot, budget, expired, &mut |key, stored| {
            let value = if scan.is_key_only { &[] } else { stored.user_value };
            buffer.push(key, value)?;
            Ok(if buffer.len() == full_at { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
        })?;
    let Some(rest) = rest else { return Ok(true) };
    scan.range = rest;
    scan.limit = u32::try_from(full_at - buffer.len()).expect("less is left than was asked for");
    Ok(false)
}

fn limit_of(scan: &Scan) -> usize {
    usize::try_from(scan.limit).unwrap_or(usize::MAX)
}
