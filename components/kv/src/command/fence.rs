//! The fence of a region: the least owner whose restore may still write. It is a replicated row and never falls, so a former
//! owner's write is refused however late it comes.

use engine::KvEngine;
use types::{
    Feature, KeyRange, Outcome, RegionId, Request,
    txn::{Timestamp, TxnCommand},
};

use super::{Bounds, Handler, Invalid, Scope};
use crate::{Error, Result, Round, keys, txn, value::Malformed};

pub(super) struct Fence<'a> {
    pub(super) range: &'a KeyRange,
    pub(super) least_owner: u64,
}

impl<'a> Handler<'a> for Fence<'a> {
    fn check(&self) -> std::result::Result<(), Invalid> {
        Ok(())
    }

    /// A split before the command fails it, because the new region would lack the fence.
    fn bounds(&self) -> Bounds<'a> {
        Bounds::of_range(self.range)
    }

    fn apply(&self, scope: &Scope<'_>, engine: &dyn KvEngine, round: &mut Round) -> Result<Outcome> {
        if self.least_owner > least_owner(scope.region_id, engine, round)? {
            round.batch_mut().put(&[&keys::fence_key(scope.region_id)], &[&self.least_owner.to_be_bytes()]);
        }
        Ok(Outcome::Done)
    }
}

/// Refuses the write of a former owner. The writes of clients have no owner, and cost no read.
#[inline]
pub fn check(owner: u64, region_id: RegionId, engine: &dyn KvEngine, round: &mut Round) -> Result<()> {
    if owner > 0 && owner < least_owner(region_id, engine, round)? { Err(Error::Fenced) } else { Ok(()) }
}

/// Applies a request that has passed [`check`]. If a restore deletes versions, the region's safe point rises to the restore's
/// owner, which is a timestamp. So older snapshots are refused, and do not read as empty.
#[inline]
pub fn apply(
    request: &Request,
    scope: &Scope<'_>,
    engine: &dyn KvEngine,
    round: &mut Round,
) -> Result<Outcome> {
    let outcome = super::apply(&request.command, scope, engine, round)?;
    // Any client can name an owner, but only an operator sets the fence, and never to a future timestamp.
    if request.owner > 0
        && matches!(request.command.txn(), Some(TxnCommand::DeleteRange(_)))
        && scope.version.has(Feature::RestoreSafePoints)
        && request.owner == least_owner(scope.region_id, engine, round)?
    {
        txn::raise_safe_point(Timestamp(request.owner), scope, engine, round)?;
    }
    Ok(outcome)
}

fn least_owner(region_id: RegionId, engine: &dyn KvEngine, round: &mut Round) -> Result<u64> {
    let Some(row) = round.get(engine, &keys::fence_key(region_id))? else { return Ok(0) };
    let malformed = |_| Error::corruption(region_id, &[], Malformed { reason: "a fence has eight bytes" });
    row[..].try_into().map(u64::from_be_bytes).map_err(malformed)
}
