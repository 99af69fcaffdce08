//! The commands of transactions. Each is safe to repeat, however late.

use std::time::Duration;

use bytes::Bytes;

use super::Timestamp;
use crate::{KeyRange, SizeEffect};

/// A step of a transaction in one region.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TxnCommand {
    Prewrite(Prewrite),
    Commit(Commit),
    Rollback(Rollback),
    LockKeys(LockKeys),
    Unlock(Unlock),
    Heartbeat(Heartbeat),
    CheckStatus(CheckStatus),
    CheckSecondaries(CheckSecondaries),
    Resolve(Resolve),
    /// Removes the versions and locks of a range. Its leader first ends those locks, and proposes [`KeepStatuses`].
    DeleteRange(KeyRange),
    Collect(Collect),
    Archive(Archive),
    KeepStatuses(KeepStatuses),
}

/// Locks keys with their new values, all or none.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Prewrite {
    pub mutations: Vec<Mutation>,
    pub primary: Bytes,
    pub start_ts: Timestamp,
    pub ttl_ms: u64,
    pub txn_size: u64,
    /// Zero in an optimistic transaction.
    pub for_update_ts: Timestamp,
    pub min_commit_ts: Timestamp,
    /// The latest commit timestamp that the region may choose. Zero: the client cannot fall back to two phases.
    pub max_commit_ts: Timestamp,
    pub is_async: bool,
    /// Empty unless the commit is asynchronous, and the primary is among the mutations.
    pub secondaries: Vec<Bytes>,
    /// True if these are all mutations of the transaction, and the region may commit them at once.
    pub is_one_phase: bool,
}

/// The change of one key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Mutation {
    pub kind: MutationKind,
    pub key: Bytes,
    pub value: Bytes,
    pub assertion: Assertion,
    pub guard: Guard,
    /// The `for_update_ts` that the key's pessimistic lock must have. Zero: any.
    pub locked_at: Timestamp,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum MutationKind {
    #[default]
    Put,
    Delete,
    /// Keeps the value, and conflicts like a write.
    Keep,
    /// A put of a key that must have no value.
    Insert,
    /// Writes nothing. The key must have no value.
    CheckAbsent,
}

/// A client's belief about a key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Assertion {
    #[default]
    None,
    Exists,
    Absent,
}

/// The protection of a mutation against other writers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Guard {
    /// It conflicts with every commit since the transaction began.
    #[default]
    Optimistic,
    /// The transaction has a pessimistic lock on the key.
    Locked,
    /// None: the pessimistic lock of another key protects this one.
    Blind,
}

/// Turns the locks of keys into versions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Commit {
    pub keys: Vec<Bytes>,
    pub start_ts: Timestamp,
    pub commit_ts: Timestamp,
}

/// Removes the locks of keys, and keeps the transaction from locking them again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rollback {
    pub keys: Vec<Bytes>,
    pub start_ts: Timestamp,
}

/// Takes pessimistic locks, all or none.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LockKeys {
    /// Only their keys and assertions count.
    pub mutations: Vec<Mutation>,
    pub primary: Bytes,
    pub start_ts: Timestamp,
    pub ttl_ms: u64,
    pub for_update_ts: Timestamp,
    pub min_commit_ts: Timestamp,
    /// The longest wait for a lock of another transaction.
    pub wait: Duration,
    /// True if the transaction has no lock yet, and so cannot be part of a deadlock.
    pub is_first: bool,
    pub wants_values: bool,
    pub wants_existence: bool,
    /// True if keys without a value stay unlocked.
    pub skips_absent: bool,
    /// True if the only key is locked even if it has a version after `for_update_ts`.
    pub is_forced: bool,
}

/// Removes pessimistic locks that were taken up to `for_update_ts`. The transaction may take them again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unlock {
    pub targets: Targets,
    pub start_ts: Timestamp,
    pub for_update_ts: Timestamp,
}

