//! The requests of transactions in the public protocol: to commands and queries for a server, and back for a client.

use std::time::Duration;

use bytes::Bytes;
use types::{
    Command, KeyRange, Query,
    txn::{
        Assertion, CheckSecondaries, CheckStatus, Commit, Guard, Heartbeat, LockKeys, LockScan, Mutation,
        MutationKind, Prewrite, ReadAt, Resolve, Rollback, Targets, Timestamp, TxnCommand, TxnQuery, TxnScan,
        TxnStatus, Unlock,
    },
};

use super::errors::{assertion_of, wire_assertion};
use crate::{
    convert::{Error, Field, Result, all, kvrpcpb::ascending},
    kvrpcpb::{self as wire, prewrite_request::PessimisticAction as Action},
    tikvpb::batch_commands_request::request::Cmd,
};

/// The wait for a lock of a request that names none. The store knows the longest one.
const WAIT_DEFAULT: Duration = Duration::from_secs(1);

const OPS: [(MutationKind, wire::Op); 6] = [
    (MutationKind::Put, wire::Op::Put),
    (MutationKind::Delete, wire::Op::Del),
    (MutationKind::Keep, wire::Op::Lock),
    (MutationKind::Insert, wire::Op::Insert),
    (MutationKind::CheckAbsent, wire::Op::CheckNotExists),
    (MutationKind::Keep, wire::Op::PessimisticLock),
];

const ACTIONS: [(Guard, Action); 3] = [
    (Guard::Blind, Action::SkipPessimisticCheck),
    (Guard::Locked, Action::DoPessimisticCheck),
    (Guard::Optimistic, Action::DoConstraintCheck),
];

messages! {
    Commit => wire::CommitRequest { keys, start_ts as start_version, commit_ts as commit_version }
    Rollback => wire::BatchRollbackRequest { keys, start_ts as start_version }
    Unlock => wire::PessimisticRollbackRequest { targets as keys, start_ts as start_version, for_update_ts }
    Heartbeat => wire::TxnHeartBeatRequest { primary as primary_lock, start_ts as start_version, ttl_ms as advise_lock_ttl }
    CheckStatus => wire::CheckTxnStatusRequest {
        primary as primary_key, start_ts as lock_ts, reader_ts as caller_start_ts, current_ts,
        rolls_back_absent as rollback_if_not_exist, is_not_async as force_sync_commit,
        has_met_pessimistic as resolving_pessimistic_lock, verifies_primary as verify_is_primary,
    }
    CheckSecondaries => wire::CheckSecondaryLocksRequest { keys, start_ts as start_version }
    TxnStatus => wire::TxnInfo { start_ts as txn, commit_ts as status }
}

/// Implements the conversions of requests: `Request => Domain: |request| expression`.
macro_rules! requests {
    ($($request:ident => $domain:ident: |$name:ident| $converted:expr;)*) => {$(
        impl TryFrom<wire::$request> for $domain {
            type Error = Error;

            fn try_from($name: wire::$request) -> Result<$domain> {
                Ok($converted.into())
            }
        }
    )*};
}

