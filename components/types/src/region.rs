//! Regions and their peers.

use bytes::Bytes;

use crate::{Configuration, KeyRange, PeerId, RegionId, StoreId};

/// The version of a region's descriptor. Two descriptors of a region with equal epochs are equal.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Epoch {
    /// Raised by every applied change of the configuration.
    pub conf_version: u64,
    /// Raised by every applied change of the range (split, merge).
    pub version: u64,
}

impl Epoch {
    /// The epoch of a region that `init` creates.
    pub const FIRST: Epoch = Epoch { conf_version: 1, version: 1 };

    /// The step by which the recovery of a lost quorum raises both parts. More changes than this cannot have been
    /// applied by the lost peers alone, so whatever they knew is older.
    pub const RECOVERY_STEP: u64 = 1_000_000;

    /// Returns the epoch that follows this one when a leader was forced.
    #[must_use]
    pub fn after_recovery(self) -> Epoch {
        Epoch {
            conf_version: self.conf_version + Epoch::RECOVERY_STEP,
            version: self.version + Epoch::RECOVERY_STEP,
        }
    }

    /// Returns whether `self` is at least as new as `other` in both parts.
    #[must_use]
    pub fn covers(self, other: Epoch) -> bool {
        self.conf_version >= other.conf_version && self.version >= other.version
    }

    /// Returns whether `self` is newer than `other` in one part, and older in none.
    #[must_use]
    pub fn is_after(self, other: Epoch) -> bool {
        self.covers(other) && self != other
    }
}

/// The role of a peer in its Raft group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum PeerRole {
    /// Votes in every configuration in force.
    #[default]
    Voter,
    /// Receives the log and never votes.
    Learner,
    /// Votes only in the incoming half of a joint configuration.
    IncomingVoter,
    /// Votes only in the outgoing half of a joint configuration, and becomes a learner when that ends.
    DemotingVoter,
}

/// One replica of a region, on one store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PeerIdentity {
    /// Never reused.
    pub id: PeerId,
    pub store_id: StoreId,
    pub role: PeerRole,
}

/// The name of [`PeerIdentity`] in `raft`, which has no other type for a peer.
pub type Peer = PeerIdentity;

/// The descriptor of a region: its range, its epoch and its peers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Region {
    /// The id of the region and of its Raft group.
    pub id: RegionId,
    pub range: KeyRange,
    pub epoch: Epoch,
    /// In order of peer ids. No two are on one store.
    pub peers: Vec<PeerIdentity>,
}

/// The size of a region's data.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RegionSize {
    /// Uncompressed bytes of keys and values, with the bytes that the state machine stores around them.
    pub size_bytes: u64,
    pub key_count: u64,
}

impl RegionSize {
    /// Bytes below which a change of the size is not reported.
    const STEP_BYTES: u64 = 1 << 20;

    /// Keys below which a change of their number is not reported.
    const STEP_KEYS: u64 = 1 << 10;

    /// The automatic split limit of a small cluster. Larger ones have the same number of bytes for each key.
    pub const AUTO_MIN: RegionSize = RegionSize { size_bytes: 96 << 20, key_count: 1_000_000 };

    /// The largest automatic split limit. A split leaves two halves, so the average region then has about 2 GiB, which move
    /// in about a minute.
    pub const AUTO_BYTES_MAX: u64 = 3 << 30;

    /// The least number of full regions into which the automatic limit divides a store's data.
    const AUTO_REGIONS_PER_STORE: u64 = 128;

    /// Returns the automatic split limit for stores with this much data, without its lower bound. Below the maximum it is a power
    /// of two, and so changes rarely.
    #[must_use]
    pub fn auto_bytes(store_bytes: u64) -> u64 {
        let share_bytes = (store_bytes / RegionSize::AUTO_REGIONS_PER_STORE).max(1);
        RegionSize::AUTO_BYTES_MAX.min(1 << share_bytes.ilog2())
    }

    /// Returns the automatic limit on keys that goes with a limit on bytes.
    #[must_use]
    pub fn auto_key_count(size_bytes: u64) -> u64 {
        let least = RegionSize::AUTO_MIN;
        size_bytes.clamp(least.size_bytes, RegionSize::AUTO_BYTES_MAX) * least.key_count / least.size_bytes
    }

    /// Returns whether the size differs enough from the last reported one to report it again: by an eighth, and by a
    /// mebibyte. Only merges go by the keys, and have room for twice their number. A region that has lost most of its keys
    /// may be able to merge, however small it was.
    #[must_use]
    pub fn has_moved_from(&self, known: RegionSize) -> bool {
        self.key_count < known.key_count.div_ceil(2)
            || self.size_bytes.abs_diff(known.size_bytes) > (known.size_bytes / 8).max(RegionSize::STEP_BYTES)
            || self.key_count.abs_diff(known.key_count)
                > self.key_count.min(known.key_count).max(RegionSize::STEP_KEYS)
    }