/// Lengthens the life of a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Heartbeat {
    pub primary: Bytes,
    pub start_ts: Timestamp,
    pub ttl_ms: u64,
}

/// Asks for the status of a transaction, and rolls it back if it has expired.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CheckStatus {
    pub primary: Bytes,
    pub start_ts: Timestamp,
    /// The timestamp of a read that wants to pass the transaction's locks, or zero.
    pub reader_ts: Timestamp,
    /// The time by which the lock expires. No clock of a store decides.
    pub current_ts: Timestamp,
    /// True if a primary that was never locked is rolled back.
    pub rolls_back_absent: bool,
    /// True if the caller knows that the transaction fell back to two phases.
    pub is_not_async: bool,
    /// True if the caller has met a pessimistic lock.
    pub has_met_pessimistic: bool,
    /// True if the caller handles the answer that the key is no primary.
    pub verifies_primary: bool,
}

/// Asks whether an asynchronous commit has locked keys, and rolls it back on the first one that it has not.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CheckSecondaries {
    pub keys: Vec<Bytes>,
    pub start_ts: Timestamp,
}

/// Ends the locks of transactions whose statuses are known. Other keys stay as they are.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Resolve {
    pub targets: Targets,
    pub fates: Vec<TxnStatus>,
}

/// The final status of a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TxnStatus {
    pub start_ts: Timestamp,
    /// Zero: it is rolled back.
    pub commit_ts: Timestamp,
}

/// The keys whose locks a command ends.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Targets {
    Keys(Vec<Bytes>),
    /// The locked keys of the region in these ranges. The leader looks them up, so a log holds only keys.
    Ranges(Vec<KeyRange>),
}

/// Removes versions that no read at the safe point or later sees. Only stores propose it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Collect {
    pub marks: Vec<StatusRecordKey>,
    pub safe_point: Timestamp,
}

/// Moves the deletions of keys out of the way of scans from `up_to` on. It changes no answer. Only stores propose it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Archive {
    pub keys: Vec<Bytes>,
    pub up_to: Timestamp,
}

/// Prepares the deletion of a range: writes a status record for the newest version of each key, so that its transaction still
/// counts as committed afterwards. Only stores propose it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeepStatuses {
    pub range: KeyRange,
    pub keys: Vec<Bytes>,
    /// The commits up to this need no record. The region's safe point rises to it.
    pub safe_point: Timestamp,
}

/// The name of the status record of a transaction on one key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StatusRecordKey {
    pub key: Bytes,
    pub start_ts: Timestamp,
}

impl TxnCommand {
    #[must_use]
    pub fn size_effect(&self) -> SizeEffect {
        match self {
            TxnCommand::Prewrite(_) | TxnCommand::LockKeys(_) => SizeEffect::Writes,
            TxnCommand::Commit(_)
            | TxnCommand::Rollback(_)
            | TxnCommand::Unlock(_)
            | TxnCommand::Heartbeat(_)
            | TxnCommand::CheckStatus(_)
            | TxnCommand::CheckSecondaries(_)
            | TxnCommand::Resolve(_) => SizeEffect::Finishes,
            TxnCommand::Collect(_) => SizeEffect::RemovesKeys,
            // The records of a large range would use up the reserve of a full disk.
            TxnCommand::KeepStatuses(request) if !request.keys.is_empty() => SizeEffect::Writes,
            TxnCommand::Archive(_) | TxnCommand::KeepStatuses(_) => SizeEffect::None,
            TxnCommand::DeleteRange(_) => SizeEffect::RemovesRange,
        }
    }

