//! The checks of a request's context against this store, its peer and its region.

use std::sync::Arc;

use types::{PeerIdentity, Region, StoreId, Term};

use super::RequestContext;
use crate::error::{Error, Result};

/// Returns the error of a request that finds no peer here. It was meant for another store, or the region is not on this
/// one. The first error goes before the second: a client with a wrong address of a store must not take the region for
/// lost.
pub(crate) fn no_peer(store_id: StoreId, context: &RequestContext) -> Error {
    check_store(store_id, context).err().unwrap_or(Error::RegionNotFound(context.region_id))
}

/// Checks that a request is for this store and this peer.
pub(crate) fn check_peer(store_id: StoreId, me: PeerIdentity, context: &RequestContext) -> Result<()> {
    check_store(store_id, context)?;
    let Some((requested_peer, _)) = context.peer else { return Ok(()) };
    if requested_peer != me.id {
        return Err(Error::PeerMismatch { requested: requested_peer, actual: me.id });
    }
    Ok(())
}

fn check_store(store_id: StoreId, context: &RequestContext) -> Result<()> {
    match context.peer {
        Some((_, requested)) if requested != store_id => {
            Err(Error::StoreNotMatch { requested, actual: store_id })
        }
        Some(_) | None => Ok(()),
    }
}

/// Checks a request against an applied descriptor.
pub(crate) fn check_term_and_epoch(term: Term, region: &Arc<Region>, context: &RequestContext) -> Result<()> {
    // A client names the term in which it learned the leader; only a newer one makes that knowledge stale.
    if context.term.is_some_and(|requested| requested < term) {
        return Err(Error::StaleTerm);
    }
    // The peers of a region may change during a request: only its range decides whether the keys are in the right
    // place.
    if context.epoch.is_some_and(|epoch| epoch.version != region.epoch.version) {
        return Err(Error::EpochNotMatch { current: vec![(**region).clone()] });
    }
    Ok(())
}
