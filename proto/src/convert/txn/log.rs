//! The commands of transactions in a log.

use bytes::Bytes;
use types::txn::{
    Archive, Assertion, CheckSecondaries, CheckStatus, Collect, Commit, Guard, Heartbeat, KeepStatuses,
    LockKeys, Mutation, MutationKind, Prewrite, Resolve, Rollback, StatusRecordKey, Targets, TxnCommand,
    TxnStatus, Unlock,
};

use crate::{
    command::{self as wire, txn::Step},
    convert::{Error, Result, required},
};

messages! {
    Mutation => wire::Mutation { kind, key, value, assertion, guard, locked_at }
    Prewrite => wire::Prewrite {
        mutations, primary, start_ts, ttl_ms as ttl_millis, txn_size, for_update_ts, min_commit_ts, max_commit_ts,
        is_async, secondaries, is_one_phase,
    }
    Commit => wire::Commit { keys, start_ts, commit_ts }
    Rollback => wire::Rollback { keys, start_ts }
    LockKeys => wire::LockKeys {
        mutations, primary, start_ts, ttl_ms as ttl_millis, for_update_ts, min_commit_ts, wait as wait_millis, is_first,
        wants_values, wants_existence, skips_absent, is_forced,
    }
    Unlock => wire::Unlock { targets as keys, start_ts, for_update_ts }
    Heartbeat => wire::Heartbeat { primary, start_ts, ttl_ms as ttl_millis }
    CheckStatus => wire::CheckStatus {
        primary, start_ts, reader_ts, current_ts, rolls_back_absent, is_not_async, has_met_pessimistic, verifies_primary,
    }
    CheckSecondaries => wire::CheckSecondaries { keys, start_ts }
    Resolve => wire::Resolve { targets as keys, fates }
    TxnStatus => wire::Fate { start_ts, commit_ts }
    Collect => wire::Collect { marks, safe_point }
    Archive => wire::Archive { keys, up_to }
    KeepStatuses => wire::KeepStatuses { range, keys, safe_point }
    StatusRecordKey => wire::Mark { key, start_ts }
}

enums! {
    MutationKind => wire::MutationKind { Put as Put, Delete as Delete, Keep as Keep, Insert as Insert, CheckAbsent as CheckAbsent }
    Assertion => wire::Assertion { None as None, Exists as Exists, Absent as Absent }
    Guard => wire::Guard { Optimistic as Optimistic, Locked as Locked, Blind as Blind }
}

fields! {
    Targets => Vec<Bytes>: |targets| targets.keys().to_vec(), |keys| Ok(Targets::of(keys));
}

/// Implements both directions for the arms, which have the names of the commands.
macro_rules! steps {
    ($($step:ident),*) => {
        impl From<TxnCommand> for wire::Txn {
            fn from(command: TxnCommand) -> wire::Txn {
                let step = match command {
                    $(TxnCommand::$step(request) => Step::$step(request.into()),)*
                    TxnCommand::DeleteRange(range) => Step::DeleteRange(range.into()),
                };
                wire::Txn { step: Some(step) }
            }
        }

        impl TryFrom<wire::Txn> for TxnCommand {
            type Error = Error;

            fn try_from(command: wire::Txn) -> Result<TxnCommand> {
                Ok(match required(command.step, "Txn", "a known step")? {
                    $(Step::$step(request) => TxnCommand::$step(request.try_into()?),)*
                    Step::DeleteRange(range) => TxnCommand::DeleteRange(range.into()),
                })
            }
        }
    };
}

steps!(
    Prewrite,
    Commit,
    Rollback,
    LockKeys,
    Unlock,
    Heartbeat,
    CheckStatus,
    CheckSecondaries,
    Resolve,
    Collect,
    Archive,
    KeepStatuses
);
