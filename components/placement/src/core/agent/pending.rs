//! Pending calls: the questions of this store to others, until they are answered. One engine sends them, follows hints,
//! pauses after a refusal, repeats them, and ends them at their deadline.
//!
//! The placement leader answers all but splits, which the region's leader answers ([`super::splits`]). While the placement
//! leader is silent, the agent answers look-ups and scans from memory.

use std::ops::ControlFlow::{self, Break, Continue};

use actor::Now;
use telemetry::names;
use types::{RegionId, RegionRoute, StoreRecord, StoreStatus};

use super::{
    Agent, routes,
    split_state::SplitJob,
    timing::{Timing, transfer_time},
};
use crate::core::{
    api::{
        Error, Responder, Result, check_count,
        protocol::{Message, Request},
        request::{
            AllocateIds, Answer, Call, FindRegion, GetAllStores, GetCluster, GetStore, LeaderAnswer,
            LeaderCall, LocalAnswer, LocalCall, LookUp, PlacementRequest, ScanPage, ScanRegions,
        },
        scan::ScanJob,
        stand_in,
    },
    limits::{
        CALL_ASK_NEXT_AFTER, CALL_DEADLINE, CALL_RESEND_AFTER, CALLS_WAITING_MAX, ID_LEASE_COUNT,
        ID_LEASE_LOW, IDS_PER_CALL_MAX,
    },
    state::ids::IdBlock,
};

/// A question that has no answer yet.
#[derive(Debug)]
pub(super) struct PendingCall {
    pub(super) job: Job,
    pub(super) recipient: Recipient,
    pub(super) timing: Timing,
    /// True if the agent has looked for an answer in its memory since the last attempt.
    pub(super) is_recalled: bool,
}

/// The work on a question.
#[derive(Debug)]
pub(super) enum Job {
    /// The caller gets the placement leader's answer as it is.
    Pass(LeaderCall),
    /// The agent corrects the placement leader's answer by this store's own regions.
    Find(FindRegion),
    /// As `Find`, and the placement leader answers page by page.
    Scan(ScanJob),
    Split(SplitJob),
}

/// The receiver of an answer.
#[derive(Debug)]
pub(super) enum Recipient {
    Caller(Responder<Answer>),
    /// The agent itself, which leases this number of ids.
    Lease(u64),
    /// The split with this request id, which needs the leader of its region.
    Split(u64),
}

impl Agent {
    /// Answers a call of this process, at once or later.
    pub(crate) fn on_call(&mut self, now: Now, call: Call, responder: Responder<Answer>) {
        self.now = now.monotonic;
        match self.admit(call) {
            Ok(Continue(job)) => self.begin(job, Recipient::Caller(responder)),
            Ok(Break(answer)) => self.answer(Recipient::Caller(responder), Ok(answer)),
            Err(error) => responder.reply(Err(error)),
        }
    }

    /// Returns the answer to a call if the agent has it, or else the job that brings it.
    fn admit(&mut self, call: Call) -> Result<ControlFlow<Answer, Job>> {
        let job = match call {
            Call::Local(LocalCall::GetCluster(_)) => return Ok(Break(GetCluster::wrap(self.cluster()))),
            // Clients never see the placement group.
            Call::Local(LocalCall::FindRegion(
                FindRegion::ById(RegionId::PLACEMENT)
                | FindRegion::Awaited { region_id: RegionId::PLACEMENT, .. },
            )) => return Ok(Break(FindRegion::wrap(None))),
            Call::Local(LocalCall::FindRegion(find)) => Job::Find(find),
            Call::Local(LocalCall::ScanRegions(scan)) => Job::Scan(ScanJob::of_call(scan)?),
            Call::Local(LocalCall::SplitRegion(args)) => {
                Job::Split(SplitJob::new(args, self.settings.key_mode)?)
            }
            Call::Leader(LeaderCall::AllocateIds(args)) => {
                check_count(args.count, IDS_PER_CALL_MAX, "ids")?;
                match self.take_or_lease(args.count) {
                    Some(first_id) => return Ok(Break(AllocateIds::wrap(first_id))),
                    None => Job::Pass(args.into()),
                }
            }
            // With an id, the request is one change however often the agent sends it.
            Call::Leader(LeaderCall::ChangeRegion(mut request)) if request.change_id == 0 => {
                request.change_id = self.take_or_lease(1).unwrap_or_default();
                Job::Pass(request.into())
            }
            Call::Leader(call) => Job::Pass(call),
        };
        if self.finder.is_silent(self.now)
            && let Some(answer) = self.recall(&job)
        {
            return Ok(Break(answer));
        }
        if self.pending_calls.len() >= CALLS_WAITING_MAX {
            return Err(Error::Busy {
                reason: format!("{CALLS_WAITING_MAX} calls wait for an answer already"),
            });
        }
        metrics::counter!(names::PLACEMENT_CALLS).increment(1);
        Ok(Continue(job))
    }

