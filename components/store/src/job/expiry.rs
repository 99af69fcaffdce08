//! The removal of expired values (decision 0044).
//!
//! ```text
//!  apply worker                 remover                        every peer
//!   a search is due ──────────▶ reads a slice of the region
//!                               proposes `RemoveExpired` ─────▶ deletes the same keys at the same index
//!   ◀── time of the next one ── … until the region ends
//! ```
//!
//! A range in which scans pass many expired values is searched too, however few of the bytes they are.
//!
//! In a feed the apply worker proposes most removals itself, from the timetable that a search has filled (`apply/timetable.rs`).
//!
//! No peer drops a value by its own judgement, so replicas cannot disagree.

use std::{
    collections::{BTreeMap, VecDeque, btree_map::Entry},
    sync::{Arc, atomic::Ordering},
};

use actor::{Now, Worker};
use engine::KvEngine;
use kv::{
    expiry::{Findings, Search},
    read::Budget,
};
use telemetry::names;
use types::{Epoch, Instant, KeyRange, RegionId, Request};

use crate::{
    background::{Background, Job, Priority},
    disk::reclaim::Reclaiming,
    error::{Error, Result},
    error_handler::ErrorHandler,
    health::state::own::OwnHealth,
    ledger::Ledger,
    limits::COUNT_SLICE_BYTES,
    mail::{ApplyMail, RaftMail, RemoverMail},
    request::{Proposal, RequestContext, Responder},
    router::Router,
    shared::{Shared, parts},
    view::Views,
};

parts! {
    background: Background,
    error_handler: ErrorHandler,
    health: OwnHealth,
    kv: dyn KvEngine,
    ledger: Ledger,
    reclaiming: Reclaiming,
    router: Router,
    views: Views,
}

/// The actor that searches one region at a time.
pub(crate) struct Remover {
    parts: Parts,
    /// The searches for which an operator or a watch waits.
    asked: VecDeque<(RegionId, Cause)>,
    /// A region is here at most once for each cause.
    due: VecDeque<(RegionId, Cause)>,
    /// The ranges of the searches for [`Cause::Scans`].
    passed: BTreeMap<RegionId, KeyRange>,
    running: Option<Running>,
    /// The earliest time of the next slice.
    next_slice: Instant,
}

/// The reason for a search.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Cause {
    Estimate,
    Operator,
    Scans,
    Timetable { bytes_max: usize, is_urgent: bool },
}

impl Cause {
    fn is_urgent(self) -> bool {
        matches!(self, Cause::Operator | Cause::Timetable { is_urgent: true, .. })
    }
}

/// A search that is under way.
struct Running {
    region_id: RegionId,
    epoch: Epoch,
    cause: Cause,
    search: Search,
    /// True until the last slice's removal is applied.
    is_removing: bool,
}

impl Worker for Remover {
    type Mail = RemoverMail;

    fn round(&mut self, now: Now, mail: &mut Vec<RemoverMail>) {
        for mail in mail.drain(..) {
            match mail {
                RemoverMail::Due(region_id) => self.due.push_back((region_id, Cause::Estimate)),
                RemoverMail::Passed(region_id, range) => match self.passed.entry(region_id) {
                    Entry::Occupied(mut known) => known.get_mut().widen(range),
                    Entry::Vacant(place) => {
                        place.insert(range);
                        self.due.push_back((region_id, Cause::Scans));
                    }
                },
                RemoverMail::List { region_id, bytes_max, is_urgent } => {
                    let queue = if is_urgent { &mut self.asked } else { &mut self.due };
                    queue.push_back((region_id, Cause::Timetable { bytes_max, is_urgent }));
                }
                RemoverMail::Asked(region_ids) => {
                    self.asked.extend(region_ids.into_iter().map(|region_id| (region_id, Cause::Operator)))
                }
                RemoverMail::Removed(result) => self.on_removed(result),
            }
        }
        if self.deadline().is_some_and(|deadline| deadline <= now.monotonic) {
            self.take_step(now.monotonic);
        }
    }

    fn deadline(&self) -> Option<Instant> {
        let is_asked =
            !self.asked.is_empty() || self.running.as_ref().is_some_and(|running| running.cause.is_urgent());
        let has_work =
            self.running.as_ref().map_or(is_asked || !self.due.is_empty(), |running| !running.is_removing);
        has_work.then_some(if is_asked { Instant::ZERO } else { self.next_slice })
    }
}

