//! The corrections that a store makes to a client's step.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::{
    Assertion, CheckSecondaries, Commit, Heartbeat, LockKeys, MutationKind, Prewrite, Rollback, Targets,
    Timestamp, TxnCommand,
};

/// The longest life of a lock after its client's last request. Java's client asks for this much by default.
const LOCK_LIFE_MAX_MS: u64 = 3_600_000;

impl Prewrite {
    /// Returns the prewrite that a region stores for this one of a stock client.
    ///
    /// The crate `tikv-client`, which names no least commit timestamp, treats a key that it only checks like any other: as the
    /// primary, among the secondaries, and in its commit. Without a lock there, the transaction would count as rolled back.
    #[must_use]
    pub fn normalized(mut self) -> Prewrite {
        let mut checks =
            self.mutations.iter_mut().filter(|it| it.kind == MutationKind::CheckAbsent).peekable();
        if checks.peek().is_some() {
            let named: BTreeSet<_> = self.secondaries.iter().collect();
            for check in checks.filter(|it| self.min_commit_ts.is_zero() || named.contains(&it.key)) {
                (check.kind, check.assertion) = (MutationKind::Keep, Assertion::Absent);
            }
        }
        // The crate sends the secondaries to every region, and also for a commit in two phases.
        if !self.is_async || self.mutations.iter().all(|it| it.key != self.primary) {
            self.secondaries = Vec::new();
        }
        self
    }
}

impl TxnCommand {
    /// Keeps the last mention of each key. A command does not see its own writes, and each mention may cost a read of megabytes.
    pub fn drop_repeated_keys(&mut self) {
        if let TxnCommand::Prewrite(Prewrite { mutations, .. }) = self {
            keep_last(mutations, |mutation| &mutation.key);
        } else if let TxnCommand::Commit(Commit { keys, .. })
        | TxnCommand::Rollback(Rollback { keys, .. })
        | TxnCommand::CheckSecondaries(CheckSecondaries { keys, .. }) = self
        {
            keep_last(keys, |key| key);
        } else if let Some(Targets::Keys(keys)) = self.targets_mut() {
            keep_last(keys, |key| key);
        }
    }

    /// Cuts the life that the command gives its locks, so that the locks of a dead client end.
    pub fn limit_ttl(&mut self, now: Timestamp) {
        if let TxnCommand::Prewrite(Prewrite { start_ts, ttl_ms, .. })
        | TxnCommand::LockKeys(LockKeys { start_ts, ttl_ms, .. })
        | TxnCommand::Heartbeat(Heartbeat { start_ts, ttl_ms, .. }) = self
        {
            *ttl_ms = (*ttl_ms).min(now.time().0.saturating_sub(start_ts.time().0) + LOCK_LIFE_MAX_MS);
        }
    }
}

fn keep_last<T>(items: &mut Vec<T>, key_of: fn(&T) -> &Bytes) {
    if !items.is_sorted_by(|left, right| key_of(left) < key_of(right)) {
        let mut seen = BTreeSet::new();
        items.reverse();
        items.retain(|item| seen.insert(key_of(item).clone()));
        items.reverse();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::txn::Resolve;

    #[test]
    fn a_step_names_each_key_once() {
        let keys = Vec::from(["b", "a", "a", "b"].map(Bytes::from));
        let resolve =
            TxnCommand::Resolve(Resolve { targets: Targets::Keys(keys.clone()), fates: Vec::new() });
        for mut command in [resolve, TxnCommand::Rollback(Rollback { keys, start_ts: Timestamp(1) })] {
            command.drop_repeated_keys();
            assert!(command.keys().eq(&["a", "b"]));
        }
    }
}
