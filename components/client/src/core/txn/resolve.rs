//! The end of other transactions' locks. Readers, writers, janitors and backups all use this one procedure.

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;
use futures::{StreamExt, stream};
use types::{
    KeyRange,
    memcomparable::next_key,
    txn::{
        CheckSecondaries, CheckStatus, Fate, KeyError, Lock, LockKind, LockScan, Resolve, Status, Targets,
        Timestamp, TxnAnswer, TxnCommand, TxnOutcome, TxnQuery, Unlock,
    },
};

use super::{Backoff, Cluster, OTHER_KIND, TxnError, TxnResult, error_of, read, write, write_all, write_one};
use crate::limits::{PAIRS_MAX, RESOLVED_TXNS_MAX};

/// The treatment of transactions that are alive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Patience {
    /// They go on, and commit after the caller's timestamp. The caller waits this long for those that cannot be made to.
    Waits(Duration),
    /// They are rolled back.
    None,
}

/// The state of locks after an attempt to end them.
#[derive(Default)]
pub(super) struct Resolved {
    ended_count: usize,
    /// Transactions that commit after the reader's timestamp, if at all.
    pub(super) passable: Vec<Timestamp>,
    /// A lock of each other transaction that is alive.
    pub(super) alive: Vec<Lock>,
}

enum State {
    Ended(Fate),
    Passable,
    Alive,
}

/// The timestamps of one attempt.
#[derive(Clone, Copy)]
struct Times {
    reader_ts: Timestamp,
    current_ts: Timestamp,
}

/// Ends those of these locks whose transactions have ended or expired. Returns their number.
pub async fn end_expired(cluster: &impl Cluster, locks: Vec<Lock>) -> TxnResult<usize> {
    Ok(resolve(cluster, locks, Timestamp::ZERO).await?.ended_count)
}

/// Returns when no transaction that commits up to `ts` has a lock in a range, or will get one. Placement has given out `ts` or a
/// later timestamp.
pub async fn sweep(
    cluster: &impl Cluster,
    mut range: KeyRange,
    ts: Timestamp,
    patience: Patience,
) -> TxnResult<()> {
    loop {
        let scan = LockScan { max_ts: ts, ranges: vec![range.clone()], limit: PAIRS_MAX };
        let Some((region, answer)) = read(cluster, TxnQuery::Locks(scan)).await?.pop() else { return Ok(()) };
        let TxnAnswer::Locks(mut locks) = answer else { return Err(OTHER_KIND) };
        let last = locks.last().filter(|_| locks.len() == PAIRS_MAX as usize);
        range.start_key = last.map_or(region.end_key, |last| next_key(&last.key));
        if let Patience::Waits(time) = patience {
            // Their commit timestamps come after their prewrites.
            locks.retain(|lock| lock.kind != LockKind::Pessimistic && lock.min_commit_ts <= ts);
            let mut backoff = Backoff::new(cluster, time);
            while let [first, ..] = &resolve(cluster, locks.clone(), ts).await?.alive[..] {
                if !backoff.pause(cluster, ts).await {
                    return Err(KeyError::Locked(Box::new(first.clone())).into());
                }
            }
        } else if let Some(lock) =
            resolve_at(cluster, locks, Times { reader_ts: Timestamp::ZERO, current_ts: Timestamp::MAX })
                .await?
                .alive
                .pop()
        {
            return Err(KeyError::Locked(Box::new(lock)).into());
        }
        if range.start_key.is_empty() {
            return Ok(());
        }
    }
}

/// Ends the locks whose transactions have ended or expired, and asks the others to commit after `reader_ts`.
pub(super) async fn resolve(
    cluster: &impl Cluster,
    locks: Vec<Lock>,
    reader_ts: Timestamp,
) -> TxnResult<Resolved> {
    if locks.is_empty() {
        return Ok(Resolved::default());
    }
    resolve_at(cluster, locks, Times { reader_ts, current_ts: cluster.timestamp().await? }).await
}

/// Returns the fate of a transaction that is committed as soon as these keys are locked, and rolls it back if one is not.
/// `None`: it has fallen back to two phases.
pub(super) async fn decide_by_locks(
    cluster: &impl Cluster,
    start_ts: Timestamp,
    keys: Vec<Bytes>,
    mut commit_ts: Timestamp,
) -> TxnResult<Option<Fate>> {
    let mut is_async = true;
    for outcome in write(cluster, TxnCommand::CheckSecondaries(CheckSecondaries { keys, start_ts })).await? {
        let TxnOutcome::Secondaries { locks, commit_ts: ended_ts } = outcome else {
            return Err(error_of(outcome));
        };
        if locks.is_empty() {
            return Ok(Some(Fate { start_ts, commit_ts: ended_ts }));
        }
        is_async &= locks.iter().all(|lock| lock.is_async);
        commit_ts = locks.iter().map(|lock| lock.min_commit_ts).fold(commit_ts, Timestamp::max);
    }
    Ok(is_async.then_some(Fate { start_ts, commit_ts }))
}

