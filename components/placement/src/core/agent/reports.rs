//! This store's reports to the placement leader: changes of leaders at once, a heartbeat every second, and everything to a
//! new placement leader.
//!
//! A report contains all changes since the last one that was acknowledged, so lost reports do no harm. One report waits for its
//! acknowledgement at a time, and changes that come meanwhile join the next one. Its size follows from the number of changes,
//! never from the number of regions that are led here.

use std::{
    collections::{BTreeMap, BTreeSet},
    iter::from_fn,
    time::Duration,
};

use types::{Digest, Instant, KeyRange, LeaderReport, PeerId, Region, RegionId, Term};

use super::{
    Locals,
    timing::{Refusals, Timing, transfer_time},
};
use crate::core::{
    api::protocol::{ReportAnswer, StoreReport},
    limits::{
        CALL_DEADLINE, HEARTBEAT_INTERVAL, REPORT_KEY_BYTES_MAX, REPORT_REGIONS_MAX, REPORT_RESEND_AFTER,
    },
    state::directory::{first_page, key_bytes, take_bytes},
};

/// The regions that are led here, and the changes that the placement leader has not acknowledged.
#[derive(Debug, Default)]
pub(super) struct Reports {
    leads: BTreeMap<RegionId, LeaderReport>,
    /// Regions that are led here and that the placement leader does not know as they are.
    changed: BTreeSet<RegionId>,
    /// Regions that were reported and are not led here any more.
    no_longer: BTreeSet<RegionId>,
    /// Descriptors of other regions that the placement leader needs, such as the parts of a split.
    siblings: BTreeMap<RegionId, Region>,
    digests: Vec<Digest>,
    /// The last report that was sent.
    number: u64,
    /// The last report that was acknowledged.
    acknowledged: u64,
    /// The term of the placement leader that acknowledged it. Zero: there was none, so the first report is a full one.
    placement_term: Term,
    is_full_wanted: bool,
    /// The report that waits for its acknowledgement, with its request id. Its changes are reported again if none comes.
    outstanding: Option<(u64, StoreReport)>,
    timing: Timing,
    /// The times at which the recent reports without an answer left, by request id.
    sent_at: BTreeMap<u64, Instant>,
    /// The time that the last answer took, also if it came too late.
    round_trip: Duration,
    backoff: Refusals,
    heartbeat_at: Instant,
}

impl Reports {
    /// Takes the report of a region's leader, which is here.
    pub(super) fn add(&mut self, mut report: LeaderReport, locals: &dyn Locals) {
        let id = report.region.id;
        self.no_longer.remove(&id);
        let known = self.leads.get(&id);
        if let Some(known) = known
            && known.region.range != report.region.range
        {
            let siblings = siblings_in(&known.region.range, locals);
            self.siblings.extend(siblings.into_iter().filter(|(sibling, _)| *sibling != id));
        }
        match known {
            // The size that the placement leader knows stays, so that small changes add up until they are news.
            Some(known) if !report.is_news_after(known) => report.size = known.size,
            Some(_) | None => drop(self.changed.insert(id)),
        }
        self.leads.insert(id, report);
    }

    /// Notes that a region is not led here any more.
    pub(super) fn remove(&mut self, id: RegionId) {
        if self.leads.remove(&id).is_some() {
            self.changed.remove(&id);
            self.no_longer.insert(id);
        }
    }

    /// Returns whether the region's leader here counts on a peer: it is neither down nor far behind.
    pub(super) fn counts_on(&self, region_id: RegionId, peer_id: PeerId) -> bool {
        let has = |ids: &[PeerId]| ids.contains(&peer_id);
        self.leads.get(&region_id).is_none_or(|lead| !has(&lead.down_peers) && !has(&lead.pending_peers))
    }

    /// Returns the term in which a region is led here, and the version of its range.
    pub(super) fn tenure_of(&self, region_id: RegionId) -> Option<(Term, u64)> {
        self.leads.get(&region_id).map(|lead| (lead.term, lead.region.epoch.version))
    }

    /// Adds a digest. If too many wait, their comparisons have ended long ago.
    pub(super) fn add_digest(&mut self, digest: Digest) {
        self.digests.drain(..self.digests.len().saturating_sub(REPORT_REGIONS_MAX));
        self.digests.push(digest);
    }

    /// Returns the number of regions that are led here.
    pub(super) fn lead_count(&self) -> usize {
        self.leads.len()
    }

    /// Adds this store's descriptors of a range in which the placement leader lacks some.
    pub(super) fn add_siblings(&mut self, range: &KeyRange, locals: &dyn Locals) {
        self.siblings.extend(siblings_in(range, locals));
    }

    /// Returns the time at which the next report is due.
    pub(super) fn deadline(&self) -> Instant {
        let is_pressing = self.outstanding.is_some() || self.is_full_wanted || self.has_changes();
        let attempt_at = self.timing.next_at();
        if is_pressing { attempt_at } else { attempt_at.max(self.heartbeat_at) }
    }

    /// Returns whether the next report is also a heartbeat.
    pub(super) fn is_heartbeat_due(&self, now: Instant) -> bool {
        self.heartbeat_at <= now
    }

    /// Returns whether the placement leader has not acknowledged a report in time.
    pub(super) fn is_late(&self, now: Instant) -> bool {
        self.timing.is_late(now)
    }

