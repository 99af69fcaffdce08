//! The change of a region's peers: the leader drives the region to a goal, one safe step at a time (thesis 4.2 and
//! 4.3).
//!
//! 1. The missing peers are added as learners, and catch up.
//! 2. One joint configuration promotes and demotes voters. Raft leaves it by itself.
//! 3. The peers that the goal does not name are dropped.
//!
//! The configuration in force determines the next step ([`SafeStep::towards`]). So a new leader that gets the same goal
//! goes on where the old one stopped. Each step is an entry; the applier of every peer writes its configuration into
//! the region's descriptor ([`Applier::apply_configuration`]).

use engine::KvEngine;
use raft::confchange::Changer;
use types::{
    ConfigurationChange, Entry, Epoch, Index, Instant, PeerId, PeerIdentity, PeerRole, ReplicaSet, StoreId,
};

use super::{Context, Proposal, merge::changing};
use crate::{
    apply::{Applier, ApplyError},
    error::{Error, Result},
    limits::CHANGE_INTERVAL,
};

/// A change that this leader drives.
#[derive(Clone, Debug)]
pub(crate) struct PeersChange {
    goal: Vec<PeerIdentity>,
    change_id: u64,
    /// The commit index when this leader got the goal.
    asked_at: Index,
    /// True if this leader has proposed a step.
    has_begun: bool,
}

impl PeersChange {
    /// Refuses another change while the peers are being changed.
    pub(super) fn refusal(&self, peer: &impl Context) -> Error {
        let stage = if peer.group().configuration().is_joint() {
            "the voters are being exchanged"
        } else {
            "replicas are being added, caught up or dropped"
        };
        Error::Changing { region_id: peer.region_id(), change_id: self.change_id, stage }
    }
}

/// The next step towards a goal.
#[derive(Clone, Debug, PartialEq, Eq)]
enum SafeStep {
    /// The configuration is the goal.
    Reached,
    /// A learner lags, the region cannot spare a replica, or Raft is leaving a joint configuration.
    Wait,
    /// The leader proposes these peers.
    Propose(Vec<PeerIdentity>),
    /// The leader is no voter of the goal, and first makes this peer the leader.
    HandOver(PeerId),
}

impl SafeStep {
    /// Returns the next step from the peers of the configuration in force.
    fn towards(
        goal: &[PeerIdentity],
        current: &[PeerIdentity],
        leader: PeerId,
        has_caught_up: impl Fn(PeerId) -> bool,
        may_lead: impl Fn(PeerId) -> bool,
    ) -> SafeStep {
        let is_joint =
            current.iter().any(|peer| matches!(peer.role, PeerRole::IncomingVoter | PeerRole::DemotingVoter));
        if is_joint {
            return SafeStep::Wait;
        }
        let find = |peers: &[PeerIdentity], id: PeerId| peers.iter().find(|peer| peer.id == id).copied();
        let missing = goal.iter().filter(|peer| find(current, peer.id).is_none());
        let learners: Vec<_> =
            missing.map(|peer| PeerIdentity { role: PeerRole::Learner, ..*peer }).collect();
        if !learners.is_empty() {
            return SafeStep::Propose(sorted(current.iter().copied().chain(learners)));
        }
        let is_voter =
            |peers: &[PeerIdentity], id| find(peers, id).is_some_and(|peer| peer.role == PeerRole::Voter);
        let promoted: Vec<_> =
            goal.iter().filter(|peer| is_voter(goal, peer.id) && !is_voter(current, peer.id)).collect();
        let demoted = current.iter().any(|peer| is_voter(current, peer.id) && !is_voter(goal, peer.id));
        if !promoted.is_empty() || demoted {
            if !promoted.iter().all(|peer| has_caught_up(peer.id)) {
                return SafeStep::Wait;
            }
            let present = ConfigurationChange { peers: current.to_vec(), change_id: 0 };
            let changer = Changer::new(&present);
            // Leadership moves into old ∩ new before the joint entry; where that is empty, the old leader leads on.
            if let Some(transferee) =
                changer.transferee(goal, leader).filter(|transferee| may_lead(*transferee))
            {
                return SafeStep::HandOver(transferee);
            }
            // A joint configuration that Raft refuses does not become possible by waiting, but waiting does no harm
            // either.
            return changer
                .enter_joint(goal, 0)
                .map_or(SafeStep::Wait, |joint| SafeStep::Propose(joint.peers));
        }
        let kept = current.iter().filter(|peer| find(goal, peer.id).is_some()).copied();
        let kept = sorted(kept);
        if kept.len() < current.len() { SafeStep::Propose(kept) } else { SafeStep::Reached }
    }
}

fn sorted(peers: impl Iterator<Item = PeerIdentity>) -> Vec<PeerIdentity> {
    let mut peers: Vec<_> = peers.collect();
    peers.sort_unstable_by_key(|peer| peer.id);
    peers
}

