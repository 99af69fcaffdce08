//! The state machine of one region: applies the entries of its log, in order, to the round's batch.
//!
//! Replicas compare no results, so each must reach the same state by itself. The effect of an entry therefore depends only on
//! the entry and on the rows: the time and the cluster version come from the log. A refusal that every replica makes is an
//! answer to the client. Any other error stops the applier, because the next entry would follow a gap.

use std::{collections::BTreeMap, num::NonZeroU64, sync::Arc};

use engine::KvEngine;
use kv::{
    RegionTime,
    command::{Scope, fence},
    keys,
    session::ForgottenReset,
    txn::Known,
};
use types::{
    Command, Digest, DigestCommand, Entry, EntryKind, Index, Instant, LogPosition, Outcome, Region, RegionId,
    RegionSize, Request, Token, WallTime,
};

use super::{
    effects::Effects,
    journal::Journal,
    load,
    operations::{AppliedOperations, successors},
    sessions::OpenSessions,
    size::Sizing,
    timetable::Upcoming,
};
use crate::{
    directory::RegionDirectory,
    disk::codec::{self, ApplyState, RegionRow, digest_of},
    error::{Error, Result, from_kv},
    error_handler,
    mail::{CommittedEntries, InFlight, ReachedCommand},
    request::read::ConfirmedRead,
    size::{Expiring, SizeEstimate},
    view::RegionView,
};

/// A region's state machine on this store. Most regions sleep, so parts that few of them need are in boxes.
pub(crate) struct Applier {
    pub(crate) region: Arc<Region>,
    pub(crate) operations: AppliedOperations,
    pub(crate) state: ApplyState,
    /// `None` until the region is counted for the first time.
    pub(crate) sizing: Option<Box<Sizing>>,
    /// `None` until a client's session is needed.
    pub(super) sessions: Option<Box<OpenSessions>>,
    /// `None` until a transaction writes.
    pub(super) known: Option<Box<Known>>,
    pub(super) journal: Option<Box<Journal>>,
    /// Only on the leader of a region in a feed, while values expire there.
    pub(super) upcoming: Option<Box<Upcoming>>,
    /// The region's fence, while that closes a range.
    pub(super) closing_fence: Option<Arc<fence::Fence>>,
    pub(crate) view: Arc<RegionView>,
    /// True if the descriptor has changed since it was published.
    pub(crate) is_region_changed: bool,
    /// True once an entry has failed. No later one is applied.
    pub(super) is_halted: bool,
    waiting: Option<Box<Waiting>>,
}

/// Entries and reads that wait at an applier.
#[derive(Default)]
struct Waiting {
    /// The entries behind a region command that was reached and has not taken effect yet.
    paused: Option<Vec<CommittedEntries>>,
    /// Reads that wait until an index is applied, by that index.
    reads: BTreeMap<Index, Vec<ConfirmedRead>>,
}

