//! The comparison before a planned move. A new replica is a copy of the leader's, so moves could replace every correct replica
//! with one whose corruption nobody has seen yet. An operation that drops a healthy voter therefore changes no voter until the
//! replicas have been compared, and fails if they differ. The learners of a large region are filled meanwhile.
//!
//! The wait is bounded: a replica that sends no digest is left out, since moving away from its store may be the only cure.
//! If the other digests prove nothing, only an operator or a repair drops that replica.

use std::collections::BTreeMap;

use types::{Digest, Goal, PeerId, PeerIdentity, PeerRole, Region, RegionId, RegionSize, StoreId, WallTime};

use super::{Run, Scrubber, judge::is_independent};
use crate::core::{
    api::{OperationState, operation::Operation, protocol::RegionGoal, request::Verdict},
    leader::transaction::Transaction,
    limits::{EARLY_COPY_BYTES_MIN, MOVE_SCRUBS_PER_STORE_MAX},
};

impl Run {
    /// Returns whether a region is still the one that is being compared, apart from the learners of its move.
    pub(super) fn is_of(&self, present: &Region) -> bool {
        let has_own_peers = [&self.early_peers, &self.region.peers].contains(&&present.peers);
        *present == self.region
            || (!self.early_peers.is_empty()
                && has_own_peers
                && present.epoch.version == self.region.epoch.version)
    }
}

