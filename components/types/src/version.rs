//! The versions of a cluster's formats and messages (decision 0040).
//!
//! - **V1** Below a feature's version, no store writes or sends anything of it. Only hints whose loss is harmless are exempt.
//! - **V2** Senders check the version. Receivers accept all that their binary knows.
//! - **V3** A leader writes the active version into each command entry. Apply chooses its rules by that number alone.
//! - **V4** A version becomes active only when the directory of every store that is not retired has it as its format.
//! - **V5** A protobuf field never changes its number or meaning.

use std::fmt;

/// A version of a cluster, and the format of a data directory that only binaries with this version open.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClusterVersion(pub u32);

/// A command, row, field or rule that an older binary does not know.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Feature {
    /// The local row in which a store keeps the active version.
    VersionRow,
    /// Values and sessions that go by the present time, also while the region clock is ahead of it.
    PresentTime,
    /// Client ids that only the leader judges, and the reset of a region's highest forgotten id.
    CheckedClientIds,
    /// The local row in which a store keeps the ranges of a region that a neighbour has absorbed.
    AbsorbedRow,
    /// The command that removes expired values, and the estimate of their expiry in a region's apply state.
    RemoveExpired,
    /// The index in a leader's messages up to which every peer has the log.
    ReplicatedIndex,
    /// Large values in files apart from their keys. Version 1 would never collect the garbage in them.
    BlobFiles,
    /// The setting `backup_max_age`, and placement's records of the last backup and of an open restore.
    BackupRecords,
    /// The commands and rows of transactions, and placement's safe points.
    Transactions,
    /// The settings `copies` and `balance_by`, the reasons in operations' rows, and merges that first move a region.
    Balancing,
    /// The setting `scrub_every`, digests with their rows, and the local rows of quarantines.
    Scrub,
    /// The checksum before each message between stores.
    Checksums,
    /// Peers that vote in quarantine, the order and the beginning of a dispute, and commit indexes in a store's vitals.
    Healing,
    /// The counts of a store's durable writes, in its own rows and in those of the other stores.
    SyncMarks,
    /// The owner of a restore: in placement's record, in writes, and in the fences of regions.
    RestoreOwners,
    /// The safe point that a restore raises in the regions whose versions it deletes.
    RestoreSafePoints,
    /// The range that a fence closes to clients, the stage in the record of a restore, and safe points of restored ranges.
    ClosedRanges,
    /// The settings list the times of day that timestamps do not tell.
    UndatedTimes,
    /// Encrypted objects in a repository of backups.
    EncryptedBackups,
    /// Requests for locks that exceed the limit of a command by the primary in each lock.
    LargePrewrites,
    /// Support between stores, and leaders that their followers fortify.
    Support,
    /// Large values of transactions in rows of their own, and locks that are committed or lie above the reads before them.
    LockHeads,
    /// The command and the rows that take deleted keys out of the way of scans.
    Archive,
    /// The names of keyspaces.
    Keyspaces,
    /// The names of keyspaces in the manifest of a backup.
    BackupKeyspaces,
    /// The rows of pins, and their times in the rows of operations.
    Pins,
    /// The probes of lanes, and the reasons to lead nothing that concern reads, links and repeated failures.
    Probes,
    /// The room for flushes and compactions in a store's report of its load.
    WorkingRoom,
    /// Raft messages that name a long range only after their receiver has asked for it.
    RangeRequests,
    /// The flag in store heartbeats with which a store that is out of disk space refuses entries.
    EntryRefusals,
    /// The call with which an operator removes a service's safe point.
    ServiceRelease,
    /// The number of corrupt backups in placement's record of the last backup.
    CorruptBackups,
    /// The keys in the reports of waits for locks, and the chain of waits in the answer about a deadlock.
    WaitChains,
    /// The tagged peer ids in the regions that a client with prefixes sees.
    RegionViews,
    /// The empty raw key. Older binaries refuse a backup that has it.
    EmptyKey,
    /// The write conflict of a forced lock that has met a newer commit, and takes no lock.
    ForcedConflicts,
    /// The unreachable stores in a store's report, and the missing witnesses in its vitals.
    LinkReports,
    /// The connections in a store's vitals, with the callers that take the most.
    ConnectionReports,
    /// The message in which a follower names the expired or deleted keys that slow its scans.
    DeadRowReports,
    /// The stores that a region with pinned replicas had before it got more.
    PinnedStores,
    /// The read barriers with which followers serve transactional reads.
    FollowerReads,
    /// The settings in the surveys of a recovery, and the order that gives every survivor the newest ones.
    RecoveredSettings,
    /// The store from which a replica has got its last snapshot, in its apply state and in its digests.
    SnapshotSources,
    /// The local rows in which a store keeps its disputed regions.
    DisputeRows,
    /// The automatic region size in the settings, and the lower bounds of a store's split limits in its load.
    AutoRegionSize,
    /// Comparisons of replicas that do not check the files, and their time in a region's row of the scrub.
    RowComparisons,
    /// The bytes of the snapshots under way in a store's report.
    SnapshotProgress,
    /// Answers that wait for a store heartbeat, rare heartbeats between unrelated stores, and the hash of the address book in a report.
    QuietHeartbeats,
    /// Feeds and the setting `change_life`, the journals of regions, and the changes in a repository of backups.
    Feeds,
    /// The calls with which a watch reads from followers and holds rows back, and the journals in a store's vitals.
    JournalHolds,
    /// The questions by which stores confirm their support for waiting reads.
    Confirmations,
    /// The deletions that the removal of expired values writes into a journal.
    ExpiryChanges,
    /// Range deletions that keep the status records, and beside a feed first end the transactions of their keys.
    SettledDeletions,
}

