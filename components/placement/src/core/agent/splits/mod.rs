//! Splits. The agent that a caller asks looks for the store that leads the region, and sends the request to that store's agent,
//! always under the same change id (this file). The leader's agent has its store find keys, if the request names none, takes
//! ids from its leased block, has the store propose the split, and answers with the regions (`lead`).
//!
//! ```text
//!   caller ──▶ agent ── where is it led? ──▶ placement leader
//!                └──── Message::Split ─────▶ agent of the leader's store ──▶ store: find keys
//!                                                                        ──▶ store: propose, apply
//!                ◀──── the regions ───────────────┘
//! ```

mod keys;
mod lead;

use types::{RegionId, RegionRoute, StoreId};

use super::{
    Agent,
    pending::{Job, PendingCall, Recipient},
    split_state::SplitJob,
    timing::Timing,
};
use crate::core::{
    api::{
        Error, Result, SplitRequest,
        protocol::Message,
        request::{FindRegion, PlacementRequest, SplitRegions},
    },
    limits::{CALL_RESEND_AFTER, CALL_RETRY_AFTER},
};

impl Agent {
    /// Sends the requests that are due, and drives the splits of regions that are led here.
    pub(super) fn drive_splits(&mut self) {
        let is_due = |pending_call: &PendingCall| {
            matches!(pending_call.job, Job::Split(_)) && pending_call.timing.is_due(self.now)
        };
        let due: Vec<_> = self.pending_calls.extract_if(.., |_, pending_call| is_due(pending_call)).collect();
        for (id, mut pending_call) in due {
            if let Job::Split(job) = &mut pending_call.job {
                self.send_split(id, job, &mut pending_call.timing);
            }
            self.pending_calls.insert(id, pending_call);
        }
        self.drive_led_splits();
    }

    /// Sends a request to the store that leads the region, which may be this one. If no leader is known, the agent asks
    /// the placement leader first. That one waits a moment for a region that it does not know: another split may just
    /// have made it.
    fn send_split(&mut self, id: u64, job: &mut SplitJob, timing: &mut Timing) {
        let SplitJob { request, hint, .. } = job;
        if request.change_id == 0 {
            let Some(change_id) = self.take_or_lease(1) else {
                let reason = "the placement leader has not given this store any ids yet".to_owned();
                return timing.pause(self.now, Some(Error::Unavailable { reason }));
            };
            request.change_id = change_id;
        }
        let (region_id, own) = (request.region_id, Some(self.record.id));
        let local = self.locals.find_by_id(region_id);
        let led_by = local.as_ref().and_then(|local| local.leader).map(|leader| leader.store_id);
        let target = if led_by == own { own } else { hint.take().or(led_by) };
        match target {
            // This store knows its own peers better than the store that gave the hint.
            Some(_) if target == own && led_by != own => timing.pause(self.now, Some(no_leader(region_id))),
            Some(to) if request.epoch.is_some() || led_by.is_some() => {
                if let Some(local) = local {
                    request.epoch.get_or_insert(local.region.epoch);
                }
                timing.on_sent(self.now + CALL_RESEND_AFTER);
                self.send(to, id, Message::Split(request.clone()));
            }
            Some(_) | None => {
                timing.rest();
                self.begin(Job::Find(FindRegion::Awaited { region_id, epoch: None }), Recipient::Split(id));
            }
        }
    }

    /// Returns the pending split with this request id.
    pub(super) fn find_split(&mut self, id: u64) -> Option<(&mut SplitJob, &mut Timing)> {
        match self.pending_calls.get_mut(&id) {
            Some(PendingCall { job: Job::Split(job), timing, .. }) => Some((job, timing)),
            Some(_) | None => None,
        }
    }

    /// Makes the requests due that lack a change id, because there are ids now.
    pub(super) fn retry_unnamed_splits(&mut self) {
        for pending_call in self.pending_calls.values_mut() {
            if matches!(&pending_call.job, Job::Split(job) if job.request.change_id == 0) {
                pending_call.timing.retry(self.now);
            }
        }
    }

    /// Takes the placement leader's answer about the leader of a region that a caller wants to split.
    pub(super) fn on_split_route(&mut self, id: u64, result: Result<Option<RegionRoute>>) {
        let now = self.now;
        let Some((job, timing)) = self.find_split(id) else { return };
        let region_id = job.request.region_id;
        match result {
            Ok(Some(route)) => {
                // The epoch is fixed before the first attempt, so that a second one cannot divide the region again.
                job.request.epoch.get_or_insert(route.region.epoch);
                job.hint = route.leader.map(|leader| leader.store_id);
                match job.hint {
                    Some(_) => timing.retry(now),
                    None => timing.pause(now, Some(no_leader(region_id))),
                }
            }
            Ok(None) => self.finish(id, Err(Error::RegionNotFound(region_id))),
            Err(error) => timing.pause(now, Some(error)),
        }
    }

    /// Takes the answer of the store that was asked to split.
    pub(super) fn on_split_answer(&mut self, from: StoreId, id: u64, result: Result<SplitRegions>) {
        let now = self.now;
        let Some((job, timing)) = self.find_split(id) else { return };
        let SplitJob { request, is_epoch_asked, is_uncertain, hint } = job;
        let error = match result {
            Ok(regions) => return self.finish(id, Ok(SplitRequest::wrap(regions))),
            Err(error) => error,
        };
        match error {
            Error::NotLeader { hint: other } => {
                *hint = other.filter(|other| *other != from);
                timing.redirect(now, hint.is_some(), CALL_RETRY_AFTER, Some(no_leader(request.region_id)));
            }
            Error::Unavailable { .. } | Error::Unready { .. } => {
                (*hint, *is_uncertain) = (None, true);
                timing.pause(now, Some(error));
            }
            // The leader is working on this very split and will answer, so the time starts anew.
            Error::Changing { operation_id, .. } if operation_id == request.change_id => {
                *timing = Timing::new(now);
                timing.on_sent(now + CALL_RESEND_AFTER);
            }
            // The placement leader named an old epoch, and no attempt can have split the region at it. If the leader names
            // a newer one, the agent tries again at once; a leader that is behind the placement leader needs a moment.
            Error::EpochNotMatch { current, .. } if !*is_epoch_asked && !*is_uncertain => {
                timing.pause(now, Some(error));
                if request.epoch.is_none_or(|found| current.is_after(found)) {
                    (request.epoch, *hint) = (Some(current), Some(from));
                    timing.retry(now);
                }
            }
            Error::EpochNotMatch { .. }
            | Error::Busy { .. }
            | Error::Invalid(_)
            | Error::StoreNotFound(_)
            | Error::StoreRemoved(_)
            | Error::RegionNotFound(_)
            | Error::Changing { .. }
            | Error::OperationNotFound(_) => self.finish(id, Err(error)),
        }
    }
}

fn no_leader(region_id: RegionId) -> Error {
    Error::Unready { region_id, reason: format!("region {region_id} has no leader now") }
}

#[cfg(test)]
mod tests;
