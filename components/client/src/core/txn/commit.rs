//! The commit of a transaction.

use bytes::Bytes;
use types::{
    WallTime,
    txn::{
        Commit, KeyError, Lock, Prewrite, ReadAt, Rollback, Timestamp, TxnCommand, TxnOutcome, TxnQuery,
        TxnStatus,
    },
};

use super::{
    Cluster, CommitMode, Retries, Transaction, TxnError, TxnResult, error_of, millis, read,
    resolve::{decide_by_locks, resolve},
    write, write_all,
};
use crate::{
    Cause, Error,
    core::CallError,
    limits::{ASYNC_KEY_BYTES_MAX, ASYNC_KEYS_MAX},
};

/// The state of a transaction after its prewrite.
enum Prewritten {
    /// It needs a second phase.
    Locked,
    /// It is committed, and still has its locks.
    Async(Timestamp),
    Committed(Timestamp),
    /// A full queue has refused it, and nothing of it has left the client.
    NotSent(Error),
}

impl<C: Cluster> Transaction<C> {
    /// Commits the writes, all or none, and returns their timestamp. Every transaction that begins afterwards sees them.
    pub async fn commit(mut self) -> TxnResult<Timestamp> {
        if let Some(error) = self.failure.take() {
            return Err(error);
        }
        let result = self.commit_writes().await;
        self.checked(result)
    }

    async fn commit_writes(&mut self) -> TxnResult<Timestamp> {
        let start_ts = self.start_ts;
        let Some(request) = self.prewrite_of().await? else { return Ok(start_ts) };
        self.start_heart(&request.primary);
        // From here on the commit or the rollback ends the pessimistic locks.
        self.locking = None;
        let mut keys: Vec<_> = self.mutations.keys().cloned().collect();
        let result = match self.prewrite(&request).await {
            Ok(Prewritten::Committed(commit_ts)) => return Ok(commit_ts),
            Ok(Prewritten::Async(commit_ts)) => Ok(commit_ts),
            Ok(Prewritten::NotSent(error)) if request.for_update_ts.is_zero() => return Err(error.into()),
            Ok(Prewritten::NotSent(error)) => Err(error.into()),
            Ok(Prewritten::Locked) => {
                let committed = self.commit_primary(&request.primary).await;
                keys.retain(|key| committed.is_err() || *key != request.primary);
                committed
            }
            Err(error) => self.settle_prewrite(&request, keys.clone(), error).await,
        };
        let cleanup = match result {
            Ok(commit_ts) => TxnCommand::Commit(Commit { keys, start_ts, commit_ts }),
            Err(ref error) if error.is_undetermined() => return result,
            Err(_) => TxnCommand::Rollback(Rollback { keys, start_ts }),
        };
        if self.options.awaits_cleanup {
            // The status is decided, and others can finish it.
            drop(write_all(&self.cluster, cleanup).await);
        } else if cleanup.keys().next().is_some() {
            self.cluster.detach(cleanup);
        }
        result
    }

    /// Returns the prewrite of all keys; `None` if there are none.
    async fn prewrite_of(&mut self) -> TxnResult<Option<Prewrite>> {
        let first = self.mutations.keys().next().map(|key| (key.clone(), Timestamp::ZERO));
        let Some((primary, for_update_ts)) = self.locking.clone().or(first) else { return Ok(None) };
        let mode = self.options.commit_mode;
        let is_small = self.mutations.len() <= ASYNC_KEYS_MAX
            && self.mutations.keys().map(Bytes::len).sum::<usize>() <= ASYNC_KEY_BYTES_MAX;
        let is_async = mode >= CommitMode::Async && is_small;
        // With a new timestamp, this commit comes after every one that was acknowledged before it.
        let latest_ts = if mode == CommitMode::TwoPhase || self.is_one_call {
            self.start_ts.max(for_update_ts)
        } else {
            self.cluster.timestamp().await?
        };
        Ok(Some(Prewrite {
            mutations: self.mutations.values().cloned().collect(),
            secondaries: self.mutations.keys().filter(|key| is_async && **key != primary).cloned().collect(),
            primary,
            start_ts: self.start_ts,
            ttl_ms: self.ttl_ms(),
            txn_size: self.mutations.len() as u64,
            for_update_ts,
            min_commit_ts: latest_ts.next(),
            max_commit_ts: Timestamp::at(WallTime(latest_ts.time().0.saturating_add(millis(
                self.options.commit_window.saturating_add(self.cluster.queue_time_max()),
            )))),
            is_async,
            is_one_phase: mode == CommitMode::OnePhase,
        }))
    }