    /// Adds the number and the changes to the report that is due.
    pub(super) fn complete(&mut self, now: Instant, request_id: u64, report: &mut StoreReport) {
        self.take_back();
        report.is_full = self.is_full_wanted || self.placement_term == Term(0);
        if report.is_full {
            self.changed.extend(self.leads.keys());
        }
        let changed = self.changed.iter().filter_map(|id| self.leads.get(id));
        let leads = take_bytes(changed.take(REPORT_REGIONS_MAX), REPORT_KEY_BYTES_MAX, |lead| {
            key_bytes(&lead.region.range)
        });
        report.leads = leads.cloned().collect();
        for LeaderReport { region, .. } in &report.leads {
            self.changed.remove(&region.id);
            // The leader's report of a region has its descriptor already.
            self.siblings.remove(&region.id);
        }
        let siblings = first_page(self.siblings.values(), REPORT_REGIONS_MAX, |it| key_bytes(&it.range));
        report.siblings = siblings.cloned().collect();
        for region in &report.siblings {
            self.siblings.remove(&region.id);
        }
        report.leads_no_longer = from_fn(|| self.no_longer.pop_first()).take(REPORT_REGIONS_MAX).collect();
        report.digests = std::mem::take(&mut self.digests);
        self.number += 1;
        report.number = self.number;
        report.follows = self.acknowledged;
        report.has_more = self.has_changes();
        self.outstanding = Some((request_id, report.clone()));
        self.sent_at.retain(|_, at| now.since(*at) < CALL_DEADLINE);
        self.sent_at.insert(request_id, now);
        self.time_outstanding();
        // Only a heartbeat has a fresh load, so other reports must not delay it.
        if self.is_heartbeat_due(now) {
            self.heartbeat_at = now + HEARTBEAT_INTERVAL;
        }
    }

    /// Returns whether this request is the report that waits for an acknowledgement.
    pub(super) fn is_awaiting(&self, request_id: u64) -> bool {
        self.outstanding.as_ref().is_some_and(|(id, _)| *id == request_id)
    }

    /// Measures the round trip of any report. With a fixed wait, every answer over a slow link would meet a later report.
    pub(super) fn on_answer(&mut self, now: Instant, request_id: u64) {
        if let Some(sent_at) = self.sent_at.remove(&request_id) {
            self.round_trip = now.since(sent_at);
            self.time_outstanding();
        }
    }

    /// Takes the acknowledgement of the outstanding report.
    pub(super) fn on_acknowledged(&mut self, now: Instant, answer: &ReportAnswer) {
        let Some((_, report)) = self.outstanding.take() else { return };
        self.acknowledged = answer.number;
        self.backoff.on_answer();
        self.timing.retry(now);
        let is_new_placement_leader = answer.placement_term != self.placement_term && !report.is_full;
        self.placement_term = answer.placement_term;
        self.is_full_wanted = answer.is_full_wanted || is_new_placement_leader;
    }

    /// Makes a full report due, because a new placement leader knows nothing of the earlier ones.
    pub(super) fn want_full(&mut self, now: Instant) {
        self.is_full_wanted = true;
        self.retry(now);
    }

    /// Notes that the placement leader has not taken this report. A new placement leader announces itself, and does not
    /// wait for the retry.
    pub(super) fn on_failed(&mut self, now: Instant, request_id: u64) {
        if self.is_awaiting(request_id) {
            self.take_back();
            self.timing.retry(now + self.backoff.on_refused(now));
        }
    }

    /// Makes a report due at once, because the placement leader may be another one.
    pub(super) fn retry(&mut self, now: Instant) {
        self.take_back();
        self.timing.retry(now);
        self.heartbeat_at = now;
    }

    /// Sets the time at which the outstanding report is repeated.
    fn time_outstanding(&mut self) {
        let Some((request_id, report)) = &self.outstanding else { return };
        let Some(sent_at) = self.sent_at.get(request_id) else { return };
        let regions = || report.leads.iter().map(|lead| &lead.region).chain(&report.siblings);
        let transfer = transfer_time(regions().count(), regions().map(|it| key_bytes(&it.range)).sum());
        self.timing
            .on_sent(*sent_at + (2 * self.round_trip + transfer).clamp(REPORT_RESEND_AFTER, CALL_DEADLINE));
    }

    fn has_changes(&self) -> bool {
        !self.changed.is_empty()
            || !self.no_longer.is_empty()
            || !self.siblings.is_empty()
            || !self.digests.is_empty()
    }

    /// Marks the changes of the outstanding report as not reported.
    fn take_back(&mut self) {
        let Some((_, report)) = self.outstanding.take() else { return };
        let is_led = |id: &RegionId| self.leads.contains_key(id);
        self.changed.extend(report.leads.iter().map(|lead| lead.region.id).filter(is_led));
        self.no_longer.extend(report.leads_no_longer.into_iter().filter(|id| !is_led(id)));
        self.digests.extend(report.digests);
        for region in report.siblings {
            self.siblings.entry(region.id).or_insert(region);
        }
    }
}

/// Returns this store's descriptors of a range, from its start to the first gap.
fn siblings_in(range: &KeyRange, locals: &dyn Locals) -> BTreeMap<RegionId, Region> {
    let mut siblings = BTreeMap::new();
    let mut cursor = range.start_key.clone();
    while siblings.len() < REPORT_REGIONS_MAX
        && let Some(local) = locals.find(&cursor)
    {
        siblings.insert(local.region.id, Region::clone(&local.region));
        if local.region.range.end() >= range.end() {
            break;
        }
        cursor = local.region.range.end_key.clone();
    }
    siblings
}
