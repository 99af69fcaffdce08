//! Operations at the placement leader. The scheduler or an operator begins them, the region's leader carries them out, and
//! the placement leader ends them when a report shows that the region has reached its goal, or cannot reach it.

use std::{collections::BTreeMap, time::Duration};

use actor::Now;
use telemetry::names;
use types::{ClusterSettings, Goal, PeerIdentity, PeerRole, Region, RegionId, StoreId, StoreState, WallTime};

use super::{cluster::reported::Soft, serving::Serving, transact::Transaction};
use crate::core::{
    api::{
        Error, OperationState, OperationStatus,
        need::has_live_majority,
        operation::Operation,
        protocol::{RegionGoal, ReportAnswer},
    },
    limits::{
        COPY_BYTES_PER_SECOND_MIN, GOAL_REPEAT_INTERVAL, OPERATION_DEADLINE, OPERATION_STALLED_AFTER,
        TRANSFER_DEADLINE,
    },
    scheduler::{Change, plan, voters_of},
    state::rows::Row,
};

impl Serving {
    /// Begins the operations that the scheduler wants, if its next look is due.
    pub(super) fn schedule(&mut self, txn: &mut Transaction) {
        if !self.timers.is_schedule_due(self.now) {
            return;
        }
        self.timers.on_scheduled(self.now, self.directory.regions().len());
        if !self.soft.is_complete(self.now, &self.registry) {
            // The next report makes the scheduler look again.
            return;
        }
        self.soft.loads.expire(self.now.monotonic);
        self.soft.moves.expire(self.now.monotonic);
        let view = self.view();
        if self.retire_displaced(&view, txn) || self.end_trimming(txn) {
            // The commit makes the scheduler look again.
            return;
        }
        let mut plan = plan(view, self.scatters());
        self.follow_load(&mut plan);
        self.tell_overruled_leaders();
        self.stuck_stores.note(self.now, &plan);
        for Change { region_id, goal, why } in std::mem::take(&mut plan.goals) {
            let region = self.find_region(region_id).filter(|it| self.check_goal(it, &goal, false).is_ok());
            let Some(region) = region.cloned() else { continue };
            // The scheduler has not seen the pins of this transaction.
            if txn.pins.contains_key(&region_id)
                || goal.absorbs().is_some_and(|(id, _)| txn.pins.contains_key(&id))
            {
                continue;
            }
            let drafted = if txn.has_room() { self.draft(&region, goal, 0, None) } else { None };
            let Some(operation) = drafted else {
                // The next transaction has room and ids.
                self.timers.schedule_soon(self.now);
                break;
            };
            txn.begin(self.now, Operation { why, ..operation });
        }
        self.answer_scatters(&plan, txn);
        self.expire_pins(txn);
    }

    /// Lets operators add voters again, once no region has more than the lowered setting. Returns whether that is now.
    fn end_trimming(&self, txn: &mut Transaction) -> bool {
        let is_trimmed = |region: &Region| !is_joint(region) && voters_of(region).len() <= self.voter_count();
        let is_adding = |it: &Operation| {
            it.region_id != RegionId::PLACEMENT && it.goal.peers().len() > self.voter_count()
        };
        let is_done = self.settings.is_trimming
            && !self.operations.running().any(is_adding)
            && self.directory.regions().all(is_trimmed);
        if is_done {
            txn.add(Row::Settings(ClusterSettings { is_trimming: false, ..self.next_settings() }));
        }
        is_done
    }

    /// Ends the operations that have reached their goal, or cannot go on.
    pub(super) fn end_operations(&mut self, txn: &mut Transaction) {
        metrics::gauge!(names::PLACEMENT_OPERATIONS_RUNNING).set(self.operations.running().len() as f64);
        for operation in self.operations.running() {
            let ended = match self.find_region(operation.region_id).cloned() {
                _ if operation.goal.absorbs().is_some() => self.merge_outcome(operation),
                Some(region) => {
                    let ended = how_ended(self.now, operation, &region, &mut self.soft)
                        .or_else(|| self.outdated_transfer(operation))
                        .or_else(|| self.objected(operation, &region));
                    if ended.is_none() && self.soft.is_newly_stuck(self.now, operation.id) {
                        let reason = self.status_of(operation).reason;
                        tracing::info!(operation = operation.id, region = %region.id, reason, "an operation makes no progress");
                    }
                    ended
                }
                // Its leader has not reported yet.
                None if operation.region_id == RegionId::PLACEMENT => None,
                None => Some((OperationState::Failed, "the region is gone".to_owned())),
            };
            // The next transaction ends the operations for which this one has no room.
            if let Some((state, reason)) = ended
                && txn.has_room()
            {
                match operation.then_merges.filter(|_| state == OperationState::Done) {
                    Some(other_id) => self.draft_merge(operation, other_id, txn),
                    None => self.draft_end(operation, state, reason, txn),
                }
            }
        }
    }