    async fn prewrite(&mut self, request: &Prewrite) -> TxnResult<Prewritten> {
        let mut retries = Retries::new(&self.cluster, self.options.timeout);
        let mut is_first = true;
        loop {
            let (mut locks, mut least_timestamps) = (Vec::<Lock>::new(), Vec::new());
            let attempt = Prewrite { ttl_ms: self.ttl_ms(), ..request.clone() };
            let outcomes = match write(&self.cluster, TxnCommand::Prewrite(attempt)).await {
                Err(error) if is_first && is_excess(&error) => return Ok(Prewritten::NotSent(error)),
                result => result?,
            };
            is_first = false;
            for outcome in outcomes {
                if let TxnOutcome::Prewritten { min_commit_ts, commit_ts } = outcome {
                    if !commit_ts.is_zero() {
                        return Ok(Prewritten::Committed(commit_ts));
                    }
                    least_timestamps.push(min_commit_ts);
                } else if let TxnOutcome::Refused(errors) = &outcome
                    && errors.first().and_then(KeyError::lock).is_some()
                {
                    locks.extend(errors.iter().filter_map(KeyError::lock).cloned());
                } else {
                    return Err(error_of(outcome));
                }
            }
            if locks.is_empty() {
                let latest =
                    least_timestamps.iter().max().filter(|_| !least_timestamps.contains(&Timestamp::ZERO));
                return Ok(latest.map_or(Prewritten::Locked, |commit_ts| Prewritten::Async(*commit_ts)));
            }
            // Only the younger of two transactions waits, so that they cannot wait for each other.
            let alive = resolve(&self.cluster, locks, Timestamp::ZERO).await?.alive;
            if let Some(youngest) = alive.into_iter().max_by_key(|lock| lock.start_ts)
                && (youngest.start_ts > self.start_ts || !retries.pause(&self.cluster, self.start_ts).await)
            {
                return Err(KeyError::Locked(Box::new(youngest)).into());
            }
        }
    }

    /// Returns the transaction's status after a prewrite that has failed with `error`. An attempt of unknown outcome may
    /// still commit it.
    async fn settle_prewrite(
        &mut self,
        request: &Prewrite,
        keys: Vec<Bytes>,
        error: TxnError,
    ) -> TxnResult<Timestamp> {
        // A key with a newer version never gets its lock.
        if !(request.is_async || request.is_one_phase)
            || matches!(error, TxnError::Conflict(KeyError::Conflict(_)))
        {
            return Err(error);
        }
        match decide_by_locks(&self.cluster, request.start_ts, keys.clone(), Timestamp::ZERO).await {
            Ok(Some(TxnStatus { commit_ts, .. })) if !commit_ts.is_zero() => Ok(commit_ts),
            // A region forgets commits below its safe point, and then refuses this read.
            Ok(_) => {
                let at = ReadAt { ts: request.start_ts, ignores_locks: true, ..ReadAt::default() };
                Err(match read(&self.cluster, TxnQuery::Get { at, keys }).await {
                    Ok(_) => error,
                    // A restore's own range refuses its reads. The first cause tells whether another attempt is worthwhile.
                    Err(TxnError::Request(_)) => undetermined(error),
                    Err(refusal) => undetermined(refusal),
                })
            }
            // The store refuses every request of this transaction, for its keys or its kind.
            Err(again @ TxnError::Refused(_)) if again == error => Err(error),
            Err(again) => Err(undetermined(again)),
        }
    }

