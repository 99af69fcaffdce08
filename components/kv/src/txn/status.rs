//! The commands by which others learn the fate of a transaction, and by which its client keeps it alive.

use types::txn::{
    CheckSecondaries, CheckStatus, Heartbeat, KeyError, Lock, LockKind, Status, Timestamp, TxnOutcome,
};

use super::{
    codec::LockRow,
    finish::roll_back_lock,
    rows::{Ending, Rows},
};
use crate::Result;

pub(super) fn heartbeat(ask: &Heartbeat, rows: &mut Rows<'_>) -> Result<TxnOutcome> {
    let Some(mut row) = rows.own_lock(&ask.primary, ask.start_ts)? else {
        return Ok(KeyError::TxnNotFound { primary: ask.primary.clone(), start_ts: ask.start_ts }.into());
    };
    let ttl_ms = row.lock.ttl_ms.max(ask.ttl_ms);
    if std::mem::replace(&mut row.lock.ttl_ms, ttl_ms) < ttl_ms {
        rows.put_lock(row);
    }
    Ok(TxnOutcome::Ttl(ttl_ms))
}

pub(super) fn check(ask: &CheckStatus, rows: &mut Rows<'_>) -> Result<TxnOutcome> {
    let (primary, start_ts) = (&ask.primary, ask.start_ts);
    match rows.own_lock(primary, start_ts)? {
        Some(row) if !ask.verifies_primary || row.lock.primary == primary => {
            return Ok(TxnOutcome::Status(check_lock(ask, row, rows)));
        }
        // The transaction has prewritten other keys with this primary, so the pessimistic lock is a late duplicate.
        Some(row) if row.lock.kind == LockKind::Pessimistic && !ask.has_met_pessimistic => {
            rows.unlock(primary)
        }
        Some(row) => return Ok(KeyError::PrimaryMismatch(Box::new(row.lock)).into()),
        None => {}
    }
    Ok(TxnOutcome::Status(match rows.ending(primary, start_ts)? {
        Some(Ending::Committed(commit_ts)) => Status::Committed(commit_ts),
        Some(Ending::RolledBack) => Status::RolledBack,
        None if !ask.rolls_back_absent => {
            return Ok(KeyError::TxnNotFound { primary: primary.clone(), start_ts }.into());
        }
        None if ask.has_met_pessimistic => Status::NotLocked,
        None => {
            rows.mark_rolled_back(primary, start_ts);
            Status::Abandoned
        }
    }))
}

pub(super) fn check_secondaries(ask: &CheckSecondaries, rows: &mut Rows<'_>) -> Result<TxnOutcome> {
    let mut locks: Vec<Lock> = Vec::new();
    let ended = |commit_ts| Ok(TxnOutcome::Secondaries { locks: Vec::new(), commit_ts });
    for key in &ask.keys {
        match rows.own_lock(key, ask.start_ts)?.map(|row| row.lock) {
            Some(lock) if lock.kind != LockKind::Pessimistic => {
                locks.push(lock);
                continue;
            }
            Some(_) => roll_back_lock(key, ask.start_ts, rows),
            None => match rows.ending(key, ask.start_ts)? {
                Some(Ending::Committed(commit_ts)) => return ended(commit_ts),
                Some(Ending::RolledBack) => {}
                None => rows.mark_rolled_back(key, ask.start_ts),
            },
        }
        return ended(Timestamp::ZERO);
    }
    Ok(TxnOutcome::Secondaries { locks, commit_ts: Timestamp::ZERO })
}

fn check_lock(ask: &CheckStatus, mut row: LockRow, rows: &mut Rows<'_>) -> Status {
    let lock = &mut row.lock;
    // Its client may have been told that it is committed, so only its secondaries can decide.
    if lock.is_async && !ask.is_not_async {
        return Status::Locked { lock: row.lock, is_passable: false };
    } else if lock.expiry() < ask.current_ts.time() || ask.current_ts == Timestamp::MAX {
        if lock.kind == LockKind::Pessimistic && ask.has_met_pessimistic {
            rows.unlock(&ask.primary);
            return Status::Unlocked;
        }
        roll_back_lock(&ask.primary, ask.start_ts, rows);
        return Status::Expired;
    }
    // A client that names no least commit timestamp does not expect one.
    let is_pushed =
        !lock.min_commit_ts.is_zero() && (lock.min_commit_ts..Timestamp::MAX).contains(&ask.reader_ts);
    if is_pushed {
        lock.min_commit_ts = ask.reader_ts.next().max(ask.current_ts);
    }
    let is_passable =
        ask.reader_ts == Timestamp::MAX || (Timestamp(1)..lock.min_commit_ts).contains(&ask.reader_ts);
    let lock = lock.clone();
    if is_pushed {
        rows.put_lock(row);
    }
    Status::Locked { lock, is_passable }
}
