//! The apply worker: one write batch for all regions of a round.
//!
//! A second log and a second fsync in the KV engine would double the cost of a write. So the batch is written without either,
//! and a start repeats what a crash has lost from the Raft log. That is safe because each region's applied position is in the
//! same batch as its data. Views are updated before clients are answered, so a client reads its own write.

mod applier;
pub(crate) mod catch_up;
mod effects;
mod expiry;
mod fence;
mod journal;
pub(crate) mod load;
mod lock_waits;
mod operations;
mod sessions;
mod size;
mod timetable;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use actor::{Clock, Now, Worker, give_back};
use engine::{KvEngine, StoreIdent};
use kv::{RegionTime, rows::RegionRows};
use types::{Digest, DigestCommand, Instant, RegionId, WallTime, prefetch};
use xxhash_rust::xxh3::Xxh3;

pub(crate) use self::{
    applier::{Applier, ApplyError},
    catch_up::catch_up,
};
use self::{effects::Effects, lock_waits::Waits};
use crate::{
    background::Background,
    directory::RegionDirectory,
    disk::version::ActiveVersion,
    error::Error,
    error_handler::{Cause, ErrorHandler},
    health::state::own::OwnHealth,
    isolate::Isolator,
    journal::{Journals, Waiter},
    ledger::Ledger,
    limits::{CACHED_REGIONS_MAX, ENGINE_SNAPSHOT_OVERDUE, TOKEN_LOOK_INTERVAL},
    load::Loads,
    mail::{
        AppliedNotice, ApplyMail, CollectorMail, CommittedEntries, Hashing, JournalMail, OperationMail,
        RaftMail,
    },
    ports::PlacementClient,
    region_map::RegionMap,
    router::Router,
    shared::{Shared, parts},
    size::SplitLimit,
    stages::Stages,
    txn::Txns,
    view::Views,
};

parts! {
    background: Background,
    clock: dyn Clock,
    split_limit: SplitLimit,
    error_handler: ErrorHandler,
    directory: RegionDirectory,
    health: OwnHealth,
    journals: Journals,
    kv: dyn KvEngine,
    ledger: Ledger,
    loads: Loads,
    placement: dyn PlacementClient,
    router: Router,
    stages: Stages,
    txns: Txns,
    version: ActiveVersion,
    views: Views,
}

/// The actor that applies the entries of every n-th region.
pub(crate) struct ApplyWorker {
    /// Its place among the apply workers.
    at: usize,
    pub(crate) parts: Parts,
    pub(crate) ident: StoreIdent,
    isolator: Isolator,
    postponed_counts: size::PostponedCounts,
    searches: expiry::Searches,
    pub(crate) regions: RegionMap<Applier>,
    /// The writes of the round, which its later commands see.
    pub(crate) round: kv::Round,
    pub(crate) effects: Effects,
    token_waits: TokenWaits,
    lock_waits: Waits,
    /// The time at which the round began.
    now: Instant,
}

impl Worker for ApplyWorker {
    type Mail = ApplyMail;

    fn round(&mut self, now: Now, mail: &mut Vec<ApplyMail>) {
        self.now = now.monotonic;
        self.drop_idle_sessions(now.monotonic);
        self.prefetch(mail);
        // 1. Every region's entries go into one batch.
        for mail in mail.drain(..) {
            self.on_mail(mail);
            if self.effects.is_full(&self.round) {
                self.commit();
            }
        }
        self.commit();
        // 7. Requests that have waited for too long.
        self.end_token_waits();
        self.lock_waits.expire(self.now, &self.parts);
        self.retry_postponed_counts();
        self.begin_due_searches();
        self.follow_timetables();
        if std::mem::take(&mut self.effects.has_new_journal) {
            self.parts.router.journal.send(JournalMail::Opened);
        }
    }

    fn deadline(&self) -> Option<Instant> {
        [
            self.effects.sessions.deadline(),
            self.token_waits.deadline(),
            self.lock_waits.deadline(),
            self.postponed_counts.deadline(),
            Some(self.searches.next_look),
            self.searches.next_timetable_look,
        ]
        .into_iter()
        .flatten()
        .min()
    }
}

