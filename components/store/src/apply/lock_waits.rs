//! The queues of requests for pessimistic locks in a leader's apply worker. Each key serves the oldest transaction first.
//!
//! The worker looks at the awaited keys after each write of their region, so no release can pass unseen. It proposes the first
//! request of each free key again. Mostly the holder has written the key, so that request gets a conflict, and its client must ask
//! with a newer timestamp. The queue keeps its place meanwhile, or the nearest client would always win. Younger prewrites
//! wait behind such a place too.
//!
//! Many clients end their transaction at a conflict. So a place outlasts a conflict only if its transaction has come back once.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use kv::txn::find_holder;
use telemetry::names;
use types::{
    Command, Instant, RegionId,
    txn::{KeyError, KeyWait, LockKeys, Locking, Timestamp, TxnCommand, TxnOutcome, Wait, WaitVerdict},
};

use super::Parts;
use crate::{
    error::Result,
    limits::{CONFLICTS_KEPT_MAX, LOCK_WAIT_MAX, PLACE_KEPT_FOR},
    mail::{ApplyMail, RaftMail},
    request::{Admitted, Proposal, Responder},
    txn::{LockWait, Place},
};

/// The end of an applied request for pessimistic locks.
pub(crate) enum Attempt {
    /// It has met the lock of this key, and waits.
    Waits(Bytes, Box<Proposal>),
    /// It has met a version of this key above its `for_update_ts`.
    Conflicts(Bytes, Timestamp),
    Ended,
}

#[derive(Default)]
pub(crate) struct Waits {
    /// Each with its deadline. `None`: the place is kept for a request that is on its way.
    places: BTreeMap<Place, (Instant, Option<Waiter>)>,
    deadlines: BTreeSet<(Instant, Place)>,
    /// The places that are kept, by transaction and key.
    kept: BTreeMap<(RegionId, Timestamp, Bytes), Place>,
    /// The transactions of the last conflicts, each with its `for_update_ts`.
    conflicts: VecDeque<(Timestamp, Timestamp)>,
    last_number: u64,
}

struct Waiter {
    admitted: Admitted,
    /// The wait as placement knows it.
    reported: Option<Wait>,
}

