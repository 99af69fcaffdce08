//! The calls about safe points. A client moves only the one below which reads are refused. Old versions go when the GC coordinator has
//! ended the locks below it, whatever the client has done about them.

use std::time::Duration;

use placement::MoveSafePoints;
use proto::pdpb;
use tokio::time::timeout;
use tonic::Status;
use types::txn::{SafePoints, Timestamp};

use super::{convert::header, status_of};
use crate::{
    access::Caller,
    service::limits::PD_SIDE_CALL_TIMEOUT,
    state::{Running, State},
};

/// The service under whose name TiKV's collectors ask how far they may go. It holds nothing back, for it never expires.
const COLLECTOR: &str = "gc_worker";

/// Returns placement's safe points, or this store's copy while placement is silent: client-go fails all reads when it has had no
/// answer for 99 seconds. The copy may be older, which is safe because stores check each read themselves.
pub(super) async fn current(state: &State, running: &Running) -> SafePoints {
    match timeout(PD_SIDE_CALL_TIMEOUT, running.call(MoveSafePoints::default())).await {
        Ok(Ok(points)) => points,
        Ok(Err(_)) | Err(_) => SafePoints::clone(&state.access.settings.borrow().safe_points),
    }
}

/// Returns the safe points after a change. A caller with prefixes changes nothing, because they hold for all keys.
pub(super) async fn change(
    running: &Running,
    caller: &Caller,
    request: MoveSafePoints,
) -> Result<SafePoints, Status> {
    if running.key_mode.txn_range().is_none() {
        return match request == MoveSafePoints::default() {
            true => Ok(SafePoints::default()),
            false => Err(Status::failed_precondition(
                "safe points need a cluster with transactions: see `sheaf status`",
            )),
        };
    }
    running
        .call(if caller.is_limited() { MoveSafePoints::default() } else { request })
        .await
        .map_err(status_of)
}

pub(super) async fn advance(running: &Running, caller: &Caller, target: u64) -> Result<SafePoints, Status> {
    change(running, caller, MoveSafePoints { txn: Timestamp(target), ..MoveSafePoints::default() }).await
}

pub(super) async fn update_service(
    running: &Running,
    caller: &Caller,
    request: pdpb::UpdateServiceGcSafePointRequest,
) -> Result<pdpb::UpdateServiceGcSafePointResponse, Status> {
    let service = String::from_utf8(request.service_id.to_vec()).ok().filter(|name| !name.is_empty());
    let service =
        service.ok_or_else(|| Status::invalid_argument("the id of a service must be text in UTF-8"))?;
    let (service_ts, is_collector) = (Timestamp(request.safe_point), service == COLLECTOR);
    // A success would let the service rely on versions that nothing holds.
    if caller.is_limited() && !is_collector {
        let text =
            "the safe point of a service holds for all keys: it needs a client without prefixes".to_owned();
        return Err(Status::permission_denied(caller.refuse("UpdateServiceGCSafePoint", "prefix", text)));
    }
    let service_life =
        Duration::from_secs(u64::try_from(request.ttl).ok().filter(|_| !is_collector).unwrap_or(0));
    let points = change(
        running,
        caller,
        MoveSafePoints { service, service_ts, service_life, ..MoveSafePoints::default() },
    )
    .await?;
    let now = running.store.now().wall;
    // A service that came too late finds a later safe point than its own.
    let is_late = !is_collector && !service_life.is_zero() && service_ts < points.txn;
    let own_ts = if is_collector { service_ts.max(points.txn) } else { points.txn };
    let oldest =
        points.oldest_service(now).filter(|(_, oldest)| !is_late && (!is_collector || oldest.ts < own_ts));
    let (name, ttl, ts) = oldest.map_or((COLLECTOR, i64::MAX, own_ts), |(name, oldest)| {
        (name, i64::try_from((oldest.expires.0 - now.0) / 1_000).unwrap_or(i64::MAX), oldest.ts)
    });
    let header = Some(header(running.ident.cluster_id));
    Ok(pdpb::UpdateServiceGcSafePointResponse {
        header,
        service_id: name.to_owned().into(),
        ttl,
        min_safe_point: ts.0,
    })
}
