//! The outcomes and answers that a client makes of the responses to its transactions.

use types::txn::{KeyError, KeyState, Locking, Status, Timestamp, TxnAnswer, TxnOutcome};

use crate::{
    convert::{Error, Result, all},
    errorpb,
    kvrpcpb::{self as wire, Action},
    tikvpb::batch_commands_response::response::Cmd,
};

/// The content of a response.
#[derive(Debug, PartialEq)]
pub enum Decoded {
    Outcome(TxnOutcome),
    Answer(TxnAnswer),
    RegionError(Box<errorpb::Error>),
}

/// Converts the response to a request that [`super::txn_request`] or [`super::txn_query_request`] has made. A read that is refused
/// has the outcome of a refused write.
#[allow(clippy::wildcard_enum_match_arm, reason = "the other arms answer no such request")]
pub fn decode_txn_response(response: Cmd) -> Result<Decoded> {
    // Each line is an arm, its key errors, and its content if it has none.
    macro_rules! decode {
        ($($arm:ident($name:ident), $errors:expr => $content:expr;)*) => {
            match response {
                $(Cmd::$arm($name) => {
                    let errors: Vec<KeyError> = all(Vec::from_iter($errors))?;
                    match $name.region_error {
                        Some(error) => Decoded::RegionError(error),
                        None if errors.is_empty() => $content,
                        None => Decoded::Outcome(TxnOutcome::Refused(errors)),
                    }
                })*
                _ => return Err(Error::OtherAnswer { response: "a transaction" }),
            }
        };
    }
    let (done, unbox) = (Decoded::Outcome(TxnOutcome::Done), |error: Box<wire::KeyError>| *error);
    Ok(decode! {
        BatchGet(it), it.error.map(unbox) => Decoded::Answer(pairs_of(it.pairs)?);
        Scan(it), it.error.map(unbox) => Decoded::Answer(pairs_of(it.pairs)?);
        ScanLock(it), it.error.map(unbox) => Decoded::Answer(TxnAnswer::Locks(all(it.locks)?));
        Prewrite(it), it.errors => Decoded::Outcome(TxnOutcome::Prewritten {
            min_commit_ts: Timestamp(it.min_commit_ts),
            commit_ts: Timestamp(it.one_pc_commit_ts),
        });
        Commit(it), it.error.map(unbox) => done;
        BatchRollback(it), it.error.map(unbox) => done;
        ResolveLock(it), it.error.map(unbox) => done;
        PessimisticRollback(it), it.errors => done;
        DeleteRange(it), (!it.error.is_empty()).then(|| super::abort(it.error.clone())) => done;
        PessimisticLock(it), it.errors => {
            let values = it.values.into_iter().zip(it.not_founds).map(|(value, is_absent)| (!is_absent).then_some(value));
            let (result, wait_chain) = (Ok(values.collect()), Vec::new());
            Decoded::Outcome(TxnOutcome::Locking(Locking { result, is_forced: false, conflict_ts: Timestamp::ZERO, wait_chain }))
        };
        TxnHeartBeat(it), it.error.map(unbox) => Decoded::Outcome(TxnOutcome::Ttl(it.lock_ttl));
        CheckTxnStatus(it), it.error.map(unbox) => {
            let action = Action::try_from(it.action).unwrap_or(Action::NoAction);
            Decoded::Outcome(TxnOutcome::Status(status_of(it.lock_info, Timestamp(it.commit_version), action)?))
        };
        CheckSecondaryLocks(it), it.error.map(unbox) => {
            Decoded::Outcome(TxnOutcome::Secondaries { locks: all(it.locks)?, commit_ts: Timestamp(it.commit_ts) })
        };
    })
}

fn pairs_of(pairs: Vec<wire::KvPair>) -> Result<TxnAnswer> {
    let pair = |pair: wire::KvPair| {
        let found = match pair.error.map(|error| error.locked) {
            None => KeyState::Value { value: pair.value, commit_ts: Timestamp(pair.commit_ts) },
            Some(Some(lock)) => KeyState::Locked(Box::new((*lock).try_into()?)),
            Some(None) => return Err(Error::Missing { message: "KvPair", field: "the lock of its error" }),
        };
        Ok((pair.key, found))
    };
    pairs.into_iter().map(pair).collect::<Result<_>>().map(TxnAnswer::Pairs)
}

fn status_of(lock: Option<Box<wire::LockInfo>>, commit_ts: Timestamp, action: Action) -> Result<Status> {
    Ok(match (lock, action) {
        (Some(lock), _) => {
            Status::Locked { lock: (*lock).try_into()?, is_passable: action == Action::MinCommitTsPushed }
        }
        (None, _) if !commit_ts.is_zero() => Status::Committed(commit_ts),
        (None, Action::NoAction | Action::MinCommitTsPushed) => Status::RolledBack,
        (None, Action::TtlExpireRollback) => Status::Expired,
        (None, Action::LockNotExistRollback) => Status::Abandoned,
        (None, Action::TtlExpirePessimisticRollback) => Status::Unlocked,
        (None, Action::LockNotExistDoNothing) => Status::NotLocked,
    })
}
