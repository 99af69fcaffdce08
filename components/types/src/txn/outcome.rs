//! The results of the commands of transactions.

use bytes::Bytes;

use super::{Assertion, KeyWait, Lock, Timestamp, TxnCommand};

/// The result of a [`TxnCommand`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TxnOutcome {
    Done,
    /// The command changed nothing. It names every lock in its way, or one other error.
    Refused(Vec<KeyError>),
    Prewritten {
        /// The commit timestamp of an asynchronous commit is the largest of these. Zero: it needs two phases.
        min_commit_ts: Timestamp,
        /// Not zero if the transaction is committed in one phase.
        commit_ts: Timestamp,
    },
    Locking(Locking),
    /// The time to live of the primary's lock, in milliseconds.
    Ttl(u64),
    Status(Status),
    /// The locks of all secondaries, or none. Without them, a `commit_ts` of zero means "rolled back".
    Secondaries {
        locks: Vec<Lock>,
        commit_ts: Timestamp,
    },
    /// The entry has moved as many bytes as it may. The leader proposes this rest before it answers. If the rest of a prewrite
    /// is a commit, the transaction is committed already.
    Unfinished(TxnCommand),
}

/// The result of a request for pessimistic locks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Locking {
    /// The value of each key, if the request wants values or existence.
    pub result: Result<Vec<Option<Bytes>>, KeyError>,
    pub is_forced: bool,
    /// The commit timestamp of a version that only a forced lock has passed, or zero.
    pub conflict_ts: Timestamp,
    /// The [chain](super::WaitVerdict::chain) of a deadlock.
    pub wait_chain: Vec<KeyWait>,
}

/// The state of a transaction, as its primary shows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Status {
    Locked {
        lock: Lock,
        /// True if the transaction cannot commit at the reader's timestamp or before.
        is_passable: bool,
    },
    Committed(Timestamp),
    /// An earlier request has rolled it back.
    RolledBack,
    /// This request has rolled it back, because its lock had expired.
    Expired,
    /// This request has rolled it back, because its primary had no lock.
    Abandoned,
    /// This request has removed an expired pessimistic lock. The transaction may go on.
    Unlocked,
    /// The primary of a pessimistic lock has no lock. The transaction may go on.
    NotLocked,
}

/// The reason why a transaction cannot go on with a key.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeyError {
    #[error("key {:?} is locked by transaction {}", .0.key, .0.start_ts)]
    Locked(Box<Lock>),
    #[error("write conflict: key {:?} was committed at {}, after transaction {} began", .0.key, .0.other_commit_ts, .0.start_ts)]
    Conflict(Box<Conflict>),
    #[error("key {key:?} has a value already")]
    Exists { key: Bytes },
    /// Applications search the text for its first word.
    #[error(
        "TxnLockNotFound: the transaction has no lock on key {key:?}, because it expired or was never prewritten"
    )]
    LockNotFound { key: Bytes },
    #[error("transaction {start_ts} has no lock on its primary {primary:?}")]
    TxnNotFound { primary: Bytes, start_ts: Timestamp },
    #[error(
        "transaction {start_ts} cannot commit key {key:?} at {commit_ts}, but only from {min_commit_ts} on"
    )]
    CommitTsExpired { key: Bytes, start_ts: Timestamp, commit_ts: Timestamp, min_commit_ts: Timestamp },
    #[error("the assertion of transaction {start_ts} about key {key:?} is wrong")]
    AssertionFailed {
        key: Bytes,
        start_ts: Timestamp,
        assertion: Assertion,
        existing: (Timestamp, Timestamp),
    },
    #[error("key {:?} is not the primary of transaction {}", .0.key, .0.start_ts)]
    PrimaryMismatch(Box<Lock>),
    #[error("deadlock: transaction {holder} has the lock of key {key:?}, and waits for this transaction")]
    Deadlock { key: Bytes, holder: Timestamp },
    #[error("{0}")]
    Abort(String),
}

