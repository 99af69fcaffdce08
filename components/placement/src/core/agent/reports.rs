//! This store's reports to the host: changes of leaders at once, a heartbeat every second, and everything to a new host.
//!
//! A report contains all changes since the last one that was acknowledged, so lost reports do no harm. One report waits for its
//! acknowledgement at a time, and changes that come meanwhile join the next one. Its size follows from the number of changes,
//! never from the number of regions that are led here.

use std::collections::{BTreeMap, BTreeSet};

use types::{Instant, KeyRange, LeaderReport, PeerId, Region, RegionId, StoreLoad, StoreRecord, Term};

use super::{Locals, timing::Timing};
use crate::core::{
    directory::key_bytes,
    limits::{HEARTBEAT_INTERVAL, MESSAGE_KEY_BYTES_MAX, REPORT_REGIONS_MAX, REPORT_RESEND_AFTER},
    protocol::{ReportAnswer, StoreReport},
};

/// The regions that are led here, and the changes that the host has not acknowledged.
#[derive(Debug, Default)]
pub(super) struct Reports {
    leads: BTreeMap<RegionId, LeaderReport>,
    /// Regions that are led here and that the host does not know as they are.
    changed: BTreeSet<RegionId>,
    /// Regions that were reported and are not led here any more.
    no_longer: BTreeSet<RegionId>,
    /// Descriptors of other regions that the host needs, such as the parts of a split.
    siblings: BTreeMap<RegionId, Region>,
    /// The last report that was sent.
    number: u64,
    /// The last report that was acknowledged.
    acknowledged: u64,
    /// The term of the host that acknowledged it. Zero: there was none, so the first report is a full one.
    placement_term: Term,
    is_full_wanted: bool,
    outstanding: Option<Outstanding>,
    timing: Timing,
    heartbeat_at: Instant,
}

/// The report that waits for its acknowledgement, and its changes, which are reported again if none comes.
#[derive(Debug)]
struct Outstanding {
    request_id: u64,
    is_full: bool,
    changed: Vec<RegionId>,
    no_longer: Vec<RegionId>,
    siblings: BTreeMap<RegionId, Region>,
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
            // The size that the host knows stays, so that small changes add up until they are news.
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

    /// Returns the number of regions that are led here.
    pub(super) fn lead_count(&self) -> usize {
        self.leads.len()
    }

    /// Adds this store's descriptors of a range in which the host lacks some.
    pub(super) fn add_siblings(&mut self, range: &KeyRange, locals: &dyn Locals) {
        self.siblings.extend(siblings_in(range, locals));
    }

    /// Returns whether a report is due.
    pub(super) fn is_due(&self, now: Instant) -> bool {
        self.deadline() <= now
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

    /// Returns whether the host has not acknowledged a report in time.
    pub(super) fn is_late(&self, now: Instant) -> bool {
        self.timing.is_late(now)
    }

    /// Makes the report that is due.
    pub(super) fn make(
        &mut self,
        now: Instant,
        request_id: u64,
        record: StoreRecord,
        load: StoreLoad,
    ) -> StoreReport {
        self.take_back();
        let is_full = self.is_full_wanted || self.placement_term == Term(0);
        if is_full {
            self.changed.extend(self.leads.keys());
        }
        let leads = &self.leads;
        let lead_bytes = |id| leads.get(&id).map_or(0, |lead| key_bytes(&lead.region.range));
        let changed = take_first(&mut self.changed, lead_bytes);
        // The leader's report of a region has its descriptor already.
        self.siblings.retain(|id, _| changed.binary_search(id).is_err());
        let mut siblings = std::mem::take(&mut self.siblings);
        let mut ids = siblings.keys().copied().collect();
        take_first(&mut ids, |id| key_bytes(&siblings[&id].range));
        if let Some(next) = ids.first() {
            self.siblings = siblings.split_off(next);
        }
        let no_longer = take_first(&mut self.no_longer, |_| 0);
        self.number += 1;
        let report = StoreReport {
            record,
            number: self.number,
            follows: self.acknowledged,
            is_full,
            has_more: self.has_changes(),
            load,
            leads: changed.iter().filter_map(|id| self.leads.get(id)).cloned().collect(),
            leads_no_longer: no_longer.clone(),
            siblings: siblings.values().cloned().collect(),
            orphan_peers: Vec::new(),
            used_regions: Vec::new(),
        };
        self.outstanding = Some(Outstanding { request_id, is_full, changed, no_longer, siblings });
        self.timing.on_sent(now + REPORT_RESEND_AFTER);
        // Only a heartbeat has a fresh load, so other reports must not delay it.
        if self.is_heartbeat_due(now) {
            self.heartbeat_at = now + HEARTBEAT_INTERVAL;
        }
        report
    }

    /// Returns whether this request is the report that waits for an acknowledgement.
    pub(super) fn is_awaiting(&self, request_id: u64) -> bool {
        self.outstanding.as_ref().is_some_and(|outstanding| outstanding.request_id == request_id)
    }

    /// Takes the acknowledgement of the outstanding report.
    pub(super) fn on_acknowledged(&mut self, now: Instant, answer: &ReportAnswer) {
        let Some(outstanding) = self.outstanding.take() else { return };
        self.acknowledged = answer.number;
        self.timing.retry(now);
        let is_new_host = answer.placement_term != self.placement_term && !outstanding.is_full;
        self.placement_term = answer.placement_term;
        self.is_full_wanted = answer.is_full_wanted || is_new_host;
    }

    /// Makes a full report due, because a new host knows nothing of the earlier ones.
    pub(super) fn want_full(&mut self, now: Instant) {
        self.is_full_wanted = true;
        self.retry(now);
    }

    /// Notes that the host has not taken this report.
    pub(super) fn on_failed(&mut self, now: Instant, request_id: u64) {
        if self.is_awaiting(request_id) {
            self.take_back();
            self.timing.pause(now, None);
        }
    }

    /// Makes a report due at once, because the host may be another one.
    pub(super) fn retry(&mut self, now: Instant) {
        self.take_back();
        self.timing.retry(now);
        self.heartbeat_at = now;
    }

    fn has_changes(&self) -> bool {
        !self.changed.is_empty() || !self.no_longer.is_empty() || !self.siblings.is_empty()
    }

    /// Marks the changes of the outstanding report as not reported.
    fn take_back(&mut self) {
        let Some(outstanding) = self.outstanding.take() else { return };
        self.changed.extend(outstanding.changed.into_iter().filter(|id| self.leads.contains_key(id)));
        self.no_longer.extend(outstanding.no_longer.into_iter().filter(|id| !self.leads.contains_key(id)));
        for (id, region) in outstanding.siblings {
            self.siblings.entry(id).or_insert(region);
        }
    }
}

/// Takes the first ids, as far as a report has room. `key_bytes` returns the length of a region's keys.
fn take_first(ids: &mut BTreeSet<RegionId>, key_bytes: impl Fn(RegionId) -> usize) -> Vec<RegionId> {
    let (mut taken, mut bytes) = (Vec::new(), 0);
    while taken.len() < REPORT_REGIONS_MAX
        && bytes < MESSAGE_KEY_BYTES_MAX
        && let Some(id) = ids.pop_first()
    {
        bytes += key_bytes(id);
        taken.push(id);
    }
    taken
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