requests! {
    PrewriteRequest => Command: |request| TxnCommand::Prewrite(prewrite_of(request)?.normalized());
    CommitRequest => Command: |request| TxnCommand::Commit(request.try_into()?);
    BatchRollbackRequest => Command: |request| TxnCommand::Rollback(request.try_into()?);
    PessimisticLockRequest => Command: |request| TxnCommand::LockKeys(lock_keys_of(request)?);
    PessimisticRollbackRequest => Command: |request| TxnCommand::Unlock(request.try_into()?);
    TxnHeartBeatRequest => Command: |request| TxnCommand::Heartbeat(request.try_into()?);
    CheckTxnStatusRequest => Command: |request| TxnCommand::CheckStatus(request.try_into()?);
    CheckSecondaryLocksRequest => Command: |request| TxnCommand::CheckSecondaries(request.try_into()?);
    // Unlike TiKV's, it leaves the lock of an asynchronous commit alone, whose client may have been told that it is committed.
    CleanupRequest => Command: |request| TxnCommand::CheckStatus(CheckStatus {
        primary: request.key,
        start_ts: Timestamp(request.start_version),
        current_ts: if request.current_ts == 0 { Timestamp::MAX } else { Timestamp(request.current_ts) },
        rolls_back_absent: true,
        ..CheckStatus::default()
    });
    ResolveLockRequest => Command: |request| {
        let one = wire::TxnInfo { txn: request.start_version, status: request.commit_version };
        let fates = if one.txn == 0 { request.txn_infos } else { vec![one] };
        TxnCommand::Resolve(Resolve { targets: Targets::of(request.keys), fates: all(fates)? })
    };
    DeleteRangeRequest => Command: |request| {
        if request.notify_only {
            TxnCommand::Rollback(Rollback { keys: Vec::new(), start_ts: Timestamp::ZERO })
        } else {
            TxnCommand::DeleteRange(KeyRange { start_key: request.start_key, end_key: request.end_key })
        }
    };
    GetRequest => Query: |request| {
        TxnQuery::Get { at: read_at(request.context, request.version, request.need_commit_ts)?, keys: vec![request.key] }
    };
    BatchGetRequest => Query: |request| {
        TxnQuery::Get { at: read_at(request.context, request.version, request.need_commit_ts)?, keys: request.keys }
    };
    ScanRequest => Query: |request| {
        require(request.sample_step <= 1, "ScanRequest", "sampling is not supported")?;
        TxnQuery::Scan(TxnScan {
            at: read_at(request.context, request.version, false)?,
            ranges: vec![ascending(request.start_key, request.end_key, request.reverse)],
            limit: request.limit,
            is_key_only: request.key_only,
            is_reverse: request.reverse,
        })
    };
    ScanLockRequest => Query: |request| TxnQuery::Locks(LockScan {
        max_ts: Timestamp(request.max_version),
        ranges: vec![KeyRange { start_key: request.start_key, end_key: request.end_key }],
        limit: if request.limit == 0 { u32::MAX } else { request.limit },
    });
}

/// Returns a client's request for a command; `None` if no client may send it.
#[must_use]
pub fn txn_request(command: TxnCommand, context: Option<wire::Context>) -> Option<Cmd> {
    Some(match command {
        TxnCommand::Prewrite(request) => {
            Cmd::Prewrite(Box::new(wire::PrewriteRequest { context, ..prewrite_request(request) }))
        }
        TxnCommand::LockKeys(request) => {
            Cmd::PessimisticLock(Box::new(wire::PessimisticLockRequest { context, ..lock_request(request) }))
        }
        TxnCommand::Commit(request) => Cmd::Commit(wire::CommitRequest { context, ..request.into() }),
        TxnCommand::Rollback(request) => {
            Cmd::BatchRollback(wire::BatchRollbackRequest { context, ..request.into() })
        }
        TxnCommand::Unlock(request) => {
            Cmd::PessimisticRollback(wire::PessimisticRollbackRequest { context, ..request.into() })
        }
        TxnCommand::Heartbeat(request) => {
            Cmd::TxnHeartBeat(wire::TxnHeartBeatRequest { context, ..request.into() })
        }
        TxnCommand::CheckStatus(request) => {
            Cmd::CheckTxnStatus(wire::CheckTxnStatusRequest { context, ..request.into() })
        }
        TxnCommand::CheckSecondaries(request) => {
            Cmd::CheckSecondaryLocks(wire::CheckSecondaryLocksRequest { context, ..request.into() })
        }
        TxnCommand::Resolve(Resolve { targets, fates }) => {
            // TiKV ends its process if a request has keys and no start version.
            let (one, txn_infos) = match fates[..] {
                [one] if !one.start_ts.is_zero() => ([one.start_ts.0, one.commit_ts.0], Vec::new()),
                _ => ([0, 0], fates.into_wire()),
            };
            let (keys, [start_version, commit_version]) = (targets.into_wire(), one);
            Cmd::ResolveLock(wire::ResolveLockRequest {
                context,
                keys,
                txn_infos,
                start_version,
                commit_version,
            })
        }
        TxnCommand::DeleteRange(KeyRange { start_key, end_key }) => {
            Cmd::DeleteRange(wire::DeleteRangeRequest { context, start_key, end_key, notify_only: false })
        }
        TxnCommand::Collect(_) | TxnCommand::Archive(_) | TxnCommand::KeepStatuses(_) => return None,
    })
}