/// A commit that a transaction has not seen.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Conflict {
    pub key: Bytes,
    pub primary: Bytes,
    pub start_ts: Timestamp,
    pub other_start_ts: Timestamp,
    pub other_commit_ts: Timestamp,
    pub reason: ConflictReason,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConflictReason {
    Optimistic,
    /// A pessimistic lock may succeed with a newer `for_update_ts`.
    Pessimistic,
    /// The transaction itself was rolled back.
    RolledBack,
    /// A pessimistic transaction had left the key's check to its prewrite.
    Deferred,
}

impl TxnOutcome {
    #[must_use]
    pub fn first_error(&self) -> Option<&KeyError> {
        if let TxnOutcome::Refused(errors) = self {
            errors.first()
        } else if let TxnOutcome::Locking(locking) = self {
            locking.result.as_ref().err()
        } else {
            None
        }
    }

    /// Returns the bytes of the keys and values that it may have many of.
    #[must_use]
    pub fn size_bytes(&self) -> usize {
        let of_lock = |lock: &Lock| size_of::<Lock>() + lock.size_bytes();
        let of_error = |error: &KeyError| {
            if let KeyError::Locked(lock) | KeyError::PrimaryMismatch(lock) = error {
                of_lock(lock)
            } else {
                0
            }
        };
        match self {
            TxnOutcome::Refused(errors) => errors.iter().map(of_error).sum(),
            TxnOutcome::Locking(Locking { result: Ok(values), .. }) => {
                values.iter().flatten().map(Bytes::len).sum()
            }
            TxnOutcome::Locking(Locking { result: Err(error), wait_chain, .. }) => {
                of_error(error) + wait_chain.iter().map(|wait| wait.key.len()).sum::<usize>()
            }
            TxnOutcome::Secondaries { locks, .. } => locks.iter().map(of_lock).sum(),
            TxnOutcome::Status(Status::Locked { lock, .. }) => of_lock(lock),
            TxnOutcome::Done
            | TxnOutcome::Prewritten { .. }
            | TxnOutcome::Ttl(_)
            | TxnOutcome::Status(_)
            | TxnOutcome::Unfinished(_) => 0,
        }
    }

    pub fn change_keys(&mut self, on_key: &impl Fn(&mut Bytes)) {
        match self {
            TxnOutcome::Refused(errors) => errors.iter_mut().for_each(|error| error.change_keys(on_key)),
            TxnOutcome::Locking(Locking { result: Err(error), wait_chain, .. }) => {
                error.change_keys(on_key);
                wait_chain.iter_mut().for_each(|wait| on_key(&mut wait.key));
            }
            TxnOutcome::Status(Status::Locked { lock, .. }) => lock.change_keys(on_key),
            TxnOutcome::Secondaries { locks, .. } => {
                locks.iter_mut().for_each(|lock| lock.change_keys(on_key))
            }
            TxnOutcome::Done
            | TxnOutcome::Prewritten { .. }
            | TxnOutcome::Locking(_)
            | TxnOutcome::Ttl(_)
            | TxnOutcome::Status(_)
            | TxnOutcome::Unfinished(_) => {}
        }
    }
}

impl From<KeyError> for TxnOutcome {
    fn from(error: KeyError) -> TxnOutcome {
        TxnOutcome::Refused(vec![error])
    }
}

impl KeyError {
    /// Returns the lock that is in the way.
    #[must_use]
    pub fn lock(&self) -> Option<&Lock> {
        if let KeyError::Locked(lock) = self { Some(lock) } else { None }
    }

    pub fn change_keys(&mut self, on_key: &impl Fn(&mut Bytes)) {
        match self {
            KeyError::Locked(lock) | KeyError::PrimaryMismatch(lock) => lock.change_keys(on_key),
            KeyError::Conflict(conflict) => {
                [&mut conflict.key, &mut conflict.primary].into_iter().for_each(on_key)
            }
            KeyError::Exists { key }
            | KeyError::LockNotFound { key }
            | KeyError::TxnNotFound { primary: key, .. }
            | KeyError::CommitTsExpired { key, .. }
            | KeyError::AssertionFailed { key, .. }
            | KeyError::Deadlock { key, .. } => on_key(key),
            KeyError::Abort(_) => {}
        }
    }
}
