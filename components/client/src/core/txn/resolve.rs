//! The end of other transactions' locks. Readers, writers, lock resolvers and backups all use this one procedure.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use types::{
    KeyRange,
    memcomparable::next_key,
    txn::{
        CheckSecondaries, CheckStatus, KeyError, Lock, LockKind, LockScan, Resolve, Rollback, Status,
        Targets, Timestamp, TxnAnswer, TxnCommand, TxnOutcome, TxnQuery, TxnStatus, Unlock,
    },
};

use super::{Cluster, OTHER_KIND, Retries, TxnError, TxnResult, error_of, read, write, write_all, write_one};
use crate::limits::{PAIRS_MAX, PRIMARY_HOPS_MAX, RESOLVED_TXNS_MAX};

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
    Ended(TxnStatus),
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
    range: KeyRange,
    ts: Timestamp,
    patience: Patience,
) -> TxnResult<()> {
    let (mut rest, mut result) = (Some(range), Ok(()));
    while let Some(mut locks) = next_locks(cluster, &mut rest, ts).await? {
        let Patience::Waits(time) = patience else {
            result = end_now(cluster, locks).await.and(result);
            continue;
        };
        // Their commit timestamps come after their prewrites.
        locks.retain(|lock| lock.kind != LockKind::Pessimistic && lock.min_commit_ts <= ts);
        let mut retries = Retries::new(cluster, time);
        while let [first, ..] = &resolve(cluster, locks.clone(), ts).await?.alive[..] {
            if !retries.pause(cluster, ts).await {
                return Err(KeyError::Locked(Box::new(first.clone())).into());
            }
        }
    }
    result
}

/// Ends the locks of one transaction in a range, and returns their number. Unless the transaction is committed, it is rolled back.
pub async fn end_transaction(
    cluster: &impl Cluster,
    range: KeyRange,
    start_ts: Timestamp,
) -> TxnResult<usize> {
    let (mut rest, mut count) = (Some(range), 0);
    while let Some(mut locks) = next_locks(cluster, &mut rest, start_ts).await? {
        locks.retain(|lock| lock.start_ts == start_ts);
        count += locks.len();
        // The end of a pessimistic lock lets its transaction go on. This rolls a key back unless it is prewritten.
        let pessimistic = locks.iter().filter(|lock| lock.kind == LockKind::Pessimistic);
        for primary in pessimistic.map(|lock| lock.primary.clone()).collect::<BTreeSet<_>>() {
            decide_by_locks(cluster, start_ts, vec![primary], Timestamp::ZERO).await?;
        }
        end_now(cluster, locks).await?;
    }
    Ok(count)
}

/// Ends the prewritten locks of a range, whatever their TTL. Pessimistic ones decide nothing, and their transaction may be the caller's.
pub async fn end_prewritten(cluster: &impl Cluster, range: KeyRange) -> TxnResult<()> {
    let (ts, mut rest) = (cluster.timestamp().await?, Some(range));
    while let Some(mut locks) = next_locks(cluster, &mut rest, ts).await? {
        locks.retain(|lock| lock.kind != LockKind::Pessimistic);
        end_now(cluster, locks).await?;
    }
    Ok(())
}

/// Ends the locks among `keys` that lie in `part`, or whose status its rows may tell, whatever their TTL. If `part` takes no prewrite
/// meanwhile, its rows can go afterwards, and every transaction stays whole.
pub async fn end_dependent(cluster: &impl Cluster, keys: KeyRange, part: &KeyRange) -> TxnResult<()> {
    let ts = cluster.timestamp().await?;
    // While a transaction has a lock in the part, it may still lock a key that the scan has passed, and then commit.
    for range in [part.clone(), keys] {
        let mut rest = Some(range);
        while let Some(locks) = next_locks(cluster, &mut rest, ts).await? {
            let looks: Vec<_> =
                by_transaction(locks).map(|group| if_dependent(cluster, group, part)).collect();
            let dependent = stream::iter(looks).buffer_unordered(RESOLVED_TXNS_MAX).try_concat().await?;
            end_now(cluster, dependent).await?;
        }
    }
    Ok(())
}

/// Returns the locks of one transaction if it depends on the keys of `part`, and else none.
async fn if_dependent(cluster: &impl Cluster, group: Vec<Lock>, part: &KeyRange) -> TxnResult<Vec<Lock>> {
    let (primary, start_ts) = (group[0].primary.clone(), group[0].start_ts);
    if part.contains_key(&primary) || group.iter().any(|lock| part.contains_key(&lock.key)) {
        return Ok(group);
    } else if group.iter().all(|lock| !lock.is_async) {
        return Ok(Vec::new());
    }
    // An asynchronous commit depends on all its keys until its primary has the status, and only that lock names them.
    let look = CheckStatus { primary, start_ts, verifies_primary: true, ..CheckStatus::default() };
    let outcome = write_one(cluster, TxnCommand::CheckStatus(look)).await?;
    let depends = matches!(outcome, TxnOutcome::Status(Status::Locked { lock, .. })
        if lock.secondaries.iter().any(|key| part.contains_key(key)));
    Ok(if depends { group } else { Vec::new() })
}

