//! Transactions, as procedures over a [`Cluster`]. Below [`Transaction`], keys are in their stored form.
//!
//! | file | job |
//! | --- | --- |
//! | `transaction.rs` | reads, and keeps writes |
//! | `commit.rs` | commits them |
//! | `resolve.rs` | ends the locks of other transactions |
//! | `lock_resolver.rs` | does that in each store, and as GC coordinator advances the safe points |
//! | `stock.rs` | keeps the crate `tikv-client` from ending half of a transaction |
//! | `work.rs` | divides a step into regions |

mod commit;
#[cfg(test)]
mod fake;
pub mod lock_resolver;
mod resolve;
mod stock;
mod transaction;
mod work;

use std::time::Duration;

use types::{
    Answer, Backoff, Instant, KeyRange, Outcome,
    txn::{Heartbeat, KeyError, Timestamp, TxnAnswer, TxnCommand, TxnOutcome, TxnQuery},
};

pub use self::{
    resolve::{Patience, end_dependent, end_expired, end_prewritten, end_transaction, sweep},
    stock::{guard, needs_guard},
    transaction::{CommitMode, Transaction, TxnOptions},
    work::TxnWork,
};
use super::{Reply, Work};
use crate::{
    Cause, Error,
    limits::{BACKOFF_MIN, HEARTBEAT_INTERVAL, LOCK_PAUSE_MAX},
};

/// A cluster, and the time.
pub trait Cluster {
    /// Ends the heartbeats when it is dropped.
    type Heart;

    /// Carries out a [`super::Request`].
    fn carry_out(&self, work: Work) -> impl Future<Output = crate::Result<Reply>>;

    /// Returns a timestamp that placement has given out after this call began.
    fn timestamp(&self) -> impl Future<Output = crate::Result<Timestamp>>;

    fn has_keyspaces(&self) -> bool;

    /// Returns the time for which a new request may wait behind others; zero without a backlog. Locks must outlive that wait.
    fn queue_time_max(&self) -> Duration {
        Duration::ZERO
    }

    fn now(&self) -> Instant;

    fn sleep(&self, time: Duration) -> impl Future<Output = ()>;

    /// Carries out a command in the background. If it fails, readers or lock resolvers do its work.
    fn detach(&self, command: TxnCommand);

    /// Runs [`keep_alive`] in the background.
    fn start_heart(&self, first: Heartbeat) -> Self::Heart;
}

/// The reason why a transaction has no result.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TxnError {
    /// Another transaction was in the way. Nothing is committed, and a new transaction may succeed.
    #[error(transparent)]
    Conflict(KeyError),
    /// The cluster has refused the transaction. Nothing is committed, and a new one would fail too.
    #[error(transparent)]
    Refused(KeyError),
    /// A request has failed. Only with [`Error::Undetermined`] may the transaction be committed.
    #[error(transparent)]
    Request(Error),
}

pub type TxnResult<T> = Result<T, TxnError>;

/// The retries of a step of a transaction, until a deadline.
pub(crate) struct Retries {
    backoff: Backoff,
    deadline: Instant,
}

const OTHER_KIND: TxnError = TxnError::Request(Error::Failed(Cause::Malformed("it is of another kind")));

/// Lengthens the life of a transaction by the time that passes. It never returns.
pub async fn keep_alive(cluster: &impl Cluster, first: Heartbeat) {
    let (began, mut reserve) = (cluster.now(), cluster.queue_time_max());
    loop {
        // Under overload, locks live longer, so that the waiting transactions add no heartbeats.
        cluster.sleep(HEARTBEAT_INTERVAL + reserve).await;
        reserve = cluster.queue_time_max();
        let ttl_ms = first.ttl_ms + millis(cluster.now().since(began) + reserve);
        // The first prewrite may still be under way, so a missing lock ends nothing.
        drop(write(cluster, TxnCommand::Heartbeat(Heartbeat { ttl_ms, ..first.clone() })).await);
    }
}

/// Removes the versions and locks of a range of stored keys, region by region.
pub async fn destroy(cluster: &impl Cluster, range: KeyRange) -> TxnResult<()> {
    write_all(cluster, TxnCommand::DeleteRange(range)).await
}

