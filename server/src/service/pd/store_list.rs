//! The list of all stores.
//!
//! Stock clients fetch it before each `UnsafeDestroyRange`, and send that request to every address. It names neither a cluster nor
//! a peer, so its receiver cannot refuse it. The list therefore has an address only if this cluster answers there. A host
//! that does not answer may be a stalled store of another cluster.

use futures::future::join_all;
use placement::GetAllStores;
use proto::metapb;
use tokio::time::timeout;
use tonic::Status;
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
        if !is_confirmed(state, running, &status.record).await {
            status.record.address.clear();
            status.record.status_address.clear();
        }
        store(status)
    });
    Ok(join_all(checked).await)
}

/// Returns whether an open link or a hello shows this cluster at the address of a store.
async fn is_confirmed(state: &State, running: &Running, record: &StoreRecord) -> bool {
    if record.state == StoreState::Removed {
        return false;
    }
    running.transport.reaches(record.id, &record.address)
        || matches!(
            timeout(PD_SIDE_CALL_TIMEOUT, state.greet(&record.address)).await,
            Ok(Ok(answer)) if answer.cluster_id == running.ident.cluster_id.0
        )
}
