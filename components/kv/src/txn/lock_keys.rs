//! Pessimistic locks. The leader's apply worker lets a request wait if it meets a lock.

use std::collections::BTreeMap;

use bytes::Bytes;
use types::txn::{
    Assertion, Conflict, ConflictReason, KeyError, Lock, LockKeys, LockKind, Locking, Mutation, Timestamp,
    TxnCommand, TxnOutcome, Unlock,
};

use super::{
    codec::{LockRow, Value},
    rows::{Ending, Rows},
};
use crate::{
    EntryRules, Result,
    limits::{MOVED_BYTES_MAX, OUTCOME_BYTES_MAX},
};

/// The findings about one key.
struct Planned {
    /// `None`: the key stays unlocked.
    lock: Option<Lock>,
    is_changed: bool,
    value: Option<Value>,
}

pub(super) fn lock(request: &LockKeys, rules: EntryRules, rows: &mut Rows<'_>) -> Result<TxnOutcome> {
    let (mut locks, mut values, mut value_bytes) = (BTreeMap::new(), Vec::new(), 0);
    let (mut passed_ts, mut lock_bytes) = (Timestamp::ZERO, 0);
    let outcome = |result, conflict_ts| {
        TxnOutcome::Locking(Locking {
            result,
            is_forced: request.is_forced,
            conflict_ts,
            wait_chain: Vec::new(),
        })
    };
    for mutation in &request.mutations {
        let Planned { lock, is_changed, value } = match plan(request, mutation, rules, rows)? {
            Ok(planned) => planned,
            Err(error) => return Ok(outcome(Err(error), Timestamp::ZERO)),
        };
        if let Some(lock) = lock {
            if request.is_forced && lock.for_update_ts > request.for_update_ts {
                passed_ts = lock.for_update_ts;
            }
            // The entry is full long before the locks beyond this bound.
            if is_changed
                && !locks.contains_key(&mutation.key)
                && !(rows.has_heads && lock_bytes > 2 * MOVED_BYTES_MAX)
            {
                lock_bytes += lock.size_bytes();
                locks.insert(&mutation.key, lock);
            }
        }
        if request.wants_values || request.is_forced {
            let value = value.map(|value| rows.value(&mutation.key, value)).transpose()?;
            value_bytes += value.as_ref().map_or(0, Bytes::len);
            values.push(value);
        } else if request.wants_existence {
            values.push(value.map(|_| Bytes::new()));
        }
        if value_bytes > OUTCOME_BYTES_MAX {
            let text =
                format!("the values of these keys exceed {OUTCOME_BYTES_MAX} bytes: lock fewer keys at once");
            return Ok(outcome(Err(KeyError::Abort(text)), Timestamp::ZERO));
        }
    }
    for lock in locks.into_values() {
        if rows.has_heads && rows.is_full() {
            return Ok(TxnOutcome::Unfinished(TxnCommand::LockKeys(LockKeys {
                is_first: false,
                ..request.clone()
            })));
        }
        rows.put_lock(LockRow::new(lock, Value::EMPTY));
    }
    Ok(outcome(Ok(values), passed_ts))
}

pub(super) fn unlock(request: &Unlock, rows: &mut Rows<'_>) -> Result<TxnOutcome> {
    for key in request.targets.keys() {
        let own = rows.own_lock(key, request.start_ts)?.map(|row| row.lock);
        if own.is_some_and(|lock| {
            lock.kind == LockKind::Pessimistic && lock.for_update_ts <= request.for_update_ts
        }) {
            rows.unlock(key);
        }
    }
    Ok(TxnOutcome::Done)
}

fn plan(
    request: &LockKeys,
    mutation: &Mutation,
    rules: EntryRules,
    rows: &mut Rows<'_>,
) -> Result<std::result::Result<Planned, KeyError>> {
    let (key, start_ts) = (&mutation.key, request.start_ts);
    let abort = |text: &str| Ok(Err(KeyError::Abort(text.to_owned())));
    let own = match rows.lock(key)?.map(|row| row.lock) {
        Some(lock) if lock.start_ts != start_ts => return Ok(Err(KeyError::Locked(Box::new(lock)))),
        Some(lock) if lock.kind != LockKind::Pessimistic => {
            return abort("LockTypeNotMatch: the transaction has prewritten the key already");
        }
        own => own,
    };
    let newest = rows.newest(key)?;
    let ending = rows.ending_with(key, start_ts, newest.as_ref())?;
    let mut for_update_ts = request.for_update_ts;
    if let Some(newer) = newest.as_ref().filter(|newest| newest.commit_ts > request.for_update_ts) {
        // Only a lock can report the commit that it has passed. Without one, the client would keep its older snapshot.
        let stays_unlocked = if newer.value.is_some() {
            mutation.assertion == Assertion::Absent
        } else {
            request.skips_absent
        };
        if !request.is_forced || ending.is_some() || (stays_unlocked && rules.reports_forced_conflicts) {
            return Ok(Err(KeyError::Conflict(Box::new(Conflict {
                key: key.clone(),
                primary: request.primary.clone(),
                start_ts,
                other_start_ts: newer.start_ts,
                other_commit_ts: newer.commit_ts,
                reason: ConflictReason::Pessimistic,
            }))));
        }
        for_update_ts = newer.commit_ts;
    }
    match ending {
        Some(Ending::RolledBack) => {
            return abort("PessimisticLockRolledBack: the transaction is rolled back: repeat it");
        }
        Some(Ending::Committed(_)) => {
            return abort("Committed: the transaction has committed the key already");
        }
        None => {}
    }
    let value = newest.and_then(|newest| newest.value);
    if value.is_some() && mutation.assertion == Assertion::Absent {
        return Ok(Err(KeyError::Exists { key: key.clone() }));
    } else if value.is_none() && request.skips_absent {
        return Ok(Ok(Planned { lock: None, is_changed: false, value }));
    }
    let before = own.unwrap_or_default();
    // A late duplicate must not bring back a primary that the transaction has replaced.
    let primary =
        if before.for_update_ts > for_update_ts { before.primary.clone() } else { request.primary.clone() };
    let lock = Lock {
        key: key.clone(),
        primary,
        kind: LockKind::Pessimistic,
        start_ts,
        ttl_ms: request.ttl_ms.max(before.ttl_ms),
        for_update_ts: for_update_ts.max(before.for_update_ts),
        min_commit_ts: request.min_commit_ts.max(before.min_commit_ts),
        ..Lock::default()
    };
    Ok(Ok(Planned { is_changed: lock != before, lock: Some(lock), value }))
}