/// Asks the transactions of these locks to commit after `ts`, and returns a lock of each that will. It ends the locks of those that
/// have ended, and rolls none back.
pub(super) async fn push(cluster: &impl Cluster, locks: Vec<Lock>, ts: Timestamp) -> TxnResult<Vec<Lock>> {
    let mut pushed = Vec::new();
    for group in by_transaction(locks) {
        let times = Times { reader_ts: ts, current_ts: Timestamp::ZERO };
        if let (State::Passable, mut group) = resolve_group(cluster, group, times).await? {
            pushed.push(group.swap_remove(0));
        }
    }
    Ok(pushed)
}

/// Ends locks, whatever their TTL.
pub(super) async fn end_now(cluster: &impl Cluster, locks: Vec<Lock>) -> TxnResult<()> {
    let alive = resolve_at(cluster, locks, Times { reader_ts: Timestamp::ZERO, current_ts: Timestamp::MAX })
        .await?
        .alive
        .pop();
    alive.map_or(Ok(()), |lock| Err(KeyError::Locked(Box::new(lock)).into()))
}

/// Takes the first locks of transactions up to `max_ts` out of a range; `None` at its end.
async fn next_locks(
    cluster: &impl Cluster,
    rest: &mut Option<KeyRange>,
    max_ts: Timestamp,
) -> TxnResult<Option<Vec<Lock>>> {
    let Some(range) = rest.take() else { return Ok(None) };
    let scan = LockScan { max_ts, ranges: vec![range.clone()], limit: PAIRS_MAX };
    let Some((region, answer)) = read(cluster, TxnQuery::Locks(scan)).await?.pop() else { return Ok(None) };
    let TxnAnswer::Locks(locks) = answer else { return Err(OTHER_KIND) };
    let last = locks.last().filter(|_| locks.len() == PAIRS_MAX as usize);
    let start_key = last.map_or(region.end_key, |last| next_key(&last.key));
    *rest = (!start_key.is_empty()).then_some(KeyRange { start_key, ..range });
    Ok(Some(locks))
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

/// Returns the status of a transaction that is committed as soon as these keys are locked, and rolls it back if one is not.
/// `None`: it has fallen back to two phases.
pub(super) async fn decide_by_locks(
    cluster: &impl Cluster,
    start_ts: Timestamp,
    keys: Vec<Bytes>,
    mut commit_ts: Timestamp,
) -> TxnResult<Option<TxnStatus>> {
    let (mut is_async, mut ended) = (true, None);
    // Each lock in an answer has the primary, so the answers for all keys may take a thousand times their bytes.
    for keys in keys.chunks(PAIRS_MAX as usize).map(<[Bytes]>::to_vec) {
        for outcome in
            write(cluster, TxnCommand::CheckSecondaries(CheckSecondaries { keys, start_ts })).await?
        {
            let TxnOutcome::Secondaries { locks, commit_ts: ended_ts } = outcome else {
                return Err(error_of(outcome));
            };
            // A key that is committed may have been read, so it outweighs one that a faulty client has left out.
            ended = ended.max(locks.is_empty().then_some(ended_ts));
            is_async &= locks.iter().all(|lock| lock.is_async);
            commit_ts = locks.iter().map(|lock| lock.min_commit_ts).fold(commit_ts, Timestamp::max);
        }
    }
    Ok(ended.or_else(|| is_async.then_some(commit_ts)).map(|commit_ts| TxnStatus { start_ts, commit_ts }))
}

/// Divides locks into groups of one transaction, primary and kind.
fn by_transaction(locks: Vec<Lock>) -> impl Iterator<Item = Vec<Lock>> {
    let mut groups: BTreeMap<_, Vec<Lock>> = BTreeMap::new();
    for lock in locks {
        groups
            .entry((lock.start_ts, lock.primary.clone(), lock.kind == LockKind::Pessimistic))
            .or_default()
            .push(lock);
    }
    groups.into_values()
}

async fn resolve_at(cluster: &impl Cluster, locks: Vec<Lock>, times: Times) -> TxnResult<Resolved> {
    let attempts: Vec<_> = by_transaction(locks).map(|group| resolve_group(cluster, group, times)).collect();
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
    if let State::Ended(status) = state {
        let keys = group.iter().map(|lock| lock.key.clone()).collect();
        // The transaction may have prewritten the key since, with another primary.
        if group[0].kind == LockKind::Pessimistic {
            let for_update_ts = group.iter().map(|lock| lock.for_update_ts).max().unwrap_or_default();
            write_all(
                cluster,
                TxnCommand::Unlock(Unlock {
                    targets: Targets::Keys(keys),
                    start_ts: status.start_ts,
                    for_update_ts,
                }),
            )
            .await?;
        } else {
            end_keys(cluster, keys, status).await?;
        }
    }
    Ok((state, group))
}

/// Gives keys the status of their transaction. A faulty client may have committed it too early for one of them. That key is committed
/// as early as it can be, so that no read of it changes.
async fn end_keys(cluster: &impl Cluster, keys: Vec<Bytes>, status: TxnStatus) -> TxnResult<()> {
    let mut parts = vec![(keys, status)];
    while let Some((mut keys, status)) = parts.pop() {
        let command =
            TxnCommand::Resolve(Resolve { targets: Targets::Keys(keys.clone()), fates: vec![status] });
        match write_all(cluster, command).await {
            Err(TxnError::Refused(KeyError::CommitTsExpired { .. })) if keys.len() > 1 => {
                parts.extend([(keys.split_off(keys.len() / 2), status), (keys, status)])
            }
            Err(TxnError::Refused(KeyError::CommitTsExpired { min_commit_ts, .. }))
                if status.commit_ts < min_commit_ts =>
            {
                parts.push((keys, TxnStatus { commit_ts: min_commit_ts, ..status }))
            }
            ended => ended?,
        }
    }
    Ok(())
}

async fn find_state(
    cluster: &impl Cluster,
    met: &Lock,
    Times { reader_ts, current_ts }: Times,
) -> TxnResult<State> {
    let (start_ts, is_pessimistic) = (met.start_ts, met.kind == LockKind::Pessimistic);
    let ended = |commit_ts| Ok(State::Ended(TxnStatus { start_ts, commit_ts }));
    let mut request = CheckStatus {
        primary: met.primary.clone(),
        start_ts,
        reader_ts,
        current_ts,
        rolls_back_absent: met.has_expired(current_ts),
        is_not_async: false,
        has_met_pessimistic: is_pessimistic,
        verifies_primary: true,
    };
    let mut hop_count = 0;
    loop {
        let outcome = write_one(cluster, TxnCommand::CheckStatus(request.clone())).await?;
        let TxnOutcome::Status(status) = outcome else {
            match error_of(outcome) {
                // The primary's prewrite may still come.
                TxnError::Refused(KeyError::TxnNotFound { .. }) => return Ok(State::Alive),
                // The transaction has chosen another primary since it took this lock.
                TxnError::Refused(KeyError::PrimaryMismatch(_)) if is_pessimistic => {
                    return ended(Timestamp::ZERO);
                }
                // A faulty client has named a secondary as the primary. Its primary decides for both.
                TxnError::Refused(KeyError::PrimaryMismatch(lock)) if hop_count < PRIMARY_HOPS_MAX => {
                    (request.primary, hop_count) = (lock.primary, hop_count + 1)
                }
                TxnError::Refused(KeyError::PrimaryMismatch(_)) if !met.has_expired(current_ts) => {
                    return Ok(State::Alive);
                }
                // The keys name one another, so none of them decides.
                TxnError::Refused(KeyError::PrimaryMismatch(_)) => {
                    write_all(
                        cluster,
                        TxnCommand::Rollback(Rollback { keys: vec![request.primary.clone()], start_ts }),
                    )
                    .await?
                }
                error @ (TxnError::Refused(_) | TxnError::Conflict(_) | TxnError::Request(_)) => {
                    return Err(error);
                }
            }
            continue;
        };
        match status {
            Status::Locked { lock, .. }
                if lock.is_async && !request.is_not_async && lock.has_expired(current_ts) =>
            {
                match decide_by_locks(cluster, start_ts, lock.secondaries, lock.min_commit_ts).await? {
                    // The primary takes the status first, and the next answer shows whether a rival was faster.
                    Some(decided) => end_keys(cluster, vec![lock.key], decided).await?,
                    None => request.is_not_async = true,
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

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use types::Outcome;

    use super::{super::fake::Fake, *};
    use crate::core::{Reply, Work};

    impl Fake for Status {
        fn latest_ts(&self) -> Timestamp {
            Timestamp(20)
        }

        fn answer(&self, _: Work) -> crate::Result<Reply> {
            let outcome = Outcome::Txn(Box::new(TxnOutcome::Status(self.clone())));
            Ok(Reply::Parts(vec![(KeyRange::ALL, Reply::Written(outcome))]))
        }
    }

    #[test]
    fn a_restore_ends_an_undecided_asynchronous_commit_with_a_key_in_its_range() {
        let lock = Lock { key: "z".into(), primary: "a".into(), is_async: true, ..Lock::default() };
        let locked = |key: &'static str| Status::Locked {
            lock: Lock { secondaries: vec![key.into(), "z".into()], ..lock.clone() },
            is_passable: false,
        };
        let part = KeyRange::with_prefix(b"m");
        for (status, count) in [(locked("m"), 1), (locked("n"), 0), (Status::Committed(Timestamp(12)), 0)] {
            let dependent = if_dependent(&status, vec![lock.clone()], &part).now_or_never();
            assert_eq!(dependent.map(|locks| locks.map(|it| it.len())), Some(Ok(count)), "{status:?}");
        }
    }
}
