//! A request to one peer, and its result.

use std::{sync::Arc, time::Duration};

use types::{Answer, KeyRange, Outcome, PeerIdentity, Region, SessionRefusal, SessionStamp};

use super::Work;

/// A request to one peer of one region. As far as the client knows, every key in it belongs to that region.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Call {
    /// The region whose epoch the request names.
    pub region: Arc<Region>,
    /// The receiving peer, with its store in `peer.store_id`.
    pub peer: PeerIdentity,
    pub work: Work,
    /// The number of a write, which all attempts have in common.
    pub stamp: Option<SessionStamp>,
}

/// A store's answer to a successful call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reply {
    Written(Outcome),
    Read(Answer),
    /// The replies of the regions to a step of a transaction, each behind the region's keys, in no order.
    Parts(Vec<(KeyRange, Reply)>),
}

/// The reason why a call has no reply.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CallError {
    /// The store did not carry out the call, and says why. (With one of these errors it does not know whether it did.)
    Region(RegionError),
    /// The store will never carry out the request, because it is malformed or not allowed. Not applied.
    Refused(String),
    /// The request did not leave the client. Not applied.
    NotSent(String),
    /// The request left, and then its connection broke or the answer did not arrive in time. It may have been applied.
    Unanswered(String),
}

impl CallError {
    /// The reason of a call that has waited too long behind others, although its store answers.
    pub(super) const OVERLOAD: &str =
        "more requests wait for the store than it, or the link to it, can take in time";
}

/// A store's reason for not carrying out a request. All of them mean "not applied", except for
/// [`RegionError::Undetermined`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RegionError {
    /// Another store listens at this address.
    #[error("another store listens at this address")]
    StoreNotMatch,
    /// The store has no peer of the region.
    #[error("the store has no peer of the region")]
    RegionNotFound,
    /// The store's peer of the region has another id.
    #[error("the store's peer of the region has another id")]
    PeerMismatch,
    /// The peer does not lead its region.
    #[error("the peer does not lead its region")]
    NotLeader {
        /// The leader, if the peer knows it.
        leader: Option<PeerIdentity>,
    },
    /// The peer waits for its first snapshot.
    #[error("the peer waits for its first snapshot")]
    NotInitialized,
    /// The request names another term than the present one.
    #[error("the request names an outdated term")]
    StaleTerm,
    /// The region's range or its peers have changed.
    #[error("the epoch of the region has changed")]
    EpochNotMatch {
        /// The region's present descriptor and those of its new siblings. May be empty.
        current: Vec<Region>,
    },
    /// A key of the request is outside the region.
    #[error("a key of the request is not in the region")]
    KeyNotInRegion,
    /// The write is too large for one entry.
    #[error("the write has {size_bytes} bytes, which is too large for one entry")]
    EntryTooLarge { size_bytes: u64 },
    /// The store is overloaded.
    #[error("the store is busy: {reason}")]
    Busy {
        /// The limit that was reached.
        reason: String,
        /// The least pause before a retry.
        retry_after: Duration,
    },
    /// The disk has too little space left for writes.
    #[error("the disk is full")]
    DiskFull,
    /// No quorum confirmed the read in time.
    #[error("no quorum confirmed the read in time")]
    ReadIndexNotReady,
    /// The peer does not have the state that the read must include.
    #[error("the peer does not have the state that the read must include")]
    DataNotReady,
    /// The write may have been applied, and the store will never find out.
    #[error("the store cannot tell whether the write was applied: {0}")]
    Undetermined(String),
    /// The session of the write does not allow it.
    #[error(transparent)]
    Session(SessionRefusal),
    /// An error that this client does not know. The client looks up the region again.
    #[error("{0}")]
    Other(String),
}
