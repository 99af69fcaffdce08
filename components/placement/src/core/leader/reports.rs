//! Reports of stores: the placement leader's reported state, and the source of every change of the directory.

use actor::Now;
use telemetry::names;
use types::{Epoch, Region, RegionId, StoreId, StoreRecord};

use super::{
    cluster::reported::{ReportedState, ReportedStore},
    serving::Serving,
};
use crate::core::{
    api::{
        Error,
        protocol::{OrphanPeer, ReportAnswer, StoreReport},
        request::{LeaderCall, RegisterStore},
    },
    codec::hash_book,
    limits::MESSAGE_KEY_BYTES_MAX,
    state::directory::{Offer, key_bytes},
};

/// The place of a report among those of its store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Sequence {
    /// It continues a report that this placement leader has.
    Next,
    /// This placement leader has a later one.
    Late,
    /// It continues a report that this placement leader never had.
    Gap,
}

impl Serving {
    pub(super) fn on_report(&mut self, from: StoreId, report: StoreReport) -> Result<ReportAnswer, Error> {
        self.check_reporter(from, &report.record)?;
        let was_complete = self.cluster.is_live(from) && self.cluster.reported.has_all_of(from);
        self.refresh_row(&report.record);
        let sequence = take_store(self.cluster.now, from, &report, &mut self.cluster.reported);
        if !was_complete {
            // A region may wait for this store.
            self.timers.schedule_soon(self.cluster.now);
        }
        match sequence {
            Sequence::Next => {}
            // Later reports have brought its changes. Of the answer only the address book is new.
            Sequence::Late => return Ok(self.acknowledgement(from, report.number, report.book_hash)),
            Sequence::Gap => return Ok(ReportAnswer { number: report.number, ..self.news(true) }),
        }
        if let Some(traffic) = report.traffic
            && self.cluster.reported.loads.take(self.cluster.now.monotonic, from, traffic)
        {
            self.timers.schedule_soon(self.cluster.now);
        }
        self.cluster.reported.link_reports.set(from, report.unreachable);
        self.cluster.take_arrivals(from, &report.arrivals);
        self.scrubber().take_findings(from, report.corrupt_peers, &report.digests);
        metrics::counter!(names::PLACEMENT_REPORTS).increment(report.leads.len() as u64);
        if report.is_full {
            self.cluster.reported.clear_leaders_on(self.cluster.now, from);
        }
        // Do not repeat the request in reply to a report that merely answers it; repeat it on the next heartbeat.
        let is_answer = report.leads.is_empty() && !report.siblings.is_empty();
        let mentioned: Vec<(RegionId, Epoch)> =
            report.leads.iter().map(|lead| (lead.region.id, lead.region.epoch)).collect();
        let mut is_complete = true;
        for lead in report.leads {
            is_complete &= self.take_descriptor(&lead.region);
            self.cluster.reported.set_leader(lead);
        }
        let used =
            report.used_regions.into_iter().filter(|id| self.cluster.directory.find_by_id(*id).is_some());
        used.for_each(|id| self.cluster.reported.note_use(self.cluster.now, id));
        for id in report.leads_no_longer {
            self.cluster.reported.clear_leader(self.cluster.now, id, from);
        }
        for region in report.siblings {
            is_complete &= self.take_descriptor(&region);
            self.cluster.reported.note_sibling(self.cluster.now, region.id);
        }
        if !is_complete {
            self.cluster.reported.want_full_reports();
        }
        let goals = mentioned
            .into_iter()
            // The leader would refuse a goal for an epoch that is just being replaced. It receives the goal with the new
            // row's commit.
            .filter(|(id, epoch)| self.cluster.find_region(*id).is_some_and(|region| region.epoch == *epoch))
            .filter_map(|(region_id, _)| self.cluster.goal_for(region_id))
            .filter(|(store_id, _)| *store_id == from)
            .map(|(_, goal)| goal)
            .collect();
        let is_led_there = |region: &Region| self.cluster.reported.leads(from, region.id);
        let mut wanted = if is_answer { Vec::new() } else { self.cluster.directory.untiled(is_led_there) };
        // The answer to the next heartbeat names the rest.
        let mut bytes = 0;
        wanted.retain(|range| {
            bytes += key_bytes(range);
            bytes <= MESSAGE_KEY_BYTES_MAX
        });
        let destroys = report.orphan_peers.iter().filter_map(|orphan| self.find_removal(orphan)).collect();
        let absorbed = report.orphan_peers.iter().filter(|orphan| self.is_absorbed(orphan));
        let absorbed = absorbed.map(|orphan| orphan.region_id).collect();
        Ok(ReportAnswer {
            goals,
            destroys,
            absorbed,
            wanted,
            ..self.acknowledgement(from, report.number, report.book_hash)
        })
    }

    fn acknowledgement(&self, to: StoreId, number: u64, book_hash: u64) -> ReportAnswer {
        let is_full_wanted = self.cluster.reported.stores.get(&to).is_some_and(|store| store.is_full_wanted);
        let has_book =
            book_hash == *self.book_hash.get_or_init(|| hash_book(self.cluster.registry.members()));
        let news = if has_book { self.news_without_book(is_full_wanted) } else { self.news(is_full_wanted) };
        ReportAnswer { number, ..news }
    }

