//! The part that a region has in a merge under way.

use types::{LogPosition, Region, RegionId};

/// The part of a region in a merge. Every peer of the region has it after the same entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum MergePart {
    /// The region grows, and keeps its range and peers until then.
    Target {
        change_id: u64,
        /// The region that ends, as it was when the target was held.
        source: Region,
    },
    /// The region ends, and carries out no writes.
    Source {
        change_id: u64,
        target_id: RegionId,
        /// The position of the last entry with an effect.
        frozen: LogPosition,
        /// True once the merge is decided.
        is_sealed: bool,
    },
}

impl MergePart {
    /// Returns the name of the merge.
    pub(crate) fn change_id(&self) -> u64 {
        match self {
            MergePart::Target { change_id, .. } | MergePart::Source { change_id, .. } => *change_id,
        }
    }

    /// Returns whether the region carries out no writes and no reads.
    pub(crate) fn is_frozen(&self) -> bool {
        matches!(self, MergePart::Source { .. })
    }

    /// Returns whether the region ends for certain.
    pub(crate) fn is_sealed(&self) -> bool {
        matches!(self, MergePart::Source { is_sealed: true, .. })
    }
}
