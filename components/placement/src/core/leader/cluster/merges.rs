//! Merges at the placement leader.
//!
//! Two regions can merge only on the same stores. If an operator names regions on different stores, the operation first
//! moves the smaller one. Then the leader of the left region carries out the merge. One operation holds both regions
//! throughout, so no other can move them apart.

use types::{Goal, Objection, PeerRole, Region, RegionId, StoreId};

use super::{Cluster, changes::refusal};
use crate::core::{
    api::{Error, OperationState, Result, operation::Operation},
    leader::transaction::Transaction,
    limits::TRANSFER_DEADLINE,
};

impl Cluster {
    /// Returns the one of two regions that takes the first step of an operator's merge, and its goal.
    pub(crate) fn merge_goal<'a>(
        &'a self,
        region: &'a Region,
        other_id: RegionId,
    ) -> Result<(&'a Region, Goal)> {
        let other = self.find_region(other_id).ok_or(Error::RegionNotFound(other_id))?;
        let (target, source) = if other.is_left_of(region) { (other, region) } else { (region, other) };
        if !target.is_left_of(source) {
            let hint = "`sheaf region list` shows them in the order of their keys";
            return Err(Error::Invalid(format!(
                "regions {} and {other_id} are not neighbours: {hint}",
                region.id
            )));
        }
        self.check_free(other)?;
        if let Some(disputed) = [region, other].into_iter().find(|it| self.verified_of(it.id).is_disputed) {
            return Err(refusal(disputed, Objection::Disputed));
        }
        let size_of = |region: &Region| self.reported.size(region.id).map(|size| size.size_bytes);
        let (staying, moving) =
            if size_of(target) < size_of(source) { (source, target) } else { (target, source) };
        let mut store_ids = staying.peers.iter().map(|peer| peer.store_id);
        if let Some(id) = store_ids.find(|id| !self.may_be_live(*id)) {
            let reason = format!(
                "regions {} and {other_id} need store {id} for a merge, which has not reported for a while",
                region.id
            );
            return Err(Error::Unready { region_id: region.id, reason });
        }
        if target.has_stores_of(source) {
            return Ok((target, Goal::absorbing(source)));
        }
        let [voters, learners] = [PeerRole::Voter, PeerRole::Learner].map(|role| {
            staying
                .peers
                .iter()
                .filter(|peer| peer.role == role)
                .map(|peer| peer.store_id)
                .collect::<Vec<StoreId>>()
        });
        self.check_stores(moving, &[voters.as_slice(), &learners].concat())?;
        Ok((moving, Goal::on_stores(moving, &voters, &learners)))
    }

    /// Goes on with an operation that has brought a region to the stores of its neighbour.
    pub(crate) fn draft_merge(&self, moved: &Operation, other_id: RegionId, txn: &mut Transaction) {
        let pair = self.directory.find_by_id(moved.region_id).zip(self.directory.find_by_id(other_id));
        let pair = pair.map(|(one, other)| if other.is_left_of(one) { (other, one) } else { (one, other) });
        let Some((target, source)) =
            pair.filter(|(left, right)| left.is_left_of(right) && left.has_stores_of(right))
        else {
            return self.draft_end(
                moved,
                OperationState::Failed,
                "one of the regions has changed".to_owned(),
                txn,
            );
        };
        // The leaders wait for replicas that are behind, but know of no dispute.
        if let Err(objection @ Objection::Disputed) = self.check_goal(target, &Goal::absorbing(source), true)
        {
            return self.draft_end(moved, OperationState::Failed, objection.to_string(), txn);
        }
        let deadline = self.wall_after(TRANSFER_DEADLINE);
        let (region_id, goal, epoch) = (target.id, Goal::absorbing(source), target.epoch);
        txn.begin(
            self.now,
            Operation { region_id, goal, epoch, deadline, then_merges: None, ..moved.clone() },
        );
    }

    /// Returns the outcome of a merge, if it ends now. The directory replaces both rows at once, so another epoch of either
    /// region, while the source is there, shows that the merge will not happen.
    pub(crate) fn merge_outcome(&self, operation: &Operation) -> Option<(OperationState, String)> {
        let (source_id, source_epoch) = operation.goal.absorbs()?;
        let epoch_of = |id| self.directory.find_by_id(id).map(|region| region.epoch);
        let Some(epoch) = epoch_of(source_id) else { return Some((OperationState::Done, String::new())) };
        let reason = if epoch != source_epoch || epoch_of(operation.region_id) != Some(operation.epoch) {
            "one of the regions has changed, or one of their replicas did not answer"
        } else if self.now.wall >= operation.deadline {
            "it has timed out; the regions may still finish a merge that they have begun"
        } else {
            return None;
        };
        Some((OperationState::Failed, reason.to_owned()))
    }
}
