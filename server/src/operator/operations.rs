//! The list of operations: those that placement records, and the drains of stores.

use placement::{Error, ListOperations, OperationState, OperationStatus};
use types::{Region, RegionId};

use super::drains;
use crate::{local_operations::OperationSummary, state::Running};

/// The operations that a caller wants to see. `None` stands for all.
#[derive(Clone, Copy, Debug)]
pub(crate) struct OperationFilter {
    pub(crate) operation_id: Option<u64>,
    pub(crate) region_id: Option<RegionId>,
    pub(crate) has_ended: bool,
}

/// The operations of the cluster.
pub(crate) struct OperationList {
    pub(crate) of_regions: Vec<OperationStatus>,
    pub(crate) drains: Vec<OperationSummary>,
    /// True if placement does not answer. Then the list has only the drains that this store remembers.
    pub(crate) is_from_memory: bool,
}

/// Returns the operations that pass a filter. It awaits `placement_group` only while a store drains, because the caller may
/// have to ask another store for it. `error_of` gives placement's errors the type of that question's errors.
pub(crate) async fn list_operations<E>(
    running: &Running,
    filter: OperationFilter,
    placement_group: impl Future<Output = Result<Region, E>>,
    error_of: fn(Error) -> E,
) -> Result<OperationList, E> {
    let (mut of_regions, is_from_memory) = match running.call(ListOperations::default()).await {
        Err(Error::NotLeader { .. } | Error::Unavailable { .. }) => (Vec::new(), true),
        answer => (answer.map_err(error_of)?, false),
    };
    let drains = drains::list(running, placement_group, error_of).await;
    // A store without a peer of the placement group cannot count the replicas that are left.
    let mut drains = if is_from_memory { drains.unwrap_or_default() } else { drains? };
    of_regions.retain(|OperationStatus { operation, state, .. }| {
        filter.passes(operation.id, Some(operation.region_id), *state == OperationState::Running)
    });
    drains.retain(|drain| filter.passes(drain.id, None, drain.is_running()));
    Ok(OperationList { of_regions, drains, is_from_memory })
}

impl OperationFilter {
    pub(crate) fn passes(self, id: u64, region_id: Option<RegionId>, is_running: bool) -> bool {
        self.operation_id.is_none_or(|wanted| wanted == id)
            && (self.region_id.is_none() || self.region_id == region_id)
            && (self.has_ended || is_running || self.operation_id.is_some())
    }
}
