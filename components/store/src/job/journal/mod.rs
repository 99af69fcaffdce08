//! The journal worker. One thread serves all watches, so they cannot take more of a store than that.
//!
//! It answers their [`calls`], gives the regions that this store leads the list of feeds, keeps the store's timestamp fresh for
//! raw changes, and has old rows [trimmed](trim). Without feeds and journals it has no timer.

mod backlogs;
mod calls;
mod leadership;
mod trim;

use std::{sync::Arc, time::Duration};

use actor::{Clock, Now, Worker};
use engine::KvEngine;
use types::{Command, Instant, KeyRange, feed::Feeds};

use self::{backlogs::Backlogs, leadership::Leadership, trim::Trimmer};
use crate::{
    config::Config,
    directory::RegionDirectory,
    disk::version::ActiveVersion,
    error_handler::ErrorHandler,
    health::state::own::OwnHealth,
    journal::{Journals, Waiter},
    ledger::Ledger,
    limits::{
        FEED_PROPOSALS_MAX, JOURNAL_CLOCK_INTERVAL, JOURNAL_LOOK_INTERVAL, WATCHED_LIFE,
        WATCHED_SWEEP_INTERVAL,
    },
    mail::{JournalMail, RaftMail},
    ports::{PlacementClient, Transport},
    request::{Admitted, Proposal, RequestContext, Responder},
    router::Router,
    shared::{Shared, parts},
    txn::Txns,
    view::Views,
};

parts! {
    clock: dyn Clock,
    config: Config,
    error_handler: ErrorHandler,
    directory: RegionDirectory,
    health: OwnHealth,
    journals: Journals,
    kv: dyn KvEngine,
    ledger: Ledger,
    placement: dyn PlacementClient,
    router: Router,
    txns: Txns,
    version: ActiveVersion,
    views: Views,
}

pub(crate) struct JournalWorker {
    parts: Parts,
    next_look: Option<Instant>,
    /// The time of the next question for a timestamp; `None` while one is open.
    next_question: Option<Instant>,
    next_sweep: Instant,
    leadership: Leadership,
    backlogs: Backlogs,
    trimmer: Trimmer,
}

impl Worker for JournalWorker {
    type Mail = JournalMail;

    fn round(&mut self, now: Now, mail: &mut Vec<JournalMail>) {
        let now = now.monotonic;
        let mut calls = Vec::new();
        for mail in mail.drain(..) {
            match mail {
                JournalMail::Look => (self.next_look, self.trimmer) = (Some(now), Trimmer::default()),
                JournalMail::Opened => _ = self.next_look.get_or_insert(now + JOURNAL_LOOK_INTERVAL),
                JournalMail::Timestamp(answer) => {
                    self.parts.health.on_timestamp_question(now, answer);
                    self.next_question = Some(now + JOURNAL_CLOCK_INTERVAL);
                }
                JournalMail::Call(request) => calls.push(self.leadership.admit(*request)),
                JournalMail::Confirmation(from, answer) => {
                    self.leadership.confirmations.on_answer(now, from, answer)
                }
            }
        }
        if self.has_feeds() && self.next_question.take_if(|at| *at <= now).is_some() {
            let mailbox = Arc::clone(&self.parts.router.journal);
            self.parts
                .placement
                .ask_timestamp(Responder::new(move |it| mailbox.send(JournalMail::Timestamp(it.ok()))));
        }
        if self.next_sweep <= now {
            self.next_sweep = now + WATCHED_SWEEP_INTERVAL;
            let life = if self.has_feeds() { WATCHED_LIFE } else { Duration::ZERO };
            let due = self.parts.journals.watched.lock().sweep(self.next_sweep, life);
            due.into_iter().for_each(Waiter::wake);
        }
        let due = self.leadership.take_due(now).into_iter().chain(calls);
        for call in due.filter(|call| !call.request.responder.has_left()) {
            calls::answer(call, &mut self.leadership, &mut self.backlogs, &self.parts);
            self.parts.router.journal.note_step();
        }
        self.leadership.confirmations.ask(now);
        self.backlogs.expire(now);
        if self.next_look.is_some_and(|at| at <= now) {
            let (feeds, life) = self.parts.journals.settings.lock().clone();
            let is_needed = self.spread(now, &feeds) || self.has_feeds();
            let pause = self
                .trimmer
                .look(now, &feeds, life, &self.parts)
                .or_else(|| is_needed.then_some(JOURNAL_LOOK_INTERVAL));
            self.next_look = pause.map(|pause| self.parts.clock.monotonic() + pause);
        }
    }

    fn deadline(&self) -> Option<Instant> {
        let waiter = self.parts.journals.watched.lock().has_waiters().then_some(self.next_sweep);
        let question = self.next_question.filter(|_| self.has_feeds());
        [self.next_look, question, waiter, self.backlogs.deadline(), self.leadership.deadline()]
            .into_iter()
            .flatten()
            .min()
    }
}

impl JournalWorker {
    pub(crate) fn new(shared: &Shared, transport: Arc<dyn Transport>) -> JournalWorker {
        JournalWorker {
            parts: Parts::of(shared),
            next_look: None,
            next_question: Some(Instant::ZERO),
            next_sweep: Instant::ZERO,
            leadership: Leadership::new(shared, transport),
            backlogs: Backlogs::default(),
            trimmer: Trimmer::default(),
        }
    }

    fn has_feeds(&self) -> bool {
        !self.parts.journals.settings.lock().0.list.is_empty()
    }

    /// Proposes the list to the regions whose own feeds it changes. Returns whether a replica here has other feeds than it should.
    fn spread(&self, now: Instant, feeds: &Feeds) -> bool {
        let (parts, none) = (&self.parts, Feeds::default());
        let (mut proposals, mut is_any_outdated) = (Vec::new(), false);
        for region in parts.directory.overlapping(&KeyRange::ALL) {
            let Some(view) = parts.views.find(region.id) else { continue };
            let journal = view.read(|state| state.journal.clone());
            let own = journal.as_ref().map_or(&none, |journal| &journal.feeds);
            if own.revision == feeds.revision
                || own.overlapping(&region.range).eq(feeds.overlapping(&region.range))
            {
                continue;
            }
            is_any_outdated = true;
            if own.revision < feeds.revision && view.is_leader() && proposals.len() < FEED_PROPOSALS_MAX {
                let proposal = Proposal {
                    context: RequestContext {
                        region_id: region.id,
                        is_light: true,
                        ..RequestContext::default()
                    },
                    request: Command::Feeds(feeds.clone()).into(),
                    // The next look repeats what has failed.
                    responder: Responder::new(drop),
                };
                proposals.extend(proposal.admit(now, &parts.ledger));
            }
        }
        if !proposals.is_empty() {
            let region_of = |it: &Admitted| it.proposal.context.region_id;
            for (at, group) in Router::by_worker(parts.router.raft.len(), proposals, region_of) {
                parts.router.raft[at].send(RaftMail::Propose(group));
            }
        }
        is_any_outdated
    }
}
