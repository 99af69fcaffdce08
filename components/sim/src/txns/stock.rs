//! The commit of client-go and of the crate `tikv-client`, and the crate's garbage collection. They send what those clients send,
//! and believe what those believe. Unlike Sheaf's client they never ask for the outcome of a prewrite.

use bytes::Bytes;
use client::core::txn::{Cluster, guard};
use types::{
    KeyRange, WallTime,
    memcomparable::encode_key,
    txn::{
        CheckSecondaries, CheckStatus, Commit, KeyError, LockKind, LockScan, Mutation, MutationKind,
        Prewrite, Resolve, Rollback, Status, Targets, Timestamp, TxnAnswer, TxnCommand, TxnOutcome, TxnQuery,
        TxnStatus,
    },
};

use super::{Shared, client::SimClient};
use crate::clients::key;

/// Commits the writes of the optimistic transaction at `place` in the book.
pub(super) async fn commit(client: &SimClient, shared: &Shared, place: usize) -> Option<()> {
    let (request, keys) = prewrite_of(client, shared, place).await?;
    let start_ts = request.start_ts;
    match decide(client, request).await.filter(|_| !shared.happens(50)) {
        Some(Timestamp::ZERO) => shared.book.borrow_mut().on_final_status(start_ts, Timestamp::ZERO),
        Some(commit_ts) => {
            shared.book.borrow_mut().on_acknowledged(place, commit_ts);
            // A program may end as soon as it has its answer.
            return shared
                .happens(800)
                .then(|| client.detach(TxnCommand::Commit(Commit { keys, start_ts, commit_ts })));
        }
        // The crate knows no unknown outcome, so its application rolls back.
        None if client.is_like_rust() => {}
        None => return None,
    }
    call(client, TxnCommand::Rollback(Rollback { keys, start_ts })).await.map(drop)
}

/// Ends the locks of one region. For an asynchronous commit it looks at the secondaries alone, and overlooks a missing one.
pub(super) async fn collect_like_the_crate(client: &SimClient, shared: &Shared) -> Option<()> {
    let range = KeyRange::new(key(shared.rng.borrow_mut().below(shared.key_count)), "");
    let scan = LockScan { max_ts: client.timestamp().await.ok()?, ranges: vec![range], limit: 1_024 };
    let TxnAnswer::Locks(locks) = client.query(TxnQuery::Locks(scan)).await? else { return None };
    for met in locks {
        let (start_ts, has_met_pessimistic) = (met.start_ts, met.kind == LockKind::Pessimistic);
        let request = CheckStatus {
            primary: met.primary,
            start_ts,
            current_ts: Timestamp::MAX,
            rolls_back_absent: true,
            has_met_pessimistic,
            ..CheckStatus::default()
        };
        let TxnOutcome::Status(status) = call(client, TxnCommand::CheckStatus(request)).await?.pop()? else {
            return None;
        };
        let commit_ts = match status {
            Status::Committed(commit_ts) => commit_ts,
            Status::Locked { lock, .. } => {
                let outcomes = client
                    .send(TxnCommand::CheckSecondaries(CheckSecondaries { keys: lock.secondaries, start_ts }))
                    .await?;
                let latest = |outcome| {
                    let TxnOutcome::Secondaries { locks, commit_ts } = outcome else {
                        return Timestamp::ZERO;
                    };
                    locks.iter().map(|lock| lock.min_commit_ts).fold(commit_ts, Timestamp::max)
                };
                outcomes.into_iter().map(latest).max().unwrap_or_default()
            }
            Status::RolledBack
            | Status::Expired
            | Status::Abandoned
            | Status::Unlocked
            | Status::NotLocked => Timestamp::ZERO,
        };
        call(
            client,
            TxnCommand::Resolve(Resolve {
                targets: Targets::Keys(vec![met.key]),
                fates: vec![TxnStatus { start_ts, commit_ts }],
            }),
        )
        .await?;
    }
    Some(())
}

