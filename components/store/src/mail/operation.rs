//! The mail that takes an [operation](crate::operation) from one stage to the next.

use std::sync::Arc;

use bytes::Bytes;
use engine::LifecycleRecord;
use types::{Index, KeyRange, LogPosition, PeerId, Region, RegionId, StoreId};

use super::{
    merge::{AbsorbDraft, MergeStage},
    snapshot::{SnapshotInstall, SnapshotStage},
    split::{Birth, SplitDraft, SplitStage},
};
use crate::{
    message::MembershipMessage,
    request::{Responder, admin::AdminRequest},
};

/// Mail of a raft worker about an operation on one of its regions.
pub(crate) enum OperationMail {
    /// A request of an operator or of placement.
    Admin(AdminRequest),
    /// An applier has reached a command of its region at this position, and has stopped there.
    Reached {
        position: LogPosition,
        command: Box<ReachedCommand>,
    },
    Split(SplitStage),
    Merge(MergeStage),
    Snapshot(SnapshotStage),
    Destroy(DestroyStage),
    /// The region's peer here ends, and its neighbour's record says so.
    Close(Box<Closing>),
    /// A peer that a change of this region ends has left its actors.
    Closed {
        closed: RegionId,
    },
    /// The peer of a region leads without a quorum.
    Force {
        /// Peers that count as lost although their stores live.
        absent: Vec<PeerId>,
    },
    /// A region begins empty, with its only voter here.
    Bootstrap(Box<Region>),
    Isolate(Isolation),
}

impl OperationMail {
    /// Returns the mail about a region that a count or a read at this version has found too large.
    pub(crate) fn oversized(version: u64, keys: Vec<Bytes>) -> OperationMail {
        OperationMail::Split(SplitStage::Oversized { version, keys })
    }
}

/// A command that an applier has reached. Its region applies nothing until the command has taken effect.
pub(crate) enum ReachedCommand {
    Split(SplitDraft),
    /// The end of a merge. The peer of the region that ends may have to apply more first.
    Absorb(AbsorbDraft),
    /// The record is on its way to the disk, or the applier writes the effect.
    Recorded,
}

/// The effect of a durable record on the data of a region.
pub(crate) enum Effect {
    Snapshot(SnapshotInstall),
    Split {
        record: LifecycleRecord,
        /// The peers that begin on this store.
        births: Vec<Birth>,
    },
    Merge(LifecycleRecord),
    Destroy(LifecycleRecord),
    Bootstrap {
        record: LifecycleRecord,
        birth: Birth,
    },
}

/// The events that take the end of a peer on, in their order.
pub(crate) enum DestroyStage {
    /// Another store asks or tells whether a peer still belongs to the region.
    Heard(StoreId, MembershipMessage),
    /// Placement shows a descriptor without the peer.
    Ordered(Box<Region>, Responder<()>),
    /// Placement confirms that the region has ended in a merge.
    Absorbed(Responder<()>),
    /// The removed peer has nothing under way.
    Idle,
    /// The trash has a durable copy of the peer's data, or has no room for one.
    Copied(RemovedPeer),
    /// The end of this peer is durable, and its log is gone.
    Flushed(PeerId),
}

/// A peer that has left its raft worker, and whose data is still in place.
pub(crate) struct RemovedPeer {
    pub(crate) region_id: RegionId,
    pub(crate) peer_id: PeerId,
    pub(crate) range: KeyRange,
}

/// A request to close a peer.
#[derive(Clone, Debug)]
pub(crate) struct Closing {
    /// The region whose peer on this store takes the place.
    pub(crate) closed_by: RegionId,
    /// The peer applies its log up to here first; `None`: its data is not needed.
    pub(crate) behind: Option<Index>,
    /// The region that has the keys afterwards, for callers that wait.
    pub(crate) successor: Option<Arc<Region>>,
}

/// The reason for which a peer goes into quarantine without an order.
pub(crate) enum Isolation {
    /// It cannot go on.
    Failed(PeerId),
    /// It is about to absorb a peer in quarantine.
    Absorbs,
}
