//! The steps of a backup's cut, the pairs that it reads, and the records that placement keeps of backups and restores.

use std::time::Duration;

use bytes::Bytes;

use crate::{Index, KeyRange, LogPosition, Pair, PeerId, Region, RegionId, WallTime, txn::Timestamp};

/// A store's part in a cut.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CutStep {
    /// Counts the peers that lag, and renews the snapshot.
    Look,
    /// Stops the proposals of writes until `Release`, and at most for this time, which the store keeps within its bounds.
    Hold(Duration),
    /// Takes the backup snapshot.
    Snapshot,
    /// Reports the ends of the logs.
    Confirm,
    /// Ends the hold, and lists the peers in the snapshot.
    Release,
    Discard,
}

/// A store's answer to a step.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CutReport {
    pub wall: WallTime,
    /// After `Look`: the peers that have not applied their whole log.
    pub lagging_count: u64,
    pub has_snapshot: bool,
    /// After `Confirm`.
    pub log_ends: Vec<LogEnd>,
    /// After `Release`.
    pub peers: Vec<BackupPeer>,
}

/// The end of a peer's log. The peer has acknowledged no later entry that is committed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogEnd {
    pub region_id: RegionId,
    pub peer_id: PeerId,
    pub last_index: Index,
}

/// The state of a peer in a backup snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BackupPeer {
    pub region: Region,
    pub applied: LogPosition,
    /// True if a merge has frozen the region.
    pub is_frozen: bool,
    /// An estimate.
    pub size_bytes: u64,
}

/// A request for the first pairs of a range, which lies in one region of a backup snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BackupRead {
    pub cut_id: u64,
    pub region_id: RegionId,
    pub range: KeyRange,
    /// The timestamp at which the keys of transactions are read. Zero: they are left out.
    pub ts: Timestamp,
}

/// Consecutive pairs of a range.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Page {
    pub pairs: Vec<StoredPair>,
    /// The key at which the next page begins; `None` at the end of the range.
    pub next_key: Option<Bytes>,
}

/// A key in its stored form, with its value and the time at which that expires.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredPair {
    pub key: Bytes,
    pub value: Bytes,
    pub expires: Option<WallTime>,
}

/// The newest complete backup of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LastBackup {
    pub id: String,
    pub taken_at: WallTime,
    /// The backups in its repository that were known to be corrupt at that time.
    pub corrupt_count: u64,
}

/// A restore that has begun and not ended. Its range is incomplete.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OpenRestore {
    pub backup_id: String,
    /// The cluster of the backup.
    pub origin: String,
    pub range: KeyRange,
    /// The fencing token of the command that may write: a timestamp of the cluster. Zero in a record of format 2.
    pub owner: u64,
    pub stage: RestoreStage,
    /// From cluster version 5 on.
    pub standby: Option<Standby>,
}

/// The progress of a restore that follows a continuous backup.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Standby {
    /// Zero while a backup is being written.
    pub feed_id: u64,
    /// The keys have all changes before this timestamp of the other cluster.
    pub at: Timestamp,
    /// They have none from this one on.
    pub upto: Timestamp,
    /// The time at which placement noted `at`. It ignores what a command names.
    pub reached_at: WallTime,
}

impl Standby {
    #[must_use]
    pub fn can_follow(self) -> bool {
        self.feed_id != 0
    }

    /// Returns the age of the last change. Even by a clock that is ahead, none is younger than its arrival.
    #[must_use]
    pub fn lag(self, now: WallTime) -> Duration {
        Duration::from_millis(now.0.saturating_sub(self.at.time().min(self.reached_at).0))
    }
}

/// The progress of an open restore. After `Writing` clients may be back in parts of the range, so no command writes there again.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum RestoreStage {
    /// The only stage below cluster version 5.
    #[default]
    Writing,
    /// The range has matched the backup.
    Complete,
    Abandoned,
}

/// Placement's record of restores.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Restores {
    pub open: Option<OpenRestore>,
    /// The number of changes of `open`. Format 2 has not counted them.
    pub revision: u64,
}

impl Restores {
    /// Sets the open restore for a caller that has seen `seen_revision`. Returns false if another caller came first.
    #[must_use]
    pub fn compare_and_set(&mut self, seen_revision: u64, open: Option<OpenRestore>) -> bool {
        let wanted = Restores { open, revision: seen_revision.saturating_add(1) };
        let is_set = self.revision == seen_revision || *self == wanted;
        if is_set {
            *self = wanted;
        }
        is_set
    }
}

impl CutStep {
    /// The time of a hold at one site.
    pub const HOLD_MIN: Duration = Duration::from_millis(200);
    /// The longest hold. It is shorter than the timeouts of clients.
    pub const HOLD_MAX: Duration = Duration::from_millis(1_500);
}

impl Page {
    /// Returns the pairs of two pages of one range, as far as both reach.
    #[must_use]
    pub fn merged(mut self, other: Page) -> Page {
        let next_key = self.next_key.into_iter().chain(other.next_key).min();
        self.pairs.extend(other.pairs);
        self.pairs.retain(|pair| next_key.as_ref().is_none_or(|next_key| pair.key < next_key));
        self.pairs.sort_by(|left, right| left.key.cmp(&right.key));
        Page { pairs: self.pairs, next_key }
    }
}

impl StoredPair {
    #[must_use]
    pub fn size_bytes(&self) -> u64 {
        (self.key.len() + self.value.len()) as u64
    }

    #[must_use]
    pub fn is_live(&self, now: WallTime) -> bool {
        self.expires.is_none_or(|end| end > now)
    }

    /// Returns the write that keeps the expiry, rounded up to a second from now; `None` if the value has expired.
    #[must_use]
    pub fn into_pair(self, now: WallTime) -> Option<Pair> {
        let ttl_seconds = self.expires.map_or(0, |end| end.0.saturating_sub(now.0).div_ceil(1_000));
        self.is_live(now).then_some(Pair { key: self.key, value: self.value, ttl_seconds })
    }
}
