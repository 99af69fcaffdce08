//! The comparison of a region's replicas (`docs/internals/scrub.md`).

use crate::{Index, PeerId, RegionId, StoreId, WallTime};

/// The command at which every peer hashes the region's rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DigestCommand {
    /// The beginning of the comparison, which names it.
    pub began: WallTime,
    /// True if an operator waits, or corruption is suspected. Else peers rest between slices.
    pub is_urgent: bool,
    /// True if peers only hash their rows, and do not read their files past the caches as well.
    pub skips_files: bool,
}

/// The hash of one peer's rows at a [`DigestCommand`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Digest {
    pub region_id: RegionId,
    pub peer_id: PeerId,
    pub began: WallTime,
    /// The index of the command.
    pub index: Index,
    pub hash: u64,
    /// The first comparison since the peer has copied rows from another one. Zero: there was none.
    pub own_since: WallTime,
    /// The store that sent the peer's last snapshot, if that is known.
    pub copied_from: Option<StoreId>,
}

impl Digest {
    /// The `own_since` of a peer that has applied every write to its keys itself.
    pub const ALWAYS: WallTime = WallTime(1);
}

/// A peer whose store has found it corrupt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CorruptPeer {
    pub region_id: RegionId,
    pub peer_id: PeerId,
    /// True if it takes no part in its region any more.
    pub is_quarantined: bool,
}

/// Placement's knowledge of a region's replicas.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Soundness {
    /// The last time at which all replicas were equal. Zero: they were never compared.
    pub verified: WallTime,
    /// True if the last comparison has found a difference.
    pub is_disputed: bool,
    pub corrupt_peers: Vec<PeerId>,
}
