//! The list of all stores.
//!
//! Stock clients fetch it before each `UnsafeDestroyRange`, and send that request to every address. It names neither a cluster nor
//! a peer, so its receiver cannot refuse it. The list therefore omits an address that another cluster has taken over.

use futures::future::join_all;
use placement::GetAllStores;
use proto::metapb;
use tokio::time::timeout;
use tonic::{Code, Status};
use transport::HelloError;
use types::{StoreRecord, StoreState};

use super::{convert::store, status_of};
use crate::{
    service::limits::PD_SIDE_CALL_TIMEOUT,
    state::{Running, State},
};

pub(super) async fn list_stores(
    state: &State,
    running: &Running,
    request: GetAllStores,
) -> Result<Vec<metapb::Store>, Status> {
    let statuses = running.call(request).await.map_err(status_of)?;
    let checked = statuses.into_iter().map(|mut status| async move {
        if is_taken_over(state, running, &status.record).await {
            status.record.address.clear();
            status.record.status_address.clear();
        }
        store(status)
    });
    Ok(join_all(checked).await)
}

async fn is_taken_over(state: &State, running: &Running, record: &StoreRecord) -> bool {
    // Clients skip removed stores.
    if record.state == StoreState::Removed || running.transport.reaches(record.id, &record.address) {
        return false;
    }
    match timeout(PD_SIDE_CALL_TIMEOUT, state.greet(&record.address)).await {
        Ok(Ok(answer)) => ![0, running.ident.cluster_id.0].contains(&answer.cluster_id),
        // Two clusters under one CA accept each other's clients, but may refuse each other's stores.
        Ok(Err(HelloError::Refused(status))) => status.code() == Code::PermissionDenied,
        Ok(Err(_)) | Err(_) => false,
    }
}
