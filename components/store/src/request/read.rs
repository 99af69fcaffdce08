//! A read on its way to a read worker, and the proof that lets the worker answer it.

use std::time::Duration;

use types::{
    Instant, KeyRange, Query, StoreId, Term,
    txn::{LockScan, Timestamp, TxnQuery},
};

use super::{PendingRead, ReadRequest};
use crate::{
    limits::{BARRIER_WAIT_MAX, TOKEN_WAIT_MAX},
    message::{BarrierResponse, Confirmation},
};

/// Mail of a read worker.
pub(crate) enum ReadMail {
    /// Reads of clients that came together.
    Read { reads: Vec<ReadRequest>, arrived: Instant },
    /// Reads whose index has been applied.
    Applied(Vec<ConfirmedRead>),
    /// A response that this store owes to a follower on another one.
    AnswerBarrier(StoreId, BarrierResponse),
    /// Responses of leaders to this store's followers.
    BarriersAnswered(Vec<BarrierResponse>),
    /// A store's answer to a question of this worker.
    Confirmation(StoreId, Confirmation),
}

/// A read whose read index is confirmed.
pub(crate) struct ConfirmedRead {
    pub(crate) request: ReadRequest,
    pub(crate) arrived: Instant,
    pub(crate) proof: ReadProof,
}

impl From<ConfirmedRead> for PendingRead {
    fn from(ConfirmedRead { request, arrived, .. }: ConfirmedRead) -> PendingRead {
        PendingRead { request, arrived }
    }
}

/// The proof that an answer to a read is as new as its client demands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReadProof {
    /// The lease of this term must still hold after the engine snapshot was taken.
    Lease(Term),
    /// The stores of a quorum have confirmed their support after the read came.
    Support,
    /// A quorum has confirmed the index after the read came.
    ReadIndex,
    /// This replica has applied the state that the client names. It is checked before the engine snapshot is taken.
    Applied,
    /// The leader has confirmed a barrier for the read's timestamp after the read came.
    Barrier,
}

impl ReadProof {
    /// Returns the longest wait for an index that does not come from this peer's Raft group, and so may never be applied here.
    pub(crate) fn wait_max(self) -> Option<Duration> {
        match self {
            ReadProof::Lease(_) | ReadProof::Support | ReadProof::ReadIndex => None,
            ReadProof::Applied => Some(TOKEN_WAIT_MAX),
            ReadProof::Barrier => Some(BARRIER_WAIT_MAX),
        }
    }
}

/// Returns whether a query is so short that a thread which serves sockets may run it.
pub(crate) fn is_of_one_key(query: &Query) -> bool {
    matches!(query, Query::Get { .. })
        || matches!(query.txn(), Some(TxnQuery::Get { keys, .. }) if keys.len() == 1)
}

/// Returns the query that a leader runs for a follower's barrier: it covers every key at `ts`, and returns no row.
pub(crate) fn barrier_query(ts: Timestamp) -> Query {
    TxnQuery::Locks(LockScan { max_ts: ts, ranges: vec![KeyRange::ALL], limit: 0 }).into()
}

/// Returns whether [`barrier_query`] has made a query. In a client's scan of locks, the limit zero arrives as the highest one.
pub(crate) fn is_barrier(query: &Query) -> bool {
    matches!(query.txn(), Some(TxnQuery::Locks(LockScan { limit: 0, .. })))
}
