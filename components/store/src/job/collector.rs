//! The removal of old versions. When the safe point has moved, the collector searches each region that this store leads, and
//! proposes the removal of what it finds. A region with nothing to remove stays asleep.
//!
//! It also gathers the reports of dead rows that scans have passed, so that many scans cause one search. It archives deletions
//! itself, and passes expired values on to the remover. On a follower it sends both to the leader's collector. When it has nothing
//! else to do, it surveys status records for the appliers.

use std::{
    collections::{BTreeMap, VecDeque, btree_map::Entry},
    sync::Arc,
};

use actor::{Now, Worker};
use engine::KvEngine;
use kv::{
    read::Budget,
    txn::{Deletions, Search, Survey},
};
use telemetry::names;
use types::{
    Instant, KeyRange, Region, RegionId, Request,
    txn::{Timestamp, TxnCommand},
};

use crate::{
    background::{self, Background, Priority},
    error_handler::ErrorHandler,
    health::state::own::OwnHealth,
    ledger::Ledger,
    limits::{ARCHIVE_AFTER, COLLECT_LOOK_INTERVAL, COUNT_SLICE_BYTES},
    mail::{CollectorMail, RaftMail, RemoverMail},
    message::{DeadKind, DeadRows, Lane, StoreMessage},
    ports::Transport,
    request::{Proposal, RequestContext, Responder},
    router::Router,
    shared::{Shared, parts},
    txn::{Tenure, Txns},
    view::Views,
};

parts! {
    background: Background,
    error_handler: ErrorHandler,
    health: OwnHealth,
    kv: dyn KvEngine,
    ledger: Ledger,
    router: Router,
    txns: Txns,
    views: Views,
}

/// The actor that searches one region at a time.
pub(crate) struct Collector {
    parts: Parts,
    transport: Arc<dyn Transport>,
    /// The last complete search of each region.
    searched: BTreeMap<RegionId, Goal>,
    due: Vec<(Arc<Region>, Goal)>,
    /// The reported ranges, each with the timestamp of its first report.
    passed: BTreeMap<(RegionId, DeadKind), (KeyRange, Timestamp)>,
    /// The time at which each of them is due, ascending.
    passed_times: VecDeque<(Instant, (RegionId, DeadKind))>,
    surveys: VecDeque<Running>,
    running: Option<Running>,
    is_archive_next: bool,
    /// `None` until there is a safe point.
    next_look: Option<Instant>,
    next_slice: Instant,
}

/// A safe point, and the tenure in which a search for it misses nothing.
type Goal = (Timestamp, Tenure);

struct Running {
    region: Arc<Region>,
    job: Job,
    /// True until the last slice's removal is applied.
    is_removing: bool,
}

enum Job {
    Collect(Goal, Search),
    Archive(Deletions),
    Survey(Survey),
}

impl Worker for Collector {
    type Mail = CollectorMail;

    fn round(&mut self, now: Now, mail: &mut Vec<CollectorMail>) {
        for mail in mail.drain(..) {
            match mail {
                CollectorMail::Look => self.next_look = Some(now.monotonic),
                CollectorMail::Passed(rows) => self.on_passed(now.monotonic, rows),
                CollectorMail::Survey(region, survey) => {
                    self.surveys.push_back(Running { region, job: Job::Survey(survey), is_removing: false });
                }
                CollectorMail::Removed(Some(count)) => {
                    metrics::counter!(names::TXN_COLLECTED).increment(count as u64);
                    self.running.iter_mut().for_each(|running| running.is_removing = false);
                }
                CollectorMail::Removed(None) => self.running = None,
            }
        }
        if self.deadline().is_none_or(|deadline| now.monotonic < deadline) {
            return;
        }
        if self.due.is_empty()
            && self.running.is_none()
            && self.next_look.is_some_and(|at| at <= now.monotonic)
        {
            self.look(now.monotonic);
        } else if let Some(running) = self.running.take().or_else(|| self.next_job(now.monotonic)) {
            self.run_slice(now.monotonic, running);
        }
        self.next_slice =
            self.parts.background.charge(background::Job::Versions, Priority::Normal, now.monotonic);
    }

    fn deadline(&self) -> Option<Instant> {
        match &self.running {
            Some(running) => (!running.is_removing).then_some(self.next_slice),
            None if self.due.is_empty() && self.surveys.is_empty() => self
                .passed_times
                .front()
                .map(|(at, _)| self.next_slice.max(*at))
                .into_iter()
                .chain(self.next_look)
                .min(),
            None => Some(self.next_slice),
        }
    }
}

impl Collector {
    pub(crate) fn new(shared: &Shared, transport: Arc<dyn Transport>) -> Collector {
        let (searched, due, passed, passed_times) = Default::default();
        Collector {
            parts: Parts::of(shared),
            transport,
            searched,
            due,
            passed,
            passed_times,
            surveys: VecDeque::new(),
            running: None,
            is_archive_next: false,
            next_look: None,
            next_slice: Instant::ZERO,
        }
    }

