//! The commands by which others learn the status of a transaction, and by which its client keeps it alive.

use types::txn::{
    CheckSecondaries, CheckStatus, Heartbeat, KeyError, Lock, LockKind, Status, Timestamp, TxnOutcome,
};

use super::{
    codec::LockRow,
    rows::{Ending, Rows},
};
use crate::{Result, limits::SECONDARIES_BYTES_MAX};

pub(super) fn heartbeat(request: &Heartbeat, rows: &mut Rows<'_>) -> Result<TxnOutcome> {
    let Some(mut row) = rows.own_lock(&request.primary, request.start_ts)? else {
        return Ok(
            KeyError::TxnNotFound { primary: request.primary.clone(), start_ts: request.start_ts }.into()
        );
    };
    let (old, ttl_ms) = ((row.lock.ttl_ms, row.lock.min_commit_ts), row.lock.ttl_ms.max(request.ttl_ms));
    if std::mem::replace(&mut row.lock.ttl_ms, ttl_ms) < ttl_ms {
        rows.raise_lock(row, old)?;
    }
    Ok(TxnOutcome::Ttl(ttl_ms))
}

pub(super) fn check(request: &CheckStatus, rows: &mut Rows<'_>) -> Result<TxnOutcome> {
    let (primary, start_ts) = (&request.primary, request.start_ts);
    // A prewritten secondary must not be rolled back alone: its primary may be committed.
    let has_heads = rows.has_heads;
    let is_trusted =
        |lock: &Lock| !request.verifies_primary && (!has_heads || lock.kind == LockKind::Pessimistic);
    match rows.own_lock(primary, start_ts)? {
        Some(row) if is_trusted(&row.lock) || row.lock.primary == primary => {
            return check_lock(request, row, rows).map(TxnOutcome::Status);
        }
        // The transaction has prewritten other keys with this primary, so the pessimistic lock is a late duplicate.
        Some(row) if row.lock.kind == LockKind::Pessimistic && !request.has_met_pessimistic => {
            rows.unlock(primary)
        }
        Some(row) => return Ok(KeyError::PrimaryMismatch(Box::new(row.lock)).into()),
        None => {}
    }
    Ok(TxnOutcome::Status(match rows.ending(primary, start_ts)? {
        Some(Ending::Committed(commit_ts)) => Status::Committed(commit_ts),
        Some(Ending::RolledBack) => Status::RolledBack,
        None if !request.rolls_back_absent => {
            return Ok(KeyError::TxnNotFound { primary: primary.clone(), start_ts }.into());
        }
        None if may_go_on(request, rows) => Status::NotLocked,
        None => {
            rows.shut_out(primary, start_ts)?;
            Status::Abandoned
        }
    }))
}

pub(super) fn check_secondaries(request: &CheckSecondaries, rows: &mut Rows<'_>) -> Result<TxnOutcome> {
    let (mut locks, mut lock_bytes) = (Vec::new(), 0);
    let ended = |commit_ts| Ok(TxnOutcome::Secondaries { locks: Vec::new(), commit_ts });
    for key in &request.keys {
        match rows.own_lock(key, request.start_ts)? {
            Some(row) if row.is_committed => return ended(row.lock.min_commit_ts),
            Some(row) if row.lock.kind != LockKind::Pessimistic => {
                let lock = row.lock;
                lock_bytes += size_of::<Lock>() + lock.size_bytes();
                locks.extend((lock_bytes <= SECONDARIES_BYTES_MAX).then_some(lock));
                continue;
            }
            Some(row) => rows.roll_back(&row),
            None => match rows.ending(key, request.start_ts)? {
                Some(Ending::Committed(commit_ts)) => return ended(commit_ts),
                Some(Ending::RolledBack) => {}
                None => rows.shut_out(key, request.start_ts)?,
            },
        }
        return ended(Timestamp::ZERO);
    }
    if lock_bytes > SECONDARIES_BYTES_MAX {
        let text = format!(
            "the locks of these keys exceed {SECONDARIES_BYTES_MAX} bytes: ask for fewer keys at once"
        );
        return Ok(KeyError::Abort(text).into());
    }
    Ok(TxnOutcome::Secondaries { locks, commit_ts: Timestamp::ZERO })
}

/// Returns whether the transaction may lock its primary again. A garbage collection takes any end of that lock for a rollback.
fn may_go_on(request: &CheckStatus, rows: &Rows<'_>) -> bool {
    request.has_met_pessimistic && !(rows.has_heads && request.current_ts == Timestamp::MAX)
}

fn check_lock(request: &CheckStatus, mut row: LockRow, rows: &mut Rows<'_>) -> Result<Status> {
    if let Some(commit_ts) = row.commit_ts() {
        return Ok(Status::Committed(commit_ts));
    }
    let old = (row.lock.ttl_ms, row.lock.min_commit_ts);
    let lock = &mut row.lock;
    // Its client may have been told that it is committed, so only its secondaries can decide.
    if lock.is_async && !request.is_not_async {
        return Ok(Status::Locked { lock: row.whole_lock(), is_passable: false });
    } else if lock.has_expired(request.current_ts) {
        if lock.kind == LockKind::Pessimistic && may_go_on(request, rows) {
            rows.unlock(&request.primary);
            return Ok(Status::Unlocked);
        }
        rows.roll_back(&row);
        return Ok(Status::Expired);
    }
    // A client that names no least commit timestamp does not expect one. That of an asynchronous commit may have its answer.
    let is_fixed = lock.min_commit_ts.is_zero() || (lock.is_async && rows.has_heads);
    let is_pushed = !is_fixed && (lock.min_commit_ts..Timestamp::MAX).contains(&request.reader_ts);
    if is_pushed {
        lock.min_commit_ts = request.reader_ts.next().max(request.current_ts);
    }
    let is_passable = request.reader_ts == Timestamp::MAX
        || (Timestamp(1)..lock.min_commit_ts).contains(&request.reader_ts);
    let lock = row.whole_lock();
    if is_pushed {
        rows.raise_lock(row, old)?;
    }
    Ok(Status::Locked { lock, is_passable })
}