    /// Ends a transfer of the scheduler to a store that has become unfit. A store that hands over looks as if it led too few
    /// regions, until its own report arrives.
    fn outdated_transfer(&self, operation: &Operation) -> Option<(OperationState, String)> {
        let Goal::Leader(id) = operation.goal else { return None };
        let is_outdated = !operation.why.is_empty() && self.soft.load(id).is_unfit;
        is_outdated
            .then(|| (OperationState::Cancelled, format!("store {id} reports that it is unfit to lead")))
    }

    /// Ends an operation. If it has changed the region's peers, it has also decided which learners are wanted.
    pub(super) fn draft_end(
        &self,
        operation: &Operation,
        state: OperationState,
        reason: String,
        txn: &mut Transaction,
    ) {
        let Operation { id, region_id, goal, .. } = operation;
        if state == OperationState::Done && !goal.peers().is_empty() {
            let learners = goal.stores_with(PeerRole::Learner);
            if self.learners.of(*region_id) != learners {
                txn.add(Row::Learners(*region_id, learners));
            }
        }
        if let Some((pin, time)) = self.pin_of(operation).filter(|_| state == OperationState::Done) {
            self.draft_pin(*region_id, pin, time, txn);
        }
        let status = self.status_of(operation);
        txn.add(Row::Operation(*id, Some(OperationStatus { state, reason, eta: None, ..status })));
    }

    /// Repeats the goals of all running operations, and the order to stop where an operation has ended early. A message may
    /// have been lost, or the region may have a new leader.
    pub(super) fn repeat_goals(&mut self) {
        if self.timers.repeat_goals_at > self.now.monotonic {
            return;
        }
        self.timers.repeat_goals_at = self.now.monotonic + GOAL_REPEAT_INTERVAL;
        self.announce();
        let running = self.operations.running().map(|operation| operation.region_id);
        let region_ids: Vec<RegionId> = running.chain(self.soft.stopped(self.now)).collect();
        self.push_goals(&region_ids);
    }

    /// Sends the leaders of these regions their goals.
    pub(super) fn push_goals(&mut self, region_ids: &[RegionId]) {
        let mut by_store: BTreeMap<StoreId, Vec<RegionGoal>> = BTreeMap::new();
        for (store_id, goal) in region_ids.iter().filter_map(|id| self.goal_for(*id)) {
            by_store.entry(store_id).or_default().push(goal);
        }
        for (store_id, goals) in by_store {
            self.push(store_id, ReportAnswer { placement_term: self.term, goals, ..ReportAnswer::default() });
        }
    }

    /// Returns the next goal of a region, and the store that leads it. A joint configuration needs none: its leader leaves it
    /// unasked. Nor does an operation that waits for a silent store or a comparison. If an operation has ended early of late,
    /// the goal is to stay as it is, under that operation's id.
    pub(super) fn goal_for(&self, region_id: RegionId) -> Option<(StoreId, RegionGoal)> {
        let region = self.find_region(region_id)?;
        let store_id = self.soft.leader_store(region)?;
        if is_joint(region) {
            return None;
        }
        let operation = self.operations.find_by_region(region_id);
        let Some(operation) = operation.filter(|it| self.awaited_comparison(it).is_none()) else {
            let operation_id = self.soft.stopped_change(self.now, region_id)?;
            return Some((store_id, RegionGoal::stop(region, operation_id)));
        };
        let is_possible = operation.region_id == region_id
            && !operation.is_done(region, self.soft.seen(region))
            && !operation.is_overtaken(region)
            && operation.find_silent_store(region, |id| self.soft.is_live(self.now, id)).is_none();
        is_possible.then(|| (store_id, operation.next_goal(region)))
    }

    /// Returns the last operation of one region or, without a region, all operations in order of id.
    pub(super) fn list_operations(&self, region_id: Option<RegionId>) -> Vec<OperationStatus> {
        if let Some(id) = region_id {
            let running = self.operations.find_by_region(id).map(|operation| self.status_of(operation));
            let ended = || self.operations.ended().rfind(|it| it.operation.region_id == id).cloned();
            return running.or_else(ended).into_iter().collect();
        }
        let running = self.operations.running().map(|operation| self.status_of(operation));
        let mut all: Vec<_> = self.operations.ended().cloned().chain(running).collect();
        all.sort_unstable_by_key(|status| status.operation.id);
        all
    }

