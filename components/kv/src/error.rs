//! The errors of commands and queries.

use bytes::Bytes;
use types::{KeyRange, RegionId, SessionRefusal, txn::Timestamp};

use crate::value::Malformed;

/// The reason why a command was not applied, or a query not answered.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A key, or a part of a range, does not lie in the region. If a command failed, none of it was applied.
    #[error("key {key:?} is not in region {region_id} with range {range:?}")]
    NotInRegion {
        /// The key, or the first key of the range's part outside of the region.
        key: Bytes,
        region_id: RegionId,
        /// The keys that the region holds.
        range: KeyRange,
    },
    /// Placement's rows were requested from another region than the placement group, or clients' keys from the
    /// placement group.
    #[error(
        "region {region_id} does not hold this kind of key: region 1 holds placement's rows and no other keys"
    )]
    WrongGroup { region_id: RegionId },
    /// The answer would take more memory than one query may use.
    #[error("the answer exceeds {bytes_max} bytes: ask for fewer keys or a smaller limit")]
    AnswerTooLarge { bytes_max: usize },
    /// The query asks for more keys, pairs or ranges than one query may.
    #[error("the request asks for {count} {things}, at most {count_max} are allowed: divide it")]
    TooManyAsked {
        /// "keys", "pairs" or "ranges".
        things: &'static str,
        count: usize,
        count_max: usize,
    },
    /// Versions that a transaction needs may be gone.
    #[error(
        "timestamp {ts} is not above the safe point {safe_point}, so its versions may be gone: begin a new transaction. The setting version_life, a client's GC and a restore move the safe point"
    )]
    BelowSafePoint { ts: Timestamp, safe_point: Timestamp },
    /// The command belongs to a former owner of a restore.
    #[error("another command has taken this restore over, or has ended it")]
    Fenced,
    /// The request has keys in the range of an open restore.
    #[error(
        "a restore of these keys has not ended: retry after it. An operator sees it in `sheaf status`, and can repeat it, or end it with `sheaf backup abandon`"
    )]
    Closed,
    /// The session of a command does not allow it. None of it was applied this time.
    #[error(transparent)]
    Session(#[from] SessionRefusal),
    /// A stored value has a form that this crate never writes, so this peer's data is corrupt.
    #[error("value of key {key:?} in region {region_id} is corrupted: {reason}")]
    Corruption {
        region_id: RegionId,
        /// The user key.
        key: Bytes,
        reason: &'static str,
    },
    #[error(transparent)]
    Engine(#[from] engine::Error),
}

pub type Result<T> = std::result::Result<T, Error>;

impl Error {
    pub(crate) fn corruption(region_id: RegionId, key: &[u8], malformed: Malformed) -> Error {
        Error::Corruption { region_id, key: Bytes::copy_from_slice(key), reason: malformed.reason }
    }

    /// Returns whether every peer that applies the same command gets the same error. Such an error is a result for the
    /// client, and not a failure of this store.
    #[must_use]
    pub fn is_deterministic(&self) -> bool {
        match self {
            Error::NotInRegion { .. }
            | Error::WrongGroup { .. }
            | Error::AnswerTooLarge { .. }
            | Error::TooManyAsked { .. }
            | Error::BelowSafePoint { .. }
            | Error::Fenced
            | Error::Closed
            | Error::Session(_) => true,
            Error::Corruption { .. } | Error::Engine(_) => false,
        }
    }
}