/// Returns a client's request for a query; `None` unless a scan has exactly one range.
#[must_use]
pub fn txn_query_request(query: TxnQuery, context: Option<wire::Context>) -> Option<Cmd> {
    let with = |at: ReadAt| {
        let level = if at.ignores_locks { wire::IsolationLevel::Rc } else { wire::IsolationLevel::Si };
        let (resolved_locks, committed_locks) = (at.passed.into_wire(), at.committed.into_wire());
        Some(wire::Context {
            isolation_level: level.into(),
            resolved_locks,
            committed_locks,
            ..context.clone()?
        })
    };
    let only = |ranges: Vec<KeyRange>| {
        <[KeyRange; 1]>::try_from(ranges).ok().map(|[range]| (range.start_key, range.end_key))
    };
    Some(match query {
        TxnQuery::Get { at, keys } => Cmd::BatchGet(wire::BatchGetRequest {
            keys,
            version: at.ts.0,
            need_commit_ts: at.wants_commit_ts,
            context: with(at),
        }),
        TxnQuery::Scan(TxnScan { at, ranges, limit, is_key_only: key_only, is_reverse: reverse }) => {
            let (start_key, end_key) =
                only(ranges).map(|(low, high)| if reverse { (high, low) } else { (low, high) })?;
            let (version, context) = (at.ts.0, with(at));
            Cmd::Scan(wire::ScanRequest {
                context,
                start_key,
                limit,
                version,
                key_only,
                reverse,
                end_key,
                sample_step: 0,
            })
        }
        TxnQuery::Locks(LockScan { max_ts, ranges, limit }) => {
            let (start_key, end_key) = only(ranges)?;
            Cmd::ScanLock(wire::ScanLockRequest { context, max_version: max_ts.0, start_key, limit, end_key })
        }
    })
}

fn read_at(context: Option<wire::Context>, version: u64, wants_commit_ts: bool) -> Result<ReadAt> {
    let context = context.unwrap_or_default();
    let level = context.isolation_level();
    require(
        level != wire::IsolationLevel::RcCheckTs,
        "Context",
        "the isolation level RCCheckTS is not supported",
    )?;
    let timestamps = |numbers: Vec<u64>| numbers.into_iter().map(Timestamp).collect();
    Ok(ReadAt {
        ts: Timestamp(version),
        ignores_locks: level == wire::IsolationLevel::Rc,
        passed: timestamps(context.resolved_locks),
        committed: timestamps(context.committed_locks),
        wants_commit_ts,
    })
}

fn prewrite_of(request: wire::PrewriteRequest) -> Result<Prewrite> {
    const NAME: &str = "PrewriteRequest";
    require(request.txn_file_chunks.is_empty(), NAME, "file-based transactions are not supported")?;
    let is_asserting = request.assertion_level() != wire::AssertionLevel::Off;
    let mut mutations = mutations_of(request.mutations, is_asserting)?;
    if request.for_update_ts != 0 {
        // Older clients in Rust send the actions of the whole transaction to every region. They are all the same.
        require(
            request.pessimistic_actions.len() >= mutations.len(),
            NAME,
            "each mutation needs one pessimistic action",
        )?;
        for (mutation, action) in mutations.iter_mut().zip(request.pessimistic_actions) {
            require(
                mutation.kind != MutationKind::CheckAbsent,
                NAME,
                "CheckNotExists needs an optimistic transaction",
            )?;
            mutation.guard = find(&ACTIONS, action, "pessimistic action")?;
        }
    }
    for constraint in request.for_update_ts_constraints {
        let reason = "a constraint names no mutation";
        let mutation = mutations
            .get_mut(constraint.index as usize)
            .ok_or(Error::Inconsistent { message: NAME, reason })?;
        mutation.locked_at = Timestamp(constraint.expected_for_update_ts);
    }
    Ok(Prewrite {
        mutations,
        primary: request.primary_lock,
        start_ts: Timestamp(request.start_version),
        ttl_ms: request.lock_ttl,
        txn_size: request.txn_size,
        for_update_ts: Timestamp(request.for_update_ts),
        min_commit_ts: Timestamp(request.min_commit_ts),
        max_commit_ts: Timestamp(request.max_commit_ts),
        is_async: request.use_async_commit,
        secondaries: request.secondaries,
        is_one_phase: request.try_one_pc,
    })
}

