//! The terms on which a call waits.

use std::time::Duration;

use bytes::Bytes;
use types::{
    Instant, RegionId, Scan,
    txn::{TxnCommand, TxnQuery},
};

use crate::{
    core::{Work, txn::TxnWork},
    limits::{
        ANSWERS_COUNTED_MAX, CALL_OVERHEAD_BYTES, CALL_TIME_MAX, REPLICA_TIMEOUT, REPLICATION_TIME_PER_BYTE,
    },
};

/// The size and the times of a call, from [`Request::terms`](crate::core::Request::terms).
#[derive(Clone, Copy, Debug)]
pub struct CallTerms {
    /// The number that the attempts of one call share, if the answer to one of them serves all.
    pub(super) id: Option<u64>,
    /// Its region, if another leader may get it again.
    pub(super) region_id: Option<RegionId>,
    pub size_bytes: usize,
    /// The bytes that it counts in a window.
    pub(super) window_bytes: u64,
    /// True if it passes new work, because a transaction has locks until it is answered.
    pub(super) is_urgent: bool,
    /// The longest silence of its store.
    pub timeout: Duration,
    /// The end of its request.
    pub deadline: Instant,
}

impl CallTerms {
    pub(in crate::core) fn new(
        id: Option<u64>,
        work: &Work,
        timeout: Duration,
        deadline: Instant,
    ) -> CallTerms {
        let size_bytes = size_bytes(work);
        let window_bytes =
            size_bytes as u64 + answer_count(work).min(ANSWERS_COUNTED_MAX) * CALL_OVERHEAD_BYTES;
        CallTerms {
            id,
            region_id: None,
            size_bytes,
            window_bytes,
            is_urgent: is_urgent(work),
            timeout,
            deadline,
        }
    }

    pub(in crate::core) fn in_region(self, region_id: RegionId) -> CallTerms {
        CallTerms { region_id: self.id.map(|_| region_id), ..self }
    }

    /// Returns whether a needless attempt costs its link little.
    pub(super) fn is_small(&self) -> bool {
        self.size_bytes as u64 <= CALL_OVERHEAD_BYTES
    }

    /// Returns the terms of a call that outlasts its request's deadline for as long as its connection makes progress.
    #[must_use]
    pub fn without_deadline(self) -> CallTerms {
        let replication = REPLICATION_TIME_PER_BYTE * u32::try_from(self.size_bytes).unwrap_or(u32::MAX);
        CallTerms {
            timeout: self.timeout.saturating_add(replication),
            deadline: self.deadline + CALL_TIME_MAX,
            ..self
        }
    }

    /// Returns the terms of an attempt at a peer that need not lead. Its answer serves no attempt at the leader.
    #[must_use]
    pub fn for_replica(self) -> CallTerms {
        CallTerms { id: None, region_id: None, timeout: self.timeout.min(REPLICA_TIMEOUT), ..self }
    }
}

/// Returns the number of answers for which a call needs room in a window.
fn answer_count(work: &Work) -> u64 {
    match work {
        Work::Scan(scan) => scan.limit.into(),
        Work::BatchGet { keys } => keys.len() as u64,
        Work::Txn(TxnWork::Read(query)) => {
            if let TxnQuery::Scan(scan) = &**query {
                scan.limit.into()
            } else {
                1
            }
        }
        // Waiters for a lock must leave room for the commit that ends it.
        Work::Txn(TxnWork::Write(command)) => (!matches!(**command, TxnCommand::LockKeys(_))).into(),
        Work::Get { .. }
        | Work::KeyTtl { .. }
        | Work::Checksum { .. }
        | Work::Put(_)
        | Work::BatchPut { .. }
        | Work::Delete { .. }
        | Work::BatchDelete { .. }
        | Work::DeleteRange { .. }
        | Work::CompareAndSwap(_) => 1,
    }
}

fn is_urgent(work: &Work) -> bool {
    let Work::Txn(work) = work else { return false };
    match work {
        TxnWork::Write(command) => !matches!(**command, TxnCommand::Prewrite(_) | TxnCommand::LockKeys(_)),
        // Such a read settles the outcome of a prewrite.
        TxnWork::Read(query) => matches!(&**query, TxnQuery::Get { at, .. } if at.ignores_locks),
    }
}

/// Returns the bytes of keys and values.
fn size_bytes(work: &Work) -> usize {
    match work {
        Work::Put(pair) => pair.key.len() + pair.value.len(),
        Work::BatchPut { pairs } => pairs.iter().map(|pair| pair.key.len() + pair.value.len()).sum(),
        Work::BatchGet { keys } | Work::BatchDelete { keys } => keys.iter().map(Bytes::len).sum(),
        Work::Get { key } | Work::KeyTtl { key } | Work::Delete { key } => key.len(),
        Work::Scan(Scan { range, .. }) | Work::Checksum { range } | Work::DeleteRange { range } => {
            range.start_key.len() + range.end_key.len()
        }
        Work::Txn(TxnWork::Write(command)) => {
            let mutations =
                if let TxnCommand::Prewrite(prewrite) = &**command { &prewrite.mutations[..] } else { &[] };
            command.keys().chain(mutations.iter().map(|mutation| &mutation.value)).map(Bytes::len).sum()
        }
        Work::Txn(TxnWork::Read(query)) => {
            if let TxnQuery::Get { keys, .. } = &**query {
                keys.iter().map(Bytes::len).sum()
            } else {
                0
            }
        }
        Work::CompareAndSwap(swap) => {
            let value_len = |value: &Option<Bytes>| value.as_ref().map_or(0, Bytes::len);
            swap.key.len() + value_len(&swap.expected) + value_len(&swap.replacement)
        }
    }
}
