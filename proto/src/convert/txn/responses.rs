//! The responses that a server makes of the outcomes and answers of transactions.

use bytes::Bytes;
use types::{
    Answer, Outcome,
    txn::{KeyError, KeyState, Lock, Locking, Status, Timestamp, TxnAnswer, TxnOutcome},
};

use super::deadlocks::add_chain;
use crate::{
    convert::{Error, Field, Result},
    kvrpcpb::{self as wire, Action, PessimisticLockKeyResultType as ResultType},
};

/// Converts outcomes: `Response, its field for a refusal: |response| { outcome => statement, … }`. Any other outcome is a
/// defect of the caller.
macro_rules! outcomes {
    ($($response:ident $(, $field:ident)?: |$name:ident| { $($pattern:pat => $fill:expr),* $(,)? })*) => {$(
        impl TryFrom<Outcome> for wire::$response {
            type Error = Error;

            #[allow(unused_mut, reason = "some responses have no field")]
            fn try_from(outcome: Outcome) -> Result<wire::$response> {
                let other = Error::OtherAnswer { response: stringify!($response) };
                let Outcome::Txn(outcome) = outcome else { return Err(other) };
                let mut $name = wire::$response::default();
                match *outcome {
                    $(TxnOutcome::Refused(errors) => $name.$field = ErrorField::of(errors),)?
                    $($pattern => $fill,)*
                    _ => return Err(other),
                }
                Ok($name)
            }
        }
    )*};
}

/// The field of a response that takes key errors.
trait ErrorField {
    fn of(errors: Vec<KeyError>) -> Self;
}

impl ErrorField for Vec<wire::KeyError> {
    fn of(errors: Vec<KeyError>) -> Self {
        errors.into_iter().map(Into::into).collect()
    }
}

impl ErrorField for Option<Box<wire::KeyError>> {
    fn of(errors: Vec<KeyError>) -> Self {
        errors.into_iter().next().map(|error| Box::new(error.into()))
    }
}

outcomes! {
    PrewriteResponse, errors: |response| {
        TxnOutcome::Prewritten { min_commit_ts, commit_ts } => {
            (response.min_commit_ts, response.one_pc_commit_ts) = (min_commit_ts.0, commit_ts.0);
        }
    }
    CommitResponse, error: |response| { TxnOutcome::Done => {} }
    BatchRollbackResponse, error: |response| { TxnOutcome::Done => {} }
    ResolveLockResponse, error: |response| { TxnOutcome::Done => {} }
    PessimisticRollbackResponse, errors: |response| { TxnOutcome::Done => {} }
    DeleteRangeResponse: |response| { TxnOutcome::Done => {} }
    PessimisticLockResponse, errors: |response| { TxnOutcome::Locking(locking) => response = lock_response(locking) }
    TxnHeartBeatResponse, error: |response| { TxnOutcome::Ttl(ttl_ms) => response.lock_ttl = ttl_ms }
    CheckTxnStatusResponse, error: |response| { TxnOutcome::Status(status) => response = status_response(status) }
    CheckSecondaryLocksResponse, error: |response| {
        TxnOutcome::Secondaries { locks, commit_ts } => (response.locks, response.commit_ts) = (locks.into_wire(), commit_ts.0)
    }
    CleanupResponse, error: |response| {
        TxnOutcome::Status(Status::Locked { lock, .. }) => response.error = locked(Box::new(lock)),
        TxnOutcome::Status(Status::Committed(commit_ts)) => response.commit_version = commit_ts.0,
        TxnOutcome::Status(Status::RolledBack | Status::Expired | Status::Abandoned) => {},
    }
}

/// Converts answers: `Response: answer => expression`.
macro_rules! answers {
    ($($response:ident: $pattern:pat => $converted:expr;)*) => {$(
        impl TryFrom<Answer> for wire::$response {
            type Error = Error;

            fn try_from(answer: Answer) -> Result<wire::$response> {
                let Answer::Txn($pattern) = answer else {
                    return Err(Error::OtherAnswer { response: stringify!($response) });
                };
                Ok($converted)
            }
        }
    )*};
}