/// A failure after which an applier cannot go on.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ApplyError {
    /// Stored or logged data is corrupt.
    #[error("{0}")]
    Corrupt(String),
    /// The state machine failed for a reason that is no answer to a client.
    #[error(transparent)]
    Kv(#[from] kv::Error),
    /// The disk failed.
    #[error(transparent)]
    Engine(#[from] engine::Error),
}

impl ApplyError {
    pub(super) fn is_corruption(&self) -> bool {
        match self {
            ApplyError::Corrupt(_) => true,
            ApplyError::Kv(error) => error_handler::is_kv_corruption(error),
            ApplyError::Engine(error) => error_handler::is_corruption(error),
        }
    }
}

impl Applier {
    /// Reads a region's rows.
    pub(crate) fn load(
        region_id: RegionId,
        engine: &dyn KvEngine,
        view: Arc<RegionView>,
    ) -> std::result::Result<Applier, ApplyError> {
        let missing = |row: &str| ApplyError::Corrupt(format!("the {row} row is missing"));
        let row = RegionRow::read(region_id, |key| engine.get(key))?;
        let row = row.ok_or_else(|| missing("region"))?;
        let state = ApplyState::read(region_id, |key| engine.get(key))?;
        let state = state.ok_or_else(|| missing("apply state"))?;
        view.update(|view| view.set_region_clock(state.region_clock));
        // Peer, view and directory share one copy of the descriptor.
        let known = view.region().filter(|known| **known == row.region);
        let mut applier = Applier {
            operations: AppliedOperations::load(&row, engine)?,
            region: known.unwrap_or_else(|| Arc::new(row.region)),
            sizing: None,
            sessions: None,
            known: None,
            state,
            view,
            is_region_changed: true,
            is_halted: false,
            waiting: None,
            journal: None,
            upcoming: None,
            closing_fence: None,
        };
        applier.load_fence(|key| engine.get(key))?;
        applier.load_journal(|key| engine.get(key))?;
        Ok(applier)
    }

    pub(crate) fn region_id(&self) -> RegionId {
        self.region.id
    }

    pub(crate) fn position(&self) -> LogPosition {
        self.state.position
    }

    /// Applies committed entries. It stops when the round is full, before a load, and behind the command of a digest. Then it returns that
    /// command and the other entries.
    ///
    /// Commands that nobody waits for form a run, which writes the rows of its sessions once. An entry that fails leaves
    /// nothing of its run in the round.
    pub(crate) fn apply(
        &mut self,
        committed: CommittedEntries,
        engine: &dyn KvEngine,
        round: &mut kv::Round,
        effects: &mut Effects,
    ) -> std::result::Result<Option<(Option<DigestCommand>, CommittedEntries)>, ApplyError> {
        if let Some(paused) = self.waiting.as_mut().and_then(|waiting| waiting.paused.as_mut()) {
            paused.push(committed);
            return Ok(None);
        }
        let region_id = self.region_id();
        effects.dirty.insert(region_id);
        let mut proposals = committed.proposals.into_iter().peekable();
        let mut entries = committed.entries.into_iter();
        let (mut state, mut written) = (self.state, round.batch().len());
        while let Some(entry) = entries.next() {
            effects.entry_count += 1;
            let proposal = proposals.next_if(|proposal| proposal.index == entry.index);
            let (position, digest) = (entry.position(), digest_of(&entry));
            let is_silent = entry.kind == EntryKind::Command && proposal.is_none() && self.journal.is_none();
            let reached = self.apply_entry(entry, proposal, engine, round, effects).inspect_err(|_| {
                self.state = state;
                round.truncate(written);
            })?;
            let next = entries.as_slice().first();
            let goes_on = reached.is_none()
                && digest.is_none()
                && !effects.is_full(round)
                && !load::needs_own_round(next);
            let next_kind = next.map(|next| next.kind);
            if !(goes_on && is_silent && self.journal.is_none() && next_kind == Some(EntryKind::Command)) {
                self.sessions.iter_mut().for_each(|sessions| sessions.write(round));
                (state, written) = (self.state, round.batch().len());
            }
            if goes_on {
                continue;
            }
            let rest =
                CommittedEntries { region_id, entries: entries.collect(), proposals: proposals.collect() };
            if let Some(command) = digest.filter(|_| self.state.own_since == WallTime(0)) {
                self.state.own_since = command.began;
            }
            let Some(command) = reached else { return Ok(Some((digest, rest))) };
            effects.reached.push((region_id, position, command));
            self.waiting.get_or_insert_default().paused = Some(vec![rest]);
            break;
        }
        Ok(None)
    }

    /// Applies an entry, unless it has a region command that needs a record first.
    fn apply_entry(
        &mut self,
        entry: Entry,
        proposal: Option<InFlight>,
        engine: &dyn KvEngine,
        round: &mut kv::Round,
        effects: &mut Effects,
    ) -> std::result::Result<Option<ReachedCommand>, ApplyError> {
        let expected = self.state.position.index.next();
        assert_eq!(entry.index, expected, "region {} applies its log without gaps", self.region.id);
        let linked = self.state.position.chain.link(entry.index, entry.term, entry.kind, &entry.payload);
        if linked != entry.chain {
            return Err(ApplyError::Corrupt(format!("the chain breaks at index {}", entry.index)));
        }
        if let Some(command) = self.reach(&entry, engine, round)? {
            return Ok(Some(command));
        }
        self.state.position = entry.position();
        match entry.kind {
            EntryKind::Empty | EntryKind::Region | EntryKind::Configuration => {}
            EntryKind::Command if self.operations.refuses_writes() => self.refuse(proposal, effects),
            EntryKind::Command => self.apply_command(entry, proposal, engine, round, effects)?,
        }
        Ok(None)
    }

    /// Answers the writes behind the entry that has frozen the region: they have no effect on any peer.
    fn refuse(&self, proposal: Option<InFlight>, effects: &mut Effects) {
        let responders = proposal.into_iter().flat_map(|proposal| proposal.responders);
        let error = Error::EpochNotMatch { current: vec![(*self.region).clone()] };
        let token = Token::new(&self.region, self.state.position);
        effects.answers.extend(responders.map(|responder| (responder, Err(error.clone()), token)));
    }

    fn apply_command(
        &mut self,
        entry: Entry,
        proposal: Option<InFlight>,
        engine: &dyn KvEngine,
        round: &mut kv::Round,
        effects: &mut Effects,
    ) -> std::result::Result<(), ApplyError> {
        let term = entry.term;
        let command = codec::decode_command(entry.payload)
            .map_err(|error| ApplyError::Corrupt(format!("entry {}: {error}", entry.index)))?;
        let rules = kv::EntryRules::of(command.version);
        if self.state.region_clock == WallTime(0) {
            self.on_first_command(rules);
        }
        let time = RegionTime::new(self.state.region_clock, command.wall);
        self.state.region_clock = time.clock;
        if let Some((wrong_id, new_id)) = command.forgotten_reset.filter(|_| rules.has_checked_client_ids) {
            OpenSessions::of(self.region.id, &mut self.sessions, engine, &mut effects.sessions)?
                .reset_forgotten(ForgottenReset { wrong_id, new_id }, round);
        }
        effects.request_count += command.requests.len() as u64;
        let mut responders = proposal.map_or_else(Vec::new, |mut proposal| {
            assert_eq!(proposal.term, term, "only the leader of the entry's term answers for it");
            if self.region.id != RegionId::PLACEMENT {
                effects.timed.push((proposal.times, proposal.responders.len()));
            }
            proposal.responders.iter_mut().for_each(|it| proposal.times.note_in(it.marks()));
            effects.claims.extend(proposal.claim);
            proposal.responders
        });
        assert!(
            responders.is_empty() || responders.len() == command.requests.len(),
            "one answer for each request"
        );
        let mut responders = responders.drain(..);
        let has_session = command.requests.iter().any(|request| request.session.is_some());
        let token = Token::new(&self.region, self.state.position);
        round.begin_entry(self.known.take());
        let (region, mut capture) = (Arc::clone(&self.region), self.begin_capture(round));
        let request_count = command.requests.len();
        for request in command.requests {
            let fence = self.closing_fence.clone();
            let scope = Scope {
                closed: fence.as_ref().and_then(|fence| fence.closed_to(request.owner)),
                region_id: self.region_id(),
                range: &region.range,
                term,
                time,
                rules,
                min_commit_ts: command.min_commit_ts,
            };
            let result = if capture.as_ref().is_some_and(|it| it.lacks_timestamp(&request.command, &scope)) {
                // Every client repeats its request after this error.
                Err(Error::StaleTerm)
            } else if self.is_overtaken(&request.command, request_count) {
                Err(load::overtaken())
            } else {
                self.apply_request(&request, &scope, engine, round, effects)?
            };
            if let Some(capture) = &mut capture {
                capture.note(&request.command, &scope, engine, round)?;
            }
            if let Some(responder) = responders.next() {
                effects.answer(self.region.id, request, result, responder, token);
            }
        }
        self.known = round.end_entry();
        if has_session {
            let sessions =
                OpenSessions::of(self.region.id, &mut self.sessions, engine, &mut effects.sessions)?;
            sessions.end_entry(command.session_horizon, round);
        }
        Ok(capture.map_or(Ok(()), |capture| self.end_capture(capture, engine, round, effects))?)
    }

    #[inline]
    fn apply_request(
        &mut self,
        request: &Request,
        scope: &Scope<'_>,
        engine: &dyn KvEngine,
        round: &mut kv::Round,
        effects: &mut Effects,
    ) -> std::result::Result<Result<Outcome>, ApplyError> {
        let (before, first_place) = (self.state.size.begin(round.batch()), round.batch().len());
        let result = match (fence::check(request.owner, scope.region_id, engine, round), &request.session) {
            (Err(error), _) => Err(error),
            (Ok(()), None) => fence::apply(request, scope, engine, round),
            (Ok(()), Some(stamp)) => {
                let sessions =
                    OpenSessions::of(self.region.id, &mut self.sessions, engine, &mut effects.sessions)?;
                sessions.apply(stamp, &request.command, scope, engine, round)
            }
        };
        self.state.size.note(&request.command, scope.time.present, before, round.batch());
        if let (Some(upcoming), Ok(_)) = (&mut self.upcoming, &result) {
            let writes = (first_place..round.batch().len()).filter_map(|place| round.batch().op(place));
            upcoming.timetable.note(&request.command, scope.time.present, writes);
        }
        if let (Command::Feeds(feeds), Ok(_)) = (&request.command, &result) {
            self.set_feeds(feeds, engine, round, effects)?;
        }
        if let Command::Load(load) = &request.command
            && round.take_load()
        {
            self.ingest(load, engine, effects)?;
        }
        if matches!(request.command, Command::Fence { .. }) {
            self.load_fence(|key| round.get(engine, key))?;
        }
        self.to_answer(result, engine, round)
    }

    fn on_first_command(&mut self, rules: kv::EntryRules) {
        if self.state.size == SizeEstimate::EMPTY && rules.counts_expiring {
            self.state.size.expiring = Expiring::NEVER;
        }
        if rules.begins_own_rows {
            self.state.own_since = Digest::ALWAYS;
        }
    }

    /// Turns a deterministic refusal into an answer. The applier cannot go on after any other error.
    fn to_answer(
        &self,
        result: kv::Result<Outcome>,
        engine: &dyn KvEngine,
        round: &mut kv::Round,
    ) -> std::result::Result<Result<Outcome>, ApplyError> {
        match result {
            Ok(outcome) => Ok(Ok(outcome)),
            // Its keys were the region's when it was proposed.
            Err(kv::Error::NotInRegion { .. }) => {
                let current = successors(self.read_row(engine, round)?);
                Ok(Err(Error::EpochNotMatch { current }))
            }
            Err(error) if error.is_deterministic() => Ok(Err(from_kv(error, &self.region))),
            Err(error) => Err(error.into()),
        }
    }

    /// Reads the region's row as the round leaves it.
    pub(crate) fn read_row(
        &self,
        engine: &dyn KvEngine,
        round: &mut kv::Round,
    ) -> std::result::Result<RegionRow, ApplyError> {
        let row = RegionRow::read(self.region_id(), |key| round.get(engine, key))?;
        row.ok_or_else(|| ApplyError::Corrupt("the region row is missing".to_owned()))
    }

    pub(crate) fn set_region(&mut self, region: Region) {
        self.known.take_if(|_| region.range != self.region.range);
        self.region = Arc::new(region);
        self.is_region_changed = true;
    }

    /// Goes on behind a region command that has taken effect. Returns the entries that waited for it.
    pub(crate) fn resume(
        &mut self,
        region: Region,
        position: LogPosition,
        change_id: u64,
    ) -> Vec<CommittedEntries> {
        self.set_region(region);
        self.operations.last_command = NonZeroU64::new(change_id);
        self.state.position = position;
        self.take_paused()
    }

    /// Takes the entries that wait for a region command.
    pub(crate) fn take_paused(&mut self) -> Vec<CommittedEntries> {
        let paused = self.waiting.as_mut().and_then(|waiting| waiting.paused.take());
        self.drop_empty();
        paused.unwrap_or_default()
    }

    pub(crate) fn last_command(&self) -> Option<u64> {
        self.operations.last_command.map(NonZeroU64::get)
    }

    /// Takes the size that was counted while a snapshot came.
    pub(crate) fn set_measured(&mut self, size: RegionSize) {
        self.state.size = SizeEstimate::measured(size);
    }

    pub(crate) fn is_paused(&self) -> bool {
        self.waiting.as_ref().is_some_and(|waiting| waiting.paused.is_some())
    }

    pub(crate) fn write_state(&self, round: &mut kv::Round) {
        let key = keys::apply_state_key(self.region_id());
        round.put_encoded(&key, |row| codec::encode_apply_state(&self.state, row));
    }

    /// Publishes the region's progress to other threads. Returns the descriptor if it has changed.
    pub(crate) fn publish(&mut self, directory: &RegionDirectory) -> Option<Arc<Region>> {
        let region = std::mem::take(&mut self.is_region_changed).then(|| Arc::clone(&self.region));
        if let Some(region) = &region {
            directory.set(region);
        }
        self.view.update(|view| {
            view.applied = self.state.position;
            view.set_region_clock(self.state.region_clock);
            if let Some(sessions) = &self.sessions {
                view.set_forgotten_id(sessions.forgotten_id());
            }
            view.size = self.state.size.estimate();
            if let Some(region) = &region {
                view.region = Some(Arc::clone(region));
                self.operations.publish(view);
            }
        });
        region
    }

    /// Lets a read go on at once, or when the region has applied `index`.
    pub(crate) fn wait(&mut self, index: Index, read: ConfirmedRead, effects: &mut Effects) {
        if index <= self.state.position.index && !effects.dirty.contains(&self.region_id()) {
            effects.reads.push((self.region_id(), read));
        } else {
            // It goes on when the next batch of this region is written.
            self.waiting.get_or_insert_default().reads.entry(index).or_default().push(read);
        }
    }

    /// Takes the reads that wait, to be given to the applier behind a snapshot.
    pub(crate) fn take_waiting(&mut self) -> BTreeMap<Index, Vec<ConfirmedRead>> {
        let reads = self.waiting.as_mut().map(|waiting| std::mem::take(&mut waiting.reads));
        self.drop_empty();
        reads.unwrap_or_default()
    }

    pub(crate) fn set_waiting(&mut self, reads: BTreeMap<Index, Vec<ConfirmedRead>>) {
        if !reads.is_empty() {
            self.waiting.get_or_insert_default().reads = reads;
        }
    }

    /// Takes the reads whose index has been applied.
    pub(crate) fn take_ready_reads(&mut self) -> impl Iterator<Item = ConfirmedRead> + use<> {
        let next_index = self.state.position.index.next();
        let ready = self.waiting.as_mut().map(|waiting| {
            let later = waiting.reads.split_off(&next_index);
            std::mem::replace(&mut waiting.reads, later)
        });
        self.drop_empty();
        ready.into_iter().flat_map(BTreeMap::into_values).flatten()
    }

    /// Takes the reads that have waited for too long for the index of a token or a barrier.
    pub(super) fn take_late_reads(&mut self, now: Instant) -> Vec<ConfirmedRead> {
        let Some(waiting) = &mut self.waiting else { return Vec::new() };
        let is_late = |read: &mut ConfirmedRead| {
            read.proof.wait_max().is_some_and(|wait_max| now.since(read.arrived) >= wait_max)
        };
        let late = waiting.reads.values_mut().flat_map(|reads| reads.extract_if(.., is_late)).collect();
        waiting.reads.retain(|_, reads| !reads.is_empty());
        self.drop_empty();
        late
    }

    /// Returns whether a read waits for the index of a token or a barrier.
    pub(super) fn has_token_reads(&self) -> bool {
        let reads = self.waiting.iter().flat_map(|waiting| waiting.reads.values().flatten());
        reads.into_iter().any(|read| read.proof.wait_max().is_some())
    }

    fn drop_empty(&mut self) {
        self.waiting.take_if(|waiting| waiting.paused.is_none() && waiting.reads.is_empty());
    }
}

types::prefetch! { Applier { region, view, sessions, sizing } }
