//! The merge of two neighbouring regions: the *target* grows over the *source*, which begins where the target ends.
//!
//! `store/src/operation/merge` explains the steps.

use crate::{DigestCommand, Epoch, LogPosition, Region, RegionId, Split};

/// A command of a region about itself, as an entry of its log holds it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RegionCommand {
    Split(Split),
    Merge(MergeCommand),
    Digest(DigestCommand),
}

/// A step of a merge, for the log of one of the two regions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MergeCommand {
    /// Names the merge.
    pub change_id: u64,
    pub step: MergeStep,
}

/// The kind of a step, with its parameters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MergeStep {
    /// The target keeps its range and its peers until the merge ends.
    Hold {
        /// The target's epoch.
        epoch: Epoch,
        source: Region,
    },
    /// The source carries out no more writes.
    Freeze {
        /// The source's epoch.
        epoch: Epoch,
        target_id: RegionId,
    },
    /// The source ends: the merge is decided.
    Seal,
    /// The source does not take part in the merge, or no longer.
    Thaw {
        /// The source's epoch.
        epoch: Epoch,
    },
    /// The target takes over the keys of the sealed source.
    Absorb {
        /// The position at which the source was frozen: its last one with an effect.
        frozen: LogPosition,
    },
    /// The target is free again: the source has not taken part.
    Release,
}
