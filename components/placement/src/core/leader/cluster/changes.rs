//! The translation of an operator's request into a goal.
//!
//! A request such as "add a replica" is relative, and would not be safe to repeat. A goal names all peers that the region
//! should have, or its leader. A new replica is accepted only on a member that may be live, is not draining, and is not
//! full.

use types::{Goal, Objection, PeerIdentity, PeerRole, Region, StoreId, StoreState};

use super::Cluster;
use crate::core::{
    api::{Error, OperationState, RegionChange, Result, request::LeaderAnswer},
    leader::transaction::Transaction,
    scheduler::{provisional_voters_max, voters_of},
};

impl Cluster {
    /// Cancels an operation. `None`: it begins or ends with this transaction, so the request waits for the commit.
    pub(crate) fn draft_cancel(&self, id: u64, txn: &mut Transaction) -> Result<Option<LeaderAnswer>> {
        if txn.operations().any(|status| status.operation.id == id) {
            return Ok(None);
        }
        let operation = self.operations.find(id).ok_or(Error::OperationNotFound(id))?;
        if operation.goal.absorbs().is_some() {
            return Err(Error::Invalid("a merge cannot be cancelled: it ends within seconds".to_owned()));
        }
        self.draft_end(operation, OperationState::Cancelled, "an operator cancelled it".to_owned(), txn);
        Ok(Some(LeaderAnswer::CancelOperation(())))
    }

    /// Returns the region that carries out a change, and its goal, if the stores that the change names can take part. Only a
    /// merge may fall to another region.
    pub(crate) fn goal_of<'a>(
        &'a self,
        region: &'a Region,
        change: &RegionChange,
    ) -> Result<(&'a Region, Goal)> {
        let no_peer = |id| Error::Invalid(format!("region {} has no replica on store {id}", region.id));
        let find = |id: StoreId| region.find_peer_on(id).ok_or_else(|| no_peer(id));
        let has_peer = |PeerIdentity { id, store_id, .. }| {
            Error::Invalid(format!("region {} has peer {id} on store {store_id} already", region.id))
        };
        let check_none = |id| region.find_peer_on(id).map_or(Ok(()), |peer| Err(has_peer(peer)));
        let mut voters: Vec<StoreId> = voters_of(region);
        let mut learners: Vec<StoreId> = self.wanted_learners(region).map(|peer| peer.store_id).collect();
        match change {
            RegionChange::SetStores(wanted) => voters.clone_from(wanted),
            RegionChange::AddPeer(id) => {
                check_none(*id)?;
                voters.push(*id);
            }
            RegionChange::RemovePeer(id) if find(*id)?.role == PeerRole::Learner => {
                learners.retain(|other| other != id);
                return Ok((region, Goal::on_stores(region, &voters, &learners)));
            }
            RegionChange::RemovePeer(id) => voters.retain(|other| other != id),
            RegionChange::AddLearner(id) => {
                check_none(*id)?;
                self.check_stores(region, &[*id])?;
                learners.push(*id);
                return Ok((region, Goal::on_stores(region, &voters, &learners)));
            }
            RegionChange::PromoteLearner(id) if find(*id)?.role != PeerRole::Learner => {
                return Err(Error::Invalid(format!("the replica on store {id} is not a learner")));
            }
            RegionChange::PromoteLearner(id) => voters.push(*id),
            RegionChange::Merge(other_id) => return self.merge_goal(region, *other_id),
            RegionChange::TransferLeader(id) if find(*id)?.role != PeerRole::Voter => {
                return Err(Error::Invalid(format!("the replica on store {id} does not vote")));
            }
            RegionChange::TransferLeader(id) => {
                self.check_live(*id)?;
                if self.reported.is_suspected(*id) {
                    // The agent repeats the request, so a store that has just returned gets the region.
                    let reason = format!("store {id} is suspected to be down: it cannot become leader");
                    return Err(Error::Unready { region_id: region.id, reason });
                }
                return Ok((region, Goal::Leader(*id)));
            }
        }
        voters.sort_unstable();
        self.check_stores(region, &voters)?;
        if matches!(change, RegionChange::SetStores(_)) {
            self.check_replicas(region, voters.len())?;
        }
        self.check_provisional(region, &voters)?;
        // A change of voters does not wait for the learner of a silent store, but removes it.
        learners.retain(|id| !voters.contains(id) && self.is_live(*id));
        Ok((region, Goal::on_stores(region, &voters, &learners)))
    }

    /// Refuses a goal with fewer replicas than the region has and should have.
    fn check_replicas(&self, region: &Region, count: usize) -> Result<()> {
        let wanted = self.voter_count();
        if count >= wanted || count >= voters_of(region).len() {
            return Ok(());
        }
        Err(Error::Invalid(format!(
            "region {} should have {wanted} replicas, not {count}: name {wanted} stores. To empty a store, drain it",
            region.id
        )))
    }

    /// Refuses to give provisional stores a majority of a region's voters.
    fn check_provisional(&self, region: &Region, ids: &[StoreId]) -> Result<()> {
        let provisional = || ids.iter().filter(|id| self.registry.is_provisional(**id));
        let is_too_many = provisional().count() > provisional_voters_max(ids.len());
        match provisional().find(|id| !voters_of(region).contains(id)) {
            Some(id) if is_too_many => Err(Error::Invalid(format!(
                "store {id} has the address of an unresponsive store and may vanish when that one's disk is back: such \
                 stores get no majority of a region. Start the unresponsive store, or retire it with `sheaf store \
                 forget`"
            ))),
            Some(_) | None => Ok(()),
        }
    }

    pub(crate) fn check_stores(&self, region: &Region, ids: &[StoreId]) -> Result<()> {
        let has_twice = ids.windows(2).any(|pair| pair[0] == pair[1]);
        if ids.is_empty() || has_twice {
            let text = "a region needs at least one voter, and not two on one store";
            return Err(Error::Invalid(text.to_owned()));
        }
        for id in ids {
            self.check_live(*id)?;
            if region.find_peer_on(*id).is_some() {
                continue;
            }
            if self.registry.member(*id)?.state == StoreState::Draining {
                return Err(Error::Invalid(format!("store {id} is being drained: it accepts no replicas")));
            }
            if self.is_full(*id) {
                return Err(Error::Invalid(format!("store {id} is full: it accepts no replicas")));
            }
        }
        Ok(())
    }

    fn check_live(&self, id: StoreId) -> Result<()> {
        self.registry.member(id)?;
        if self.may_be_live(id) {
            return Ok(());
        }
        Err(Error::Invalid(format!("store {id} has not reported for a while: nothing can move there")))
    }
}

/// Returns the answer to an operator whose change a region cannot afford. The agent repeats the request while stores may return
/// or catch up.
pub(crate) fn refusal(region: &Region, objection: Objection) -> Error {
    let reason = format!("region {} cannot change: {objection}", region.id);
    if objection == Objection::Disputed {
        Error::Invalid(reason)
    } else {
        Error::Unready { region_id: region.id, reason }
    }
}
