//! The prompt removal of expired values in regions with keys of a feed, where an expiry is a change (decision 0044).
//!
//! Shortly before its first value expires, the leader searches such a region once. That fills a [`Timetable`], which then follows the
//! writes. The region is searched again only in another tenure, or at the horizon of a timetable that could not hold all keys.

use std::sync::Arc;

use kv::timetable::Timetable;
use types::{Feature, Instant, RegionId, WallTime};

use super::{Applier, ApplyWorker, Parts};
use crate::{
    limits::{
        TIMETABLE_BYTES_MIN, TIMETABLE_LEAD_MS, TIMETABLE_LEDGER_PART, TIMETABLE_LOOK_INTERVAL,
        TIMETABLE_LOOK_INTERVAL_BEHIND, TIMETABLE_REMOVALS_MAX,
    },
    mail::{RaftMail, RemoverMail},
    request::{Proposal, RequestContext, Responder},
    txn::Tenure,
};

/// A leader's timetable.
pub(super) struct Upcoming {
    pub(super) timetable: Timetable,
    tenure: Tenure,
    /// Each removal holds a clone until it is answered.
    unanswered: Arc<()>,
}

impl ApplyWorker {
    /// Must follow the round's write, so that a search sees every value that its timetable has missed.
    pub(super) fn follow_timetables(&mut self) {
        if self.searches.next_timetable_look.take_if(|at| *at <= self.now).is_none() {
            return;
        }
        let (now, parts, searches) = (self.now, &self.parts, &mut self.searches);
        let expired_by = parts.health.settled_time(now);
        let all_bytes =
            usize::try_from(parts.ledger.limit_bytes() / TIMETABLE_LEDGER_PART).unwrap_or(usize::MAX);
        let large_count = std::mem::take(&mut searches.large_timetable_count);
        let bytes_max = (all_bytes / parts.router.apply.len() / large_count.max(1)).max(TIMETABLE_BYTES_MIN);
        let mut pause = None;
        for (region_id, applier) in self.regions.select(|_| true) {
            if !applier.announces_expiries(parts) {
                applier.upcoming = None;
                continue;
            }
            pause.get_or_insert(TIMETABLE_LOOK_INTERVAL);
            let tenure = applier.view.read(Tenure::of);
            applier.upcoming.take_if(|upcoming| Some(upcoming.tenure) != tenure);
            let Some((tenure, expired_by)) = tenure.zip(expired_by) else { continue };
            let is_due = match &applier.upcoming {
                Some(upcoming) => upcoming.timetable.horizon() <= expired_by,
                None => applier.state.size.expiring.may_begin_by(WallTime(expired_by.0 + TIMETABLE_LEAD_MS)),
            };
            if is_due && searches.begin(applier, tenure) {
                // Later searches keep to the budget of background work, however many keys expire.
                let is_urgent = applier.upcoming.is_none();
                let timetable = Timetable::new(bytes_max);
                applier.upcoming = Some(Box::new(Upcoming { timetable, tenure, unanswered: Arc::default() }));
                parts.router.remover.send(RemoverMail::List { region_id, bytes_max, is_urgent });
            }
            let Some(upcoming) = &mut applier.upcoming else { continue };
            upcoming.timetable.set_bytes_max(bytes_max);
            let is_large = upcoming.timetable.size_bytes() > TIMETABLE_BYTES_MIN / 2
                || searches.running.contains_key(&region_id);
            searches.large_timetable_count += usize::from(is_large);
            if upcoming.propose_removals(now, region_id, expired_by, parts) {
                pause = Some(TIMETABLE_LOOK_INTERVAL_BEHIND);
            }
        }
        searches.next_timetable_look = pause.map(|pause| now + pause);
    }
}

impl Applier {
    pub(super) fn announces_expiries(&self, parts: &Parts) -> bool {
        self.recorded_feeds().is_some() && parts.version.get().has(Feature::ExpiryChanges)
    }
}

impl Upcoming {
    /// Returns whether more values have expired than one look removes. A key stays listed until its removal is applied, so a later
    /// look repeats what has failed.
    fn propose_removals(
        &self,
        now: Instant,
        region_id: RegionId,
        expired_by: WallTime,
        parts: &Parts,
    ) -> bool {
        let mut removals = self.timetable.removals(expired_by);
        let is_free = Arc::strong_count(&self.unanswered) == 1;
        let propose = |command: types::Command| {
            let unanswered = Arc::clone(&self.unanswered);
            let proposal = Proposal {
                context: RequestContext { region_id, is_light: true, ..RequestContext::default() },
                request: command.into(),
                responder: Responder::new(move |_| drop(unanswered)),
            };
            proposal.admit(now, &parts.ledger)
        };
        let next = removals.by_ref().take(TIMETABLE_REMOVALS_MAX);
        let proposals = Vec::from_iter(next.filter(|_| is_free).filter_map(propose));
        if !proposals.is_empty() {
            parts.router.send_raft(region_id, RaftMail::Propose(proposals));
        }
        removals.next().is_some()
    }
}