impl Waits {
    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.deadlines.first().map(|(at, _)| *at)
    }

    /// Takes an attempt of a transaction. It must follow the round's write, and precede [`Waits::wake`].
    pub(crate) fn on_attempt(
        &mut self,
        now: Instant,
        region_id: RegionId,
        start_ts: Timestamp,
        attempt: Attempt,
        parts: &Parts,
    ) {
        match attempt {
            Attempt::Waits(key, proposal) => {
                if let Some(admitted) = proposal.admit(now, &parts.ledger) {
                    self.add(now, key, admitted, parts);
                }
            }
            Attempt::Conflicts(key, ts) if self.conflicts.iter().any(|it| it.0 == start_ts && it.1 < ts) => {
                self.keep(now, region_id, key, start_ts, parts)
            }
            Attempt::Conflicts(_, for_update_ts) => {
                self.conflicts.push_front((start_ts, for_update_ts));
                self.conflicts.truncate(CONFLICTS_KEPT_MAX);
                self.release(region_id, start_ts, parts);
            }
            Attempt::Ended => self.release(region_id, start_ts, parts),
        }
    }

    /// Puts a request into the queue of a key, unless it has that key's lock. [`Waits::wake`] must follow.
    pub(crate) fn add(&mut self, now: Instant, key: Bytes, mut admitted: Admitted, parts: &Parts) {
        let (region_id, holder) = (admitted.proposal.context.region_id, find_holder(&*parts.kv, &key));
        let start_ts = admitted
            .proposal
            .request
            .command
            .txn()
            .and_then(TxnCommand::locking_ts)
            .expect("only requests for locks wait");
        // A prewrite waits only for a key that is kept free. Its client deals with a lock itself.
        let of_prewrite = (if holder.is_none() { PLACE_KEPT_FOR } else { Duration::ZERO }, true);
        let (wait_max, is_first) =
            lock_request_of(&mut admitted).map_or(of_prewrite, |request| (request.wait, request.is_first));
        let deadline = now + wait_max.min(LOCK_WAIT_MAX);
        if holder == Some(start_ts) || wait_max.is_zero() {
            return propose(now, deadline, admitted, parts);
        }
        metrics::counter!(names::TXN_LOCK_WAITS).increment(1);
        let first_ts = self.first_from((region_id, key.clone(), Timestamp::ZERO, 0)).map(|place| place.2);
        let wait = Wait { waiter: start_ts, holder: holder.or(first_ts).unwrap_or_default() };
        let reported = (!is_first && holder.is_some()).then_some(wait);
        let shown = LockWait { region_id, key: key.clone(), wait, since: now };
        let place = self.insert(
            (region_id, key, start_ts),
            deadline,
            Some((Waiter { admitted, reported }, shown)),
            parts,
        );
        if reported.is_some() {
            let mailbox = Arc::clone(&parts.router.apply[parts.router.apply_at(region_id)]);
            let wait = KeyWait { waiter: start_ts, holder: wait.holder, key: place.1.clone() };
            let on_answer = move |verdict: Result<WaitVerdict>| {
                let deadlock = verdict.ok().filter(|verdict| verdict.is_deadlock);
                mailbox.send_all(deadlock.map(|verdict| ApplyMail::Deadlock(Box::new(place), verdict.chain)))
            };
            parts.placement.report_wait(wait, Some(Responder::new(on_answer)));
        }
    }

    /// Proposes the first request again for each key of a region whose lock is gone.
    pub(crate) fn wake(&mut self, now: Instant, region_id: RegionId, parts: &Parts) {
        let mut from = (region_id, Bytes::new(), Timestamp::ZERO, 0);
        while let Some(place) = self.first_from(from) {
            from = (region_id, place.1.clone(), Timestamp::MAX, u64::MAX);
            // Its entry meets a failure of the disk again, and reports it.
            if self.places[&place].1.is_some()
                && !kv::txn::is_locked(&*parts.kv, &place.1).unwrap_or(false)
                && let Some((deadline, mut waiter)) = self.remove(&place, parts)
            {
                if lock_request_of(&mut waiter.admitted).is_some() {
                    self.keep(now, region_id, place.1, place.2, parts);
                }
                propose(now, deadline, waiter.admitted, parts);
            }
        }
    }

    /// Ends the places whose time is over. A last entry shows each request the lock, which its client then looks at.
    pub(crate) fn expire(&mut self, now: Instant, parts: &Parts) {
        let mut regions = BTreeSet::new();
        while let Some((_, place)) = self.deadlines.first().filter(|(at, _)| *at <= now).cloned() {
            match self.remove(&place, parts) {
                Some((_, waiter)) => propose(now, now, waiter.admitted, parts),
                None => _ = regions.insert(place.0),
            }
        }
        regions.into_iter().for_each(|region_id| self.wake(now, region_id, parts));
        self.check_invariants(now);
    }

    pub(crate) fn on_deadlock(&mut self, place: &Place, wait_chain: Vec<KeyWait>, parts: &Parts) {
        if let Some((_, Waiter { mut admitted, reported })) = self.remove(place, parts) {
            metrics::counter!(names::TXN_DEADLOCKS).increment(1);
            let holder = reported.expect("placement answers only for a wait that it knows").holder;
            let (result, is_forced) = (
                Err(KeyError::Deadlock { key: place.1.clone(), holder }),
                lock_request_of(&mut admitted).is_some_and(|request| request.is_forced),
            );
            admitted.proposal.responder.reply(Ok(TxnOutcome::Locking(Locking {
                result,
                is_forced,
                conflict_ts: Timestamp::ZERO,
                wait_chain,
            })
            .into()));
        }
    }

    fn check_invariants(&self, now: Instant) {
        assert_eq!(self.places.len(), self.deadlines.len(), "T21: every wait has a deadline");
        assert!(
            self.deadlines.last().is_none_or(|(at, _)| *at <= now + LOCK_WAIT_MAX),
            "T21: no wait is longer than its limit"
        );
        debug_assert!(self.kept.values().all(|place| matches!(self.places.get(place), Some((_, None)))));
    }

    fn first_from(&self, from: Place) -> Option<Place> {
        let region_id = from.0;
        self.places.range(from..).next().map(|(place, _)| place).filter(|place| place.0 == region_id).cloned()
    }

    fn keep(&mut self, now: Instant, region_id: RegionId, key: Bytes, start_ts: Timestamp, parts: &Parts) {
        let place = self.insert((region_id, key, start_ts), now + PLACE_KEPT_FOR, None, parts);
        let earlier = self.kept.insert((region_id, start_ts, place.1.clone()), place);
        assert!(earlier.is_none(), "a key keeps one place for a transaction");
    }

    fn release(&mut self, region_id: RegionId, start_ts: Timestamp, parts: &Parts) {
        let own = (region_id, start_ts, Bytes::new())..(region_id, start_ts.next(), Bytes::new());
        while let Some(place) = self.kept.range(own.clone()).next().map(|(_, place)| place.clone()) {
            self.remove(&place, parts);
        }
    }

    /// Gives a transaction a place, for the one that was kept for it at that key. Those at other keys stay.
    fn insert(
        &mut self,
        (region_id, key, start_ts): (RegionId, Bytes, Timestamp),
        deadline: Instant,
        waiting: Option<(Waiter, LockWait)>,
        parts: &Parts,
    ) -> Place {
        self.last_number += 1;
        // A slice would keep its whole entry in memory.
        let (place, (waiter, shown)) =
            ((region_id, Bytes::copy_from_slice(&key), start_ts, self.last_number), waiting.unzip());
        parts.txns.waits.lock().insert(place.clone(), shown);
        self.deadlines.insert((deadline, place.clone()));
        self.places.insert(place.clone(), (deadline, waiter));
        if let Some(kept) = self.kept.get(&(region_id, start_ts, key)).cloned() {
            self.remove(&kept, parts);
        }
        place
    }

    /// Removes a place. Returns its request, if it has one, behind its deadline.
    fn remove(&mut self, place: &Place, parts: &Parts) -> Option<(Instant, Waiter)> {
        let (deadline, waiter) = self.places.remove(place)?;
        self.deadlines.remove(&(deadline, place.clone()));
        parts.txns.waits.lock().remove(place);
        match &waiter {
            Some(waiter) => {
                if let Some(Wait { waiter, holder }) = waiter.reported {
                    parts.placement.report_wait(KeyWait { waiter, holder, key: Bytes::new() }, None);
                }
            }
            None => drop(self.kept.remove(&(place.0, place.2, place.1.clone()))),
        }
        Some((deadline, waiter?))
    }
}

fn propose(now: Instant, deadline: Instant, mut admitted: Admitted, parts: &Parts) {
    lock_request_of(&mut admitted).into_iter().for_each(|request| request.wait = deadline.since(now));
    parts.router.send_raft(
        admitted.proposal.context.region_id,
        RaftMail::Propose(vec![Admitted { arrived: now, ..admitted }]),
    );
}

/// Returns the request for pessimistic locks; `None` for a prewrite.
fn lock_request_of(admitted: &mut Admitted) -> Option<&mut LockKeys> {
    let Command::Txn(command) = &mut admitted.proposal.request.command else { return None };
    if let TxnCommand::LockKeys(request) = &mut **command { Some(request) } else { None }
}