    /// Returns the keys whose rows the command reads or writes.
    pub fn keys(&self) -> impl Iterator<Item = &Bytes> {
        let (keys, mutations, records): (&[Bytes], &[Mutation], &[StatusRecordKey]) = match self {
            TxnCommand::Prewrite(Prewrite { mutations, .. })
            | TxnCommand::LockKeys(LockKeys { mutations, .. }) => (&[], mutations, &[]),
            TxnCommand::Commit(Commit { keys, .. })
            | TxnCommand::Archive(Archive { keys, .. })
            | TxnCommand::KeepStatuses(KeepStatuses { keys, .. })
            | TxnCommand::Rollback(Rollback { keys, .. })
            | TxnCommand::CheckSecondaries(CheckSecondaries { keys, .. }) => (keys, &[], &[]),
            TxnCommand::Unlock(Unlock { targets, .. }) | TxnCommand::Resolve(Resolve { targets, .. }) => {
                (targets.keys(), &[], &[])
            }
            TxnCommand::Heartbeat(Heartbeat { primary, .. })
            | TxnCommand::CheckStatus(CheckStatus { primary, .. }) => {
                (std::slice::from_ref(primary), &[], &[])
            }
            TxnCommand::Collect(collect) => (&[], &[], &collect.marks),
            TxnCommand::DeleteRange(_) => (&[], &[], &[]),
        };
        let mutated = mutations.iter().map(|mutation| &mutation.key);
        keys.iter().chain(mutated).chain(records.iter().map(|record| &record.key))
    }

    /// Returns the targets, if the command has some.
    pub fn targets_mut(&mut self) -> Option<&mut Targets> {
        let (TxnCommand::Unlock(Unlock { targets, .. }) | TxnCommand::Resolve(Resolve { targets, .. })) =
            self
        else {
            return None;
        };
        Some(targets)
    }

    /// Returns the start timestamp of the transaction that takes locks, if the command takes some.
    #[must_use]
    pub fn locking_ts(&self) -> Option<Timestamp> {
        let (TxnCommand::Prewrite(Prewrite { start_ts, .. })
        | TxnCommand::LockKeys(LockKeys { start_ts, .. })) = self
        else {
            return None;
        };
        Some(*start_ts)
    }

    /// Returns the latest timestamp that placement must have given out. A commit may lie one above it: no later reader misses that.
    #[must_use]
    pub fn latest_ts(&self) -> Timestamp {
        match self {
            TxnCommand::Prewrite(Prewrite { start_ts, for_update_ts, min_commit_ts, .. })
            | TxnCommand::LockKeys(LockKeys { start_ts, for_update_ts, min_commit_ts, .. }) => {
                min_commit_ts.previous().max(*start_ts.max(for_update_ts))
            }
            TxnCommand::Commit(commit) => commit.commit_ts.previous(),
            TxnCommand::Rollback(Rollback { start_ts, .. })
            | TxnCommand::CheckSecondaries(CheckSecondaries { start_ts, .. }) => *start_ts,
            TxnCommand::CheckStatus(check) => {
                check.start_ts.max(Timestamp::latest([check.reader_ts, check.current_ts]))
            }
            TxnCommand::Resolve(resolve) => {
                resolve.fates.iter().map(|status| status.commit_ts.previous()).max().unwrap_or_default()
            }
            TxnCommand::Unlock(_)
            | TxnCommand::Heartbeat(_)
            | TxnCommand::DeleteRange(_)
            | TxnCommand::Archive(_)
            | TxnCommand::KeepStatuses(_)
            | TxnCommand::Collect(_) => Timestamp::ZERO,
        }
    }

    /// Returns the timestamp at which the command's outcome shows keys to its client, or zero.
    #[must_use]
    pub fn read_ts(&self) -> Timestamp {
        match self {
            TxnCommand::Prewrite(Prewrite { start_ts, for_update_ts, .. })
            | TxnCommand::LockKeys(LockKeys { start_ts, for_update_ts, .. }) => *start_ts.max(for_update_ts),
            TxnCommand::CheckStatus(_) => self.latest_ts(),
            TxnCommand::Commit(_)
            | TxnCommand::Rollback(_)
            | TxnCommand::Unlock(_)
            | TxnCommand::Heartbeat(_)
            | TxnCommand::CheckSecondaries(_)
            | TxnCommand::Resolve(_)
            | TxnCommand::DeleteRange(_)
            | TxnCommand::Archive(_)
            | TxnCommand::KeepStatuses(_)
            | TxnCommand::Collect(_) => Timestamp::ZERO,
        }
    }

