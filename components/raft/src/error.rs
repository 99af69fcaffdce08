//! The errors of a group.

use types::{ConfigurationError, PeerId};

/// A refusal of an input. The core does no I/O, so there is no other kind of error.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// This peer does not lead.
    #[error("not the leader")]
    NotLeader,
    /// This peer leads but takes no proposals now, because a transfer of the leadership is under way or too many bytes
    /// are uncommitted. Nothing was appended.
    #[error("proposal dropped: {0}")]
    ProposalDropped(&'static str),
    /// The configuration has no such peer, or its role does not allow the request.
    #[error("peer {0} is unknown or not eligible")]
    UnknownPeer(PeerId),
    /// Another configuration change is under way, or a precondition does not hold yet.
    #[error("configuration change refused: {0}")]
    ChangeRefused(&'static str),
    /// A quorum still exists, or this peer may not lead without one.
    #[error("leadership cannot be forced: {0}")]
    ForceRefused(&'static str),
    #[error("malformed configuration: {0}")]
    Malformed(#[from] ConfigurationError),
}

pub type Result<T> = std::result::Result<T, Error>;