impl ApplyWorker {
    pub(crate) fn new(at: usize, shared: &Shared) -> ApplyWorker {
        ApplyWorker {
            at,
            parts: Parts::of(shared),
            ident: shared.ident,
            isolator: Isolator::new(shared),
            postponed_counts: size::PostponedCounts::default(),
            searches: expiry::Searches::default(),
            regions: RegionMap::new(),
            round: kv::Round::new(),
            effects: Effects::default(),
            token_waits: TokenWaits::default(),
            lock_waits: Waits::default(),
            now: Instant::ZERO,
        }
    }

    fn prefetch(&self, mail: &[ApplyMail]) {
        if self.regions.len() > CACHED_REGIONS_MAX {
            let commits =
                mail.iter().filter_map(|mail| if let ApplyMail::Commit(it) = mail { Some(it) } else { None });
            prefetch::all(commits.clone().filter_map(|it| self.regions.get(&it.region_id)));
            prefetch::all(commits);
        }
    }

    pub(crate) fn on_mail(&mut self, mail: ApplyMail) {
        match mail {
            ApplyMail::Open(region_id) => self.open(region_id),
            ApplyMail::Commit(committed) => self.apply(committed),
            ApplyMail::Effect(effect) => {
                self.commit();
                self.take_effect(*effect);
            }
            ApplyMail::Close { region_id, closed_by } => self.close(region_id, closed_by),
            ApplyMail::Removed(removed) => self.pass_to_trash(removed),
            ApplyMail::Measured { region_id, measured } => self.on_measured(region_id, measured),
            ApplyMail::Searched { region_id, result } => self.on_searched(region_id, result),
            ApplyMail::Trim(trims) => self.trim(trims),
            ApplyMail::Queue(request) => {
                let (key, admitted) = *request;
                let region_id = admitted.proposal.context.region_id;
                self.lock_waits.add(self.now, key, admitted, &self.parts);
                self.lock_waits.wake(self.now, region_id, &self.parts);
            }
            ApplyMail::Deadlock(place, chain) => self.lock_waits.on_deadlock(&place, chain, &self.parts),
            ApplyMail::Await { region_id, index, read } => match self.regions.get_mut(&region_id) {
                Some(applier) => {
                    if read.proof.wait_max().is_some() {
                        self.token_waits.note(region_id, self.now);
                    }
                    applier.wait(index, *read, &mut self.effects);
                }
                None => read.request.responder.reply(Err(Error::NotInitialized(region_id))),
            },
        }
    }

    fn apply(&mut self, mut committed: CommittedEntries) {
        let region_id = committed.region_id;
        if load::needs_own_round(committed.entries.first()) {
            self.commit();
        }
        loop {
            let Some(applier) = self.regions.get_mut(&region_id) else {
                let error = ApplyError::Corrupt("the region has no data".to_owned());
                return self.fail(region_id, "apply entries", &error);
            };
            if applier.is_halted {
                let error =
                    Error::Undetermined("this replica of the region is corrupt, or its disk has failed");
                return committed.proposals.into_iter().for_each(|proposal| proposal.answer(&error));
            }
            match applier.apply(committed, &*self.parts.kv, &mut self.round, &mut self.effects) {
                Ok(None) => return,
                Ok(Some((digest, rest))) => {
                    self.commit();
                    if let Some((applier, command)) = self.regions.get(&region_id).zip(digest) {
                        applier.begin_digest(command, &self.parts);
                    }
                    committed = rest;
                }
                Err(error) => {
                    // Also if the store ends: the round may go on until then, with further entries of this region.
                    applier.is_halted = true;
                    if !(error.is_corruption() && self.isolator.isolate(region_id, "apply entries", &error)) {
                        self.fail(region_id, "apply entries", &error);
                    }
                    return;
                }
            }
        }
    }