/// Returns the prewrite as a store takes it, and the keys that the client believes it to lock.
async fn prewrite_of(client: &SimClient, shared: &Shared, place: usize) -> Option<(Prewrite, Vec<Bytes>)> {
    let record = shared.book.borrow().records[place].clone();
    let mutation = |kind, key: &[u8], value: Bytes| Mutation {
        kind,
        key: encode_key(key),
        value,
        ..Mutation::default()
    };
    let write = |(key, value): (Vec<u8>, Option<Vec<u8>>)| {
        mutation(
            if value.is_some() { MutationKind::Put } else { MutationKind::Delete },
            &key,
            value.unwrap_or_default().into(),
        )
    };
    let mut mutations: Vec<_> = record.writes.into_iter().map(write).collect();
    // A key that the transaction has inserted and deleted.
    if shared.happens(400) {
        let checked = [&key(shared.rng.borrow_mut().below(shared.key_count))[..], b"/checked"].concat();
        mutations.push(mutation(MutationKind::CheckAbsent, &checked, Bytes::new()));
    }
    let named = mutations.iter().filter(|it| client.is_like_rust() || it.kind != MutationKind::CheckAbsent);
    let mut keys: Vec<_> = named.map(|it| it.key.clone()).collect();
    shared.rng.borrow_mut().shuffle(&mut keys);
    let mut request = Prewrite {
        mutations,
        primary: keys[0].clone(),
        secondaries: keys[1..].to_vec(),
        start_ts: record.start_ts,
        ttl_ms: 3_000,
        is_async: shared.happens(700),
        is_one_phase: shared.happens(300),
        ..Prewrite::default()
    };
    if !client.is_like_rust() {
        let now = client.timestamp().await.ok()?;
        (request.min_commit_ts, request.max_commit_ts) =
            (now.next(), Timestamp::at(WallTime(now.time().0 + 2_000)));
    }
    Some((request.normalized(), keys))
}

/// Returns the commit timestamp; zero after an error that the manual calls "not committed", and `None` after any other.
async fn decide(client: &SimClient, request: Prewrite) -> Option<Timestamp> {
    let is_final = |outcome: &TxnOutcome| {
        matches!(outcome.first_error(), Some(KeyError::Conflict(_) | KeyError::LockNotFound { .. }))
    };
    let (start_ts, primary, mut least) = (request.start_ts, request.primary.clone(), Vec::new());
    let was_one_phase = request.is_one_phase;
    for outcome in client.send(TxnCommand::Prewrite(request)).await? {
        let TxnOutcome::Prewritten { min_commit_ts, commit_ts } = outcome else {
            return is_final(&outcome).then_some(Timestamp::ZERO);
        };
        if !commit_ts.is_zero() {
            return Some(commit_ts);
        }
        least.push(min_commit_ts);
    }
    if !least.contains(&Timestamp::ZERO) {
        return least.into_iter().max();
    }
    let commit_ts = client.timestamp().await.ok()?;
    let outcome = client
        .send(TxnCommand::Commit(Commit { keys: vec![primary.clone()], start_ts, commit_ts }))
        .await?
        .pop()?;
    if outcome != TxnOutcome::Done {
        return is_final(&outcome).then_some(Timestamp::ZERO);
    } else if !was_one_phase {
        return Some(commit_ts);
    }
    // An attempt before a split may have committed in one phase. The client then reports a later timestamp than the versions have.
    let status = client
        .send(TxnCommand::CheckStatus(CheckStatus { primary, start_ts, ..CheckStatus::default() }))
        .await?
        .pop()?;
    if let TxnOutcome::Status(Status::Committed(first_ts)) = status {
        Some(first_ts.min(commit_ts))
    } else {
        None
    }
}

/// Sends a step. The crate makes single calls, which a store guards.
async fn call(client: &SimClient, command: TxnCommand) -> Option<Vec<TxnOutcome>> {
    if client.is_like_rust() {
        guard(client, &command).await.ok()?;
    }
    client.send(command).await
}
