//! The commands that end locks for good.

use std::borrow::Cow;

use bytes::Bytes;
use types::txn::{
    Commit, KeyError, LockKind, Resolve, Rollback, Targets, Timestamp, TxnCommand, TxnOutcome, TxnStatus,
};

use super::{
    codec::LockRow,
    rows::{Ending, Rows},
};
use crate::Result;

pub(super) fn commit(request: &Commit, rows: &mut Rows<'_>) -> Result<TxnOutcome> {
    let &Commit { start_ts, commit_ts, .. } = request;
    let keys = primary_first(request, rows)?;
    for (at, key) in keys.iter().enumerate() {
        if rows.is_full() {
            let keys = keys[at..].to_vec();
            return Ok(TxnOutcome::Unfinished(TxnCommand::Commit(Commit { keys, start_ts, commit_ts })));
        }
        let error = match rows.own_lock(key, start_ts)? {
            Some(row) => commit_lock(row, commit_ts, rows)?,
            None => match rows.ending(key, start_ts)? {
                Some(Ending::Committed(_)) => None,
                ending @ (Some(Ending::RolledBack) | None) => {
                    if ending.is_none() {
                        rows.check_above_safe_point(start_ts, |range| range.contains_key(key))?;
                    }
                    Some(KeyError::LockNotFound { key: key.clone() })
                }
            },
        };
        if let Some(error) = error {
            return Ok(error.into());
        }
    }
    Ok(TxnOutcome::Done)
}

pub(super) fn rollback(request: &Rollback, rows: &mut Rows<'_>) -> Result<TxnOutcome> {
    let start_ts = request.start_ts;
    for key in &request.keys {
        let ending = match rows.own_lock(key, start_ts)? {
            Some(row) if !row.is_committed => {
                rows.roll_back(&row);
                continue;
            }
            Some(row) => row.commit_ts().map(Ending::Committed),
            None => rows.ending(key, start_ts)?,
        };
        match ending {
            Some(Ending::Committed(commit_ts)) => {
                let text = format!(
                    "Committed: transaction {start_ts} has committed at {commit_ts}, and cannot be rolled back"
                );
                return Ok(KeyError::Abort(text).into());
            }
            Some(Ending::RolledBack) => {}
            None => {
                rows.check_above_safe_point(start_ts, |range| range.contains_key(key))?;
                rows.record_rollback(key, start_ts);
            }
        }
    }
    Ok(TxnOutcome::Done)
}

pub(super) fn resolve(request: &Resolve, rows: &mut Rows<'_>) -> Result<TxnOutcome> {
    let keys = request.targets.keys();
    for (at, key) in keys.iter().enumerate() {
        if rows.is_full() {
            let rest = Resolve { targets: Targets::Keys(keys[at..].to_vec()), fates: request.fates.clone() };
            return Ok(TxnOutcome::Unfinished(TxnCommand::Resolve(rest)));
        }
        let Some(row) = rows.lock(key)? else { continue };
        match request.fates.iter().find(|status| status.start_ts == row.lock.start_ts) {
            Some(TxnStatus { commit_ts: Timestamp::ZERO, .. }) if !row.is_committed => rows.roll_back(&row),
            Some(status) => {
                if let Some(error) = commit_lock(row, status.commit_ts, rows)? {
                    return Ok(error.into());
                }
            }
            None => {}
        }
    }
    Ok(TxnOutcome::Done)
}

/// Commits a lock, or returns the reason against it.
fn commit_lock(row: LockRow, commit_ts: Timestamp, rows: &mut Rows<'_>) -> Result<Option<KeyError>> {
    // After a split, a client repeats its commit of one phase in two, with another timestamp.
    let commit_ts = row.commit_ts().unwrap_or(commit_ts);
    let min_commit_ts = row.lock.min_commit_ts.max(row.max_ts.next());
    if commit_ts < min_commit_ts && row.lock.kind != LockKind::Pessimistic {
        let (key, start_ts) = (row.lock.key, row.lock.start_ts);
        return Ok(Some(KeyError::CommitTsExpired { key, start_ts, commit_ts, min_commit_ts }));
    }
    let newest = rows.newest(&row.lock.key)?;
    rows.unlock(&row.lock.key);
    rows.put_version(row, commit_ts, newest);
    Ok(None)
}

/// Returns the keys with the primary first. A commit may take several entries, and no other key may be committed before it.
fn primary_first<'a>(request: &'a Commit, rows: &mut Rows<'_>) -> Result<Cow<'a, [Bytes]>> {
    let mut keys = Cow::Borrowed(request.keys.as_slice());
    if let [first, _, ..] = request.keys.as_slice()
        && let Some(row) = rows.own_lock(first, request.start_ts)?
        && let Some(at) = keys.iter().position(|key| *key == row.lock.primary)
        && at > 0
    {
        keys.to_mut().swap(0, at);
    }
    Ok(keys)
}
