//! A region's pairs as clients see them.

use std::ops::ControlFlow;

use bytes::Bytes;
use engine::KvSnapshot;
use types::KeyRange;

use super::{Budget, ReadScope, passed::Passed};
use crate::{Error, Result, keys, value};

/// A function that gets each user key with its value, and may end the visit.
pub(super) type Visitor<'a> = dyn FnMut(&[u8], value::Stored<'_>) -> Result<ControlFlow<()>> + 'a;

/// Visits the pairs of `range` that lie in the region and have not expired, in ascending or descending order. Returns
/// the rest of the range if the budget was spent before its end.
pub(super) fn visit(
    range: &KeyRange,
    is_reverse: bool,
    scope: &ReadScope<'_>,
    snapshot: &dyn KvSnapshot,
    budget: &mut Budget,
    expired: &mut Passed,
    visitor: &mut Visitor<'_>,
) -> Result<Option<KeyRange>> {
    budget.spend_seek();
    let clipped = range.intersection(scope.range);
    if clipped.is_empty() {
        return Ok(None);
    }
    let mut rest = None;
    let mut visit_pair = |key: &[u8], bytes: &[u8]| {
        budget.spend_pair(key, bytes);
        let user_key = keys::parse_user(key).expect("the engine visits keys of the range that it was given");
        let stored = value::decode(bytes)
            .map_err(|malformed| Error::corruption(scope.region_id, user_key, malformed))?;
        if !scope.time.is_live(&stored) {
            expired.add(user_key, bytes);
        } else if visitor(user_key, stored)?.is_break() {
            return Ok(ControlFlow::Break(()));
        }
        if budget.is_spent() {
            rest = behind(user_key, &clipped, is_reverse);
            return Ok(ControlFlow::Break(()));
        }
        Ok(ControlFlow::Continue(()))
    };
    let (start_key, end_key) = keys::user_range(&clipped);
    let mut failure = None;
    snapshot.scan(&start_key, &end_key, is_reverse, &mut |key, bytes| {
        visit_pair(key, bytes).unwrap_or_else(|error| {
            failure = Some(error);
            ControlFlow::Break(())
        })
    })?;
    failure.map_or(Ok(rest), Err)
}

/// Returns the part of `range` that follows `key` in the order of the visit, or `None` if there is none.
pub(crate) fn behind(key: &[u8], range: &KeyRange, is_reverse: bool) -> Option<KeyRange> {
    if !is_reverse {
        return Some(KeyRange { start_key: [key, &[0]].concat().into(), end_key: range.end_key.clone() });
    }
    // No key lies before the empty one, and as an end key it would mean "no upper bound".
    let has_keys_before = !key.is_empty();
    has_keys_before
        .then(|| KeyRange { start_key: range.start_key.clone(), end_key: Bytes::copy_from_slice(key) })
}

/// A value that has not expired.
pub(super) struct LiveValue {
    pub(super) expiry: Option<value::Expiry>,
    pub(super) user_value: Bytes,
}

/// Returns the value of one key of the region, unless it has expired.
pub(super) fn get(
    key: &Bytes,
    scope: &ReadScope<'_>,
    snapshot: &dyn KvSnapshot,
    budget: &mut Budget,
) -> Result<Option<LiveValue>> {
    budget.spend_seek();
    if !scope.range.contains_key(key) {
        let (region_id, range) = (scope.region_id, scope.range.clone());
        return Err(Error::NotInRegion { key: key.clone(), region_id, range });
    }
    let Some(bytes) = snapshot.get(&keys::join(keys::user_key(key)))? else {
        return Ok(None);
    };
    budget.spend_pair(key, &bytes);
    let stored =
        value::decode(&bytes).map_err(|malformed| Error::corruption(scope.region_id, key, malformed))?;
    let is_live = scope.time.is_live(&stored);
    Ok(is_live.then(|| LiveValue { expiry: stored.expiry, user_value: bytes.slice_ref(stored.user_value) }))
}
