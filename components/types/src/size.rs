//! The size of a write, and its limits. Stores refuse by these functions, and tools foresee that refusal by them.

use bytes::Bytes;

use crate::{
    Command, CompareAndSwap, Condition, KeyRange, Load, Outcome, Pair, PlacementTxn, SizeEffect,
    txn::{LockKeys, Mutation, MutationKind, Prewrite, TxnCommand},
};

/// The longest key, in bytes. The tests of stock clients use keys of up to this length, and an index block still holds
/// several of them.
pub const KEY_BYTES_MAX: usize = 8 << 10;

/// The largest command, in bytes. It has room for the largest value that a stock client writes (4 MiB), and does not
/// delay its region for long.
pub const COMMAND_BYTES_MAX: usize = 6 << 20;

/// The bytes that a pair counts beside its key and value, in a command or an answer: lengths, expiry, framing.
pub const PAIR_OVERHEAD_BYTES: usize = 16;

/// The bytes of an incomplete message that show progress: more than the pings and window updates of a store that answers nothing.
pub const PROGRESS_BYTES_MIN: u64 = 16 << 10;

/// The most bytes of the copies of a primary in the locks of one command. A batch of Java's client has up to 32,768 keys, and each
/// lock may have the longest primary, which is an eighth longer in its stored form.
const PRIMARIES_BYTES_MAX: usize = 320 << 20;

/// The most bytes that these copies count in budgets. Only apply makes them, and bounds them itself.
const PRIMARIES_COUNTED_BYTES_MAX: usize = 1 << 20;

/// Returns the longest value that stores take for a key in its stored form, raw or in a transaction.
#[must_use]
pub fn value_bytes_max(stored_key: &[u8]) -> usize {
    COMMAND_BYTES_MAX.saturating_sub(of_key(stored_key))
}

impl Command {
    /// Returns the bytes that the command counts in budgets: its keys and values, plus a fixed number for each pair.
    #[must_use]
    pub fn size_bytes(&self) -> usize {
        let of_pair = |pair: &Pair| of_key(&pair.key) + pair.value.len();
        match self {
            Command::Put(pair) => of_pair(pair),
            Command::BatchPut { pairs } => pairs.iter().map(of_pair).sum(),
            Command::Delete { key } => of_key(key),
            Command::BatchDelete { keys } => keys.iter().map(|key| of_key(key)).sum(),
            Command::DeleteRange { range } | Command::RemoveExpired { range, .. } => {
                of_range(range) + PAIR_OVERHEAD_BYTES
            }
            Command::Fence { range, closed, .. } => {
                of_range(range) + closed.as_deref().map_or(0, of_range) + PAIR_OVERHEAD_BYTES
            }
            Command::CompareAndSwap(CompareAndSwap { key, expected, replacement, .. }) => {
                of_key(key) + expected.iter().chain(replacement).map(Bytes::len).sum::<usize>()
            }
            Command::Load(load) => of_range(&load.range) + size_of::<Load>(),
            Command::Placement(txn) => of_placement(txn),
            Command::Feeds(feeds) => {
                feeds.list.iter().map(|it| of_range(&it.range) + it.name.len() + PAIR_OVERHEAD_BYTES).sum()
            }
            Command::Txn(command) => {
                of_step(command) + of_primaries(command).min(PRIMARIES_COUNTED_BYTES_MAX)
            }
        }
    }

    /// Returns whether stores refuse the command for its size.
    ///
    /// The primary has a limit of its own. So the limit of one pair does not depend on its transaction, and a restore can
    /// write every pair that a cluster has taken.
    #[must_use]
    pub fn is_too_large(&self) -> bool {
        let Some(command) = self.txn() else { return self.size_bytes() > COMMAND_BYTES_MAX };
        let free_bytes = command.locks().map_or(0, |(_, primary)| of_key(primary));
        of_step(command) > COMMAND_BYTES_MAX + free_bytes || of_primaries(command) > PRIMARIES_BYTES_MAX
    }

    /// Returns the bytes of the command with the primary in each of its locks.
    #[must_use]
    pub fn expanded_bytes(&self) -> usize {
        self.txn().map_or_else(|| self.size_bytes(), |command| of_step(command) + of_primaries(command))
    }

    /// Returns whether the command stores new data. The steps of a transaction that only deletes do not.
    #[must_use]
    pub fn adds_data(&self) -> bool {
        let is_put = |it: &Mutation| matches!(it.kind, MutationKind::Put | MutationKind::Insert);
        self.txn().map_or_else(
            || self.size_effect() == SizeEffect::Writes,
            |command| matches!(command, TxnCommand::Prewrite(request) if request.mutations.iter().any(is_put)),
        )
    }
}