    async fn commit_primary(&mut self, primary: &Bytes) -> TxnResult<Timestamp> {
        let mut retries = Retries::new(&self.cluster, self.options.timeout);
        loop {
            let commit_ts = self.cluster.timestamp().await?;
            let commit = Commit { keys: vec![primary.clone()], start_ts: self.start_ts, commit_ts };
            let outcome =
                write(&self.cluster, TxnCommand::Commit(commit)).await.map_err(TxnError::Request)?.pop();
            match outcome.filter(|outcome| *outcome != TxnOutcome::Done).map(error_of) {
                None => return Ok(commit_ts),
                // A reader has passed the lock meanwhile.
                Some(error @ TxnError::Refused(KeyError::CommitTsExpired { .. })) => {
                    if !retries.pause(&self.cluster, self.start_ts).await {
                        return Err(error);
                    }
                }
                Some(error @ TxnError::Conflict(_)) => return Err(error),
                Some(error @ (TxnError::Refused(_) | TxnError::Request(_))) => {
                    return Err(undetermined(error));
                }
            }
        }
    }
}

fn is_excess(error: &Error) -> bool {
    matches!(error, Error::TimedOutBeforeSending(Cause::NotSent(reason)) if reason == CallError::OVERLOAD)
}

fn undetermined(error: TxnError) -> TxnError {
    TxnError::Request(Error::Undetermined(match error {
        TxnError::Request(error) => error.cause().clone(),
        TxnError::Conflict(error) => Cause::conflict(&error),
        TxnError::Refused(error) => Cause::Refused(error.to_string()),
    }))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures::FutureExt;
    use types::KeyRange;

    use super::*;
    use crate::core::{
        RegionError, Reply, Work,
        txn::{TxnOptions, TxnWork, fake::Fake},
    };

    /// A cluster behind a full queue. It takes no other request than a prewrite that outlives the wait.
    struct Overloaded;

    impl Fake for Overloaded {
        const QUEUE_TIME_MAX: Duration = Duration::from_secs(10);

        fn latest_ts(&self) -> Timestamp {
            Timestamp(1)
        }

        fn answer(&self, work: Work) -> crate::Result<Reply> {
            let Work::Txn(TxnWork::Write(command)) = work else { panic!("{work:?}") };
            let TxnCommand::Prewrite(request) = *command else { panic!("{command:?}") };
            assert!(request.ttl_ms > 10_000 && request.max_commit_ts.time().0 > 10_000, "{request:?}");
            Err(Error::TimedOutBeforeSending(Cause::NotSent(CallError::OVERLOAD.to_owned())))
        }
    }

    #[test]
    fn an_excess_transaction_fails_as_not_sent_and_costs_no_further_call() {
        let mut txn = Transaction::begin(Overloaded, TxnOptions::default()).now_or_never().unwrap().unwrap();
        txn.put("k", "v");
        assert!(
            matches!(txn.commit().now_or_never(), Some(Err(TxnError::Request(error))) if is_excess(&error))
        );
    }

    /// The range of a restore on a busy store: it takes no prewrite now, and no read before the restore ends.
    struct Restoring;

    fn busy() -> Cause {
        Cause::Region(RegionError::Busy { reason: "compactions".to_owned(), retry_after: Duration::ZERO })
    }

    impl Fake for Restoring {
        fn latest_ts(&self) -> Timestamp {
            Timestamp(1)
        }

        fn answer(&self, work: Work) -> crate::Result<Reply> {
            let Work::Txn(TxnWork::Write(command)) = work else {
                return Err(Error::Failed(Cause::Refused("a restore has not ended".to_owned())));
            };
            if matches!(*command, TxnCommand::Prewrite(_)) {
                return Err(Error::Failed(busy()));
            }
            let rolled_back = TxnOutcome::Secondaries { locks: Vec::new(), commit_ts: Timestamp::ZERO };
            Ok(Reply::Parts(vec![(KeyRange::ALL, Reply::Written(rolled_back.into()))]))
        }
    }

    #[test]
    fn a_commit_whose_outcome_cannot_be_read_keeps_its_own_cause() {
        let mut txn = Transaction::begin(Restoring, TxnOptions::default()).now_or_never().unwrap().unwrap();
        txn.put("k", "v");
        assert_eq!(txn.commit().now_or_never(), Some(Err(TxnError::Request(Error::Undetermined(busy())))));
    }
}