impl Feature {
    /// Returns the first version with this feature.
    #[must_use]
    pub const fn since(self) -> ClusterVersion {
        match self {
            Feature::PresentTime
            | Feature::CheckedClientIds
            | Feature::VersionRow
            | Feature::AbsorbedRow
            | Feature::RemoveExpired
            | Feature::ReplicatedIndex
            | Feature::BlobFiles
            | Feature::BackupRecords
            | Feature::Transactions
            | Feature::Balancing
            | Feature::Scrub => ClusterVersion(2),
            Feature::Checksums
            | Feature::Healing
            | Feature::SyncMarks
            | Feature::RestoreOwners
            | Feature::EncryptedBackups
            | Feature::LargePrewrites
            | Feature::Support
            | Feature::LockHeads
            | Feature::Archive
            | Feature::Keyspaces
            | Feature::Pins
            | Feature::WorkingRoom
            | Feature::RangeRequests
            | Feature::Probes => ClusterVersion(3),
            Feature::EntryRefusals
            | Feature::ServiceRelease
            | Feature::CorruptBackups
            | Feature::BackupKeyspaces
            | Feature::RestoreSafePoints
            | Feature::WaitChains
            | Feature::EmptyKey
            | Feature::ForcedConflicts
            | Feature::LinkReports
            | Feature::ConnectionReports
            | Feature::DeadRowReports
            | Feature::PinnedStores
            | Feature::FollowerReads
            | Feature::RecoveredSettings
            | Feature::SnapshotSources
            | Feature::AutoRegionSize
            | Feature::RowComparisons
            | Feature::SnapshotProgress
            | Feature::QuietHeartbeats
            | Feature::Feeds
            | Feature::DisputeRows => ClusterVersion(4),
            Feature::Confirmations
            | Feature::RegionViews
            | Feature::ClosedRanges
            | Feature::UndatedTimes
            | Feature::ExpiryChanges
            | Feature::SettledDeletions
            | Feature::JournalHolds => ClusterVersion(5),
        }
    }
}

impl ClusterVersion {
    /// The lowest version whose directories and log entries this binary reads.
    pub const OLDEST_STORED: ClusterVersion = ClusterVersion(1);

    /// The lowest version at which a store runs. It migrates an older directory to this one as it opens it.
    pub const OLDEST_RUNNING: ClusterVersion = ClusterVersion(4);

    /// The highest version that this binary knows.
    pub const LATEST: ClusterVersion = ClusterVersion(5);

    /// Reads a version from placement's rows or a message. Rows keep a lower number until they are next written.
    #[must_use]
    pub fn of_field(number: u32) -> ClusterVersion {
        ClusterVersion(number).max(ClusterVersion::OLDEST_RUNNING)
    }

    /// Returns whether this binary knows the version.
    #[must_use]
    pub fn is_known(self) -> bool {
        (ClusterVersion::OLDEST_STORED..=ClusterVersion::LATEST).contains(&self)
    }

    /// Returns whether a store may use a feature while this version is active.
    #[must_use]
    pub fn has(self, feature: Feature) -> bool {
        self >= feature.since()
    }
}

impl Default for ClusterVersion {
    fn default() -> ClusterVersion {
        ClusterVersion::OLDEST_RUNNING
    }
}

impl fmt::Display for ClusterVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