    /// Loads a region whose rows the KV engine holds.
    pub(crate) fn open(&mut self, region_id: RegionId) {
        let Some(view) = self.parts.views.find(region_id) else { return };
        let loaded = Applier::load(region_id, &*self.parts.kv, view);
        match loaded {
            Ok(applier) => {
                self.effects.has_new_journal |= applier.journal.is_some();
                applier.report_journal(&*self.parts.kv, &self.parts.journals);
                self.regions.insert(region_id, applier);
            }
            Err(error) => self.fail(region_id, "load the rows", &error),
        }
    }

    /// Takes the error of an applier. Not even a poisoned engine is passed over: the next entry would follow a gap.
    fn fail(&self, region_id: RegionId, doing: &str, error: &ApplyError) {
        match error {
            ApplyError::Engine(error) | ApplyError::Kv(kv::Error::Engine(error)) => {
                self.parts.error_handler.fail_peer(region_id, doing, error);
            }
            ApplyError::Corrupt(_) | ApplyError::Kv(_) => {
                self.parts.error_handler.report(region_id, Cause::Peer { doing, error });
            }
        }
    }

    /// Ends a round: one write, then everything that depends on it.
    pub(crate) fn commit(&mut self) {
        let waiters = self.report_journal_rows();
        // 2. The position of each region goes into the same batch as its data.
        for region_id in &self.effects.dirty {
            if let Some(applier) = self.regions.get(region_id) {
                applier.write_state(&mut self.round);
            }
        }
        // 3. One write for all regions.
        if !self.round.batch().is_empty() {
            let began = self.parts.clock.monotonic();
            let result = self.parts.kv.write(self.round.batch());
            if self.parts.error_handler.or_fatal("write the data", result).is_none() {
                return;
            }
            self.effects.count(self.parts.clock.monotonic().since(began));
            self.round.clear();
            self.effects.slowed_bytes_max = self.parts.kv.batch_bytes_max();
            self.parts.router.apply[self.at].note_step();
        }
        // 4. Views and directory before answers: a client that has its answer reads its write.
        let mut notices: Vec<Vec<AppliedNotice>> =
            self.parts.router.raft.iter().map(|_| Vec::new()).collect();
        for rest in
            self.effects.unfinished.drain(..).filter_map(|rest| rest.admit(self.now, &self.parts.ledger))
        {
            self.parts.router.send_raft(rest.proposal.context.region_id, RaftMail::Propose(vec![rest]));
        }
        for (region_id, start_ts, attempt) in self.effects.attempts.drain(..) {
            self.lock_waits.on_attempt(self.now, region_id, start_ts, attempt, &self.parts);
        }
        for region_id in std::mem::take(&mut self.effects.dirty) {
            self.lock_waits.wake(self.now, region_id, &self.parts);
            let Some(applier) = self.regions.get_mut(&region_id) else { continue };
            let region = applier.publish(&self.parts.directory);
            self.postponed_counts.count_or_postpone(self.now, applier, &self.parts);
            applier.request_survey(&self.parts);
            let last_command = applier.last_command();
            let notice = AppliedNotice { region_id, position: applier.position(), region, last_command };
            notices[self.parts.router.raft_at(region_id)].push(notice);
            self.effects.reads.extend(applier.take_ready_reads().map(|read| (region_id, read)));
        }
        // 5. Answers.
        self.effects.claims.clear();
        waiters.into_iter().for_each(Waiter::wake);
        let applied = self.parts.clock.monotonic();
        for (times, count) in std::mem::take(&mut self.effects.timed) {
            self.parts.stages.record(times, applied, count);
            self.parts.background.note_wait(applied, times.own_wait(applied));
        }
        self.effects.load.hand_in(&self.parts.loads);
        self.effects.contention.hand_in(&self.parts.txns);
        self.effects.answer_bytes = 0;
        let answer_count = self.effects.answers.len();
        for (responder, result, token) in self.effects.answers.drain(..) {
            responder.reply_with(result, Some(token));
        }
        give_back(&mut self.effects.answers, answer_count);
        // 6. Raft workers and read workers.
        for (mailbox, notices) in self.parts.router.raft.iter().zip(notices) {
            if !notices.is_empty() {
                mailbox.send_or_run(notices.len(), RaftMail::Applied(notices));
            }
        }
        for (region_id, position, command) in self.effects.reached.drain(..) {
            let command = Box::new(command);
            self.parts.router.send_operation(region_id, OperationMail::Reached { position, command });
        }
        let mut reads: BTreeMap<RegionId, Vec<_>> = BTreeMap::new();
        for (region_id, read) in self.effects.reads.drain(..) {
            reads.entry(region_id).or_default().push(read);
        }
        for (region_id, reads) in reads {
            self.parts.router.send_confirmed(region_id, reads);
        }
    }
}