    /// Begins a call. The end of the round sends it.
    pub(super) fn begin(&mut self, job: Job, recipient: Recipient) {
        let id = self.new_request_id();
        self.pending_calls
            .insert(id, PendingCall { job, recipient, timing: Timing::new(self.now), is_recalled: false });
    }

    pub(super) fn finish(&mut self, id: u64, result: Result<Answer>) {
        if let Some(pending_call) = self.pending_calls.remove(&id) {
            self.answer(pending_call.recipient, result);
        }
    }

    fn answer(&mut self, recipient: Recipient, mut result: Result<Answer>) {
        if let Ok(answer) = &mut result {
            self.name_stand_ins(answer);
        }
        match recipient {
            Recipient::Caller(responder) => responder.reply(result),
            Recipient::Split(split) => self.on_split_route(split, result.and_then(FindRegion::unwrap)),
            Recipient::Lease(count) => {
                self.is_leasing = false;
                if let Ok(first_id) = result.and_then(AllocateIds::unwrap) {
                    self.ids.refill(IdBlock::new(first_id, count));
                    self.retry_unnamed_splits();
                }
            }
        }
    }

    /// Returns the first of `count` ids, or `None` while the agent leases them. It leases twice as many, because a caller that
    /// takes many will soon want as many again.
    pub(super) fn take_or_lease(&mut self, count: u64) -> Option<u64> {
        let first_id = self.ids.take(count);
        if self.ids.remaining() < ID_LEASE_LOW.max(count) && !self.is_leasing {
            self.is_leasing = true;
            let count = (2 * count + ID_LEASE_LOW).clamp(ID_LEASE_COUNT, IDS_PER_CALL_MAX);
            self.begin(Job::Pass(AllocateIds { count }.into()), Recipient::Lease(count));
        }
        first_id
    }

    /// Returns the pending calls that the placement leader answers.
    pub(super) fn placement_leader_pending_calls(&self) -> impl Iterator<Item = &PendingCall> {
        self.pending_calls.values().filter(|pending_call| !matches!(pending_call.job, Job::Split(_)))
    }

    /// Makes all pending calls to the placement leader due, because there is a new one.
    pub(super) fn retry_placement_leader_pending_calls(&mut self) {
        let pending_calls =
            self.pending_calls.values_mut().filter(|pending_call| !matches!(pending_call.job, Job::Split(_)));
        pending_calls.for_each(|pending_call| pending_call.timing.retry(self.now));
    }

    /// Sends the pending calls to the placement leader that are due, for the first time or again.
    pub(super) fn send_placement_leader_pending_calls(&mut self) {
        let is_leader_known = self.finder.leader().is_some();
        let again_after = if is_leader_known { CALL_RESEND_AFTER } else { CALL_ASK_NEXT_AFTER };
        let mut due = Vec::new();
        for (id, pending_call) in
            self.pending_calls.iter_mut().filter(|(_, pending_call)| pending_call.timing.is_due(self.now))
        {
            // The placement leader would only be busy, and this refusal is final. The address book may lag behind a restart, so
            // the pending call waits.
            if let Job::Pass(LeaderCall::FinalizeUpgrade(request)) = &pending_call.job
                && request.version > self.settings.target_version
                && let Err(reason) = request.check_support(self.stores.values())
            {
                pending_call.timing.pause(self.now, Some(Error::Invalid(reason)));
                continue;
            }
            let call = match &pending_call.job {
                Job::Pass(call) => call.clone(),
                Job::Find(find) => LookUp(find.clone()).into(),
                Job::Scan(scan) => scan.page().into(),
                Job::Split(_) => continue,
            };
            let answer_count = if let LeaderCall::ScanPage(page) = &call
                && is_leader_known
            {
                page.limit
            } else {
                0
            };
            pending_call.timing.on_sent(self.now + again_after + transfer_time(answer_count as usize, 0));
            pending_call.is_recalled = false;
            due.push((*id, Message::ToLeader(Request::Call(call))));
        }
        if !due.is_empty() {
            // All calls of a round go to one store, also while the leader is not known.
            let to = self.find_placement_leader();
            due.into_iter().for_each(|(id, message)| self.send(to, id, message));
        }
    }

    /// Takes the placement leader's answer, or a refusal that is not about leadership.
    pub(super) fn on_placement_leader_answer(&mut self, id: u64, result: Result<LeaderAnswer>) {
        let Some(mut pending_call) = self.pending_calls.remove(&id) else { return };
        let result = match (result, &mut pending_call.job) {
            (Err(error @ (Error::Busy { .. } | Error::Unavailable { .. } | Error::Unready { .. })), _) => {
                pending_call.timing.pause_for(self.now, self.call_backoff.on_refused(self.now), Some(error));
                self.pending_calls.insert(id, pending_call);
                return;
            }
            (Err(error), _) => Err(error),
            (Ok(answer), Job::Pass(_) | Job::Split(_)) => Ok(Answer::Leader(answer)),
            (Ok(answer), Job::Find(find)) => LookUp::unwrap(Answer::Leader(answer))
                .map(|found| FindRegion::wrap(self.routes.correct(find, *found, &*self.locals))),
            (Ok(answer), Job::Scan(scan)) => match ScanPage::unwrap(Answer::Leader(answer)) {
                Ok(page) => {
                    page.iter().for_each(|route| self.routes.remember(route.clone()));
                    scan.take(routes::lay_over_all(page, &*self.locals));
                    if !scan.is_done() {
                        // The next page has a new id, so that a page that comes twice is not taken for it.
                        pending_call.timing = Timing::new(self.now);
                        let id = self.new_request_id();
                        self.pending_calls.insert(id, pending_call);
                        return;
                    }
                    Ok(ScanRegions::wrap(std::mem::take(&mut scan.routes)))
                }
                Err(error) => Err(error),
            },
        };
        self.answer(pending_call.recipient, result);
    }