    /// Returns the descriptor that proves the removal of a peer: it is newer than the peer's own and does not name the peer.
    /// There is no proof against a peer that a running operation adds, because the row follows later.
    fn find_removal(&self, orphan: &OrphanPeer) -> Option<Region> {
        // A descriptor may wait for lost keys, which a recovery cannot bootstrap again while this peer claims them.
        let pending = self.cluster.directory.find_pending(orphan.region_id);
        let region = pending.or_else(|| self.cluster.find_region(orphan.region_id))?;

        let operation = self.cluster.operations.find_by_region(region.id);
        let mut wanted = operation.into_iter().flat_map(|operation| operation.goal.peers());
        if orphan.epoch == Epoch::default() && wanted.any(|peer| peer.id == orphan.peer_id) {
            return None;
        }
        let is_newer = region.epoch.conf_version > orphan.epoch.conf_version;
        (is_newer && region.find_peer(orphan.peer_id).is_none()).then(|| region.clone())
    }

    /// Returns whether the region of a peer has ended. A missing row alone proves nothing: the region may be the new child of
    /// a split.
    fn is_absorbed(&self, orphan: &OrphanPeer) -> bool {
        orphan.epoch != Epoch::default()
            && self.cluster.find_region(orphan.region_id).is_none()
            && self.cluster.directory.find(&orphan.start_key).has_absorbed(
                orphan.region_id,
                &orphan.start_key,
                orphan.epoch,
            )
    }

    /// Announces this placement leader to the stores that have not reported everything to it. They do so at once. The
    /// announcement may be lost, so the placement leader repeats it.
    pub(super) fn announce(&mut self) {
        let news = self.news(true);
        for StoreRecord { id, .. } in &news.stores {
            if self.cluster.reported.stores.get(id).is_none_or(|store| store.is_full_wanted) {
                self.outbox.push(*id, news.clone());
            }
        }
    }

    /// Sends every store the address book.
    pub(super) fn push_address_book(&mut self) {
        let news = self.news(false);
        news.stores.iter().for_each(|record| self.outbox.push(record.id, news.clone()));
    }

    /// Returns the message that every store receives unasked.
    fn news(&self, is_full_wanted: bool) -> ReportAnswer {
        let stores = self.cluster.registry.members().cloned().collect();
        ReportAnswer { stores, ..self.news_without_book(is_full_wanted) }
    }

    fn news_without_book(&self, is_full_wanted: bool) -> ReportAnswer {
        ReportAnswer {
            placement_term: self.outbox.term,
            is_full_wanted,
            settings: Some(self.cluster.settings.clone()),
            ..ReportAnswer::default()
        }
    }

    fn check_reporter(&self, from: StoreId, record: &StoreRecord) -> Result<(), Error> {
        if record.id != from {
            return Err(Error::Invalid(format!("store {from} reports as store {}", record.id)));
        }
        let row = self.cluster.registry.member(from)?;
        let Some(heard) = self.cluster.reported.stores.get(&from).map(|store| store.run) else {
            return Ok(());
        };
        // A later start replaces the process before it. Any other process counts only once that one is silent: then it has
        // ended, or its higher incarnation was never true.
        let is_same = heard == (record.incarnation, record.started);
        if is_same || record.incarnation > heard.0 || !self.cluster.is_live(from) {
            return Ok(());
        }
        // The report is late, or comes from a second process with a copy of the data directory. That process finds out by
        // itself; this answer goes to the first one.
        Err(Error::Invalid(format!("store {from} runs at {} and was started later", row.address)))
    }

    /// Enqueues a change of the store's row, if the report differs from it.
    fn refresh_row(&mut self, record: &StoreRecord) {
        let Some(row) = self.cluster.registry.find(record.id) else { return };
        self.cluster.reported.addresses.insert(record.id, record.address.clone());
        let is_same =
            |write: &_| matches!(write, LeaderCall::RegisterStore(request) if request.record.id == record.id);
        if row.refreshed(record) != *row
            && !self.queue.iter().any(|(_, write)| is_same(write))
            && let Err(error) = self.enqueue(None, RegisterStore { record: record.clone() }.into())
        {
            tracing::debug!(store = %record.id, %error, "the next report changes the store's row");
        }
    }

    /// Takes a descriptor. Returns false if there was no room for it, so that every store has to report again.
    fn take_descriptor(&mut self, region: &Region) -> bool {
        if region.id == RegionId::PLACEMENT {
            let known = self.cluster.reported.placement_group.as_ref();
            if known.is_none_or(|known| region.epoch.covers(known.epoch) && region != known) {
                self.cluster.reported.placement_group = Some(region.clone());
                self.timers.schedule_soon(self.cluster.now);
            }
            return true;
        }
        let offer = self.cluster.directory.offer(region.clone());
        self.is_directory_changed |= offer == Offer::Waiting;
        offer != Offer::Overflow
    }
}

/// Takes the store's part of a report, and returns the report's place.
fn take_store(now: Now, from: StoreId, report: &StoreReport, reported: &mut ReportedState) -> Sequence {
    let run = (report.record.incarnation, report.record.started);
    let known = reported.stores.get(&from).copied().filter(|known| known.run == run);
    let sequence = match known {
        Some(known) if report.number <= known.report_number => Sequence::Late,
        Some(known) if report.follows <= known.report_number => Sequence::Next,
        Some(_) | None if report.is_full => Sequence::Next,
        Some(_) | None => Sequence::Gap,
    };
    let mut store = ReportedStore { heard_at: now, load: report.load, run, ..known.unwrap_or_default() };
    if sequence == Sequence::Next {
        store.report_number = report.number;
        // Only a full report, which may come in parts, leaves the store incomplete.
        store.is_complete = !report.has_more || (store.is_complete && !report.is_full);
        store.is_full_wanted &= !report.is_full;
    }
    reported.stores.insert(from, store);
    sequence
}
