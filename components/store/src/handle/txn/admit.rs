//! The checks of a transaction's request before it goes to a worker.

use std::sync::{Arc, Weak};

use types::{
    Answer, Command, KeyRange, Outcome, Query, Request, SizeEffect,
    memcomparable::next_key,
    txn::{Lock, LockKind, LockScan, Targets, Timestamp, TxnAnswer, TxnCommand, TxnOutcome, TxnQuery},
};

use crate::{
    error::{Error, Result},
    handle::Store,
    limits::RESOLVED_KEYS_MAX,
    mail::ApplyMail,
    request::{Proposal, ReadRequest, RequestContext, Responder},
    shared::Shared,
    txn::unconfirmed::Held,
};

/// A request that ends a transaction's locks wherever they are in a region.
struct Sweep {
    /// Weak, because this waits in mailboxes that the store owns.
    store: Weak<Shared>,
    context: RequestContext,
    command: TxnCommand,
    /// The part of the region that is still to be searched.
    ranges: Vec<KeyRange>,
    responder: Responder<Outcome>,
}

impl Store {
    /// Returns a proposal that may go to its raft worker. Else it is answered, or comes back to [`Store::submit`] later.
    pub(crate) fn admit_txn_write(&self, mut proposal: Proposal) -> Option<Proposal> {
        let Command::Txn(command) = &mut proposal.request.command else { return Some(proposal) };
        let safe_point = self.inner.txns.txn_safe_point();
        let too_old = command.locking_ts().filter(|ts| *ts <= safe_point && !safe_point.is_zero());
        let checked = check_age(too_old, safe_point).and_then(|()| match proposal.request.session {
            Some(_) => Err(Error::Invalid(
                "a request of a transaction has no session: it is safe to repeat".to_owned(),
            )),
            None => Ok(()),
        });
        proposal.context.is_light |= command.size_effect() == SizeEffect::Finishes;
        let (latest_ts, newest_ts, region_id) =
            (command.latest_ts(), self.newest_timestamp(), proposal.context.region_id);
        command.drop_repeated_keys();
        command.limit_ttl(newest_ts.max(Timestamp::at(self.now().wall)));
        if let Err(error) = checked {
            proposal.responder.reply(Err(error));
        } else if latest_ts > newest_ts {
            self.confirm(latest_ts, Held::Write(proposal));
        } else if let Some(key) = self.inner.txns.find_awaited_key(region_id, command) {
            let admitted = proposal.admit(self.inner.clock.monotonic(), &self.inner.ledger)?;
            self.inner.router.apply[self.inner.router.apply_at(region_id)]
                .send(ApplyMail::Queue(Box::new((key, admitted))));
        } else if let Some(Targets::Ranges(ranges)) = command.targets_mut() {
            let (ranges, command) = (std::mem::take(ranges), (**command).clone());
            let Proposal { context, responder, .. } = proposal;
            Sweep { store: Arc::downgrade(&self.inner), context, command, ranges, responder }.search();
        } else {
            return Some(proposal);
        }
        None
    }

    /// Returns a read that may go to its read worker, likewise.
    pub(crate) fn admit_txn_read(&self, read: ReadRequest) -> Option<ReadRequest> {
        let Query::Txn(query) = &read.query else { return Some(read) };
        let (safe_point, latest_ts) = (self.inner.txns.txn_safe_point(), query.latest_ts());
        let too_old =
            Some(query.ts()).filter(|ts| *ts < safe_point && !matches!(**query, TxnQuery::Locks(_)));
        if let Err(error) = check_age(too_old, safe_point) {
            read.responder.reply(Err(error));
        } else if latest_ts > self.newest_timestamp() {
            self.confirm(latest_ts, Held::Read(read));
        } else {
            return Some(read);
        }
        None
    }
}

/// Refuses a request that has a timestamp which is too old for the safe point.
fn check_age(too_old: Option<Timestamp>, safe_point: Timestamp) -> Result<()> {
    too_old.map_or(Ok(()), |ts| Err(Error::Invalid(kv::Error::BelowSafePoint { ts, safe_point }.to_string())))
}

impl Sweep {
    /// Looks up the next locks. The apply workers of all peers would else scan for them.
    fn search(self) {
        let store = match upgrade(&self.store) {
            Ok(store) if !self.ranges.is_empty() => store,
            stopped => return self.responder.reply(stopped.map(|_| TxnOutcome::Done.into())),
        };
        let query = TxnQuery::Locks(LockScan {
            max_ts: Timestamp::MAX,
            ranges: self.ranges.clone(),
            limit: RESOLVED_KEYS_MAX,
        });
        let context = self.context;
        let responder = Responder::new(move |found| match found {
            Ok(Answer::Txn(TxnAnswer::Locks(locks))) => self.end(locks),
            Ok(other) => unreachable!("a scan of locks is answered with locks, not {other:?}"),
            Err(error) => self.responder.reply(Err(error)),
        });
        store.read(vec![ReadRequest { context, query: query.into(), responder }]);
    }

    /// Ends those of these locks that the command means, and searches on.
    fn end(mut self, locks: Vec<Lock>) {
        let last = locks.last().filter(|_| locks.len() == RESOLVED_KEYS_MAX as usize);
        let rest = last.map(|last| KeyRange { start_key: next_key(&last.key), ..KeyRange::ALL });
        self.ranges =
            rest.iter().flat_map(|rest| self.ranges.iter().map(|range| range.intersection(rest))).collect();
        let keys: Vec<_> = locks.into_iter().filter(|lock| self.means(lock)).map(|lock| lock.key).collect();
        let Some(store) = upgrade(&self.store).ok().filter(|_| !keys.is_empty()) else {
            return self.search();
        };
        let (mut command, context) = (self.command.clone(), self.context);
        command.targets_mut().into_iter().for_each(|targets| *targets = Targets::Keys(keys.clone()));
        let responder = Responder::new(move |result| match result {
            Ok(outcome) if outcome == TxnOutcome::Done.into() => self.search(),
            ended => self.responder.reply(ended),
        });
        store.submit(vec![Proposal { context, request: Request::from(command), responder }]);
    }

    fn means(&self, lock: &Lock) -> bool {
        if let TxnCommand::Resolve(request) = &self.command {
            return request.fates.iter().any(|status| status.start_ts == lock.start_ts);
        }
        matches!(&self.command, TxnCommand::Unlock(request) if request.start_ts == lock.start_ts && lock.kind == LockKind::Pessimistic)
    }
}

fn upgrade(store: &Weak<Shared>) -> Result<Store> {
    store.upgrade().map(|inner| Store { inner }).ok_or(Error::Stopping)
}
