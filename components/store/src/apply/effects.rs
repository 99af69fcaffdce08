//! The work that follows the write of an apply round's batch.
//!
//! The result of a command is known before its batch is written, but a client that got it then could miss its own write. So
//! answers, waiting reads and notices gather here, and leave after the write.

use std::{
    collections::{BTreeSet, VecDeque},
    sync::Arc,
    time::Duration,
};

use types::{
    Command, Index, LogPosition, Outcome, Region, RegionId, Request, Token,
    feed::Position,
    txn::{KeyError, Timestamp, TxnCommand, TxnOutcome},
};

use super::{lock_waits::Attempt, sessions::SessionWatch};
use crate::{
    error::{Error, Result},
    limits::APPLY_BATCH_BYTES_MAX,
    load::Tally,
    mail::ReachedCommand,
    request::{Proposal, RequestContext, Responder, read::ConfirmedRead},
    stages::StageTimes,
    txn::{Contention, max_ts::Claim},
};

#[derive(Default)]
pub(crate) struct Effects {
    /// Regions that have applied something.
    pub(crate) dirty: BTreeSet<RegionId>,
    /// Each with the state of the region behind its entry.
    pub(crate) answers: Vec<(Responder<Outcome>, Result<Outcome>, Token)>,
    /// The bytes of stored keys and values in them.
    pub(super) answer_bytes: usize,
    /// The size of a batch while the engine slows writes.
    pub(super) slowed_bytes_max: Option<usize>,
    pub(super) unfinished: Vec<Proposal>,
    /// The requests for pessimistic locks, by their transactions.
    pub(super) attempts: Vec<(RegionId, Timestamp, Attempt)>,
    /// They end when the batch is written.
    pub(super) claims: Vec<Claim>,
    /// The last journal row of each entry with changes.
    pub(super) journal_rows: Vec<(Arc<Region>, Position)>,
    /// The bytes of all journal rows and their heads.
    pub(super) journal_bytes: usize,
    pub(super) has_new_journal: bool,
    pub(crate) reads: Vec<(RegionId, ConfirmedRead)>,
    /// Region commands that were reached.
    pub(crate) reached: Vec<(RegionId, LogPosition, ReachedCommand)>,
    pub(super) sessions: SessionWatch,
    /// The last loads that took effect, the newest first.
    pub(super) loads: VecDeque<(RegionId, Index)>,
    /// The entries of clients that this store has proposed, each with the number of its writes.
    pub(super) timed: Vec<(StageTimes, usize)>,
    pub(super) load: Tally,
    pub(super) contention: Contention,
    pub(super) entry_count: u64,
    pub(super) request_count: u64,
}

impl Effects {
    /// Returns whether the round must end before another entry.
    pub(super) fn is_full(&self, round: &kv::Round) -> bool {
        round.batch().size_bytes() + self.answer_bytes >= APPLY_BATCH_BYTES_MAX
            || self.slowed_bytes_max.is_some_and(|bytes| round.batch().size_bytes() >= bytes)
    }

    /// Counts a request that this store has proposed, and keeps its answer, or the request itself if it has to wait.
    pub(super) fn answer(
        &mut self,
        region_id: RegionId,
        Request { command, owner, .. }: Request,
        result: Result<Outcome>,
        responder: Responder<Outcome>,
        token: Token,
    ) {
        if result.is_ok() {
            self.load.sample(region_id, || command.first_key());
            self.load.count_write(region_id, &command);
        }
        let responder = match (command, &result) {
            (Command::Txn(command), Ok(Outcome::Txn(outcome))) => {
                self.follow(region_id, owner, *command, outcome, responder)
            }
            _ => Some(responder),
        };
        let Some(responder) = responder else { return };
        // The thousands of requests in one entry may each show megabytes.
        let shown_bytes = result.as_ref().map_or(0, Outcome::shown_bytes);
        if shown_bytes > 0 && self.answer_bytes >= APPLY_BATCH_BYTES_MAX {
            return self.answers.push((
                responder,
                Err(Error::busy("too many answers are in memory on this store")),
                token,
            ));
        }
        self.answer_bytes += shown_bytes;
        self.answers.push((responder, result, token));
    }

    /// Takes the outcome of a transaction's step. Returns the responder if that outcome is the answer.
    fn follow(
        &mut self,
        region_id: RegionId,
        owner: u64,
        command: TxnCommand,
        outcome: &TxnOutcome,
        responder: Responder<Outcome>,
    ) -> Option<Responder<Outcome>> {
        self.contention.count(&command, outcome);
        if let TxnOutcome::Unfinished(rest) = outcome {
            self.unfinished.push(rest_of(region_id, owner, &command, rest.clone(), responder));
            return None;
        }
        let TxnCommand::LockKeys(request) = &command else { return Some(responder) };
        let start_ts = request.start_ts;
        let (attempt, responder) = match outcome.first_error() {
            Some(KeyError::Locked(lock)) if !request.wait.is_zero() => (
                Attempt::Waits(lock.key.clone(), Box::new(again(region_id, owner, command, responder))),
                None,
            ),
            Some(KeyError::Conflict(conflict)) => {
                (Attempt::Conflicts(conflict.key.clone(), request.for_update_ts), Some(responder))
            }
            Some(_) | None => (Attempt::Ended, Some(responder)),
        };
        self.attempts.push((region_id, start_ts, attempt));
        responder
    }

    pub(crate) fn count(&mut self, took: Duration) {
        use telemetry::names;
        metrics::histogram!(names::APPLY_SECONDS).record(took);
        metrics::counter!(names::APPLY_BATCHES).increment(1);
        metrics::counter!(names::APPLY_REGIONS).increment(self.dirty.len() as u64);
        metrics::counter!(names::APPLY_ENTRIES).increment(std::mem::take(&mut self.entry_count));
        metrics::counter!(names::APPLY_REQUESTS).increment(std::mem::take(&mut self.request_count));
    }
}

/// Returns the proposal of the rest of a command that is too large for one entry. The leader proposes it before it answers.
fn rest_of(
    region_id: RegionId,
    owner: u64,
    command: &TxnCommand,
    rest: TxnCommand,
    responder: Responder<Outcome>,
) -> Proposal {
    let responder = if let (TxnCommand::Prewrite(_), TxnCommand::Commit(commit)) = (command, &rest) {
        // Its locks are committed. Readers take their values, and a lock resolver ends those that the rest leaves.
        let outcome = TxnOutcome::Prewritten { min_commit_ts: Timestamp::ZERO, commit_ts: commit.commit_ts };
        Responder::new(move |_| responder.reply(Ok(outcome.into())))
    } else if command.locking_ts().is_some() {
        // A transaction that lacks a lock is not committed.
        responder
    } else {
        // The primary may be committed by now.
        let unknown = |_| Error::Undetermined("a large commit was interrupted");
        Responder::new(move |result: Result<Outcome>| responder.reply(result.map_err(unknown)))
    };
    again(region_id, owner, rest, responder)
}

/// Returns a further proposal for a request that the store has accepted, which an overload therefore spares.
fn again(region_id: RegionId, owner: u64, command: TxnCommand, responder: Responder<Outcome>) -> Proposal {
    let context = RequestContext { region_id, is_light: true, ..RequestContext::default() };
    Proposal { context, request: Request { owner, ..command.into() }, responder }
}