impl Scrubber<'_> {
    /// Begins the comparisons for which operations wait, the oldest first.
    pub(super) fn compare_before_moves(&mut self, txn: &Transaction) {
        // A routine scrub of a large region takes a quarter of an hour. The next pass repeats it.
        self.scrubs.runs.retain(|id, run| {
            let operation = self.cluster.operations.find_by_region(*id);
            let is_routine = run.before_move.is_none() && !run.command.is_urgent;
            !is_routine || operation.is_none_or(|it| self.cluster.awaited_comparison(it).is_none())
        });
        let runs = &self.scrubs.runs;
        let waiting = self.cluster.operations.running().filter(|it| !runs.contains_key(&it.region_id));
        let waiting: Vec<_> = waiting
            .filter_map(|it| {
                Some((it.id, it.region_id, it.why.is_empty(), self.cluster.awaited_comparison(it)?))
            })
            .collect();
        if waiting.is_empty() {
            return;
        }
        let mut counts = BTreeMap::<StoreId, usize>::new();
        for run @ Run { region, .. } in runs.values().filter(|run| run.before_move.is_some()) {
            for peer in region.peers.iter().filter(|peer| run.awaits(peer.id)) {
                *counts.entry(peer.store_id).or_default() += self.weight_of(region.id);
            }
        }
        for (operation_id, region_id, is_of_operator, members) in waiting {
            let region = self.cluster.find_region(region_id);
            let region = region.filter(|it| self.cluster.reported.leader_store(it).is_some());
            let Some(region) = region else { continue };
            let store_ids: Vec<_> = region.peers.iter().map(|peer| peer.store_id).collect();
            if store_ids
                .iter()
                .all(|id| counts.get(id).is_none_or(|count| *count < MOVE_SCRUBS_PER_STORE_MAX))
                && self.begin_run_of(region_id, members, is_of_operator, Some(operation_id), txn)
            {
                store_ids
                    .into_iter()
                    .for_each(|id| *counts.entry(id).or_default() += self.weight_of(region_id));
                self.add_early_learners(region_id);
            }
        }
    }

    /// Lets a move copy its region during the comparison that has just begun, unless that is short or likely to fail.
    fn add_early_learners(&mut self, region_id: RegionId) {
        let (Some(run), Some(operation)) =
            (self.scrubs.runs.get_mut(&region_id), self.cluster.operations.find_by_region(region_id))
        else {
            return;
        };
        let (region, reported) = (&run.region, &self.cluster.reported);
        let missing = operation.goal.peers().iter().filter(|peer| region.find_peer(peer.id).is_none());
        let learners = missing.map(|peer| PeerIdentity { role: PeerRole::Learner, ..*peer });
        let mut peers: Vec<_> = region.peers.iter().copied().chain(learners).collect();
        let is_ready = |peer: &PeerIdentity| {
            self.cluster.is_live(peer.store_id) && !reported.load(peer.store_id).is_unfit
        };
        if reported.size(region_id).unwrap_or_default().size_bytes >= EARLY_COPY_BYTES_MIN
            && peers.len() > region.peers.len()
            && run.members.len() == region.peers.len()
            && !operation.is_overtaken(region)
            && peers.iter().all(is_ready)
        {
            peers.sort_unstable();
            run.early_peers.clone_from(&peers);
            let goal = RegionGoal {
                region_id,
                epoch: region.epoch,
                operation_id: operation.id,
                goal: Goal::Peers(peers),
            };
            self.set_early_goal(goal);
        }
    }

    /// Returns whether a difference waits until the move's learners have gone again. They are copies of the leader: they would
    /// take its side against correct replicas, and a dispute would keep them.
    pub(super) fn drops_early_learners(&mut self, run: &Run, digests: &[Digest]) -> bool {
        let (region_id, cluster) = (run.region.id, &self.cluster);
        let running = run.before_move.and_then(|it| {
            cluster.operations.find_by_region(region_id).filter(|running| running.id == it.operation_id)
        });
        let (Some(operation), Some(present)) = (running, cluster.find_region(region_id)) else {
            return false;
        };
        let have_gone = present.peers == run.region.peers && present.epoch != run.region.epoch;
        let are_equal = digests.iter().all(|digest| digest.hash == digests[0].hash);
        if are_equal || have_gone || run.early_peers.is_empty() || cluster.now.monotonic >= run.deadline {
            return false;
        }
        if present.peers == run.early_peers {
            let goal = Goal::Peers(run.region.peers.clone());
            self.set_early_goal(RegionGoal {
                region_id,
                epoch: present.epoch,
                operation_id: operation.id,
                goal,
            });
        }
        true
    }

    fn set_early_goal(&mut self, goal: RegionGoal) {
        if self.cluster.reported.early_goals.insert(goal.operation_id, goal.clone()).as_ref() != Some(&goal) {
            self.cluster.push_goals(&[goal.region_id], self.outbox);
        }
    }

    /// Returns the number of comparisons for which that of a region counts. Each holds engine snapshots while it waits its turn.
    fn weight_of(&self, region_id: RegionId) -> usize {
        let size_bytes = self.cluster.reported.size(region_id).unwrap_or_default().size_bytes;
        let weight = usize::try_from(size_bytes / RegionSize::AUTO_MIN.size_bytes).unwrap_or(usize::MAX);
        weight.clamp(1, MOVE_SCRUBS_PER_STORE_MAX / 2)
    }

    /// Returns whether equal rows suffice for a move. Corruption that a cache hides does not reach a new replica, so a move that
    /// writes one for each that it drops leaves no fewer intact ones.
    pub(super) fn may_skip_files(&self, operation_id: u64, region: &Region, members: &[PeerId]) -> bool {
        let goal = self.cluster.operations.find(operation_id).map_or(&[][..], |it| it.goal.peers());
        // A new placement leader finds the move's replicas as learners. Only those that an operator has asked for may be old.
        let is_old = |peer: &&PeerIdentity| {
            peer.role != PeerRole::Learner || self.cluster.learners.of(region.id).contains(&peer.store_id)
        };
        let old = || region.peers.iter().filter(is_old);
        let is_new = |peer: &&PeerIdentity| peer.role == PeerRole::Voter && old().all(|it| it.id != peer.id);
        old().all(|peer| members.contains(&peer.id))
            && goal.iter().filter(is_new).count() >= old().filter(|peer| !goal.contains(peer)).count()
    }

    /// Returns whether the comparison before a move is judged by these digests, although some are missing.
    pub(super) fn has_move_waited_enough(&self, run: &Run, digests: &[Digest]) -> bool {
        let (now, replicas) = (self.cluster.now.monotonic, self.cluster.replicas(&run.region));
        let is_expected = |peer: &PeerIdentity| {
            run.members.contains(&peer.id)
                && is_missing(peer, digests)
                && replicas.counts(peer)
                && !self.cluster.reported.load(peer.store_id).is_unfit
        };
        run.before_move.is_some_and(|it| now >= it.grace_until)
            && !digests.is_empty()
            && (now >= run.deadline
                || (self.is_conclusive(&run.region, digests) && !run.region.peers.iter().any(is_expected)))
    }

    /// Returns whether equal digests prove anything without the missing ones. Replicas that were copied from one another do not,
    /// but a copy of a missing replica stands in for it.
    fn is_conclusive(&self, region: &Region, digests: &[Digest]) -> bool {
        let before = self.cluster.verified_of(region.id);
        let counts = |digest: &&Digest| {
            let source = digest.copied_from.and_then(|id| region.find_peer_on(id));
            is_independent(digest, before) || source.is_some_and(|peer| is_missing(&peer, digests))
        };
        digests.iter().filter(counts).count() > 1
    }

    /// Lets the operation of a region that was just compared go on, or ends it.
    pub(super) fn decide_move(
        &mut self,
        run: &Run,
        digests: &[Digest],
        are_equal: bool,
        txn: &mut Transaction,
    ) {
        let region_id = run.region.id;
        let Some(operation) = self.cluster.operations.find_by_region(region_id) else { return };
        let is_refuted = !are_equal && self.cluster.reported.cleared_moves.contains(&operation.id);
        if !is_refuted && self.cluster.awaited_comparison(operation).is_none() {
            return;
        }
        let reason = if !are_equal {
            // It ends in the transaction that opens the dispute. Afterwards a removal would pass for the operator's verdict.
            format!("its replicas differ, so all of them stay: see `sheaf region verify {region_id}`")
        } else if run.before_move.is_none_or(|it| it.operation_id != operation.id) {
            return;
        } else if let Some(id) = self.find_needed_store(run, digests, operation) {
            format!(
                "store {id} has sent no digest, and may have the last correct replica: fix that store, or drop the \
                 replica with `sheaf region remove-peer {region_id} --on {id}`"
            )
        } else {
            self.cluster.reported.cleared_moves.insert(operation.id);
            return self.cluster.push_goals(&[region_id], self.outbox);
        };
        tracing::warn!(region = region_id.0, "region {region_id} does not move: {reason}");
        self.cluster.draft_end(operation, OperationState::Failed, reason.clone(), txn);
        if are_equal {
            // A drain tries again at once, so an operator's own comparison would never begin.
            self.tell(region_id, WallTime(u64::MAX), Verdict::Unknown, reason);
        }
    }

    /// Returns the store of a replica that an operation would drop unseen, although the others are not proven.
    fn find_needed_store(&self, run: &Run, digests: &[Digest], operation: &Operation) -> Option<StoreId> {
        let (peers, goal) = (&run.region.peers, operation.goal.peers());
        let mut dropped = peers.iter().filter(|peer| peer.role == PeerRole::Voter && !goal.contains(peer));
        let is_named = operation.why.is_empty() && goal.iter().all(|peer| peers.contains(peer));
        let is_repair = dropped.clone().any(|peer| !run.members.contains(&peer.id));
        if is_named || is_repair || self.is_conclusive(&run.region, digests) {
            return None;
        }
        dropped.find(|peer| is_missing(peer, digests)).map(|peer| peer.store_id)
    }
}

fn is_missing(peer: &PeerIdentity, digests: &[Digest]) -> bool {
    digests.iter().all(|digest| digest.peer_id != peer.id)
}
