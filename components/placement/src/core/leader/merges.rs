//! Merges at the placement leader. One operation holds both regions, and the leader of the left one carries it out.

use types::{Goal, Region, RegionId};

use super::serving::Serving;
use crate::core::{
    api::{Error, OperationState, Result},
    limits::{MERGE_BYTES_MAX, MERGE_SPLIT_PART},
    operation::Operation,
};

impl Serving {
    /// Returns the left one of two regions that an operator wants to merge, and its goal.
    pub(super) fn merge_goal<'a>(
        &'a self,
        region: &'a Region,
        other_id: RegionId,
    ) -> Result<(&'a Region, Goal)> {
        let other = self.find_region(other_id).ok_or(Error::RegionNotFound(other_id))?;
        let (target, source) = if other.is_left_of(region) { (other, region) } else { (region, other) };
        let refuse =
            |reason: &str| Err(Error::Invalid(format!("regions {} and {other_id} {reason}", region.id)));
        if !target.is_left_of(source) {
            return refuse("are not neighbours: `sheaf region list` shows them in the order of their keys");
        }
        self.check_free(other)?;
        if !target.has_stores_of(source) {
            return refuse(
                "have their copies on different stores: bring them together with `sheaf region move`",
            );
        }
        let mut store_ids = target.peers.iter().map(|peer| peer.store_id);
        if let Some(id) = store_ids.find(|id| !self.soft.may_be_live(self.now, *id)) {
            return refuse(&format!("need store {id} for a merge, which has not reported for a while"));
        }
        Ok((target, Goal::absorbing(source)))
    }

    /// Returns the outcome of a merge, if it ends now. The directory replaces both rows at once, so another epoch of either
    /// region, while the source is there, shows that the merge will not happen.
    pub(super) fn merge_outcome(&self, operation: &Operation) -> Option<(OperationState, String)> {
        let (source_id, source_epoch) = operation.goal.absorbs()?;
        let epoch_of = |id| self.directory.find_by_id(id).map(|region| region.epoch);
        let Some(epoch) = epoch_of(source_id) else { return Some((OperationState::Done, String::new())) };
        let reason = if epoch != source_epoch || epoch_of(operation.region_id) != Some(operation.epoch) {
            "one of the regions has changed, or one of their peers did not answer"
        } else if self.now.wall >= operation.deadline {
            "it has timed out; the regions may still finish a merge that they have begun"
        } else {
            return None;
        };
        Some((OperationState::Failed, reason.to_owned()))
    }

    /// Returns whether a region has had neither clients nor a split for as long as the settings demand for a merge.
    pub(super) fn is_cold(&self, region_id: RegionId) -> bool {
        let time = self.settings.merge_after;
        !time.is_zero() && self.soft.unused_for(self.now, region_id) >= time
    }

    /// Returns the size of the largest region that the scheduler may make by a merge.
    pub(super) fn merge_bytes_max(&self) -> u64 {
        let limits = self.soft.stores.values().map(|store| store.load.region_split_bytes);
        limits.filter(|it| *it > 0).map(|bytes| bytes / MERGE_SPLIT_PART).fold(MERGE_BYTES_MAX, u64::min)
    }
}
