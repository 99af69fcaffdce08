//! Operations at the placement leader. The scheduler or an operator begins them, the region's leader carries them out, and
//! the placement leader ends them when a report shows that the region has reached its goal, or cannot reach it.

use std::time::Duration;

use actor::Now;
use telemetry::names;
use types::{ClusterSettings, Goal, PeerRole, Region, RegionId, StoreId};

use super::{
    cluster::{changes::refusal, goals::is_joint, reported::ReportedState},
    pins::{checks::pin_time_of, pin_of},
    scrub::Scrubs,
    serving::Serving,
    transaction::Transaction,
};
use crate::core::{
    api::{
        ChangeRequest, Error, OperationState, RegionChange, Result, operation::Operation,
        request::LeaderAnswer,
    },
    limits::{
        COPY_BYTES_PER_SECOND_MIN, GOAL_REPEAT_INTERVAL, OPERATION_DEADLINE, OPERATION_STALLED_AFTER,
        STALL_BYTES_PER_SECOND, TRANSFER_DEADLINE, operations_running_max,
    },
    scheduler::{Change, plan, voters_of},
    state::rows::Row,
};

impl Serving {
    /// Begins the operation that an operator asks for. `None`: it waits for the transaction's rows or ids. A request with the id
    /// of an operation that runs or has ended is that operation, whatever else it says.
    pub(super) fn draft_change(
        &mut self,
        request: &ChangeRequest,
        txn: &mut Transaction,
    ) -> Result<Option<LeaderAnswer>> {
        let ChangeRequest { region_id, change, change_id, deadline, author, .. } = request;
        let other_id = if let RegionChange::Merge(id) = change { id } else { region_id };
        if txn.changes_stores() || txn.has_order_for(*region_id) || txn.has_order_for(*other_id) {
            return Ok(None);
        }
        if *change_id != 0 && self.cluster.operations.is_known(*change_id) {
            return Ok(Some(LeaderAnswer::ChangeRegion(*change_id)));
        }
        let (region, goal) = self.check_change(request, txn.begun().count())?;
        let region = region.clone();
        let Some(operation) = self.draft(&region, goal, *change_id, *deadline) else { return Ok(None) };
        let operation_id = operation.id;
        let mut then_merges = None;
        if let (RegionChange::Merge(other_id), None) = (change, operation.goal.absorbs()) {
            then_merges = Some(if region.id == *other_id { *region_id } else { *other_id });
        }
        let pin = pin_time_of(&self.cluster, request, &region, &operation.goal);
        txn.begin(self.cluster.now, Operation { author: author.clone(), then_merges, pin, ..operation });
        Ok(Some(LeaderAnswer::ChangeRegion(operation_id)))
    }

    /// Returns the region that carries out a change, and its goal, if the change can begin beside `begun_count` operations
    /// that are not committed yet.
    pub(super) fn check_change(
        &self,
        request: &ChangeRequest,
        begun_count: usize,
    ) -> Result<(&Region, Goal)> {
        let ChangeRequest { region_id, change, epoch, change_id, .. } = request;
        let region = self.cluster.find_region(*region_id).ok_or(Error::RegionNotFound(*region_id))?;
        if *change_id >= self.ids.next_row {
            return Err(Error::Invalid(format!("{change_id} was never allocated as an id: ask for one")));
        }
        if epoch.is_some_and(|epoch| epoch != region.epoch) {
            return Err(Error::EpochNotMatch { region_id: *region_id, current: region.epoch });
        }
        self.cluster.check_free(region)?;
        let (region, goal) = self.cluster.goal_of(region, change)?;
        self.cluster.check_goal(region, &goal, true).map_err(|objection| refusal(region, objection))?;
        self.pins.check_order(&self.cluster, request, region, &goal)?;
        let count_max = operations_running_max(self.cluster.registry.members().count());
        if self.cluster.operations.running().len() + begun_count >= count_max {
            return Err(Error::Busy { reason: format!("{count_max} operations are running") });
        }
        Ok((region, goal))
    }