impl Applier {
    /// Hands the collector the survey of status records, if it is due. The engine has all that is applied.
    fn request_survey(&mut self, parts: &Parts) {
        if let Some(survey) = self.known.as_mut().and_then(|known| known.begin_survey(&self.region.range)) {
            parts.router.collector.send(CollectorMail::Survey(Arc::clone(&self.region), survey));
        }
    }

    /// Hands the region's rows to the scrubber. The engine has all that is applied, which ends with the command.
    pub(crate) fn begin_digest(&self, command: DigestCommand, parts: &Parts) {
        let DigestCommand { began, is_urgent, skips_files } = command;
        assert!(!self.is_halted && !self.is_paused(), "a digest covers every entry up to its command");
        let (region_id, peer_id) = (self.region.id, self.view.read(|view| view.peer.id));
        let (index, own_since) = (self.state.position.index, self.state.own_since);
        // A snapshot leaves out no row that is live at this time, so all peers have the same ones.
        let time = RegionTime { clock: self.state.region_clock, present: WallTime(0) };
        let rows = RegionRows::new(region_id, &self.region.range);
        parts.router.scrubber.send(Box::new(Hashing {
            digest: Digest {
                region_id,
                peer_id,
                began,
                index,
                hash: 0,
                own_since,
                copied_from: Some(self.state.copied_from).filter(|id| id.0 != 0),
            },
            is_urgent,
            snapshot: Some(parts.kv.bulk_snapshot()),
            overdue_at: parts.clock.monotonic() + ENGINE_SNAPSHOT_OVERDUE,
            files: parts.kv.file_reader().filter(|_| !skips_files),
            due_at: Instant::ZERO,
            unread: rows.ranges().cloned().collect(),
            walk: RegionRows::compared(region_id, &self.region.range).walk_live(time),
            hasher: Xxh3::new(),
        }));
    }
}

/// The regions in which reads wait for an index that may never come. A client's token may be of another cluster, or
/// of the future. A leader confirms a barrier also for a follower that gets no entries.
#[derive(Default)]
struct TokenWaits {
    regions: BTreeSet<RegionId>,
    /// The time of the next look at them.
    look_at: Instant,
}

impl TokenWaits {
    fn note(&mut self, region_id: RegionId, now: Instant) {
        if self.regions.is_empty() {
            self.look_at = now + TOKEN_LOOK_INTERVAL;
        }
        self.regions.insert(region_id);
    }

    fn deadline(&self) -> Option<Instant> {
        (!self.regions.is_empty()).then_some(self.look_at)
    }
}

impl ApplyWorker {
    /// Refuses the reads that have waited for too long.
    fn end_token_waits(&mut self) {
        if self.token_waits.deadline().is_none_or(|deadline| self.now < deadline) {
            return;
        }
        for region_id in std::mem::take(&mut self.token_waits.regions) {
            let Some(applier) = self.regions.get_mut(&region_id) else { continue };
            for read in applier.take_late_reads(self.now) {
                read.request.responder.reply(Err(Error::DataNotReady(region_id)));
            }
            if applier.has_token_reads() {
                self.token_waits.note(region_id, self.now);
            }
        }
    }
}
