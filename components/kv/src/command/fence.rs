//! The fence of a region: the least owner whose restore may still write, and the range that this restore has closed to clients.
//! It is a replicated row and never falls, so a former owner's write is refused however late it comes, and a late fence neither
//! closes nor opens a range.

use bytes::{Buf, BufMut, Bytes};
use engine::{KvEngine, KvSnapshot};
use types::{
    KeyRange, Outcome, Query, Region, RegionId, Request,
    txn::{Timestamp, TxnCommand},
};

use super::{Bounds, Handler, Invalid, Scope};
use crate::{
    Error, Result, Round, keys,
    txn::{self, codec},
    value::Malformed,
};

/// The content of the row. Of two fences, that with the greater bytes holds: the higher owner's, and at a tie the closed one.
#[derive(Debug, Default)]
pub struct Fence {
    pub least_owner: u64,
    /// It may reach beyond the region, or lie beside it after a split.
    pub closed: Option<KeyRange>,
}

pub(super) struct Raise<'a> {
    pub(super) range: &'a KeyRange,
    pub(super) least_owner: u64,
    pub(super) closed: Option<&'a KeyRange>,
}

impl Fence {
    /// Reads the fence of a region with `get`.
    pub fn read(
        region_id: RegionId,
        get: impl FnOnce(&[u8]) -> engine::Result<Option<Bytes>>,
    ) -> Result<Fence> {
        let Some(mut row) = get(&keys::fence_key(region_id))? else { return Ok(Fence::default()) };
        let mut decode = || {
            let least_owner = row.try_get_u64().or(Err(Malformed { reason: "a fence is cut short" }))?;
            let closed = (!row.is_empty()).then(|| codec::take_range(&mut row)).transpose()?;
            Ok(Fence { least_owner, closed })
        };
        decode().map_err(|malformed| Error::corruption(region_id, &[], malformed))
    }

    /// Returns the keys that the region refuses to a request with this owner.
    #[must_use]
    pub fn closed_to(&self, owner: u64) -> Option<&KeyRange> {
        self.closed.as_ref().filter(|_| owner != self.least_owner)
    }
}

impl<'a> Handler<'a> for Raise<'a> {
    fn check(&self) -> std::result::Result<(), Invalid> {
        Ok(())
    }

    /// A split before the command fails it, because the new region would lack the fence.
    fn bounds(&self) -> Bounds<'a> {
        Bounds::of_range(self.range)
    }

    fn apply(&self, scope: &Scope<'_>, engine: &dyn KvEngine, round: &mut Round) -> Result<Outcome> {
        let (key, mut row) = (keys::fence_key(scope.region_id), Vec::new());
        row.put_u64(self.least_owner);
        if let Some(closed) = self.closed.filter(|_| scope.rules.closes_ranges) {
            codec::put_range(closed, &mut row);
        }
        if self.least_owner > 0 && round.get(engine, &key)?.is_none_or(|old| row[..] > old[..]) {
            // The restore's versions commit while the range is closed, so a snapshot of that time would have only some of them.
            if self.closed.is_none()
                && let Some(reopened) = Fence::read(scope.region_id, |key| round.get(engine, key))?.closed
                && reopened.overlaps(scope.range)
            {
                txn::raise_safe_point(Timestamp(self.least_owner - 1), Some(reopened), scope, engine, round)?;
            }
            round.batch_mut().put(&[&key], &[&row]);
        }
        Ok(Outcome::Done)
    }
}

/// Refuses the write of a former owner. The writes of clients have no owner, and cost no read.
#[inline]
pub fn check(owner: u64, region_id: RegionId, engine: &dyn KvEngine, round: &mut Round) -> Result<()> {
    if owner > 0 && owner < Fence::read(region_id, |key| round.get(engine, key))?.least_owner {
        return Err(Error::Fenced);
    }
    Ok(())
}

/// Refuses a query for keys that are closed in the snapshot from which it would be answered.
pub fn check_query(query: &Query, region: &Region, snapshot: &dyn KvSnapshot) -> Result<()> {
    match Fence::read(region.id, |key| snapshot.get(key))?.closed {
        Some(closed) if query.reads_values_in(&closed.intersection(&region.range)) => Err(Error::Closed),
        Some(_) | None => Ok(()),
    }
}

/// Applies a request that has passed [`check`]. If a restore deletes versions, the safe point of its range rises to its owner,
/// which is a timestamp. So older snapshots are refused, and do not read as empty. A fence without a range stands for all keys.
#[inline]
pub fn apply(
    request: &Request,
    scope: &Scope<'_>,
    engine: &dyn KvEngine,
    round: &mut Round,
) -> Result<Outcome> {
    let outcome = super::apply(&request.command, scope, engine, round)?;
    if request.owner > 0
        && matches!(request.command.txn(), Some(TxnCommand::DeleteRange(_)))
        && scope.rules.raises_restored_safe_point
    {
        let fence = Fence::read(scope.region_id, |key| round.get(engine, key))?;
        // Any client can name an owner, but only an operator sets the fence, and never to a future timestamp.
        if request.owner == fence.least_owner {
            txn::raise_safe_point(Timestamp(request.owner), fence.closed, scope, engine, round)?;
        }
    }
    Ok(outcome)
}
