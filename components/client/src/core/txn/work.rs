//! The division of a transaction's step into regions.

use bytes::Bytes;
use types::{
    KeyRange, memcomparable,
    size::PAIR_OVERHEAD_BYTES,
    txn::{
        CheckSecondaries, Commit, LockKeys, LockScan, Mutation, Prewrite, Resolve, Rollback, Targets,
        TxnCommand, TxnQuery, TxnScan, Unlock,
    },
};

use crate::{
    core::{
        Position, Work,
        work::{batch_prefix, cut_keys, cut_off, cut_range},
    },
    limits::{BATCH_BYTES_MAX, BATCH_KEYS_MAX, LOAD_BYTES_MAX, LOAD_TXN_KEYS_MAX},
};

/// A step of a transaction. A scan has one range, and goes only to its first region.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TxnWork {
    Write(Box<TxnCommand>),
    Read(Box<TxnQuery>),
}

/// The part of a step that is divided.
enum Divided<'a> {
    Keys(&'a mut Vec<Bytes>),
    Mutations(&'a mut Vec<Mutation>),
    Range(&'a mut KeyRange),
    Nothing,
}

impl TxnWork {
    pub(in crate::core) fn sort(&mut self) {
        match self.divided() {
            Divided::Keys(keys) => keys.sort_unstable(),
            Divided::Mutations(mutations) => mutations.sort_by(|left, right| left.key.cmp(&right.key)),
            Divided::Range(_) | Divided::Nothing => {}
        }
    }

    /// Returns the position of the first region; `None` if there is nothing to do.
    pub(in crate::core) fn position(&self) -> Option<Position> {
        let of_range = |range: &KeyRange, is_reverse: bool| {
            let position = if is_reverse {
                Position::Before(range.end_key.clone())
            } else {
                Position::At(range.start_key.clone())
            };
            (!range.is_empty() && range.end_key != memcomparable::EMPTY_KEY).then_some(position)
        };
        match self {
            TxnWork::Write(command) => {
                let TxnCommand::DeleteRange(range) = &**command else {
                    return command.keys().next().cloned().map(Position::At);
                };
                of_range(range, false)
            }
            TxnWork::Read(query) => match &**query {
                TxnQuery::Get { keys, .. } => keys.first().cloned().map(Position::At),
                TxnQuery::Scan(TxnScan { ranges, is_reverse, .. }) => of_range(ranges.first()?, *is_reverse),
                TxnQuery::Locks(LockScan { ranges, .. }) => of_range(ranges.first()?, false),
            },
        }
    }

    /// Returns whether this is a commit in one phase that one call of a bulk load can take to the region with these keys.
    pub(in crate::core) fn is_one_load(&self, region: &KeyRange) -> bool {
        let TxnWork::Write(command) = self else { return false };
        let TxnCommand::Prewrite(Prewrite { is_one_phase: true, mutations, .. }) = &**command else {
            return false;
        };
        let size_bytes =
            mutations.iter().map(|it| it.key.len() + it.value.len() + PAIR_OVERHEAD_BYTES).sum::<usize>();
        mutations.last().is_some_and(|last| region.contains_key(&last.key))
            && mutations.len() <= LOAD_TXN_KEYS_MAX
            && size_bytes <= LOAD_BYTES_MAX + LOAD_TXN_KEYS_MAX * PAIR_OVERHEAD_BYTES
            // A store that falls back to two phases repeats the primary in each lock.
            && mutations.len() * command.lock_overhead_bytes() <= 8 * LOAD_BYTES_MAX
    }

    /// Keeps the part for one call to the region with these keys, and returns the rest.
    pub(in crate::core) fn cut(&mut self, region: &KeyRange) -> Option<TxnWork> {
        let lock_bytes = if let TxnWork::Write(command) = self { command.lock_overhead_bytes() } else { 0 };
        let locks_max = BATCH_KEYS_MAX.min(BATCH_BYTES_MAX / lock_bytes.max(1));
        // The rest is a clone with the items that do not fit.
        let mut rest = match self.divided() {
            Divided::Keys(keys) => {
                let later = cut_keys(keys, region, BATCH_KEYS_MAX)?;
                self.with(|divided| {
                    if let Divided::Keys(keys) = divided {
                        *keys = later
                    }
                })
            }
            Divided::Mutations(mutations) => {
                let sizes = mutations.iter().map(|it| (&it.key, it.key.len() + it.value.len()));
                let count = batch_prefix(sizes, region, locks_max);
                let later = cut_off(mutations, count)?;
                self.with(|divided| {
                    if let Divided::Mutations(mutations) = divided {
                        *mutations = later
                    }
                })
            }
            Divided::Range(range) => {
                let later = cut_range(range, region)?;
                self.with(|divided| {
                    if let Divided::Range(range) = divided {
                        *range = later
                    }
                })
            }
            Divided::Nothing => return None,
        };
        self.become_part();
        rest.become_part();
        Some(rest)
    }

    /// Returns the step for a call to the region with these keys. TiKV refuses a scan that reaches beyond its region.
    pub(in crate::core) fn page(&self, region: &KeyRange) -> TxnWork {
        let mut page = self.clone();
        if let TxnWork::Read(query) = &mut page
            && let TxnQuery::Scan(TxnScan { ranges, .. }) | TxnQuery::Locks(LockScan { ranges, .. }) =
                &mut **query
        {
            ranges.iter_mut().for_each(|range| *range = range.intersection(region));
        }
        page
    }

    fn with(&self, change: impl FnOnce(Divided<'_>)) -> TxnWork {
        let mut other = self.clone();
        change(other.divided());
        other
    }

    /// Drops what only a whole prewrite, or the part with its primary, may say.
    fn become_part(&mut self) {
        if let TxnWork::Write(command) = self
            && let TxnCommand::Prewrite(prewrite) = &mut **command
        {
            prewrite.is_one_phase = false;
            if prewrite.mutations.iter().all(|mutation| mutation.key != prewrite.primary) {
                prewrite.secondaries.clear();
            }
        }
    }

    fn divided(&mut self) -> Divided<'_> {
        match self {
            TxnWork::Read(query) => {
                if let TxnQuery::Get { keys, .. } = &mut **query {
                    Divided::Keys(keys)
                } else {
                    Divided::Nothing
                }
            }
            TxnWork::Write(command) => match &mut **command {
                TxnCommand::Prewrite(Prewrite { mutations, .. })
                | TxnCommand::LockKeys(LockKeys { mutations, .. }) => Divided::Mutations(mutations),
                TxnCommand::Commit(Commit { keys, .. })
                | TxnCommand::Rollback(Rollback { keys, .. })
                | TxnCommand::CheckSecondaries(CheckSecondaries { keys, .. })
                | TxnCommand::Unlock(Unlock { targets: Targets::Keys(keys), .. })
                | TxnCommand::Resolve(Resolve { targets: Targets::Keys(keys), .. }) => Divided::Keys(keys),
                TxnCommand::DeleteRange(range) => Divided::Range(range),
                TxnCommand::Unlock(_)
                | TxnCommand::Resolve(_)
                | TxnCommand::Heartbeat(_)
                | TxnCommand::CheckStatus(_)
                | TxnCommand::Archive(_)
                | TxnCommand::KeepStatuses(_)
                | TxnCommand::Collect(_) => Divided::Nothing,
            },
        }
    }
}

impl From<TxnCommand> for Work {
    fn from(command: TxnCommand) -> Work {
        Work::Txn(TxnWork::Write(Box::new(command)))
    }
}

impl From<TxnQuery> for Work {
    fn from(query: TxnQuery) -> Work {
        Work::Txn(TxnWork::Read(Box::new(query)))
    }
}
