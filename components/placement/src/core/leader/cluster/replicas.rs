//! The check that a region can spare the replicas that a goal removes.
//!
//! Any move, merge or repair could drop a majority, or the last correct replica. [`types::ReplicaSet`] has the rule, and this
//! module supplies its facts from the reports. No operation begins against an objection, and a running move is checked again
//! with every transaction.

use types::{Goal, Objection, PeerId, PeerIdentity, Region, ReplicaFacts, ReplicaSet};

use super::Cluster;
use crate::core::{
    api::{OperationState, operation::Operation},
    limits::OBJECTION_WAIT,
};

impl Cluster {
    /// Returns the replicas of a region by the reports of its leader and its stores, without regard to a dispute.
    pub(crate) fn replicas<'a>(
        &'a self,
        region: &'a Region,
    ) -> ReplicaSet<'a, impl Fn(&PeerIdentity) -> ReplicaFacts> {
        let [down, pending] = self.reported.troubled_peers(region);
        let facts = move |&PeerIdentity { id, store_id, .. }: &PeerIdentity| ReplicaFacts {
            is_heard: self.may_be_live(store_id)
                && !self.reported.is_suspected(store_id)
                && !down.contains(&id),
            is_current: !pending.contains(&id),
            is_whole: !self.reported.corruption.contains(region.id, id),
        };
        ReplicaSet { peers: &region.peers, is_disputed: false, facts }
    }

    /// Checks that a region can spare the replicas that a goal takes. In a dispute it can spare only those that an operator
    /// removes. A drain names none: its store may be the right one.
    pub(crate) fn check_goal(
        &self,
        region: &Region,
        goal: &Goal,
        is_of_operator: bool,
    ) -> Result<(), Objection> {
        let is_disputed = |region: &Region| self.verified_of(region.id).is_disputed;
        if let Some((source_id, _)) = goal.absorbs() {
            let mut both = self.find_region(source_id).into_iter().chain([region]);
            return both.try_for_each(|it| {
                ReplicaSet { is_disputed: is_disputed(it), ..self.replicas(it) }.check_all()
            });
        } else if goal.has_peers_of(region) {
            return Ok(());
        }
        let replicas = ReplicaSet { is_disputed: is_disputed(region), ..self.replicas(region) };
        self.reported.link_reports.links().check_change(&replicas, goal.peers())?;
        if is_of_operator {
            replicas.check_named_change(goal.peers())
        } else {
            replicas.check_change(goal.peers())
        }
    }

    /// Returns the replicas that must be compared before an operation gets its goal; `None` if it need not wait.
    pub(crate) fn awaited_comparison(&self, operation: &Operation) -> Option<Vec<PeerId>> {
        let region = self.find_region(operation.region_id)?;
        if operation.goal.peers().is_empty() || self.reported.cleared_moves.contains(&operation.id) {
            return None;
        }
        // A store that has only missed a few heartbeats is not lost, so dropping its replica is no repair.
        let known = self.replicas(region);
        let facts = |peer: &PeerIdentity| ReplicaFacts {
            is_heard: self.may_be_live(peer.store_id) && self.registry.member(peer.store_id).is_ok(),
            ..(known.facts)(peer)
        };
        ReplicaSet { peers: &region.peers, is_disputed: self.verified_of(region.id).is_disputed, facts }
            .to_compare_before(operation.goal.peers())
    }

    /// Returns whether an operation must pause, because it could take the last correct replica beside corrupt ones. The region's
    /// leader would go on: it knows only of quarantines, and those wait for a proof by the other replicas.
    pub(crate) fn is_held_by_corruption(&self, operation: &Operation, region: &Region) -> bool {
        let mut region_ids = operation.goal.absorbs().map(|(id, _)| id).into_iter().chain([region.id]);
        region_ids.any(|id| self.reported.corruption.ids_in(id).next().is_some())
            && self.check_goal(region, &operation.goal, operation.why.is_empty()).is_err()
    }

    /// Ends an operation for which the region's leader would wait in vain, so that the scheduler can choose other replicas.
    pub(crate) fn objected(
        &self,
        operation: &Operation,
        region: &Region,
    ) -> Option<(OperationState, String)> {
        let objection = self.check_goal(region, &operation.goal, operation.why.is_empty()).err()?;
        let is_final = match objection {
            Objection::Disputed => true,
            // No other goal could be reached either.
            Objection::NoMajority => false,
            Objection::NoMajorityLeft
            | Objection::Disconnected
            | Objection::LastReplica
            | Objection::Unreliable(_)
            | Objection::Corrupt(_) => {
                self.reported.time_without_progress(self.now, operation.id) >= OBJECTION_WAIT
            }
        };
        (is_final && !region.is_joint()).then(|| (OperationState::Failed, objection.to_string()))
    }
}
