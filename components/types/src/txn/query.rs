//! The reads of transactions, and their answers.

use bytes::Bytes;

use super::{Lock, Timestamp};
use crate::KeyRange;

/// A question about the versions or the locks of one region.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TxnQuery {
    /// The answer has the order of the keys, and leaves out those without a value.
    Get {
        at: ReadAt,
        keys: Vec<Bytes>,
    },
    Scan(TxnScan),
    Locks(LockScan),
}

/// The snapshot that a read sees.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReadAt {
    pub ts: Timestamp,
    /// True if no lock stops the read. It may then miss a commit.
    pub ignores_locks: bool,
    /// Transactions that are known not to commit at `ts` or before.
    pub passed: Vec<Timestamp>,
    /// Transactions that are known to have committed by `ts`. The read takes the values in their locks.
    pub committed: Vec<Timestamp>,
    pub wants_commit_ts: bool,
}

/// A scan of versions. The store cuts it to its region. A locked key counts towards the limit.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TxnScan {
    pub at: ReadAt,
    /// Ascending and disjoint, even if `is_reverse` is set.
    pub ranges: Vec<KeyRange>,
    pub limit: u32,
    pub is_key_only: bool,
    pub is_reverse: bool,
}

/// A scan of the locks of transactions that began up to `max_ts`. The store cuts it to its region.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LockScan {
    pub max_ts: Timestamp,
    /// Ascending and disjoint.
    pub ranges: Vec<KeyRange>,
    pub limit: u32,
}

/// The answer to a [`TxnQuery`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TxnAnswer {
    Pairs(Vec<(Bytes, KeyState)>),
    Locks(Vec<Lock>),
}

/// The state of a key in a snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KeyState {
    Value {
        value: Bytes,
        /// Zero unless the read wants it.
        commit_ts: Timestamp,
    },
    /// The value depends on the status of this lock's transaction.
    Locked(Box<Lock>),
}

impl TxnQuery {
    /// Returns the timestamp below which the answer must stay true.
    #[must_use]
    pub fn ts(&self) -> Timestamp {
        match self {
            TxnQuery::Get { at, .. } | TxnQuery::Scan(TxnScan { at, .. }) => at.ts,
            TxnQuery::Locks(scan) => scan.max_ts,
        }
    }

    /// Returns that timestamp, or zero if it names no moment.
    #[must_use]
    pub fn latest_ts(&self) -> Timestamp {
        Timestamp::latest([self.ts()])
    }

    /// Returns whether the query asks for values in a range. A scan of locks asks for none.
    #[must_use]
    pub fn reads_values_in(&self, range: &KeyRange) -> bool {
        match self {
            TxnQuery::Get { keys, .. } => keys.iter().any(|key| range.contains_key(key)),
            TxnQuery::Scan(scan) => scan.ranges.iter().any(|own| range.overlaps(own)),
            TxnQuery::Locks(_) => false,
        }
    }

    /// Returns the ranges of a scan.
    pub fn ranges_mut(&mut self) -> Option<&mut Vec<KeyRange>> {
        match self {
            TxnQuery::Get { .. } => None,
            TxnQuery::Scan(TxnScan { ranges, .. }) | TxnQuery::Locks(LockScan { ranges, .. }) => Some(ranges),
        }
    }

    /// Changes every key with `on_key`, and every range with `on_range`. Ends at the first error.
    pub fn change_keys<E>(
        &mut self,
        on_key: impl Fn(&mut Bytes) -> Result<(), E>,
        on_range: impl Fn(&mut KeyRange),
    ) -> Result<(), E> {
        if let TxnQuery::Get { keys, .. } = self {
            return keys.iter_mut().try_for_each(on_key);
        }
        self.ranges_mut().into_iter().flatten().for_each(on_range);
        Ok(())
    }
}

impl TxnAnswer {
    /// Returns the bytes that the answer takes in memory.
    #[must_use]
    pub fn size_bytes(&self) -> usize {
        match self {
            TxnAnswer::Pairs(pairs) => pairs
                .iter()
                .map(|(key, found)| size_of::<(Bytes, KeyState)>() + key.len() + found.size_bytes())
                .sum(),
            TxnAnswer::Locks(locks) => locks.iter().map(|lock| size_of::<Lock>() + lock.size_bytes()).sum(),
        }
    }

    pub fn change_keys(&mut self, on_key: &impl Fn(&mut Bytes)) {
        match self {
            TxnAnswer::Pairs(pairs) => {
                for (key, found) in pairs {
                    on_key(key);
                    if let KeyState::Locked(lock) = found {
                        lock.change_keys(on_key);
                    }
                }
            }
            TxnAnswer::Locks(locks) => locks.iter_mut().for_each(|lock| lock.change_keys(on_key)),
        }
    }
}

impl KeyState {
    #[must_use]
    pub fn size_bytes(&self) -> usize {
        match self {
            KeyState::Value { value, .. } => value.len(),
            KeyState::Locked(lock) => size_of::<Lock>() + lock.size_bytes(),
        }
    }
}