    fn on_passed(&mut self, now: Instant, DeadRows { region_id, kind, range }: DeadRows) {
        // Another store's report may come too late for the region.
        if region_id == RegionId::PLACEMENT || self.parts.views.find(region_id).is_none() {
            return;
        }
        match self.passed.entry((region_id, kind)) {
            // The timestamp stays, so that it can grow old.
            Entry::Occupied(mut known) => known.get_mut().0.widen(range),
            Entry::Vacant(place) => {
                // A commit may lie one above the newest timestamp.
                place.insert((range, Timestamp(self.parts.health.newest_timestamp()).next()));
                self.passed_times.push_back((now + ARCHIVE_AFTER, (region_id, kind)));
            }
        }
    }

    /// Finds the regions whose search is due: also those whose search has failed, or which this store has begun to lead.
    fn look(&mut self, now: Instant) {
        self.next_look = Some(now + COLLECT_LOOK_INTERVAL);
        let (safe_point, searched) = (self.parts.txns.gc_safe_point(), std::mem::take(&mut self.searched));
        debug_assert!(
            searched.values().all(|(earlier, _)| *earlier <= safe_point),
            "T24: a safe point never falls"
        );
        for view in self.parts.views.all() {
            let Some((tenure, region)) = view.read(|state| Tenure::of(state).zip(state.region.clone()))
            else {
                continue;
            };
            let goal = (safe_point, tenure);
            if searched.get(&region.id) == Some(&goal) {
                self.searched.insert(region.id, goal);
            } else if region.id != RegionId::PLACEMENT {
                self.due.push((region, goal));
            }
        }
    }

    /// Lets searches and archives take turns, so that a steady supply of one starves no other.
    fn next_job(&mut self, now: Instant) -> Option<Running> {
        self.is_archive_next = !self.is_archive_next || self.due.is_empty();
        let archive = if self.is_archive_next { self.take_report(now) } else { None };
        archive.or_else(|| self.due.pop().map(Running::new)).or_else(|| self.surveys.pop_front())
    }

    /// Takes the next report that is due. Returns its job, unless that is another actor's.
    fn take_report(&mut self, now: Instant) -> Option<Running> {
        let (_, (region_id, kind)) = self.passed_times.pop_front_if(|(at, _)| *at <= now)?;
        let (range, up_to) = self.passed.remove(&(region_id, kind))?;
        let view = self.parts.views.find(region_id)?;
        if let Some(leader) = view.read(|state| state.leader.filter(|leader| leader.id != state.peer.id)) {
            let message = StoreMessage::DeadRows(DeadRows { region_id, kind, range });
            self.transport.send(leader.store_id, Lane::Append, vec![message]);
            return None;
        }
        match kind {
            DeadKind::Expired => {
                self.parts.router.remover.send(RemoverMail::Passed(region_id, range));
                None
            }
            DeadKind::Deleted => {
                let region = view.region()?;
                let job = Job::Archive(Deletions::new(range.intersection(&region.range), up_to));
                Some(Running { region, job, is_removing: false })
            }
        }
    }

    fn run_slice(&mut self, now: Instant, mut running: Running) {
        let (parts, region_id) = (&self.parts, running.region.id);
        let mut budget = Budget::new(parts.ledger.slice_bytes(COUNT_SLICE_BYTES));
        let found = match &mut running.job {
            Job::Collect(_, search) => {
                search.advance(&*parts.kv.snapshot(), &mut budget).map(|it| it.map(TxnCommand::Collect))
            }
            Job::Archive(deletions) => {
                deletions.advance(&*parts.kv.snapshot(), &mut budget).map(|it| it.map(TxnCommand::Archive))
            }
            Job::Survey(survey) => survey.advance(&*parts.kv.bulk_snapshot(), &mut budget).map(|()| None),
        };
        match found {
            Ok(Some(command)) => {
                let count = if let TxnCommand::Collect(collect) = &command { collect.marks.len() } else { 0 };
                let mailbox = Arc::clone(&parts.router.collector);
                let epoch = Some(running.region.epoch);
                let proposal = Proposal {
                    // It has one request at a time, so an overload does not starve it.
                    context: RequestContext { region_id, epoch, is_light: true, ..RequestContext::default() },
                    request: Request::from(command),
                    responder: Responder::new(move |result| {
                        mailbox.send(CollectorMail::Removed(result.ok().map(|_| count)))
                    }),
                };
                if let Some(admitted) = proposal.admit(now, &parts.ledger) {
                    parts.router.send_raft(region_id, RaftMail::Propose(vec![admitted]));
                }
                self.running = Some(Running { is_removing: true, ..running });
            }
            Ok(None) => match &running.job {
                Job::Collect(goal, search) if search.is_done() => {
                    self.searched.insert(region_id, *goal);
                }
                Job::Archive(deletions) if deletions.is_done() => {}
                Job::Survey(survey) if survey.is_done() => {}
                Job::Collect(..) | Job::Archive(_) | Job::Survey(_) => self.running = Some(running),
            },
            Err(error) => _ = parts.error_handler.note(region_id, &error),
        }
    }
}

impl Running {
    fn new((region, goal): (Arc<Region>, Goal)) -> Running {
        Running {
            job: Job::Collect(goal, Search::new(region.id, &region.range, goal.0)),
            region,
            is_removing: false,
        }
    }
}
