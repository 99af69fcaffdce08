//! The table of operations.
//!
//! A caller that has lost its answer repeats the request with the same id, and must not begin a second change. So the table
//! keeps the last ended operations beside the running ones. A region has at most one running operation, and a merge counts
//! for both of its regions.

use std::collections::{BTreeMap, VecDeque};

use types::{Goal, RegionId};

use crate::core::{
    api::{OperationState, OperationStatus, operation::Operation},
    limits::OPERATIONS_ENDED_KEPT,
};

/// The running operations, at most one a region, and the last ones that ended.
#[derive(Clone, Debug, Default)]
pub(crate) struct Operations {
    running: BTreeMap<u64, Operation>,
    by_region: BTreeMap<RegionId, u64>,
    ended: VecDeque<OperationStatus>,
}

impl Operations {
    /// Takes the row of an operation, which has begun or ended.
    pub(crate) fn insert(&mut self, status: OperationStatus) {
        let OperationStatus { operation, state, .. } = &status;
        if *state == OperationState::Running {
            for id in operation.region_ids() {
                let other = self.by_region.insert(id, operation.id);
                debug_assert!(
                    other.is_none_or(|id| id == operation.id),
                    "a region has one operation at a time"
                );
            }
            self.running.insert(operation.id, status.operation);
        } else {
            self.running.remove(&operation.id);
            self.by_region.retain(|_, id| *id != operation.id);
            self.ended.push_back(status);
        }
    }

    pub(crate) fn forget(&mut self, id: u64) {
        self.ended.retain(|status| status.operation.id != id);
    }

    /// Returns the oldest ended operations, for which there is no room when `more` have ended.
    pub(crate) fn to_forget(&self, more: usize) -> impl Iterator<Item = u64> {
        let count = (self.ended.len() + more).saturating_sub(OPERATIONS_ENDED_KEPT);
        self.ended.iter().take(count).map(|status| status.operation.id)
    }

    /// Returns the running operations, in order of id.
    pub(crate) fn running(&self) -> impl ExactSizeIterator<Item = &Operation> {
        self.running.values()
    }

    /// Returns a running operation.
    pub(crate) fn find(&self, id: u64) -> Option<&Operation> {
        self.running.get(&id)
    }

    /// Returns whether an operation runs, or is remembered.
    pub(crate) fn is_known(&self, id: u64) -> bool {
        self.running.contains_key(&id) || self.ended.iter().any(|status| status.operation.id == id)
    }

    /// Returns the running operation of a region.
    pub(crate) fn find_by_region(&self, region_id: RegionId) -> Option<&Operation> {
        self.by_region.get(&region_id).and_then(|id| self.running.get(id))
    }

    /// Returns the operations that ended, the last one last.
    pub(crate) fn ended(&self) -> impl DoubleEndedIterator<Item = &OperationStatus> {
        self.ended.iter()
    }

    /// Returns the goal that a region carries out itself. The other region of a merge has none.
    pub(crate) fn goal_of(&self, region_id: RegionId) -> Option<&Goal> {
        self.find_by_region(region_id).filter(|it| it.region_id == region_id).map(|it| &it.goal)
    }
}