answers! {
    GetResponse: TxnAnswer::Pairs(pairs) => match pairs_of(pairs).pop() {
        Some(wire::KvPair { error, value, commit_ts, .. }) => wire::GetResponse { error, value, commit_ts, ..Default::default() },
        None => wire::GetResponse { not_found: true, ..Default::default() },
    };
    BatchGetResponse: TxnAnswer::Pairs(pairs) => wire::BatchGetResponse { pairs: pairs_of(pairs), ..Default::default() };
    ScanResponse: TxnAnswer::Pairs(pairs) => wire::ScanResponse { pairs: pairs_of(pairs), ..Default::default() };
    ScanLockResponse: TxnAnswer::Locks(locks) => wire::ScanLockResponse { locks: locks.into_wire(), ..Default::default() };
}

fn pairs_of(pairs: Vec<(Bytes, KeyState)>) -> Vec<wire::KvPair> {
    let pair = |(key, found)| match found {
        KeyState::Value { value, commit_ts } => {
            wire::KvPair { key, value, commit_ts: commit_ts.0, error: None }
        }
        KeyState::Locked(lock) => wire::KvPair { key, error: locked(lock), ..wire::KvPair::default() },
    };
    pairs.into_iter().map(pair).collect()
}

fn locked(lock: Box<Lock>) -> Option<Box<wire::KeyError>> {
    Some(Box::new(KeyError::Locked(lock).into()))
}

fn lock_response(
    Locking { result, is_forced, conflict_ts, wait_chain }: Locking,
) -> wire::PessimisticLockResponse {
    let mut response = wire::PessimisticLockResponse::default();
    let key_result = |kind: ResultType, value: Option<Bytes>| wire::PessimisticLockKeyResult {
        r#type: kind.into(),
        existence: value.is_some(),
        value: value.unwrap_or_default(),
        locked_with_conflict_ts: conflict_ts.0,
    };
    match result {
        Ok(values) if is_forced => {
            let has_passed = conflict_ts != Timestamp::ZERO;
            let kind = if has_passed {
                ResultType::LockResultLockedWithConflict
            } else {
                ResultType::LockResultNormal
            };
            response.results = values.into_iter().map(|value| key_result(kind, value)).collect();
        }
        Ok(values) => {
            response.not_founds = values.iter().map(Option::is_none).collect();
            response.values = values.into_iter().map(Option::unwrap_or_default).collect();
        }
        Err(error) => {
            let mut error = wire::KeyError::from(error);
            if let Some(deadlock) = &mut error.deadlock {
                add_chain(deadlock, wait_chain);
            }
            response.errors = vec![error];
            response.results.extend(is_forced.then(|| key_result(ResultType::LockResultFailed, None)));
        }
    }
    response
}

fn status_response(status: Status) -> wire::CheckTxnStatusResponse {
    let mut response = wire::CheckTxnStatusResponse::default();
    let action = match status {
        Status::Locked { lock, is_passable } => {
            // Clients take a TTL of zero for a transaction that has ended.
            response.lock_ttl = lock.ttl_ms.max(1);
            response.lock_info = Some(Box::new(lock.into()));
            if is_passable { Action::MinCommitTsPushed } else { Action::NoAction }
        }
        Status::Committed(commit_ts) => {
            response.commit_version = commit_ts.0;
            Action::NoAction
        }
        Status::RolledBack => Action::NoAction,
        Status::Expired => Action::TtlExpireRollback,
        Status::Abandoned => Action::LockNotExistRollback,
        Status::Unlocked => Action::TtlExpirePessimisticRollback,
        Status::NotLocked => Action::LockNotExistDoNothing,
    };
    wire::CheckTxnStatusResponse { action: action.into(), ..response }
}
