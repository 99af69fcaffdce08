//! The list of operations: those that placement records, and the drains of stores.

use placement::{Error, ListOperations, OperationState, OperationStatus};
use types::{Region, RegionId, StoreId, WallTime};

use super::drains;
use crate::state::Running;

/// The progress of an operation for which placement has no row.
#[derive(Clone, Debug)]
pub(crate) struct OperationSummary {
    pub(crate) id: u64,
    pub(crate) subject: Subject,
    /// `None`: the operation has ended, and may or may not have happened.
    pub(crate) state: Option<OperationState>,
    pub(crate) created: WallTime,
    pub(crate) progress_percent: u32,
    /// The time that the operation may still take; zero: not known.
    pub(crate) eta_millis: u64,
    /// The event that the operation waits for, or the reason for its end, in words.
    pub(crate) reason: String,
    pub(crate) author: String,
}

/// The change that an [`OperationSummary`] describes.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Subject {
    Split(RegionId),
    Drain(StoreId),
    DrainLeaders(StoreId),
}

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
    let (mut of_regions, is_from_memory) = match running.ask(ListOperations::default()).await {
        Err(Error::NotLeader { .. } | Error::Unavailable { .. }) => (Vec::new(), true),
        answer => (answer.map_err(error_of)?, false),
    };
    let drains = drains::list(running, placement_group, error_of).await;
    // A store without a peer of the placement group cannot count the copies that are left.
    let mut drains = if is_from_memory { drains.unwrap_or_default() } else { drains? };
    of_regions.retain(|OperationStatus { operation, state, .. }| {
        filter.passes(operation.id, Some(operation.region_id), *state == OperationState::Running)
    });
    drains.retain(|drain| filter.passes(drain.id, None, drain.is_running()));
    Ok(OperationList { of_regions, drains, is_from_memory })
}

impl OperationFilter {
    fn passes(self, id: u64, region_id: Option<RegionId>, is_running: bool) -> bool {
        self.operation_id.is_none_or(|wanted| wanted == id)
            && (self.region_id.is_none() || self.region_id == region_id)
            && (self.has_ended || is_running)
    }
}

impl OperationSummary {
    /// Returns an operation that runs, and has made no progress yet.
    pub(super) fn begun(id: u64, subject: Subject, created: WallTime, author: &str) -> OperationSummary {
        OperationSummary {
            id,
            subject,
            state: Some(OperationState::Running),
            created,
            progress_percent: 0,
            eta_millis: 0,
            reason: String::new(),
            author: author.to_owned(),
        }
    }

    pub(super) fn is_running(&self) -> bool {
        self.state == Some(OperationState::Running)
    }

    pub(super) fn end(&mut self, state: Option<OperationState>, reason: &str) {
        (self.state, self.reason, self.eta_millis) = (state, reason.to_owned(), 0);
    }
}
