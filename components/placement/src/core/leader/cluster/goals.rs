//! The goals and the status of running operations.
//!
//! Messages get lost and regions change their leaders, so placement remembers no step of an operation. It derives the next
//! goal from the operation's row and the region's descriptor, and can send it any number of times. A goal names the
//! region's epoch, so a late one is refused.

use std::collections::BTreeMap;

use types::{Goal, PeerIdentity, PeerRole, Region, RegionId, StoreId, StoreState};

use super::Cluster;
use crate::core::{
    api::{
        Error, OperationState, OperationStatus, Result,
        need::has_live_majority,
        operation::Operation,
        protocol::{RegionGoal, ReportAnswer},
    },
    leader::{outbox::Outbox, transaction::Transaction},
    state::rows::Row,
};

impl Cluster {
    /// Sends the leaders of these regions their goals.
    pub(crate) fn push_goals(&self, region_ids: &[RegionId], outbox: &mut Outbox) {
        let mut by_store: BTreeMap<StoreId, Vec<RegionGoal>> = BTreeMap::new();
        for (store_id, goal) in region_ids.iter().filter_map(|id| self.goal_for(*id)) {
            by_store.entry(store_id).or_default().push(goal);
        }
        for (store_id, goals) in by_store {
            outbox.push(
                store_id,
                ReportAnswer { placement_term: outbox.term, goals, ..ReportAnswer::default() },
            );
        }
    }

    /// Returns the next goal of a region, and the store that leads it. A joint configuration needs none: its leader leaves it
    /// unasked. Nor does an operation that waits for a silent store. One that waits for a comparison changes only learners. If an operation has ended early of late,
    /// the goal is to stay as it is, under that operation's id.
    pub(crate) fn goal_for(&self, region_id: RegionId) -> Option<(StoreId, RegionGoal)> {
        let region = self.find_region(region_id)?;
        let store_id = self.reported.leader_store(region)?;
        if is_joint(region) {
            return None;
        }
        let operation = self.operations.find_by_region(region_id);
        let Some(operation) = operation.filter(|it| self.awaited_comparison(it).is_none()) else {
            let early = operation.and_then(|it| self.reported.early_goals.get(&it.id));
            if let Some(goal) = early.filter(|goal| goal.epoch == region.epoch) {
                return Some((store_id, goal.clone()));
            }
            let operation_id = self.reported.stopped_change(self.now, region_id)?;
            return Some((store_id, RegionGoal::stop(region, operation_id)));
        };
        if self.is_held_by_corruption(operation, region) {
            let is_merge = operation.goal.absorbs().is_some();
            return (!is_merge).then(|| (store_id, RegionGoal::stop(region, operation.id)));
        }
        let is_possible = operation.region_id == region_id
            && !operation.is_done(region, self.reported.seen(region))
            && !operation.is_overtaken(region)
            && operation.find_silent_store(region, |id| self.is_live(id)).is_none();
        is_possible.then(|| (store_id, operation.next_goal(region)))
    }

    /// Returns the last operation of one region or, without a region, all operations in order of id.
    pub(crate) fn list_operations(&self, region_id: Option<RegionId>) -> Vec<OperationStatus> {
        if let Some(id) = region_id {
            let running =
                self.operations.find_by_region(id).map(|operation| self.status_with_bytes(operation));
            let ended = || self.operations.ended().rfind(|it| it.operation.region_id == id).cloned();
            return running.or_else(ended).into_iter().collect();
        }
        let running = self.operations.running().map(|operation| self.status_with_bytes(operation));
        let mut all: Vec<_> = self.operations.ended().cloned().chain(running).collect();
        all.sort_unstable_by_key(|status| status.operation.id);
        all
    }

