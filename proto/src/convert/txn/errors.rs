//! Locks and key errors in the public protocol.

use types::txn::{Assertion, Conflict, ConflictReason, KeyError, Lock, LockKind, Timestamp};

use crate::{
    convert::{Error, Result, required},
    kvrpcpb::{self as wire, write_conflict::Reason},
};

messages! {
    Lock => wire::LockInfo {
        key, primary as primary_lock, kind as lock_type, start_ts as lock_version, ttl_ms as lock_ttl, txn_size,
        for_update_ts as lock_for_update_ts, min_commit_ts, is_async as use_async_commit, secondaries,
    }
    Conflict => wire::WriteConflict {
        key, primary, start_ts, other_start_ts as conflict_ts, other_commit_ts as conflict_commit_ts, reason,
    }
}

enums! {
    LockKind => wire::Op { Put as Put, Delete as Del, Keep as Lock, Pessimistic as PessimisticLock }
    ConflictReason => Reason {
        Optimistic as Optimistic, Pessimistic as PessimisticRetry, RolledBack as SelfRolledBack, Deferred as LazyUniquenessCheck
    }
}

/// Returns the error that ends a transaction with a text for its user.
#[must_use]
pub fn abort(text: String) -> wire::KeyError {
    wire::KeyError { abort: text, ..wire::KeyError::default() }
}

pub(super) fn assertion_of(assertion: wire::Assertion) -> Assertion {
    match assertion {
        wire::Assertion::None => Assertion::None,
        wire::Assertion::Exist => Assertion::Exists,
        wire::Assertion::NotExist => Assertion::Absent,
    }
}

pub(super) fn wire_assertion(assertion: Assertion) -> i32 {
    i32::from(match assertion {
        Assertion::None => wire::Assertion::None,
        Assertion::Exists => wire::Assertion::Exist,
        Assertion::Absent => wire::Assertion::NotExist,
    })
}

impl From<KeyError> for wire::KeyError {
    fn from(error: KeyError) -> wire::KeyError {
        let mut wire = wire::KeyError::default();
        if matches!(error, KeyError::Conflict(_) | KeyError::LockNotFound { .. }) {
            wire.retryable = error.to_string();
        }
        match error {
            KeyError::Locked(lock) => wire.locked = Some(Box::new((*lock).into())),
            KeyError::Conflict(conflict) => wire.conflict = Some((*conflict).into()),
            KeyError::Exists { key } => wire.already_exist = Some(wire::AlreadyExist { key }),
            KeyError::LockNotFound { key } => wire.txn_lock_not_found = Some(wire::TxnLockNotFound { key }),
            KeyError::TxnNotFound { primary, start_ts } => {
                wire.txn_not_found = Some(wire::TxnNotFound { start_ts: start_ts.0, primary_key: primary });
            }
            KeyError::CommitTsExpired { key, start_ts, commit_ts, min_commit_ts } => {
                let (start_ts, attempted_commit_ts, min_commit_ts) =
                    (start_ts.0, commit_ts.0, min_commit_ts.0);
                wire.commit_ts_expired =
                    Some(wire::CommitTsExpired { start_ts, attempted_commit_ts, key, min_commit_ts });
            }
            KeyError::AssertionFailed { key, start_ts, assertion, existing } => {
                wire.assertion_failed = Some(wire::AssertionFailed {
                    start_ts: start_ts.0,
                    key,
                    assertion: wire_assertion(assertion),
                    existing_start_ts: existing.0.0,
                    existing_commit_ts: existing.1.0,
                });
            }
            KeyError::PrimaryMismatch(lock) => {
                wire.primary_mismatch =
                    Some(wire::PrimaryMismatch { lock_info: Some(Box::new((*lock).into())) });
            }
            KeyError::Deadlock { key, holder } => {
                wire.deadlock =
                    Some(wire::Deadlock { lock_ts: holder.0, lock_key: key, ..Default::default() })
            }
            KeyError::Abort(text) => wire.abort = text,
        }
        wire
    }
}

impl TryFrom<wire::KeyError> for KeyError {
    type Error = Error;

    fn try_from(error: wire::KeyError) -> Result<KeyError> {
        let lock = |lock: Box<wire::LockInfo>| Lock::try_from(*lock).map(Box::new);
        Ok(if let Some(locked) = error.locked {
            KeyError::Locked(lock(locked)?)
        } else if let Some(conflict) = error.conflict {
            KeyError::Conflict(Box::new(conflict.try_into()?))
        } else if let Some(wire::AlreadyExist { key }) = error.already_exist {
            KeyError::Exists { key }
        } else if let Some(wire::TxnLockNotFound { key }) = error.txn_lock_not_found {
            KeyError::LockNotFound { key }
        } else if let Some(it) = error.txn_not_found {
            KeyError::TxnNotFound { primary: it.primary_key, start_ts: Timestamp(it.start_ts) }
        } else if let Some(it) = error.commit_ts_expired {
            let [start_ts, commit_ts, min_commit_ts] =
                [it.start_ts, it.attempted_commit_ts, it.min_commit_ts].map(Timestamp);
            KeyError::CommitTsExpired { key: it.key, start_ts, commit_ts, min_commit_ts }
        } else if let Some(it) = error.assertion_failed {
            let existing = (Timestamp(it.existing_start_ts), Timestamp(it.existing_commit_ts));
            KeyError::AssertionFailed {
                assertion: assertion_of(it.assertion()),
                key: it.key,
                start_ts: Timestamp(it.start_ts),
                existing,
            }
        } else if let Some(it) = error.primary_mismatch {
            KeyError::PrimaryMismatch(lock(required(it.lock_info, "PrimaryMismatch", "lock_info")?)?)
        } else if let Some(it) = error.deadlock {
            KeyError::Deadlock { key: it.lock_key, holder: Timestamp(it.lock_ts) }
        } else {
            KeyError::Abort(error.abort + &error.retryable)
        })
    }
}
