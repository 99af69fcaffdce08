//! A read on its way to a read worker, and the proof that lets the worker answer it.

use types::{Instant, Term};

use super::ReadRequest;

/// Mail of a read worker.
pub(crate) enum ReadMail {
    /// Reads of clients that came together.
    Read { reads: Vec<ReadRequest>, arrived: Instant },
    /// Reads whose index has been applied.
    Applied(Vec<ConfirmedRead>),
}

/// A read whose read index is confirmed.
pub(crate) struct ConfirmedRead {
    pub(crate) request: ReadRequest,
    pub(crate) arrived: Instant,
    pub(crate) proof: ReadProof,
}

/// The proof that an answer to a read is as new as its client demands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReadProof {
    /// The lease of this term must still hold after the engine snapshot was taken.
    Lease(Term),
    /// A quorum has confirmed the index after the read came.
    ReadIndex,
    /// This replica has applied the state that the client names. It is checked before the engine snapshot is taken.
    Applied,
}