async fn resolve_at(cluster: &impl Cluster, locks: Vec<Lock>, times: Times) -> TxnResult<Resolved> {
    let mut groups: BTreeMap<_, Vec<Lock>> = BTreeMap::new();
    for lock in locks {
        groups
            .entry((lock.start_ts, lock.primary.clone(), lock.kind == LockKind::Pessimistic))
            .or_default()
            .push(lock);
    }
    let attempts: Vec<_> = groups.into_values().map(|group| resolve_group(cluster, group, times)).collect();
    let mut attempts = stream::iter(attempts).buffer_unordered(RESOLVED_TXNS_MAX);
    // One transaction whose primary cannot be reached does not keep the others' locks.
    let (mut resolved, mut failure) = (Resolved::default(), None::<TxnError>);
    while let Some(attempt) = attempts.next().await {
        match attempt {
            Ok((State::Ended(_), group)) => resolved.ended_count += group.len(),
            Ok((State::Passable, group)) => resolved.passable.push(group[0].start_ts),
            Ok((State::Alive, mut group)) => resolved.alive.push(group.swap_remove(0)),
            Err(error) => failure = Some(error),
        }
    }
    failure.map_or(Ok(resolved), Err)
}

/// Ends locks of one transaction, kind and primary, if it has ended.
async fn resolve_group(
    cluster: &impl Cluster,
    group: Vec<Lock>,
    times: Times,
) -> TxnResult<(State, Vec<Lock>)> {
    let state = find_state(cluster, &group[0], times).await?;
    if let State::Ended(fate) = state {
        let targets = Targets::Keys(group.iter().map(|lock| lock.key.clone()).collect());
        // The transaction may have prewritten the key since, with another primary.
        let command = if group[0].kind == LockKind::Pessimistic {
            let for_update_ts = group.iter().map(|lock| lock.for_update_ts).max().unwrap_or_default();
            TxnCommand::Unlock(Unlock { targets, start_ts: fate.start_ts, for_update_ts })
        } else {
            TxnCommand::Resolve(Resolve { targets, fates: vec![fate] })
        };
        write_all(cluster, command).await?;
    }
    Ok((state, group))
}

async fn find_state(
    cluster: &impl Cluster,
    met: &Lock,
    Times { reader_ts, current_ts }: Times,
) -> TxnResult<State> {
    let has_expired = |lock: &Lock| current_ts == Timestamp::MAX || lock.expiry() < current_ts.time();
    let (start_ts, is_pessimistic) = (met.start_ts, met.kind == LockKind::Pessimistic);
    let ended = |commit_ts| Ok(State::Ended(Fate { start_ts, commit_ts }));
    let mut ask = CheckStatus {
        primary: met.primary.clone(),
        start_ts,
        reader_ts,
        current_ts,
        rolls_back_absent: has_expired(met),
        is_not_async: false,
        has_met_pessimistic: is_pessimistic,
        verifies_primary: true,
    };
    loop {
        let outcome = write_one(cluster, TxnCommand::CheckStatus(ask.clone())).await?;
        let status = match outcome {
            TxnOutcome::Status(status) => status,
            // The primary's prewrite may still come.
            TxnOutcome::Refused(errors) if matches!(errors[..], [KeyError::TxnNotFound { .. }]) => {
                return Ok(State::Alive);
            }
            // The transaction has chosen another primary since it took this lock.
            TxnOutcome::Refused(errors)
                if is_pessimistic && matches!(errors[..], [KeyError::PrimaryMismatch(_)]) =>
            {
                return ended(Timestamp::ZERO);
            }
            TxnOutcome::Refused(_)
            | TxnOutcome::Done
            | TxnOutcome::Prewritten { .. }
            | TxnOutcome::Locking(_)
            | TxnOutcome::Ttl(_)
            | TxnOutcome::Secondaries { .. }
            | TxnOutcome::Unfinished(_) => return Err(error_of(outcome)),
        };
        match status {
            Status::Locked { lock, .. } if lock.is_async && !ask.is_not_async && has_expired(&lock) => {
                match decide_by_locks(cluster, start_ts, lock.secondaries, lock.min_commit_ts).await? {
                    Some(fate) => return Ok(State::Ended(fate)),
                    None => ask.is_not_async = true,
                }
            }
            Status::Locked { is_passable: true, .. } => return Ok(State::Passable),
            Status::Locked { .. } => return Ok(State::Alive),
            Status::Committed(commit_ts) => return ended(commit_ts),
            Status::RolledBack
            | Status::Expired
            | Status::Abandoned
            | Status::Unlocked
            | Status::NotLocked => {
                return ended(Timestamp::ZERO);
            }
        }
    }
}
