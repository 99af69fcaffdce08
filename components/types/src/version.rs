//! The versions of a cluster's formats and messages (decision 0040). A store runs at the version of the last release, or at the next one.
//!
//! - **V1** Below a feature's version, no store writes or sends anything of it. Only hints whose loss is harmless are exempt.
//! - **V2** Senders check the version. Receivers accept all that their binary knows.
//! - **V3** A leader writes the active version into each command entry. Apply chooses its rules by that number alone.
//! - **V4** A version becomes active only when the directory of every store that is not retired has it as its format. The
//!   exception is the migration to the oldest running version, during which no older store runs.
//! - **V5** A protobuf field never changes its number or meaning.

use std::fmt;

/// A version of a cluster, and the format of a data directory that only binaries with this version open.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClusterVersion(pub u32);

/// A command, row, field or rule that the last release does not know.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Feature {
    /// The range that a fence closes to clients, the stage in the record of a restore, and safe points of restored ranges.
    ClosedRanges,
    /// The settings list the times of day that timestamps do not tell.
    UndatedTimes,
    /// The tagged peer ids in the regions that a client with prefixes sees.
    RegionViews,
    /// The calls with which a watch reads from followers and holds rows back, and the journals in a store's vitals.
    JournalHolds,
    /// The questions by which stores confirm their support for waiting reads.
    Confirmations,
    /// The deletions that the removal of expired values writes into a journal.
    ExpiryChanges,
    /// Range deletions that first end the locks in their range, and keep the status of its transactions.
    SettledDeletions,
    /// The files that carry the pairs of a batch put beside the log, and the command that ingests one.
    Loads,
    /// The quotas and the log filter in the settings.
    Quotas,
    /// The sessions of clients that are limited to prefixes.
    SessionHolders,
    /// The progress of a standby in the record of a restore.
    Standbys,
}

impl Feature {
    /// Returns the first version with this feature.
    #[must_use]
    pub const fn since(self) -> ClusterVersion {
        match self {
            Feature::ClosedRanges
            | Feature::UndatedTimes
            | Feature::RegionViews
            | Feature::JournalHolds
            | Feature::Confirmations
            | Feature::ExpiryChanges
            | Feature::SettledDeletions
            | Feature::Loads
            | Feature::Quotas
            | Feature::SessionHolders
            | Feature::Standbys => ClusterVersion(5),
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