/// Begins a change. A change that is repeated under its id goes on, with the new goal if that differs: placement
/// cancels a change with the present peers as its goal. A goal for the present epoch also replaces another change: placement
/// has one operation on a region at a time and repeats its goal, while the other change may never end by itself.
pub(super) fn start(
    peer: &mut impl Context,
    now: Instant,
    epoch: Option<Epoch>,
    goal: Vec<PeerIdentity>,
    change_id: u64,
) -> Result<()> {
    if let Some(running) = peer.state().change() {
        if running.change_id != change_id && epoch.is_none() {
            return Err(running.refusal(peer));
        }
        if running.change_id == change_id && running.goal == goal {
            // The epoch moves with each of its steps.
            return Ok(());
        }
    }
    if let Some(region) = peer.region()
        && (epoch.is_some_and(|epoch| epoch != region.epoch) || drops_any(peer, &goal))
    {
        // The goal was made for other peers: it might bring one back that was removed since.
        return Err(Error::EpochNotMatch { current: vec![region.clone()] });
    }
    if let Some(proposed) = peer.state().proposed() {
        return Err(proposed.refusal(peer.region_id()));
    }
    if let Some(part) = peer.state().merge.part() {
        return Err(changing(peer.region_id(), part));
    }
    let change = ConfigurationChange { peers: goal.clone(), change_id };
    change.check().map_err(|error| Error::Refused(error.to_string()))?;
    let is_plain = goal.iter().all(|member| matches!(member.role, PeerRole::Voter | PeerRole::Learner));
    if !is_plain {
        return Err(Error::Refused("a goal names voters and learners only".to_owned()));
    }
    peer.state_mut().proposal = Some(Proposal::Peers(PeersChange {
        goal,
        change_id,
        asked_at: peer.group().commit_index(),
        has_begun: false,
    }));
    step(peer, now);
    Ok(())
}

pub(super) fn transfer_leader_to_store(peer: &mut impl Context, now: Instant, to: StoreId) -> Result<()> {
    let transferee = peer.region().and_then(|region| region.find_peer_on(to));
    let transferee =
        transferee.ok_or_else(|| Error::Refused(format!("the region has no replica on store {to}")))?;
    peer.transfer_leader(now, transferee.id).map_err(|error| Error::Refused(error.to_string()))
}

/// Returns whether the last configuration in the log, applied or not, lacks one of these peers that the applied one
/// has.
fn drops_any(peer: &impl Context, peers: &[PeerIdentity]) -> bool {
    let (Some(region), Some((_, last))) = (peer.region(), peer.group().configurations().last()) else {
        return false;
    };
    let is_in_last = |id: PeerId| last.peers.iter().any(|member| member.id == id);
    peers.iter().any(|member| region.find_peer(member.id).is_some() && !is_in_last(member.id))
}

/// Takes the next step of the change under way, if it can be taken now.
pub(super) fn step(peer: &mut impl Context, now: Instant) {
    let Some(change) = peer.state().change().cloned() else { return };
    if !peer.is_leader() {
        peer.state_mut().end_change();
        return;
    }
    let Some((index, _)) = peer.group().configurations().last() else { return };
    // A region that merges keeps its peers. A leader knows of a merge once it has applied the log of its
    // predecessors.
    let may_merge = peer.settled_term().is_none() || peer.state().merge.part().is_some();
    if *index > peer.group().applied_index() || may_merge {
        peer.state_mut().next_step = peer.state().next_step.min(now + CHANGE_INTERVAL);
        return;
    }
    let next = next_step(peer, now, &change);
    take_step(peer, now, &change, next);
}

fn next_step(peer: &impl Context, now: Instant, change: &PeersChange) -> SafeStep {
    let (replicas, near) =
        (peer.replicas(now, change.asked_at), peer.replicas(now, change.asked_at.max(peer.near_index())));
    let has_caught_up = |id: PeerId| near.peers.iter().any(|member| member.id == id && near.counts(member));
    // The first voter of the goal that stays becomes the next leader.
    let mut goal = change.goal.clone();
    goal.sort_by_key(|member| (!replicas.counts(member), !peer.would_lead(member.id)));
    match SafeStep::towards(&goal, replicas.peers, peer.me().id, has_caught_up, |id| peer.would_lead(id)) {
        // New learners take nothing away.
        SafeStep::Propose(peers) if peers.len() > replicas.peers.len() => SafeStep::Propose(peers),
        step @ (SafeStep::Propose(_) | SafeStep::HandOver(_)) => {
            // Placement sends a disputed region only removals that an operator has named. A peer remembers a dispute for
            // a while after its end, and that must not delay the repair.
            let is_disputed = peer.is_disputed() && goal.iter().all(|member| replicas.peers.contains(member));
            ReplicaSet { is_disputed, ..replicas }.check_named_change(&goal).map_or(SafeStep::Wait, |()| step)
        }
        step @ (SafeStep::Reached | SafeStep::Wait) => step,
    }
}