fn prewrite_request(request: Prewrite) -> wire::PrewriteRequest {
    let guards = request
        .mutations
        .iter()
        .filter(|_| !request.for_update_ts.is_zero())
        .map(|mutation| number_of(&ACTIONS, mutation.guard));
    wire::PrewriteRequest {
        pessimistic_actions: guards.collect(),
        mutations: request.mutations.into_iter().map(wire_mutation).collect(),
        primary_lock: request.primary,
        start_version: request.start_ts.0,
        lock_ttl: request.ttl_ms,
        txn_size: request.txn_size,
        for_update_ts: request.for_update_ts.0,
        min_commit_ts: request.min_commit_ts.0,
        max_commit_ts: request.max_commit_ts.0,
        use_async_commit: request.is_async,
        secondaries: request.secondaries,
        try_one_pc: request.is_one_phase,
        assertion_level: wire::AssertionLevel::Strict.into(),
        ..wire::PrewriteRequest::default()
    }
}

fn lock_keys_of(request: wire::PessimisticLockRequest) -> Result<LockKeys> {
    let is_forced = request.wake_up_mode() == wire::PessimisticLockWakeUpMode::WakeUpModeForceLock;
    let mut mutations = mutations_of(request.mutations, true)?;
    mutations.iter_mut().for_each(|mutation| mutation.value = Bytes::new());
    Ok(LockKeys {
        mutations,
        primary: request.primary_lock,
        start_ts: Timestamp(request.start_version),
        ttl_ms: request.lock_ttl,
        for_update_ts: Timestamp(request.for_update_ts),
        min_commit_ts: Timestamp(request.min_commit_ts),
        wait: match u64::try_from(request.wait_timeout) {
            Ok(0) => WAIT_DEFAULT,
            millis => Duration::from_millis(millis.unwrap_or(0)),
        },
        is_first: request.is_first_lock,
        wants_values: request.return_values,
        wants_existence: request.check_existence,
        skips_absent: request.lock_only_if_exists,
        is_forced,
    })
}

fn lock_request(request: LockKeys) -> wire::PessimisticLockRequest {
    let lock = |mutation| wire::Mutation { op: wire::Op::PessimisticLock.into(), ..wire_mutation(mutation) };
    wire::PessimisticLockRequest {
        context: None,
        mutations: request.mutations.into_iter().map(lock).collect(),
        primary_lock: request.primary,
        start_version: request.start_ts.0,
        lock_ttl: request.ttl_ms,
        for_update_ts: request.for_update_ts.0,
        is_first_lock: request.is_first,
        wait_timeout: i64::try_from(request.wait.as_millis()).ok().filter(|millis| *millis > 0).unwrap_or(-1),
        return_values: request.wants_values,
        min_commit_ts: request.min_commit_ts.0,
        check_existence: request.wants_existence,
        lock_only_if_exists: request.skips_absent,
        wake_up_mode: request.is_forced.into(),
    }
}

fn mutations_of(mutations: Vec<wire::Mutation>, is_asserting: bool) -> Result<Vec<Mutation>> {
    let convert = |mutation: wire::Mutation| {
        let assertion = if is_asserting { assertion_of(mutation.assertion()) } else { Assertion::None };
        let is_shared = matches!(mutation.op(), wire::Op::SharedLock | wire::Op::SharedPessimisticLock);
        require(!is_shared, "Mutation", "shared locks are not supported")?;
        let kind = find(&OPS, mutation.op, "op")?;
        Ok(Mutation { kind, key: mutation.key, value: mutation.value, assertion, ..Mutation::default() })
    };
    mutations.into_iter().map(convert).collect()
}

fn wire_mutation(Mutation { kind, key, value, assertion, .. }: Mutation) -> wire::Mutation {
    wire::Mutation { op: number_of(&OPS, kind), key, value, assertion: wire_assertion(assertion) }
}

fn find<T: Copy, W: Copy + Into<i32>>(table: &[(T, W)], number: i32, field: &'static str) -> Result<T> {
    let found = table.iter().find(|(_, wire)| (*wire).into() == number).map(|(value, _)| *value);
    found.ok_or_else(|| Error::UnknownNumber { message: "Mutation", field, number: number.into() })
}

fn number_of<T: PartialEq + Copy, W: Copy + Into<i32>>(table: &[(T, W)], value: T) -> i32 {
    table.iter().find(|(known, _)| *known == value).expect("the table has every variant").1.into()
}

fn require(holds: bool, message: &'static str, reason: &'static str) -> Result<()> {
    if holds { Ok(()) } else { Err(Error::Inconsistent { message, reason }) }
}