impl Outcome {
    /// Returns the bytes of stored keys and values that it shows. The command of such an outcome is safe to repeat.
    #[must_use]
    pub fn shown_bytes(&self) -> usize {
        match self {
            Outcome::Txn(outcome) => outcome.size_bytes(),
            Outcome::Swapped { is_swapped: false, previous: Some(value) } => value.len(),
            Outcome::Done | Outcome::Swapped { .. } | Outcome::Placement { .. } => 0,
        }
    }
}

impl TxnCommand {
    /// Returns the keys that the command stores in locks. They may lie in other regions.
    pub fn named_keys(&self) -> impl Iterator<Item = &Bytes> {
        let secondaries =
            if let TxnCommand::Prewrite(prewrite) = self { &prewrite.secondaries[..] } else { &[] };
        self.locks().map(|(_, primary)| primary).into_iter().chain(secondaries)
    }

    /// Returns the bytes that each of the command's locks counts beside its pair: it repeats the primary.
    #[must_use]
    pub fn lock_overhead_bytes(&self) -> usize {
        self.locks().map_or(0, |(_, primary)| primary.len())
    }

    /// Returns the mutations that the command locks, and their primary.
    fn locks(&self) -> Option<(&[Mutation], &Bytes)> {
        if let TxnCommand::Prewrite(Prewrite { mutations, primary, .. })
        | TxnCommand::LockKeys(LockKeys { mutations, primary, .. }) = self
        {
            Some((mutations, primary))
        } else {
            None
        }
    }
}

fn of_step(command: &TxnCommand) -> usize {
    command.keys().chain(command.named_keys()).map(|key| of_key(key)).sum::<usize>()
        + match command {
            TxnCommand::Prewrite(Prewrite { mutations, .. })
            | TxnCommand::LockKeys(LockKeys { mutations, .. }) => {
                mutations.iter().map(|mutation| mutation.value.len()).sum()
            }
            TxnCommand::Resolve(resolve) => resolve.fates.len() * PAIR_OVERHEAD_BYTES,
            TxnCommand::DeleteRange(range) => of_range(range),
            TxnCommand::KeepStatuses(request) => of_range(&request.range),
            TxnCommand::Commit(_)
            | TxnCommand::Rollback(_)
            | TxnCommand::Unlock(_)
            | TxnCommand::Heartbeat(_)
            | TxnCommand::CheckStatus(_)
            | TxnCommand::CheckSecondaries(_)
            | TxnCommand::Archive(_)
            | TxnCommand::Collect(_) => 0,
        }
}

fn of_primaries(command: &TxnCommand) -> usize {
    command.locks().map_or(0, |(mutations, primary)| mutations.len() * primary.len())
}

fn of_placement(txn: &PlacementTxn) -> usize {
    let conditions = txn.conditions.iter().map(|condition| match condition {
        Condition::Absent { key } | Condition::AtMost { key, .. } => of_key(key),
        Condition::Equals { key, value } => of_key(key) + value.len(),
    });
    conditions
        .chain(txn.writes.iter().map(|(key, value)| of_key(key) + value.as_ref().map_or(0, Bytes::len)))
        .sum()
}

fn of_key(key: &[u8]) -> usize {
    key.len() + PAIR_OVERHEAD_BYTES
}

fn of_range(range: &KeyRange) -> usize {
    range.start_key.len() + range.end_key.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_pair_has_the_same_limit_raw_and_under_any_primary() {
        let bytes = Bytes::from(vec![1; COMMAND_BYTES_MAX]);
        let keys = [1, 9, KEY_BYTES_MAX].map(|len| bytes.slice(..len));
        for (key, excess) in keys.iter().flat_map(|key| [(key.clone(), 0), (key.clone(), 1)]) {
            let value = bytes.slice(..value_bytes_max(&key) + excess);
            for primary in keys.clone() {
                let mutations =
                    vec![Mutation { key: key.clone(), value: value.clone(), ..Mutation::default() }];
                let prewrite = TxnCommand::Prewrite(Prewrite { mutations, primary, ..Prewrite::default() });
                assert_eq!(Command::from(prewrite).is_too_large(), excess > 0);
            }
            assert_eq!(Command::Put(Pair { key, value, ttl_seconds: 0 }).is_too_large(), excess > 0);
        }
    }
}
