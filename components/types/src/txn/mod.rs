//! The vocabulary of transactions (docs/internals/transactions.md).
//!
//! A transaction reads at its start timestamp. To commit, it locks every key that it writes ([`Prewrite`]). One key is its
//! *primary*, and the status of that key is the status of the transaction. Any client that meets a [`Lock`] can therefore end it.

mod command;
mod corrections;
mod outcome;
mod query;
mod safe_points;

use std::fmt;

use bytes::Bytes;

pub use self::{
    command::{
        Archive, Assertion, CheckSecondaries, CheckStatus, Collect, Commit, Guard, Heartbeat, KeepStatuses,
        LockKeys, Mutation, MutationKind, Prewrite, Resolve, Rollback, StatusRecordKey, Targets, TxnCommand,
        TxnStatus, Unlock,
    },
    outcome::{Conflict, ConflictReason, KeyError, Locking, Status, TxnOutcome},
    query::{KeyState, LockScan, ReadAt, TxnAnswer, TxnQuery, TxnScan},
    safe_points::{SafePoints, ServicePoint},
};
use crate::WallTime;

/// A timestamp of the cluster: milliseconds since 1970, and a counter in the low bits. Zero means "none".
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Timestamp(pub u64);

/// The lock of a transaction on one key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Lock {
    pub key: Bytes,
    pub primary: Bytes,
    pub kind: LockKind,
    pub start_ts: Timestamp,
    /// Counts from the time of `start_ts`.
    pub ttl_ms: u64,
    /// The number of the transaction's keys, as its client has named it.
    pub txn_size: u64,
    /// Zero in an optimistic transaction.
    pub for_update_ts: Timestamp,
    /// The transaction commits at this timestamp or later, so earlier reads pass the lock.
    pub min_commit_ts: Timestamp,
    /// True if the transaction is committed as soon as all its keys have such a lock.
    pub is_async: bool,
    /// The other keys of such a transaction. Only its primary names them.
    pub secondaries: Vec<Bytes>,
}

/// The effect of a lock's commit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LockKind {
    #[default]
    Put,
    Delete,
    /// The value stays, and other writers conflict as if it had changed.
    Keep,
    /// None: the key is locked ahead of its prewrite.
    Pessimistic,
}

/// A transaction that waits for a lock of another.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Wait {
    pub waiter: Timestamp,
    pub holder: Timestamp,
}

/// A [`Wait`] with the key of its lock.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyWait {
    pub waiter: Timestamp,
    pub holder: Timestamp,
    pub key: Bytes,
}

/// The answer of placement to the report of a wait.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WaitVerdict {
    pub is_deadlock: bool,
    /// The waits of the cycle whose keys are known: first that of the holder, and last the reported one.
    pub chain: Vec<KeyWait>,
}

impl Timestamp {
    pub const ZERO: Timestamp = Timestamp(0);

    /// The timestamp of a read that wants the newest version.
    pub const MAX: Timestamp = Timestamp(u64::MAX);

    const LOGICAL_BITS: u32 = 18;

    /// Returns the first timestamp of a millisecond.
    #[must_use]
    pub fn at(time: WallTime) -> Timestamp {
        Timestamp(time.0.saturating_mul(1 << Timestamp::LOGICAL_BITS))
    }

    #[must_use]
    pub fn time(self) -> WallTime {
        WallTime(self.0 >> Timestamp::LOGICAL_BITS)
    }

    #[must_use]
    pub fn next(self) -> Timestamp {
        Timestamp(self.0.saturating_add(1))
    }

    #[must_use]
    pub fn previous(self) -> Timestamp {
        Timestamp(self.0.saturating_sub(1))
    }

    #[must_use]
    pub fn is_zero(self) -> bool {
        self == Timestamp::ZERO
    }

    /// Returns the latest of these timestamps that names a moment, which [`Timestamp::MAX`] does not.
    fn latest(timestamps: impl IntoIterator<Item = Timestamp>) -> Timestamp {
        timestamps.into_iter().filter(|ts| *ts != Timestamp::MAX).max().unwrap_or_default()
    }
}

impl fmt::Display for Timestamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl Lock {
    /// Returns the last millisecond of the lock's life.
    #[must_use]
    pub fn expiry(&self) -> WallTime {
        WallTime(self.start_ts.time().0.saturating_add(self.ttl_ms))
    }

    /// Returns whether its life has ended at a timestamp. [`Timestamp::MAX`] ends every life.
    #[must_use]
    pub fn has_expired(&self, current_ts: Timestamp) -> bool {
        self.expiry() < current_ts.time() || current_ts == Timestamp::MAX
    }

    /// Returns the bytes that its keys take in memory.
    #[must_use]
    pub fn size_bytes(&self) -> usize {
        self.key.len()
            + self.primary.len()
            + self.secondaries.iter().map(|key| size_of_val(key) + key.len()).sum::<usize>()
    }

    pub fn change_keys(&mut self, on_key: &impl Fn(&mut Bytes)) {
        [&mut self.key, &mut self.primary].into_iter().chain(&mut self.secondaries).for_each(on_key);
    }
}