    pub(crate) fn status_of(&self, operation: &Operation) -> OperationStatus {
        let region = self.find_region(operation.region_id);
        let seen = region.map(|region| self.reported.seen(region)).unwrap_or_default();
        let mut status = operation.status(self.now.wall, region, seen);
        let is_live = |id| self.is_live(id);
        status.reason = match region {
            None => "the region's leader has not reported yet".to_owned(),
            Some(region) if !has_live_majority(region, is_live) => {
                "most of the region's voters are on stores that have not reported for a while".to_owned()
            }
            Some(region) if self.is_held_by_corruption(operation, region) => {
                "it has paused, because a replica is corrupt".to_owned()
            }
            Some(region) => match operation.find_silent_store(region, is_live) {
                Some(id) => format!("store {id} has not reported for a while"),
                None => match operation.goal.leader().filter(|id| self.reported.is_suspected(*id)) {
                    Some(id) => format!("store {id} is suspected to be down"),
                    None if self.awaited_comparison(operation).is_some() => {
                        "the replicas are being compared".to_owned()
                    }
                    None => status.reason,
                },
            },
        };
        status
    }

    /// Ends a transfer of the scheduler to a store that has become unfit. A store that hands over looks as if it led too few
    /// regions, until its own report arrives.
    pub(crate) fn outdated_transfer(&self, operation: &Operation) -> Option<(OperationState, String)> {
        let Goal::Leader(id) = operation.goal else { return None };
        let is_outdated = !operation.why.is_empty() && self.reported.load(id).is_unfit;
        is_outdated
            .then(|| (OperationState::Cancelled, format!("store {id} reports that it is unfit to lead")))
    }

    /// Writes the last row of an operation.
    pub(crate) fn draft_end(
        &self,
        operation: &Operation,
        state: OperationState,
        reason: String,
        txn: &mut Transaction,
    ) {
        let status = OperationStatus { state, reason, eta: None, ..self.status_of(operation) };
        txn.add(Row::Operation(operation.id, Some(status)));
    }

    /// Returns the peers and the leader that a region has after its operation. Without an operation it stays as it is.
    pub(crate) fn final_seats<'a>(&'a self, region: &'a Region) -> (&'a [PeerIdentity], Option<StoreId>) {
        let goal = self.operations.goal_of(region.id);
        let peers = goal.map(Goal::peers).filter(|peers| !peers.is_empty());
        let leader = goal.and_then(Goal::leader).or_else(|| self.reported.leader_store(region));
        (peers.unwrap_or(&region.peers), leader)
    }

    /// Returns the learners of a region that operators want, but those on stores that are being emptied.
    pub(crate) fn wanted_learners<'a>(
        &'a self,
        region: &'a Region,
    ) -> impl Iterator<Item = PeerIdentity> + 'a {
        let is_up = |id: &StoreId| self.registry.find(*id).is_some_and(|row| row.state == StoreState::Up);
        let peers = self.learners.of(region.id).iter().filter(move |id| is_up(id));
        peers.filter_map(|id| region.find_peer_on(*id)).filter(|peer| peer.role == PeerRole::Learner)
    }

    /// Returns the stores on which a region should have a learner when its operation has ended.
    pub(crate) fn intended_learners(&self, region_id: RegionId) -> Vec<StoreId> {
        match self.operations.goal_of(region_id) {
            Some(goal) if !goal.peers().is_empty() => goal.stores_with(PeerRole::Learner),
            Some(_) | None => self.learners.of(region_id).to_vec(),
        }
    }

    /// Refuses a region that has an operation, or is in a joint configuration.
    pub(crate) fn check_free(&self, region: &Region) -> Result<()> {
        if let Some(operation) = self.operations.find_by_region(region.id) {
            let stage = self.status_of(operation).reason;
            return Err(Error::Changing { region_id: region.id, operation_id: operation.id, stage });
        }
        if is_joint(region) {
            let reason = format!("region {} is leaving a joint configuration", region.id);
            return Err(Error::Busy { reason });
        }
        Ok(())
    }
}

pub(crate) fn is_joint(region: &Region) -> bool {
    region.is_joint()
}