fn take_step(peer: &mut impl Context, now: Instant, change: &PeersChange, step: SafeStep) {
    let result = match step {
        SafeStep::Reached => {
            if change.has_begun {
                let stores: Vec<_> = change.goal.iter().map(|member| member.store_id.to_string()).collect();
                let (region, stores) = (peer.region_id().0, stores.join(", "));
                tracing::info!(name: telemetry::EVENT, region, "region {region} is on stores {stores}");
            }
            peer.state_mut().end_change();
            return;
        }
        SafeStep::Wait => Ok(()),
        SafeStep::HandOver(to) => peer.transfer_leader(now, to),
        SafeStep::Propose(peers) => {
            let proposal = ConfigurationChange { peers, change_id: change.change_id };
            tracing::debug!(change = change.change_id, peers = ?proposal.peers, "propose replicas");
            if let Some(Proposal::Peers(running)) = &mut peer.state_mut().proposal {
                running.has_begun = true;
            }
            peer.propose_peers(now, proposal)
        }
    };
    if let Err(error) = result {
        tracing::debug!(%error, change = change.change_id, "the next step of a replica change is not possible yet: the leader tries again");
    }
    peer.state_mut().next_step = peer.state().next_step.min(now + CHANGE_INTERVAL);
}

impl Applier {
    /// Writes the configuration of an entry into the region's descriptor.
    pub(super) fn apply_configuration(
        &mut self,
        entry: &Entry,
        engine: &dyn KvEngine,
        round: &mut kv::Round,
    ) -> std::result::Result<(), ApplyError> {
        let change = ConfigurationChange::decode(&entry.payload)
            .map_err(|error| ApplyError::Corrupt(format!("entry {}: {error}", entry.index)))?;
        let mut region = (*self.region).clone();
        if change.is_forced() {
            region.epoch = region.epoch.after_recovery();
            // The other region's survivor may lack its steps of the merge, so even a seal would wait for ever. The recovery
            // forces the target first: by then it has either absorbed the source, or never will.
            if self.merge_part().is_some() {
                self.set_merge_part(None, round);
            }
        } else {
            region.epoch.conf_version += 1;
        }
        region.peers = change.peers;
        tracing::debug!(region = region.id.0, epoch = ?region.epoch, peers = ?region.peers, "replicas changed");
        self.change_region(region, engine, round)
    }
}

#[cfg(test)]
mod tests {
    use types::StoreId;

    use super::*;

    fn peers(spec: &[(u64, PeerRole)]) -> Vec<PeerIdentity> {
        spec.iter()
            .map(|(id, role)| PeerIdentity { id: PeerId(*id), store_id: StoreId(*id), role: *role })
            .collect()
    }

    #[test]
    fn replacing_everyone_goes_through_learners_and_one_joint_step() {
        use PeerRole::{DemotingVoter, IncomingVoter, Learner, Voter};
        let goal = peers(&[(1, Voter), (4, Voter), (5, Voter)]);
        let start = peers(&[(1, Voter), (2, Voter), (3, Voter)]);
        let added = SafeStep::towards(&goal, &start, PeerId(2), |_| false, |_| true);
        let learning = peers(&[(1, Voter), (2, Voter), (3, Voter), (4, Learner), (5, Learner)]);
        assert_eq!(added, SafeStep::Propose(learning.clone()));
        assert_eq!(
            SafeStep::towards(&goal, &learning, PeerId(2), |id| id == PeerId(4), |_| true),
            SafeStep::Wait
        );
        assert_eq!(
            SafeStep::towards(&goal, &learning, PeerId(2), |_| true, |_| true),
            SafeStep::HandOver(PeerId(1))
        );
        let joint = peers(&[
            (1, Voter),
            (2, DemotingVoter),
            (3, DemotingVoter),
            (4, IncomingVoter),
            (5, IncomingVoter),
        ]);
        assert_eq!(
            SafeStep::towards(&goal, &learning, PeerId(1), |_| true, |_| true),
            SafeStep::Propose(joint.clone())
        );
        assert_eq!(SafeStep::towards(&goal, &joint, PeerId(1), |_| true, |_| true), SafeStep::Wait);
        let left = peers(&[(1, Voter), (2, Learner), (3, Learner), (4, Voter), (5, Voter)]);
        assert_eq!(
            SafeStep::towards(&goal, &left, PeerId(1), |_| true, |_| true),
            SafeStep::Propose(goal.clone())
        );
        assert_eq!(SafeStep::towards(&goal, &goal, PeerId(1), |_| true, |_| true), SafeStep::Reached);
    }
}