impl Remover {
    pub(crate) fn new(shared: &Shared) -> Remover {
        Remover {
            parts: Parts::of(shared),
            asked: VecDeque::new(),
            due: VecDeque::new(),
            passed: BTreeMap::new(),
            running: None,
            next_slice: Instant::ZERO,
        }
    }

    fn take_step(&mut self, began: Instant) {
        let Some(mut running) = self.running.take().or_else(|| self.begin_next(began)) else { return };
        let priority = Priority::urgent_if(running.cause.is_urgent() || !self.asked.is_empty());
        match self.run_slice(began, &mut running) {
            Ok(()) if running.is_removing || !running.search.is_done() => self.running = Some(running),
            result => self.end(running.region_id, running.cause, result.map(|()| running.search.finish())),
        }
        self.next_slice = self.parts.background.charge(Job::Expiry, priority, began);
    }

    fn begin_next(&mut self, now: Instant) -> Option<Running> {
        let (region_id, cause) = self.asked.pop_front().or_else(|| self.due.pop_front())?;
        let range = if cause == Cause::Scans { self.passed.remove(&region_id)? } else { KeyRange::ALL };
        let led = self.parts.views.find(region_id).filter(|view| view.is_leader());
        let Some((region, expired_by)) =
            led.and_then(|view| view.region()).zip(self.parts.health.settled_time(now))
        else {
            self.end(region_id, cause, Err(Error::NotLeader { region_id, leader: None }));
            return None;
        };
        // A split may have taken the keys away since the scan.
        let range = Some(range.intersection(&region.range)).filter(|range| !range.is_empty())?;
        metrics::counter!(names::EXPIRY_SEARCHES).increment(1);
        let listed_bytes = if let Cause::Timetable { bytes_max, .. } = cause { bytes_max } else { 0 };
        let search = Search::new(region_id, &range, expired_by, listed_bytes);
        Some(Running { region_id, epoch: region.epoch, cause, search, is_removing: false })
    }

    /// Reads a slice, and proposes the removal of its expired values. Each slice has a snapshot of its own, which then keeps no
    /// removed value on the disk.
    fn run_slice(&self, now: Instant, running: &mut Running) -> Result<()> {
        let (parts, region_id) = (&self.parts, running.region_id);
        let found = running
            .search
            .advance(&*parts.kv.snapshot(), &mut Budget::new(COUNT_SLICE_BYTES))
            .map_err(|error| {
                parts.error_handler.note(region_id, &error);
                Error::Refused(format!("region {region_id} cannot be read: {error}"))
            })?;
        let Some(removal) = found else { return Ok(()) };
        running.is_removing = true;
        let (mailbox, size_bytes) = (Arc::clone(&parts.router.remover), removal.size_bytes);
        let proposal = Proposal {
            // It has one request at a time, so an overload does not starve it.
            context: RequestContext {
                region_id,
                epoch: Some(running.epoch),
                is_light: true,
                ..RequestContext::default()
            },
            request: Request::from(removal.command),
            responder: Responder::new(move |result| {
                mailbox.send(RemoverMail::Removed(result.map(|_| size_bytes)))
            }),
        };
        if let Some(admitted) = proposal.admit(now, &parts.ledger) {
            parts.router.send_raft(region_id, RaftMail::Propose(vec![admitted]));
        }
        Ok(())
    }

    fn on_removed(&mut self, result: Result<u64>) {
        let Some(running) = self.running.take() else { return };
        match result {
            Ok(size_bytes) => {
                metrics::counter!(names::EXPIRY_REMOVED_BYTES).increment(size_bytes);
                self.running = Some(Running { is_removing: false, ..running });
            }
            Err(error) => self.end(running.region_id, running.cause, Err(error)),
        }
    }

    fn end(&self, region_id: RegionId, cause: Cause, result: Result<Findings>) {
        if let Err(error) = &result {
            tracing::debug!(region = region_id.0, %error, "the search for expired values ends early");
        }
        match cause {
            Cause::Operator => {
                let reclaiming = &self.parts.reclaiming;
                reclaiming.regions_failed.fetch_add(result.is_err().into(), Ordering::SeqCst);
                reclaiming.regions_left.fetch_sub(1, Ordering::SeqCst);
            }
            Cause::Estimate | Cause::Timetable { .. } => {
                let result = result.map(Box::new);
                self.parts.router.send_apply(region_id, ApplyMail::Searched { region_id, result })
            }
            // A part says nothing about the region's next search. After a failure, the next scan reports it again.
            Cause::Scans => {}
        }
    }
}