    /// Returns whether the region chooses the commit timestamp.
    #[must_use]
    pub fn needs_commit_ts(&self) -> bool {
        matches!(self, TxnCommand::Prewrite(prewrite) if prewrite.is_async || prewrite.is_one_phase)
    }

    /// Returns whether the command must know the reads before it, because its commit must lie above them.
    #[must_use]
    pub fn needs_max_ts(&self) -> bool {
        matches!(self, TxnCommand::Prewrite(_))
    }

    /// Returns whether the command may commit its transaction, so that its client must not take an unknown outcome for a failure.
    #[must_use]
    pub fn may_commit(&self) -> bool {
        self.needs_commit_ts() || matches!(self, TxnCommand::Commit(_))
    }

    /// Changes every key with `on_key`, primaries and secondaries too, and every range with `on_range`. Ends at the first error.
    pub fn change_keys<E>(
        &mut self,
        on_key: impl Fn(&mut Bytes) -> Result<(), E>,
        on_range: impl Fn(&mut KeyRange),
    ) -> Result<(), E> {
        match self {
            TxnCommand::Prewrite(Prewrite { mutations, primary, secondaries, .. }) => mutations
                .iter_mut()
                .map(|it| &mut it.key)
                .chain([primary])
                .chain(secondaries)
                .try_for_each(on_key),
            TxnCommand::LockKeys(LockKeys { mutations, primary, .. }) => {
                mutations.iter_mut().map(|it| &mut it.key).chain([primary]).try_for_each(on_key)
            }
            TxnCommand::Commit(Commit { keys, .. })
            | TxnCommand::Archive(Archive { keys, .. })
            | TxnCommand::Rollback(Rollback { keys, .. })
            | TxnCommand::CheckSecondaries(CheckSecondaries { keys, .. }) => {
                keys.iter_mut().try_for_each(on_key)
            }
            TxnCommand::Unlock(Unlock { targets, .. }) | TxnCommand::Resolve(Resolve { targets, .. }) => {
                match targets {
                    Targets::Keys(keys) => keys.iter_mut().try_for_each(on_key),
                    Targets::Ranges(ranges) => {
                        ranges.iter_mut().for_each(on_range);
                        Ok(())
                    }
                }
            }
            TxnCommand::Heartbeat(Heartbeat { primary, .. })
            | TxnCommand::CheckStatus(CheckStatus { primary, .. }) => on_key(primary),
            TxnCommand::Collect(collect) => {
                collect.marks.iter_mut().try_for_each(|record| on_key(&mut record.key))
            }
            TxnCommand::DeleteRange(range) => {
                on_range(range);
                Ok(())
            }
            TxnCommand::KeepStatuses(KeepStatuses { range, keys, .. }) => {
                on_range(range);
                keys.iter_mut().try_for_each(on_key)
            }
        }
    }

    /// Returns the range that the command deletes, or whose deletion it prepares.
    #[must_use]
    pub fn doomed_range(&self) -> Option<&KeyRange> {
        let (TxnCommand::DeleteRange(range) | TxnCommand::KeepStatuses(KeepStatuses { range, .. })) = self
        else {
            return None;
        };
        Some(range)
    }
}

impl Targets {
    /// Returns these keys, or the whole region if there are none.
    #[must_use]
    pub fn of(keys: Vec<Bytes>) -> Targets {
        if keys.is_empty() { Targets::Ranges(vec![KeyRange::ALL]) } else { Targets::Keys(keys) }
    }

    /// Returns the keys that are named.
    #[must_use]
    pub fn keys(&self) -> &[Bytes] {
        match self {
            Targets::Keys(keys) => keys,
            Targets::Ranges(_) => &[],
        }
    }
}
