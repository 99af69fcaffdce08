//! The errors of an engine.

use std::fmt;

use types::RegionId;

/// The kind of action that failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskAction {
    Open,
    Read,
    /// Writing or syncing.
    Write,
    /// Making earlier writes durable.
    Flush,
    /// Creating, appending to, syncing or listing a staged file.
    Stage,
    /// Adding staged files to the data.
    Ingest,
}

/// The end of the text of [`Error::TooManyFiles`]. Code that has only the text recognises the error by it.
pub const TOO_MANY_FILES: &str = "no more files can be opened";

/// A failure of the disk, or corruption of the stored data.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The operating system or the storage library reported a failure.
    #[error("{action}: {message}")]
    Io {
        action: DiskAction,
        /// The text of the failure.
        message: String,
    },
    #[error("{action}: no space left on the device")]
    DiskFull { action: DiskAction },
    /// The process or the machine has reached its limit of open files. The disk is sound.
    #[error("{action}: {TOO_MANY_FILES}")]
    TooManyFiles { action: DiskAction },
    /// The stored data is corrupt.
    #[error("{action}: corrupted data{}: {message}", OfRegion(*region))]
    Corruption {
        action: DiskAction,
        /// The region to which the data belongs, if it is known.
        region: Option<RegionId>,
        /// The way in which the corruption was noticed.
        message: String,
    },
    /// An earlier write or sync failed. The engine accepts no operation any more, because the state of the disk is
    /// unknown.
    #[error("an earlier write or sync failed, so the engine accepts no further operations")]
    Poisoned,
    /// Only [`crate::KvSnapshot::without_waiting`] fails so. The snapshot itself can answer.
    #[error("the read needs the disk, or has many deleted keys in its way")]
    WouldWait,
}

pub type Result<T> = std::result::Result<T, Error>;

impl Error {
    /// Returns whether space or file descriptors ran out. The disk is sound, so an engine goes on if this hits a staged
    /// file.
    #[must_use]
    pub fn is_limit(&self) -> bool {
        matches!(self, Error::DiskFull { .. } | Error::TooManyFiles { .. })
    }
}

struct OfRegion(Option<RegionId>);

impl fmt::Display for OfRegion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.map_or(Ok(()), |region| write!(f, " of region {region}"))
    }
}

impl fmt::Display for DiskAction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            DiskAction::Open => "open",
            DiskAction::Read => "read",
            DiskAction::Write => "write",
            DiskAction::Flush => "flush",
            DiskAction::Stage => "stage snapshot file",
            DiskAction::Ingest => "ingest",
        })
    }
}