    /// Ends the pending calls whose deadline has passed: with an answer from memory if possible, else with the last failure.
    pub(super) fn end_late_pending_calls(&mut self) {
        let late = self.pending_calls.extract_if(.., |_, pending_call| pending_call.timing.is_over(self.now));
        for (_, PendingCall { job, recipient, timing, .. }) in late.collect::<Vec<_>>() {
            let result = self.recall(&job).ok_or_else(|| {
                metrics::counter!(names::PLACEMENT_CALL_FAILURES).increment(1);
                timing.into_failure().unwrap_or_else(|| no_answer(&job))
            });
            self.answer(recipient, result);
        }
    }

    /// Answers from memory once the placement leader is silent. The agent tries each pending call once between two attempts
    /// to reach the placement leader.
    pub(super) fn answer_from_memory(&mut self) {
        if !self.finder.is_silent(self.now) {
            return;
        }
        let untried = self.pending_calls.iter().filter(|(_, pending_call)| !pending_call.is_recalled);
        let answers: Vec<_> =
            untried.filter_map(|(id, pending_call)| Some((*id, self.recall(&pending_call.job)?))).collect();
        self.pending_calls.values_mut().for_each(|pending_call| pending_call.is_recalled = true);
        answers.into_iter().for_each(|(id, answer)| self.finish(id, Ok(answer)));
    }

    /// Returns an answer from memory, if there is one.
    fn recall(&self, job: &Job) -> Option<Answer> {
        // Only the placement leader knows which stores are silent.
        let status = |record: &StoreRecord| StoreStatus {
            record: record.clone(),
            is_live: true,
            ..StoreStatus::default()
        };
        match job {
            Job::Find(find @ FindRegion::Awaited { .. }) => {
                self.routes.recall(find, &*self.locals).map(FindRegion::wrap)
            }
            Job::Find(find) => {
                let route = self.routes.recall(find, &*self.locals)?;
                Some(FindRegion::wrap(route.map(|route| self.doubt_leader(route))))
            }
            Job::Scan(scan) => {
                self.routes.scan(&scan.asked, scan.limit, &*self.locals).map(ScanRegions::wrap)
            }
            Job::Pass(LeaderCall::GetStore(GetStore { store_id })) => {
                self.stores.get(store_id).map(|record| GetStore::wrap(Some(status(record))))
            }
            Job::Pass(LeaderCall::GetAllStores(request)) => {
                let records = self.stores.values().filter(|record| request.includes(record));
                Some(GetAllStores::wrap(records.map(status).collect()))
            }
            Job::Pass(_) | Job::Split(_) => None,
        }
    }

    /// Lets the voters on other stores stand in for a remembered leader that neither the placement leader nor a peer on
    /// this store has confirmed of late. If this store is cut off, a former leader on its side would never have a hint.
    fn doubt_leader(&self, route: RegionRoute) -> RegionRoute {
        let is_confirmed =
            || self.locals.find_by_id(route.region.id).is_some_and(|local| local.leader.is_some());
        if !self.finder.is_long_silent(self.now) || is_confirmed() {
            return route;
        }
        let stand_in = stand_in::in_turn(self.now, &route.region, |id| id != self.record.id);
        RegionRoute { leader: None, stand_in, ..route }
    }

    /// Names a peer to ask for each region without a known leader.
    fn name_stand_ins(&self, answer: &mut Answer) {
        let routes = match answer {
            Answer::Local(LocalAnswer::FindRegion(route)) => route.as_mut_slice(),
            Answer::Local(LocalAnswer::ScanRegions(routes)) => routes,
            Answer::Local(_) | Answer::Leader(_) => return,
        };
        routes.iter_mut().for_each(|route| self.routes.name_stand_in(route, self.record.id, &*self.locals));
    }
}

/// Returns the error of a pending call that had no response at all.
fn no_answer(job: &Job) -> Error {
    let reason = match job {
        Job::Split(split) => format!(
            "the leader of region {} did not answer within {CALL_DEADLINE:?}; the split may still happen",
            split.request.region_id
        ),
        Job::Pass(_) | Job::Find(_) | Job::Scan(_) => {
            format!("no placement leader has answered within {CALL_DEADLINE:?}")
        }
    };
    Error::Unavailable { reason }
}
