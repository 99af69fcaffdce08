//! The stages of a merge, and the drafts that they pass on. `operation/merge` takes the steps.

use types::{Epoch, LogPosition, Region, RegionId};

use crate::request::Responder;

/// The events that take a merge on, in their order. Only `FreezeWanted` goes to the source.
pub(crate) enum MergeStage {
    Requested(Box<Merge>, Responder<()>),
    FreezeWanted(FreezeRequest),
    /// The source's peer on this store has applied a step.
    SourceMoved,
    /// The applier has stopped at `Absorb`.
    Reached(Box<AbsorbDraft>),
    /// The source's peer on this store has left its actors.
    SourceClosed,
}

/// A request for a merge, for the leader of the target. If either region has another epoch by then, nothing happens.
pub(crate) struct Merge {
    pub(crate) change_id: u64,
    pub(crate) epoch: Epoch,
    pub(crate) source_id: RegionId,
    pub(crate) source_epoch: Epoch,
}

/// The request of a target that its source is frozen.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FreezeRequest {
    pub(crate) change_id: u64,
    pub(crate) target_id: RegionId,
    /// The epoch in which the source takes part.
    pub(crate) epoch: Epoch,
    /// True if the target has waited for too long: the source should decline.
    pub(crate) is_late: bool,
}

/// A merge whose last command the target's applier has reached.
pub(crate) struct AbsorbDraft {
    /// The target's descriptor after the merge.
    pub(crate) region: Region,
    /// The position of the command in the target's log.
    pub(crate) position: LogPosition,
    pub(crate) change_id: u64,
    pub(crate) source: Region,
    /// The position at which the source was frozen.
    pub(crate) frozen: LogPosition,
}
