//! The removal of old versions. When the safe point has moved, the collector searches each region that this store leads, and
//! proposes the removal of what it finds. A region with nothing to remove stays asleep.

use std::{collections::BTreeMap, sync::Arc};

use actor::{Now, Worker};
use kv::{read::Budget, txn::Search};
use telemetry::names;
use types::{
    Instant, Region, RegionId, Request,
    txn::{Timestamp, TxnCommand},
};

use super::Tenure;
use crate::{
    Proposal, RequestContext, Responder,
    limits::{COLLECT_LOOK_INTERVAL, COUNT_SLICE_BYTES},
    round::RaftMail,
    shared::Shared,
};

/// Mail of the collector.
pub(crate) enum CollectorMail {
    /// The safe point has moved.
    Look,
    /// The number of marks that a removal has named; `None`: it has failed.
    Removed(Option<usize>),
}

/// The actor that searches one region at a time.
pub(crate) struct Collector {
    shared: Arc<Shared>,
    /// The last complete search of each region.
    searched: BTreeMap<RegionId, Goal>,
    due: Vec<(Arc<Region>, Goal)>,
    running: Option<Running>,
    /// `None` until there is a safe point.
    next_look: Option<Instant>,
    next_slice: Instant,
}

/// A safe point, and the tenure in which a search for it misses nothing.
type Goal = (Timestamp, Tenure);

struct Running {
    region: Arc<Region>,
    goal: Goal,
    search: Search,
    /// True until the last slice's removal is applied.
    is_removing: bool,
}

impl Worker for Collector {
    type Mail = CollectorMail;

    fn round(&mut self, now: Now, mail: &mut Vec<CollectorMail>) {
        for mail in mail.drain(..) {
            match mail {
                CollectorMail::Look => self.next_look = Some(now.monotonic),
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
        match self.running.take().or_else(|| self.due.pop().map(Running::new)) {
            Some(running) => self.run_slice(now.monotonic, running),
            None => self.look(now.monotonic),
        }
        // Searches take at most half of a core.
        let ended = self.shared.clock.monotonic();
        self.next_slice = ended + ended.since(now.monotonic);
    }

    fn deadline(&self) -> Option<Instant> {
        match &self.running {
            Some(running) => (!running.is_removing).then_some(self.next_slice),
            None if self.due.is_empty() => self.next_look,
            None => Some(self.next_slice),
        }
    }
}

impl Collector {
    pub(crate) fn new(shared: Arc<Shared>) -> Collector {
        let (searched, due) = Default::default();
        Collector { shared, searched, due, running: None, next_look: None, next_slice: Instant::ZERO }
    }

    /// Finds the regions whose search is due: also those whose search has failed, or which this store has begun to lead.
    fn look(&mut self, now: Instant) {
        self.next_look = Some(now + COLLECT_LOOK_INTERVAL);
        let (safe_point, searched) = (self.shared.txns.gc_safe_point(), std::mem::take(&mut self.searched));
        for view in self.shared.views.all() {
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

    fn run_slice(&mut self, now: Instant, mut running: Running) {
        let (shared, region_id) = (&self.shared, running.region.id);
        match running
            .search
            .advance(&*shared.kv.snapshot(), &mut Budget::new(shared.ledger.slice_bytes(COUNT_SLICE_BYTES)))
        {
            Ok(Some(collect)) => {
                let (mailbox, count) = (Arc::clone(&shared.router.collector), collect.marks.len());
                let epoch = Some(running.region.epoch);
                let proposal = Proposal {
                    // It has one request at a time, so an overload does not starve it.
                    context: RequestContext { region_id, epoch, is_light: true, ..RequestContext::default() },
                    request: Request::from(TxnCommand::Collect(collect)),
                    responder: Responder::new(move |result| {
                        mailbox.send(CollectorMail::Removed(result.ok().map(|_| count)))
                    }),
                };
                if let Some(admitted) = proposal.admit(now, &shared.ledger) {
                    shared.router.send_raft(region_id, RaftMail::Propose(vec![admitted]));
                }
                self.running = Some(Running { is_removing: true, ..running });
            }
            Ok(None) if running.search.is_done() => drop(self.searched.insert(region_id, running.goal)),
            Ok(None) => self.running = Some(running),
            Err(error) => _ = shared.damage.note(region_id, &error),
        }
    }
}

impl Running {
    fn new((region, goal): (Arc<Region>, Goal)) -> Running {
        Running { search: Search::new(region.id, &region.range, goal.0), region, goal, is_removing: false }
    }
}
