//! The messages between the stores' agents and the placement leader. `codec` turns them into bytes.

use bytes::Bytes;
use types::{
    ClusterSettings, CorruptPeer, Digest, DigestCommand, Epoch, Goal, KeyRange, LeaderReport, PeerId, Region,
    RegionId, StoreId, StoreLoad, StoreRecord, Term,
};

use super::{
    Error, SplitRequest,
    request::{LeaderAnswer, LeaderCall, SplitRegions},
};

/// A request of one store's placement to another's.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Message {
    ToLeader(Request),
    /// Asks the agent of the store that leads a region to split it.
    Split(SplitRequest),
}

/// A request to the placement leader.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::large_enum_variant, reason = "most requests are calls, and a box would cost each")]
pub(crate) enum Request {
    /// A call of a process on the sending store, or of its agent.
    Call(LeaderCall),
    /// Soft state of the sending store.
    Report(Box<StoreReport>),
}

/// The response to a [`Message`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::large_enum_variant, reason = "most responses are answers, and a box would cost each")]
pub(crate) enum Response {
    Answer(LeaderAnswer),
    Split(SplitRegions),
    /// The response to a report. The placement leader also sends it without a request when it has goals for a store.
    Report(Box<ReportAnswer>),
    Failed(Error),
}

/// A store's report: the changes since the last report that this placement leader acknowledged.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct StoreReport {
    /// The store itself. The placement leader updates the store's row if it differs.
    pub record: StoreRecord,
    /// Counts the reports of this incarnation, so that the placement leader can tell a late one.
    pub number: u64,
    /// The last report that was acknowledged: this one has every change since. A placement leader that lacks that report
    /// asks for a full one.
    pub follows: u64,
    /// True if the report replaces everything that the placement leader knows of leaders on this store.
    pub is_full: bool,
    /// True if the report had no room for all changes. The rest follows at once.
    pub has_more: bool,
    pub load: StoreLoad,
    /// The stores with which it has no working link.
    pub unreachable: Vec<StoreId>,
    /// Regions that the store leads, with changes.
    pub leads: Vec<LeaderReport>,
    /// Regions that the store reported and no longer leads.
    pub leads_no_longer: Vec<RegionId>,
    /// Applied descriptors of the other regions of a split, which the store does not lead.
    pub siblings: Vec<Region>,
    /// Peers on the store that know no leader. The store lists them once a minute.
    pub orphan_peers: Vec<OrphanPeer>,
    /// Regions that were in use on the store in its last measurement. It lists them only while placement merges.
    pub used_regions: Vec<RegionId>,
    /// `None`: the store has not measured it anew.
    pub traffic: Option<Traffic>,
    /// All that the store knows, as far as there is room.
    pub corrupt_peers: Vec<CorruptPeer>,
    pub digests: Vec<Digest>,
    pub arrivals: Vec<Arrival>,
    /// A hash of the store's address book, or zero.
    pub book_hash: u64,
}

/// A snapshot that a store is receiving.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Arrival {
    pub region_id: RegionId,
    pub received_bytes: u64,
}

/// The requests that a store answers in a second.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Traffic {
    /// The busiest regions that it has led for the whole interval, and those that have stopped being busy.
    pub regions: Vec<BusyRegion>,
    /// The requests to regions that are too idle or too many to be named.
    pub other_rate: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct BusyRegion {
    pub region_id: RegionId,
    pub read_rate: u64,
    pub write_rate: u64,
    pub spread: Spread,
}

/// The way in which a region's requests spread over its keys.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) enum Spread {
    #[default]
    Unknown,
    /// This key halves them.
    Middle(Bytes),
    /// Most have this key.
    OneKey(Bytes),
    /// They go to ever higher keys, so one part of a split would get them all.
    Ascending,
}

/// Work for a store's peer of a region that is no operation. The placement leader repeats it as long as it is needed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Order {
    /// The leader splits the region at a key, if it has this epoch.
    Split(RegionId, Epoch, Bytes),
    /// The leader proposes the command.
    Digest(RegionId, DigestCommand),
    Quarantine(RegionId, PeerId),
    /// The peer learns that the replicas differ.
    Dispute(RegionId),
}

/// A peer that knows no leader. Its region may have removed it while it was away.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct OrphanPeer {
    pub region_id: RegionId,
    pub peer_id: PeerId,
    /// The epoch that it has applied; zero stands for none.
    pub epoch: Epoch,
    /// The first key of its region, if it has an epoch.
    pub start_key: Bytes,
}

/// The next goal of an operation, for the leader of its region.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RegionGoal {
    pub region_id: RegionId,
    /// The leader refuses the goal if the region has another epoch.
    pub epoch: Epoch,
    /// Names the change: a leader that receives the goal again goes on with the same change.
    pub operation_id: u64,
    /// Either peers, a leader or a neighbour.
    pub goal: Goal,
}

impl RegionGoal {
    /// Returns the goal that stops a change of peers: the region stays as it is.
    pub(crate) fn stop(region: &Region, operation_id: u64) -> RegionGoal {
        let goal = Goal::Peers(region.peers.clone());
        RegionGoal { region_id: region.id, epoch: region.epoch, operation_id, goal }
    }
}

/// The answer to a report.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ReportAnswer {
    /// The term in which the placement leader leads.
    pub placement_term: Term,
    /// The report that the placement leader acknowledges; zero: none.
    pub number: u64,
    /// True if the next report must be full.
    pub is_full_wanted: bool,
    /// For regions that the receiver leads.
    pub goals: Vec<RegionGoal>,
    /// Descriptors that are newer than those of orphan peers and do not name them. They prove that the peers were removed; the
    /// receiver destroys them.
    pub destroys: Vec<Region>,
    /// The regions of orphan peers that have ended in a merge.
    pub absorbed: Vec<RegionId>,
    pub orders: Vec<Order>,
    /// Ranges of regions that the receiver leads, whose descriptors do not tile with those of other regions. The receiver reports
    /// all its descriptors in them.
    pub wanted: Vec<KeyRange>,
    /// The address book: every store that is not removed; empty in a message that only has goals.
    pub stores: Vec<StoreRecord>,
    /// The settings of the cluster; absent in such a message.
    pub settings: Option<ClusterSettings>,
}

/// The sender of a request, which receives the response.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Caller {
    /// The sending store, which may be the placement leader's own.
    pub store_id: StoreId,
    /// The id that the sender gave the request.
    pub request_id: u64,
}
