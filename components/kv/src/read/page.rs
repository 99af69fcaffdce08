//! Pairs with their expiry, for backups and exports.

use std::ops::ControlFlow;

use bytes::Bytes;
use engine::KvSnapshot;
use types::{KeyRange, Page, StoredPair};

use super::{Budget, ReadScope, live, passed::Passed};
use crate::{Result, value::Expiry};

/// Returns the first live pairs of a range, up to the one that spends the budget.
pub fn page(
    range: &KeyRange,
    scope: &ReadScope<'_>,
    snapshot: &dyn KvSnapshot,
    budget: &mut Budget,
) -> Result<Page> {
    let mut pairs = Vec::new();
    let rest =
        live::visit(range, false, scope, snapshot, budget, &mut Passed::default(), &mut |key, stored| {
            let (key, value) = (Bytes::copy_from_slice(key), Bytes::copy_from_slice(stored.user_value));
            pairs.push(StoredPair { key, value, expires: stored.expiry.map(Expiry::end) });
            Ok(ControlFlow::Continue(()))
        })?;
    Ok(Page { pairs, next_key: rest.filter(|rest| !rest.is_empty()).map(|rest| rest.start_key) })
}