    /// Begins the operations that the scheduler wants, if its next look is due.
    pub(super) fn schedule(&mut self, txn: &mut Transaction) {
        if !self.timers.is_schedule_due(self.cluster.now) {
            return;
        }
        self.timers.on_scheduled(self.cluster.now, self.cluster.directory.regions().len());
        if !self.cluster.has_all_reports() {
            // The next report makes the scheduler look again.
            return;
        }
        self.cluster.reported.loads.expire(self.cluster.now.monotonic);
        self.cluster.reported.moves.expire(self.cluster.now.monotonic);
        let view = self.view();
        if self.cluster.retire_displaced(&view, txn)
            || self.end_trimming(txn)
            || self.cluster.draft_region_size(&view, txn)
        {
            // The commit makes the scheduler look again.
            return;
        }
        let mut plan = plan(view, self.scatters.by_group(&self.cluster));
        self.cluster.follow_load(&mut plan, &mut self.outbox);
        self.pins.tell_overruled_leaders(&self.cluster);
        self.stuck_stores.note(self.cluster.now, &plan);
        for Change { region_id, goal, why } in std::mem::take(&mut plan.goals) {
            let region = self.cluster.find_region(region_id);
            let region = region.filter(|it| self.cluster.check_goal(it, &goal, false).is_ok());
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
                self.timers.schedule_soon(self.cluster.now);
                break;
            };
            txn.begin(self.cluster.now, Operation { why, ..operation });
        }
        self.scatters.answer(&self.cluster, &plan, txn);
        self.pins.expire(&self.cluster, txn);
    }

    /// Lets operators add voters again, once no region has more than the lowered setting. Returns whether that is now.
    fn end_trimming(&self, txn: &mut Transaction) -> bool {
        let is_trimmed =
            |region: &Region| !is_joint(region) && voters_of(region).len() <= self.cluster.voter_count();
        let is_adding = |it: &Operation| {
            it.region_id != RegionId::PLACEMENT && it.goal.peers().len() > self.cluster.voter_count()
        };
        let is_done = self.cluster.settings.is_trimming
            && !self.cluster.operations.running().any(is_adding)
            && self.cluster.directory.regions().all(is_trimmed);
        if is_done {
            txn.add(Row::Settings(ClusterSettings { is_trimming: false, ..self.cluster.next_settings() }));
        }
        is_done
    }

    /// Ends the operations that have reached their goal, or cannot go on.
    pub(super) fn end_operations(&mut self, txn: &mut Transaction) {
        metrics::gauge!(names::PLACEMENT_OPERATIONS_RUNNING)
            .set(self.cluster.operations.running().len() as f64);
        for operation in self.cluster.operations.running() {
            let ended = match self.cluster.find_region(operation.region_id).cloned() {
                _ if operation.goal.absorbs().is_some() => self.cluster.merge_outcome(operation),
                Some(region) => {
                    let silent = operation.find_silent_store(&region, |id| self.cluster.may_be_live(id));
                    let (now, reported) = (self.cluster.now, &mut self.cluster.reported);
                    let ended = how_ended(now, operation, &region, silent, &self.scrubs, reported)
                        .or_else(|| self.cluster.outdated_transfer(operation))
                        .or_else(|| self.cluster.objected(operation, &region));
                    if ended.is_none() && self.cluster.reported.is_newly_stuck(self.cluster.now, operation.id)
                    {
                        let reason = self.cluster.status_of(operation).reason;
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
                match operation.then_merges {
                    _ if state != OperationState::Done => {
                        self.cluster.draft_end(operation, state, reason, txn)
                    }
                    Some(other_id) => self.cluster.draft_merge(operation, other_id, txn),
                    None => self.draft_done(operation, txn),
                }
            }
        }
    }

    /// Ends an operation that has reached its goal, and leaves its pin. If it has changed the region's peers, it has also decided
    /// which learners are wanted.
    fn draft_done(&self, operation: &Operation, txn: &mut Transaction) {
        let Operation { region_id, goal, .. } = operation;
        let learners = goal.stores_with(PeerRole::Learner);
        if !goal.peers().is_empty() && self.cluster.learners.of(*region_id) != learners {
            txn.add(Row::Learners(*region_id, learners));
        }
        if let Some((pin, time)) = pin_of(&self.cluster, operation) {
            self.pins.draft_pin(&self.cluster, *region_id, pin, time, txn);
        }
        self.cluster.draft_end(operation, OperationState::Done, String::new(), txn);
    }

    /// Repeats the goals of all running operations, and the order to stop where an operation has ended early. A message may
    /// have been lost, or the region may have a new leader.
    pub(super) fn repeat_goals(&mut self) {
        if self.timers.repeat_goals_at > self.cluster.now.monotonic {
            return;
        }
        self.timers.repeat_goals_at = self.cluster.now.monotonic + GOAL_REPEAT_INTERVAL;
        self.announce();
        let running = self.cluster.operations.running().map(|operation| operation.region_id);
        let region_ids: Vec<RegionId> =
            running.chain(self.cluster.reported.stopped(self.cluster.now)).collect();
        self.cluster.push_goals(&region_ids, &mut self.outbox);
    }

    /// Makes an operation of a goal. `None`: ids are missing, and come with the next transaction.
    fn draft(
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
        goal.name_peers(self.cluster.settings.cluster_id.peer_id(first_id + own_count).0);
        let size_bytes = self.cluster.reported.size(region.id).map_or(0, |size| size.size_bytes);
        let copy_time = Duration::from_secs(size_bytes / COPY_BYTES_PER_SECOND_MIN);
        let default_time =
            if goal.peers().is_empty() { TRANSFER_DEADLINE } else { OPERATION_DEADLINE.max(copy_time) };
        Some(Operation {
            id: if change_id == 0 { first_id } else { change_id },
            region_id: region.id,
            goal,
            epoch: region.epoch,
            created: self.cluster.now.wall,
            author: String::new(),
            why: String::new(),
            then_merges: None,
            pin: None,
            deadline: self.cluster.wall_after(time.unwrap_or(default_time)),
        })
    }
}

/// Returns the outcome of an operation, if it ends now. `silent` is a store that it needs, and that does not report.
fn how_ended(
    now: Now,
    operation: &Operation,
    region: &Region,
    silent: Option<StoreId>,
    scrubs: &Scrubs,
    reported: &mut ReportedState,
) -> Option<(OperationState, String)> {
    let seen = reported.seen(region);
    if operation.is_done(region, seen) {
        return Some((OperationState::Done, String::new()));
    }
    // A snapshot may wait behind others to the same store, so those count too.
    let learners = region.peers.iter().filter(|peer| peer.role == PeerRole::Learner);
    let copied_bytes =
        learners.map(|peer| reported.load(peer.store_id).snapshot_bytes).fold(0, u64::wrapping_add);
    let progress = (operation.progress_percent(Some(region), seen), region.epoch, copied_bytes);
    let stage = operation.stage(region, seen);
    // The comparison of a large region may outlast the limit for a stall, and has a deadline of its own.
    if scrubs.is_comparing_for(operation) {
        reported.forget_progress(operation.id);
    }
    let since = reported.note_progress(now, operation.id, progress);
    if is_joint(region) {
        return None;
    }
    // The next leader may be corrupt or behind, and its repair waits for the end of this operation.
    let is_handing_over = matches!(&operation.goal, Goal::PeersAndLeader(peers, _) if *peers == region.peers);
    // A large region waits for its turn behind others of its size, and then has more log to catch up on.
    let size_bytes = reported.size(region.id).unwrap_or_default().size_bytes;
    let patience = OPERATION_STALLED_AFTER.max(Duration::from_secs(size_bytes / STALL_BYTES_PER_SECOND));
    let stalled_after = if is_handing_over { TRANSFER_DEADLINE } else { patience };
    // A comparison that has taken the learners back gives its own reason.
    let reason = if operation.is_overtaken(region) && !scrubs.is_comparing_for(operation) {
        "another request has changed the region's replicas".to_owned()
    } else if let Some(id) = silent {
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