    fn status_of(&self, operation: &Operation) -> OperationStatus {
        let region = self.find_region(operation.region_id);
        let seen = region.map(|region| self.soft.seen(region)).unwrap_or_default();
        let mut status = operation.status(self.now.wall, region, seen);
        let is_live = |id| self.soft.is_live(self.now, id);
        status.reason = match region {
            None => "the region's leader has not reported yet".to_owned(),
            Some(region) if !has_live_majority(region, is_live) => {
                "most of the region's voters are on stores that have not reported for a while".to_owned()
            }
            Some(region) => match operation.find_silent_store(region, is_live) {
                Some(id) => format!("store {id} has not reported for a while"),
                None => match operation.goal.leader().filter(|id| self.soft.is_suspected(*id)) {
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

    /// Makes an operation of a goal. `None`: ids are missing, and come with the next transaction.
    pub(super) fn draft(
        &mut self,
        region: &Region,
        mut goal: Goal,
        change_id: u64,
        time: Option<Duration>,
    ) -> Option<Operation> {
        let own_count = u64::from(change_id == 0);
        let first_id = self.ids.own.take(own_count + goal.unnamed_count() as u64);
        self.ids.is_short |= first_id.is_none();
        let first_id = first_id?;
        goal.name_peers(first_id + own_count);
        let size_bytes = self.soft.size(region.id).map_or(0, |size| size.size_bytes);
        let copy_time = Duration::from_secs(size_bytes / COPY_BYTES_PER_SECOND_MIN);
        let default_time =
            if goal.peers().is_empty() { TRANSFER_DEADLINE } else { OPERATION_DEADLINE.max(copy_time) };
        let time_ms = u64::try_from(time.unwrap_or(default_time).as_millis()).unwrap_or(u64::MAX);
        Some(Operation {
            id: if change_id == 0 { first_id } else { change_id },
            region_id: region.id,
            goal,
            epoch: region.epoch,
            created: self.now.wall,
            author: String::new(),
            why: String::new(),
            then_merges: None,
            pin: None,
            deadline: WallTime(self.now.wall.0.saturating_add(time_ms)),
        })
    }

    /// Returns the learners of a region that operators want, but those on stores that are being emptied.
    pub(super) fn wanted_learners<'a>(
        &'a self,
        region: &'a Region,
    ) -> impl Iterator<Item = PeerIdentity> + 'a {
        let is_up = |id: &StoreId| self.registry.find(*id).is_some_and(|row| row.state == StoreState::Up);
        let peers = self.learners.of(region.id).iter().filter(move |id| is_up(id));
        peers.filter_map(|id| region.find_peer_on(*id)).filter(|peer| peer.role == PeerRole::Learner)
    }

    /// Returns the stores on which a region should have a learner when its operation has ended.
    pub(super) fn intended_learners(&self, region_id: RegionId) -> Vec<StoreId> {
        match self
            .operations
            .find_by_region(region_id)
            .filter(|it| it.region_id == region_id)
            .map(|it| &it.goal)
        {
            Some(goal) if !goal.peers().is_empty() => goal.stores_with(PeerRole::Learner),
            Some(_) | None => self.learners.of(region_id).to_vec(),
        }
    }

    /// Refuses a region that has an operation, or is in a joint configuration.
    pub(super) fn check_free(&self, region: &Region) -> Result<(), Error> {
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

/// Returns the outcome of an operation, if it ends now.
fn how_ended(
    now: Now,
    operation: &Operation,
    region: &Region,
    soft: &mut Soft,
) -> Option<(OperationState, String)> {
    let seen = soft.seen(region);
    if operation.is_done(region, seen) {
        return Some((OperationState::Done, String::new()));
    }
    // A snapshot may wait behind others to the same store, so those count too.
    let learners = region.peers.iter().filter(|peer| peer.role == PeerRole::Learner);
    let copied_bytes =
        learners.map(|peer| soft.load(peer.store_id).snapshot_bytes).fold(0, u64::wrapping_add);
    let progress = (operation.progress_percent(Some(region), seen), region.epoch, copied_bytes);
    let stage = operation.stage(region, seen);
    // The comparison of a large region may outlast the limit for a stall, and has a deadline of its own.
    if soft
        .scrubs
        .runs
        .get(&region.id)
        .is_some_and(|run| run.before_move.is_some_and(|it| it.operation_id == operation.id))
    {
        soft.forget_progress(operation.id);
    }
    let since = soft.note_progress(now, operation.id, progress);
    if is_joint(region) {
        return None;
    }
    // The next leader may be damaged or behind, and its repair waits for the end of this operation.
    let is_handing_over = matches!(&operation.goal, Goal::PeersAndLeader(peers, _) if *peers == region.peers);
    let stalled_after = if is_handing_over { TRANSFER_DEADLINE } else { OPERATION_STALLED_AFTER };
    let reason = if operation.is_overtaken(region) {
        "another request has changed the region's replicas".to_owned()
    } else if let Some(id) = operation.find_silent_store(region, |id| soft.may_be_live(now, id)) {
        format!("store {id} has not reported for a while, or has no voter any more")
    } else if now.wall >= operation.deadline {
        format!("it has timed out: {stage}")
    } else if now.monotonic.since(since) >= stalled_after {
        format!("it has made no progress for {stalled_after:?}: {stage}")
    } else {
        return None;
    };
    Some((OperationState::Failed, reason))
}

fn is_joint(region: &Region) -> bool {
    region.configuration().is_joint()
}
