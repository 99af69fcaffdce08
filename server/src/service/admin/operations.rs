//! The search for an operation by its id, and the wait for its end. Placement keeps most operations; a split and a drain of leaders are
//! local to one store.

use std::time::Duration;

use proto::{
    admin::ListOperationsResponse,
    placement::{OperationRow, OperationState},
};
use tokio::time::sleep;
use tonic::Status;

use super::{Admin, convert::operations_response, inspect::local_operations};
use crate::{
    operator::{self, OperationFilter},
    service::status::{busy, refusal, status_of},
    state::Phase,
};

/// The first pause between two looks of a wait, which suits a transfer, and the longest one.
const WAIT_PAUSES: (Duration, Duration) = (Duration::from_millis(10), Duration::from_millis(250));

impl Admin {
    /// Returns the operations that pass a filter. It fails for an id that only a silent store may have.
    pub(super) async fn operations(&self, filter: OperationFilter) -> Result<ListOperationsResponse, Status> {
        let running = self.running()?;
        let group = async { Ok(self.placement_group(running).await?.0) };
        let mut list =
            operations_response(operator::list_operations(running, filter, group, status_of).await?);
        if let Some(id) = filter.operation_id.filter(|_| list.operations.is_empty()) {
            let local = local_operations(&self.state, running, false).await;
            let passes =
                |row: &OperationRow| filter.passes(row.id, Some(types::RegionId(row.region_id)), true);
            list.operations.extend(local.operations.into_iter().filter(passes));
            if list.operations.is_empty() && !list.is_from_memory && !local.silent_store_ids.is_empty() {
                return Err(busy(format!(
                    "operation {id} is not known now: a store that may have it does not answer"
                )));
            }
        }
        Ok(list)
    }

    /// Waits through a failover of placement. It does not wait for a store that may have had the operation: that would have forgotten it.
    pub(super) async fn await_operation(&self, id: u64) -> Result<OperationRow, Status> {
        let filter = OperationFilter { operation_id: Some(id), region_id: None, has_ended: true };
        let mut pause = WAIT_PAUSES.0;
        while self.state.phase() < Phase::Closing {
            let mut list = self.operations(filter).await?;
            match list.operations.pop() {
                Some(row) if row.state() != OperationState::Running => return Ok(row),
                None if !list.is_from_memory => {
                    let text = format!("there is no operation {id}, or it has ended long ago");
                    return Err(refusal(tonic::Code::NotFound, text, "OPERATION_NOT_FOUND", &[]));
                }
                Some(_) | None => sleep(pause).await,
            }
            pause = (2 * pause).min(WAIT_PAUSES.1);
        }
        Err(busy("the store is stopping"))
    }
}
