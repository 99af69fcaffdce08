//! The stages of a split, and the drafts that they pass on. `operation/split` takes the steps.

use std::sync::Arc;

use bytes::Bytes;
use types::{
    HardState, Instant, LogPosition, PeerId, PeerIdentity, Region, RegionId, Split, StoreId, WallTime,
};

use crate::request::Responder;

/// The events that take a split on, in their order.
pub(crate) enum SplitStage {
    /// A count at this version of the region has found it too large, and keys that divide it.
    Oversized {
        version: u64,
        keys: Vec<Bytes>,
    },
    Requested(Box<Split>, Responder<()>),
    /// The applier has stopped at the command.
    Reached(Box<SplitDraft>),
    /// The parent's worker asks for the place of this child's peer.
    Claim {
        parent: RegionId,
        peer_id: PeerId,
    },
    Claimed {
        child: RegionId,
        claim: Claim,
    },
    /// The rows of this child are written.
    Born(Box<Birth>),
}

/// A split that an applier has reached and accepted.
pub(crate) struct SplitDraft {
    /// The parent's descriptor after the split.
    pub(crate) region: Region,
    /// The position of the command in the parent's log.
    pub(crate) position: LogPosition,
    pub(crate) region_clock: WallTime,
    pub(crate) change_id: u64,
    pub(crate) children: Vec<ChildDraft>,
}

/// A region that a split creates.
pub(crate) struct ChildDraft {
    pub(crate) region: Region,
    /// The store whose peer leads the first term.
    pub(crate) leader_store: StoreId,
    /// `None` until the worker of the child's region has answered.
    pub(crate) claim: Option<Claim>,
}

/// The place of a child's peer on this store, as the worker of its region has found it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Claim {
    /// The peer can begin. An early message may have created it before: then it keeps that one's term and vote, and its
    /// promise not to vote for another leader before some time.
    Free(HardState, Instant),
    /// No peer begins: it was destroyed before it was born, a later one is there, or the split gives this store none.
    Dropped,
}

/// A peer that begins with its region.
#[derive(Debug)]
pub(crate) struct Birth {
    pub(crate) region: Arc<Region>,
    pub(crate) me: PeerIdentity,
    pub(crate) hard_state: HardState,
    /// A peer that an early message had created may have promised not to vote before this.
    pub(crate) vote_not_before: Instant,
    pub(crate) first: LogPosition,
    /// True if the peer leads the first term. This holds in the run that first applies the split, and not in a replay.
    pub(crate) leads: bool,
    /// True if the parent is in a dispute. Its differing keys may lie in any child.
    pub(crate) is_disputed: bool,
}
