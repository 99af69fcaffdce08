//! The errors of backups.

use bytes::Bytes;
use types::{OpenRestore, RegionId, StoreId};

use crate::{BackupId, KeyFlaw, Window};

/// The reason for which a procedure has ended early.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The failure of a port, as the port has described it.
    #[error(transparent)]
    Port(Box<dyn std::error::Error + Send + Sync>),
    #[error("store {0} does not answer")]
    Silent(StoreId),
    /// No attempt has proven a replica of every region.
    #[error("no cut has a provably current replica of every region")]
    NoCut {
        /// The first key without such a replica.
        key: Bytes,
        /// The regions without one, as far as a store has named them.
        regions: Vec<RegionId>,
        /// The stores that have missed the last attempt.
        silent: Vec<StoreId>,
    },
    /// No store has the snapshot of a region any more.
    #[error("no store can read region {region_id} as it was at the cut")]
    SnapshotLost {
        region_id: RegionId,
        #[source]
        cause: Box<Error>,
    },
    #[error("{object} {cause}")]
    Corrupt { object: String, cause: String },
    /// The storage has an object and keeps it back: it is archived, its key is disabled, or it is another user's.
    #[error(transparent)]
    Refused(Box<dyn std::error::Error + Send + Sync>),
    #[error("{object} has format {format}, which only a later version reads")]
    LaterFormat { object: String, format: u32 },
    #[error("the repository has backups of cluster {0}")]
    OtherCluster(String),
    #[error("another command has finished or pruned backup {0}")]
    Overtaken(BackupId),
    #[error("a pruning has removed backup {0} during its restore")]
    Pruned(BackupId),
    #[error("could not use the temporary file for changed chunks")]
    Scratch(#[source] std::io::Error),
    #[error(transparent)]
    Key(#[from] KeyFlaw),
    /// The repository lacks this backup, or has none at all.
    #[error("there is no such complete backup")]
    NoBackup(Option<BackupId>),
    /// The times that could be restored.
    #[error("no backup with its changes covers that time")]
    NotCovered(Vec<Window>),
    /// Likewise.
    #[error(
        "that time cannot be restored: the cluster's clock has jumped around it, placement was down, or a restore was under way"
    )]
    Undated(Vec<Window>),
    #[error("no backup is intact")]
    NoSoundBackup,
    #[error("backup {id} stays: {reason}")]
    Needed { id: BackupId, reason: &'static str },
    #[error("other commands keep changing the repository")]
    Contended,
    /// Keys that the procedure needs are incomplete, or belong to another restore.
    #[error("the restore of backup {} has not ended", .0.backup_id)]
    RestoreOpen(Box<OpenRestore>),
    #[error("another command has begun, taken over or ended a restore")]
    RestoreChanged,
    #[error("the cluster is no standby")]
    NoStandby,
    #[error(
        "the standby's keys are of no single time: it is being filled, or the repository lacks changes of which it has a part"
    )]
    StandbyIncomplete,
    /// The key in the backup.
    #[error("a key would be too long under the new prefix")]
    NotRelocated(Bytes),
    /// The first key of a range that should have none.
    #[error("the cluster has keys in the range")]
    NotEmpty(Bytes),
    /// The first key whose region has not taken a fence.
    #[error("a region accepts no writes")]
    NotFenced {
        key: Bytes,
        /// The last failure of a store.
        #[source]
        cause: Option<Box<Error>>,
    },
    /// The cluster differs from the backup after a restore.
    #[error("a key {how}")]
    Differs { key: Bytes, how: &'static str },
}

pub type Result<T> = std::result::Result<T, Error>;

impl Error {
    pub fn port(error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> Error {
        Error::Port(error.into())
    }

    /// Returns whether an object cannot be read although it may be intact. Nothing may be deleted or marked for that.
    pub(crate) fn is_unreadable(&self) -> bool {
        matches!(self, Error::Refused(_) | Error::LaterFormat { .. })
    }

    pub(crate) fn corrupt(object: &str, cause: impl Into<String>) -> Error {
        Error::Corrupt { object: object.to_owned(), cause: cause.into() }
    }
}

/// Returns `None` in place of corruption.
pub(crate) fn unless_corrupt<T>(read: Result<T>) -> Result<Option<T>> {
    if matches!(read, Err(Error::Corrupt { .. })) { Ok(None) } else { read.map(Some) }
}

/// Returns `None` in place of an object that is corrupt or unreadable.
pub(crate) fn if_usable<T>(read: Result<T>) -> Result<Option<T>> {
    if read.as_ref().is_err_and(Error::is_unreadable) { Ok(None) } else { unless_corrupt(read) }
}
