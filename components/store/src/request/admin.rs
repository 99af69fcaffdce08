//! Requests of operators and of placement about one region.

use bytes::Bytes;
use types::{DigestCommand, Epoch, Goal, PeerId, Region, RegionId, RegionSize, Split, SplitTrace};

use crate::request::Responder;

/// A request about one region.
pub struct AdminRequest {
    pub region_id: RegionId,
    pub action: AdminAction,
    /// Answered once the action is under way (a change of peers) or done (all others).
    pub responder: Responder<()>,
}

/// The action that an [`AdminRequest`] asks for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AdminAction {
    /// Lets the leader absorb the goal's neighbour, else hand over to the goal's leader, else change to the goal's peers.
    Goal {
        goal: Goal,
        /// The epoch for which the goal was made. The leader refuses another one, and answers with the present one.
        epoch: Option<Epoch>,
        /// Names the change. A request that is repeated under the same id joins the first one.
        change_id: u64,
    },
    /// Divides the region. A request that is repeated under the same id joins the first one.
    Split(Split),
    /// Ends the peer on this store, which need not lead: it was removed, as this newer descriptor shows. Refused if the
    /// descriptor is not newer than the peer's own, or names the peer.
    DestroyPeer(Region),
    /// Tells the peer on this store, which need not lead, that its region has ended in a merge. The peer ends when another
    /// store has named the region that absorbed it, and that region needs its data no more.
    ConfirmAbsorbed,
    /// Lets every peer hash the region's rows at one index, and report that to placement.
    Digest(DigestCommand),
    /// Puts the peer with this id, which need not lead, into quarantine until it is removed. A restart does not undo it.
    Quarantine(PeerId),
    /// Tells the peer, which need not lead, that the replicas differ. Placement repeats it while they do.
    Dispute,
}

/// Keys at which a region can be divided into nearly equal parts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SplitKeys {
    /// The region as it was counted.
    pub region: Region,
    /// As they are stored; ascending, inside the region and not at its start. Fewer than requested, or none, where the
    /// region has too few keys.
    pub keys: Vec<Bytes>,
    /// The size of the region.
    pub size: RegionSize,
    /// The region's last split, if this peer knows one. A caller that repeats that split needs no keys.
    pub last_split: Option<LastSplit>,
}

/// The last split of a region, as its peers remember it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LastSplit {
    /// Names the split.
    pub change_id: u64,
    /// The start keys of the new regions, ascending.
    pub keys: Vec<Bytes>,
}

impl LastSplit {
    pub(crate) fn of(trace: &SplitTrace) -> LastSplit {
        // The parent comes first.
        let children = trace.regions.iter().skip(1);
        let keys = children.map(|region| region.range.start_key.clone()).collect();
        LastSplit { change_id: trace.change_id, keys }
    }
}

/// A request to truncate the log of this store's peer as far as it is applied.
pub(crate) struct Compaction {
    pub(crate) region_id: RegionId,
    /// Takes the number of entries that the log has dropped.
    pub(crate) responder: Responder<u64>,
}
