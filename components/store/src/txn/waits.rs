//! The requests that a leader's apply worker proposes again before it answers them: the rest of a large commit at once, and a
//! request for a pessimistic lock when that lock is gone.
//!
//! The worker looks at the awaited keys after each write of their region, so no release can pass unseen. It wakes one request for
//! each key, the oldest transaction first. That request's entry brings the next look.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use bytes::Bytes;
use telemetry::names;
use types::{
    Command, Instant, Outcome, RegionId, Request,
    txn::{KeyError, Lock, Locking, Timestamp, TxnCommand, TxnOutcome, Wait},
};

use super::LockWait;
use crate::{
    Error, Proposal, RequestContext, Responder, Result, apply::ApplyMail, handle::request::Admitted,
    limits::LOCK_WAIT_MAX, round::RaftMail, shared::Shared,
};

/// The place of a request in the queues: region, key, start timestamp, and a number of its own.
pub(crate) type Place = (RegionId, Bytes, Timestamp, u64);

/// An applied request that is not answered yet.
pub(crate) struct Unanswered {
    region_id: RegionId,
    /// The command to propose next.
    command: TxnCommand,
    /// The lock that it waits for.
    lock: Option<Box<Lock>>,
    responder: Responder<Outcome>,
}

#[derive(Default)]
pub(crate) struct Waits {
    waiters: BTreeMap<Place, Waiter>,
    deadlines: BTreeSet<(Instant, Place)>,
    last_number: u64,
}

struct Waiter {
    admitted: Admitted,
    lock: Box<Lock>,
    is_forced: bool,
    deadline: Instant,
    /// The wait as placement knows it.
    reported: Option<Wait>,
}

impl Unanswered {
    /// Returns whether an outcome leaves its request unanswered.
    pub(crate) fn is_left_by(command: &TxnCommand, outcome: &TxnOutcome) -> bool {
        matches!(outcome, TxnOutcome::Unfinished(_))
            || matches!(command, TxnCommand::LockKeys(ask) if !ask.wait.is_zero())
                && lock_in(outcome).is_some()
    }

    pub(crate) fn new(
        region_id: RegionId,
        command: TxnCommand,
        outcome: TxnOutcome,
        responder: Responder<Outcome>,
    ) -> Unanswered {
        let TxnOutcome::Unfinished(command) = outcome else {
            return Unanswered {
                region_id,
                command,
                lock: lock_in(&outcome).cloned().map(Box::new),
                responder,
            };
        };
        // The primary may be committed by now.
        let unknown = |_| Error::Undetermined("a commit of many bytes was cut short");
        let responder =
            Responder::new(move |result: Result<Outcome>| responder.reply(result.map_err(unknown)));
        Unanswered { region_id, command, lock: None, responder }
    }
}

impl Waits {
    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.deadlines.first().map(|(at, _)| *at)
    }

    pub(crate) fn add(&mut self, now: Instant, unanswered: Unanswered, shared: &Shared) {
        let Unanswered { region_id, command, lock, responder } = unanswered;
        let terms = if let TxnCommand::LockKeys(ask) = &command {
            Some((ask.start_ts, ask.wait, ask.is_first, ask.is_forced))
        } else {
            None
        };
        let context = RequestContext { region_id, is_light: true, ..RequestContext::default() };
        let proposal = Proposal { context, request: Request::from(command), responder };
        let Some(admitted) = proposal.admit(now, &shared.ledger) else { return };
        let Some((lock, (start_ts, wait_max, is_first, is_forced))) = lock.zip(terms) else {
            return shared.router.send_raft(region_id, RaftMail::Propose(vec![admitted]));
        };
        metrics::counter!(names::TXN_LOCK_WAITS).increment(1);
        self.last_number += 1;
        let place = (region_id, lock.key.clone(), start_ts, self.last_number);
        let (wait, deadline) =
            (Wait { waiter: start_ts, holder: lock.start_ts }, now + wait_max.min(LOCK_WAIT_MAX));
        if !is_first {
            let (mailbox, place) =
                (Arc::clone(&shared.router.apply[shared.router.apply_at(region_id)]), place.clone());
            let on_answer = move |is_deadlock| {
                mailbox.send_all((is_deadlock == Ok(true)).then(|| ApplyMail::Deadlock(Box::new(place))))
            };
            shared.placement.report_wait(wait, Some(Responder::new(on_answer)));
        }
        shared
            .txns
            .waits
            .lock()
            .insert(place.clone(), LockWait { region_id, key: lock.key.clone(), wait, since: now });
        self.deadlines.insert((deadline, place.clone()));
        self.waiters.insert(
            place,
            Waiter { admitted, lock, is_forced, deadline, reported: (!is_first).then_some(wait) },
        );
    }

    /// Proposes the first request again for each key of a region whose lock is gone. It must follow the round's write.
    pub(crate) fn wake(&mut self, now: Instant, region_id: RegionId, shared: &Shared) {
        let mut from = (region_id, Bytes::new(), Timestamp::ZERO, 0);
        while let Some((place, _)) =
            self.waiters.range(from..).next().filter(|(place, _)| place.0 == region_id)
        {
            let place = place.clone();
            from = (region_id, place.1.clone(), Timestamp::MAX, u64::MAX);
            // Its entry meets a failure of the disk again, and reports it.
            if kv::txn::is_locked(&*shared.kv, &place.1).unwrap_or(false) {
                continue;
            }
            let Waiter { mut admitted, deadline, .. } =
                self.remove(&place, shared).expect("it was just found");
            if let Command::Txn(command) = &mut admitted.proposal.request.command
                && let TxnCommand::LockKeys(ask) = &mut **command
            {
                ask.wait = deadline.since(now);
            }
            shared
                .router
                .send_raft(region_id, RaftMail::Propose(vec![Admitted { arrived: now, ..admitted }]));
        }
    }

    /// Answers the requests that have waited for long enough. Their clients look at the lock, and ask again.
    pub(crate) fn expire(&mut self, now: Instant, shared: &Shared) {
        while let Some((_, place)) = self.deadlines.first().filter(|(at, _)| *at <= now).cloned() {
            self.refuse(&place, KeyError::Locked, shared);
        }
    }

    pub(crate) fn on_deadlock(&mut self, place: &Place, shared: &Shared) {
        let deadlock = |lock: Box<Lock>| {
            metrics::counter!(names::TXN_DEADLOCKS).increment(1);
            KeyError::Deadlock { key: lock.key, holder: lock.start_ts }
        };
        self.refuse(place, deadlock, shared);
    }

    fn refuse(&mut self, place: &Place, error_of: impl FnOnce(Box<Lock>) -> KeyError, shared: &Shared) {
        if let Some(Waiter { admitted, lock, is_forced, .. }) = self.remove(place, shared) {
            let locking = Locking { result: Err(error_of(lock)), is_forced, conflict_ts: Timestamp::ZERO };
            admitted.proposal.responder.reply(Ok(TxnOutcome::Locking(locking).into()));
        }
    }

    fn remove(&mut self, place: &Place, shared: &Shared) -> Option<Waiter> {
        let waiter = self.waiters.remove(place)?;
        self.deadlines.remove(&(waiter.deadline, place.clone()));
        shared.txns.waits.lock().remove(place);
        waiter.reported.into_iter().for_each(|wait| shared.placement.report_wait(wait, None));
        Some(waiter)
    }
}

fn lock_in(outcome: &TxnOutcome) -> Option<&Lock> {
    outcome.first_error()?.lock()
}
