//! The errors of a store's answers. A client can act on each variant.

use std::time::Duration;

use bytes::Bytes;
use types::{KeyRange, PeerId, PeerIdentity, Region, RegionId, SessionRefusal, StoreId};

use crate::limits::{BUSY_RETRY_AFTER, QUEUE_TIME_MAX};

/// The reason for which a request has no result. The order of the variants is the order of the checks.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The request names another store.
    #[error("this is store {actual}, not store {requested}")]
    StoreNotMatch { requested: StoreId, actual: StoreId },
    /// The region has no peer on this store.
    #[error("region {0} has no peer on this store")]
    RegionNotFound(RegionId),
    /// The region's peer on this store has another id.
    #[error("peer {actual} lives on this store, not peer {requested}")]
    PeerMismatch { requested: PeerId, actual: PeerId },
    /// Another peer leads the region, or none does.
    #[error("not the leader of region {region_id}")]
    NotLeader {
        region_id: RegionId,
        /// The leader, if this peer knows it.
        leader: Option<PeerIdentity>,
    },
    /// The peer has no data yet.
    #[error("the peer of region {0} on this store has not received its first snapshot yet")]
    NotInitialized(RegionId),
    /// The request was made for another term.
    #[error("the term has passed")]
    StaleTerm,
    /// The region's range or peers have changed since the request was made.
    #[error("the epoch of the region has changed")]
    EpochNotMatch {
        /// The region now, and its new siblings.
        current: Vec<Region>,
    },
    /// The key does not belong to the region.
    #[error("key is not in region {region_id}")]
    KeyNotInRegion { region_id: RegionId, key: Bytes, range: KeyRange },
    /// The session of the request does not allow it. It was not carried out this time.
    #[error(transparent)]
    Session(SessionRefusal),
    /// The request is not well formed; the text says what to change.
    #[error("{0}")]
    Invalid(String),
    /// The command is too large for an entry.
    #[error("an entry of {size_bytes} bytes is over the limit of {limit_bytes} bytes")]
    EntryTooLarge { region_id: RegionId, size_bytes: u64, limit_bytes: u64 },
    /// A limit of this store is reached. Nothing was done; the client may retry after a while.
    #[error("busy: {reason}")]
    Busy { reason: &'static str, retry_after: Duration },
    /// The disk has too little space left; writes are refused until there is more. Nothing was done.
    #[error("the disk of store {0} is full")]
    DiskFull(StoreId),
    /// No quorum confirmed the read in time. The client may retry at once.
    #[error("read index of region {0} is not ready")]
    ReadIndexNotReady(RegionId),
    /// This peer does not have the state that the client asks for. The client may ask another peer, or the leader.
    #[error(
        "the peer of region {0} on this store is behind the state that the read must include: ask its leader"
    )]
    DataNotReady(RegionId),
    /// The region as it is does not allow this change.
    #[error("refused: {0}")]
    Refused(String),
    /// Another change of the region is under way.
    #[error("change {change_id} of region {region_id} is in progress: {stage}")]
    Changing { region_id: RegionId, change_id: u64, stage: &'static str },
    /// This store does not know whether the write happened, and will not learn it.
    #[error("it is not known whether the write happened: {0}")]
    Undetermined(&'static str),
    /// The store is stopping. Nothing was done.
    #[error("the store is stopping")]
    Stopping,
}

/// A result of the store.
pub type Result<T> = std::result::Result<T, Error>;

/// The reason for which a store does not open.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The disk failed, or its data is corrupt.
    #[error(transparent)]
    Engine(#[from] engine::Error),
    /// The disk has lost or altered something of a region that was synced.
    #[error(
        "region {region_id}: {message}; writes that this store acknowledged may be lost, so it must not vote again"
    )]
    Corrupt { region_id: RegionId, message: String },
    /// Another store knows of durable writes that the directory lacks.
    #[error(
        "the data directory is an older copy: store {0} knows of later writes of this store, so it must not vote again"
    )]
    Outdated(types::StoreId),
}

impl Error {
    /// Returns the error of a request that exceeds a limit of this store.
    pub(crate) fn busy(reason: &'static str) -> Error {
        Error::Busy { reason, retry_after: BUSY_RETRY_AFTER }
    }

    /// Returns the error of a request that has waited in a queue of this store for too long. When its client retries,
    /// the queue holds other requests.
    pub(crate) fn late(reason: &'static str) -> Error {
        Error::Busy { reason, retry_after: QUEUE_TIME_MAX }
    }

    /// Returns whether the request may have had an effect.
    #[must_use]
    pub fn is_undetermined(&self) -> bool {
        matches!(self, Error::Undetermined(_))
    }
}

/// Translates an error of the state machine for clients.
pub(crate) fn from_kv(error: kv::Error, region: &Region) -> Error {
    match error {
        kv::Error::NotInRegion { key, region_id, range } => Error::KeyNotInRegion { region_id, key, range },
        kv::Error::WrongGroup { .. }
        | kv::Error::AnswerTooLarge { .. }
        | kv::Error::TooManyAsked { .. }
        | kv::Error::Fenced
        | kv::Error::Closed
        | kv::Error::BelowSafePoint { .. } => Error::Invalid(error.to_string()),
        kv::Error::Session(refusal) => Error::Session(refusal),
        kv::Error::Corruption { .. } | kv::Error::Engine(_) => {
            Error::Refused(format!("region {} cannot be read: {error}", region.id))
        }
    }
}

pub(crate) fn from_invalid(invalid: &kv::Invalid, region_id: RegionId) -> Error {
    match *invalid {
        kv::Invalid::TooLarge { size_bytes } => Error::EntryTooLarge {
            region_id,
            size_bytes: size_bytes as u64,
            limit_bytes: kv::limits::COMMAND_BYTES_MAX as u64,
        },
        kv::Invalid::EmptyKey | kv::Invalid::KeyTooLong { .. } | kv::Invalid::Txn(_) => {
            Error::Invalid(invalid.to_string())
        }
    }
}