impl TxnError {
    /// Returns whether the transaction may be committed.
    #[must_use]
    pub fn is_undetermined(&self) -> bool {
        matches!(self, TxnError::Request(error) if error.is_undetermined())
    }
}

impl From<KeyError> for TxnError {
    fn from(error: KeyError) -> TxnError {
        match &error {
            KeyError::Locked(_)
            | KeyError::Conflict(_)
            | KeyError::LockNotFound { .. }
            | KeyError::Deadlock { .. } => TxnError::Conflict(error),
            // The protocol has only a text for a pessimistic lock that has expired.
            KeyError::Abort(text) if text.starts_with("PessimisticLock") => TxnError::Conflict(error),
            KeyError::Exists { .. }
            | KeyError::TxnNotFound { .. }
            | KeyError::CommitTsExpired { .. }
            | KeyError::AssertionFailed { .. }
            | KeyError::PrimaryMismatch(_)
            | KeyError::Abort(_) => TxnError::Refused(error),
        }
    }
}

impl From<Error> for TxnError {
    /// Converts the error of a step that commits nothing.
    fn from(error: Error) -> TxnError {
        TxnError::Request(if let Error::Undetermined(cause) = error { Error::Failed(cause) } else { error })
    }
}

impl Retries {
    pub(crate) fn new(cluster: &impl Cluster, time: Duration) -> Retries {
        Retries { backoff: Backoff::new(BACKOFF_MIN, LOCK_PAUSE_MAX), deadline: cluster.now() + time }
    }

    fn is_over(&self, cluster: &impl Cluster) -> bool {
        cluster.now() >= self.deadline
    }

    /// Pauses, or returns false if the time is over. `seed` keeps rivals from meeting again and again.
    pub(crate) async fn pause(&mut self, cluster: &impl Cluster, seed: Timestamp) -> bool {
        if self.is_over(cluster) {
            return false;
        }
        cluster.sleep(self.backoff.jittered_pause(seed.0)).await;
        true
    }
}

/// Returns the outcome of each region.
async fn write(cluster: &impl Cluster, command: TxnCommand) -> crate::Result<Vec<TxnOutcome>> {
    let other = || Error::Undetermined(Cause::Malformed("it is of another kind"));
    let Reply::Parts(parts) = cluster.carry_out(command.into()).await? else { return Err(other()) };
    let outcome = |(_, reply)| {
        if let Reply::Written(Outcome::Txn(outcome)) = reply { Ok(*outcome) } else { Err(other()) }
    };
    parts.into_iter().map(outcome).collect()
}

/// Returns the outcome of a command with one key.
async fn write_one(cluster: &impl Cluster, command: TxnCommand) -> TxnResult<TxnOutcome> {
    write(cluster, command).await?.pop().ok_or(OTHER_KIND)
}

/// Carries out a command that has no other outcome than "done".
async fn write_all(cluster: &impl Cluster, command: TxnCommand) -> TxnResult<()> {
    let refusal = write(cluster, command).await?.into_iter().find(|outcome| *outcome != TxnOutcome::Done);
    refusal.map_or(Ok(()), |outcome| Err(error_of(outcome)))
}

/// Returns the answer of each region, behind its keys.
async fn read(cluster: &impl Cluster, query: TxnQuery) -> TxnResult<Vec<(KeyRange, TxnAnswer)>> {
    let Reply::Parts(parts) = cluster.carry_out(query.into()).await? else { return Err(OTHER_KIND) };
    let answer = |(range, reply)| match reply {
        Reply::Read(Answer::Txn(answer)) => Ok((range, answer)),
        Reply::Written(Outcome::Txn(refusal)) => Err(error_of(*refusal)),
        Reply::Read(_) | Reply::Written(_) | Reply::Parts(_) => Err(OTHER_KIND),
    };
    parts.into_iter().map(answer).collect()
}

/// Returns the error for an outcome that its caller cannot go on with.
fn error_of(outcome: TxnOutcome) -> TxnError {
    let TxnOutcome::Refused(errors) = outcome else { return OTHER_KIND };
    errors.into_iter().next().map_or(OTHER_KIND, Into::into)
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}