    /// Returns whether neither the bytes nor the keys exceed a limit.
    #[must_use]
    pub fn is_within(&self, limit: RegionSize) -> bool {
        self.size_bytes <= limit.size_bytes && self.key_count <= limit.key_count
    }
}

impl std::ops::AddAssign for RegionSize {
    fn add_assign(&mut self, other: RegionSize) {
        self.size_bytes = self.size_bytes.saturating_add(other.size_bytes);
        self.key_count = self.key_count.saturating_add(other.key_count);
    }
}

impl std::ops::Add for RegionSize {
    type Output = RegionSize;

    fn add(mut self, other: RegionSize) -> RegionSize {
        self += other;
        self
    }
}

/// The split of a region, as the log holds it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Split {
    pub change_id: u64,
    /// The region's epoch. If it has changed by the time of the split, the split does not happen.
    pub epoch: Epoch,
    /// The stores whose peers lead the children's first terms. The children take them in turns, beginning with the
    /// first. The list is never empty.
    pub leader_stores: Vec<StoreId>,
    /// The new regions, in order of their keys. Each begins at its own key and ends where the next one begins, or where
    /// the parent ended. The parent keeps the keys before the first of them.
    pub children: Vec<SplitChild>,
}

/// A new region of a split.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SplitChild {
    pub start_key: Bytes,
    pub region_id: RegionId,
    /// The ids of the child's peers, one for each of the parent's peers and in their order.
    pub peer_ids: Vec<PeerId>,
}

impl Split {
    /// Returns the store whose peer leads the first term of the child at this place, or `None` if the split names no
    /// store.
    #[must_use]
    pub fn leader_store(&self, at: usize) -> Option<StoreId> {
        self.leader_stores.get(at.checked_rem(self.leader_stores.len())?).copied()
    }
}

/// The result of a region's last split, kept for repeated requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SplitTrace {
    pub change_id: u64,
    /// The parent and its children right after the split, in order of their keys.
    pub regions: Vec<Region>,
    /// The ends of the region before this split and the latest earlier ones, oldest first.
    pub past_ends: Vec<PastEnd>,
}

/// The end of a region before it was split. The region still begins at the same key, because it keeps the first part.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PastEnd {
    /// The version of the region's epoch at that time.
    pub version: u64,
    /// The first key after the region at that time, or empty if the region had no upper bound.
    pub end_key: Bytes,
}

impl Region {
    /// Returns whether `other` begins where this region ends.
    #[must_use]
    pub fn is_left_of(&self, other: &Region) -> bool {
        !self.range.end_key.is_empty() && self.range.end_key == other.range.start_key
    }

    /// Returns whether this region proves the end of another one, which began at `start_key` in `epoch`. A region keeps its
    /// first key as long as it lives, and each later holder of a key has a higher version.
    #[must_use]
    pub fn has_absorbed(&self, id: RegionId, start_key: &[u8], epoch: Epoch) -> bool {
        self.id != id && self.range.contains_key(start_key) && self.epoch.version > epoch.version
    }

    /// Returns whether both regions have their peers on the same stores, in the same roles.
    #[must_use]
    pub fn has_stores_of(&self, other: &Region) -> bool {
        let has_twin = |peer: &PeerIdentity| {
            other.find_peer_on(peer.store_id).is_some_and(|twin| twin.role == peer.role)
        };
        self.peers.len() == other.peers.len() && self.peers.iter().all(has_twin)
    }

    #[must_use]
    pub fn find_peer(&self, id: PeerId) -> Option<PeerIdentity> {
        self.peers.iter().find(|peer| peer.id == id).copied()
    }

    #[must_use]
    pub fn find_peer_on(&self, store_id: StoreId) -> Option<PeerIdentity> {
        self.peers.iter().find(|peer| peer.store_id == store_id).copied()
    }

    /// Returns the Raft configuration that follows from the roles of the peers.
    #[must_use]
    pub fn configuration(&self) -> Configuration {
        let with = |wanted: &[PeerRole]| {
            self.peers.iter().filter(|peer| wanted.contains(&peer.role)).map(|peer| peer.id).collect()
        };
        Configuration {
            voters: with(&[PeerRole::Voter, PeerRole::IncomingVoter]),
            outgoing: if self.is_joint() {
                with(&[PeerRole::Voter, PeerRole::DemotingVoter])
            } else {
                Vec::new()
            },
            learners: with(&[PeerRole::Learner]),
        }
    }

    /// Returns whether the peers are in a joint configuration.
    #[must_use]
    pub fn is_joint(&self) -> bool {
        self.peers.iter().any(|peer| matches!(peer.role, PeerRole::IncomingVoter | PeerRole::DemotingVoter))
    }
}
