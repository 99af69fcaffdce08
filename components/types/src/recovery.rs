//! The recovery of lost majorities: the surveys of the surviving stores, the plan, and the orders that carry it out.

use std::collections::BTreeMap;

use crate::{
    ClusterId, ClusterSettings, Index, KeyRange, PeerId, PeerIdentity, Region, RegionId, StoreId,
    StoreRecord, Term, WallTime,
};

/// The report of one store to an operator who plans the recovery of lost majorities.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoreSurvey {
    pub cluster_id: ClusterId,
    pub store_id: StoreId,
    /// The address of each store that this one knows, itself included. It is empty if there is none.
    pub addresses: BTreeMap<StoreId, String>,
    /// The stores that were declared lost for good.
    pub lost_stores: Vec<StoreId>,
    /// The other stores that gave a sign of life a short while ago, or may have done so before this one was started.
    pub heard_stores: Vec<StoreId>,
    pub peers: Vec<PeerSurvey>,
    /// The store's own row in its address book.
    pub record: Option<StoreRecord>,
    /// The answers of placement, if this store leads it and has got them.
    pub placement: Option<PlacementSurvey>,
    /// The newest settings that this store knows, with the table of roles.
    pub settings: Option<Box<ClusterSettings>>,
}

/// The stores and regions that placement knows. After its own recovery they may be older than those of the surveys.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PlacementSurvey {
    pub stores: Vec<StoreId>,
    /// The rows of the directory, in the order of their keys.
    pub regions: Vec<Region>,
}

/// The report of one peer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerSurvey {
    pub region_id: RegionId,
    pub peer_id: PeerId,
    /// The applied descriptor; `None` before the first snapshot.
    pub region: Option<Region>,
    /// The last configuration in the log, committed or not.
    pub peers: Vec<PeerIdentity>,
    /// The position of the last durable entry.
    pub last: (Term, Index),
    /// The time of the last write that the peer has applied, as its leader saw it; zero if it is unknown.
    pub written_at: WallTime,
    /// True if this peer leads the region, and has committed an entry in its term.
    pub is_serving: bool,
    /// True if the region takes part in a merge.
    pub is_merging: bool,
    /// The descriptor after each merge that the log holds and the peer has not applied.
    pub after_merges: Vec<Region>,
}

/// The losses to which an operator agrees. A plan without lost stores changes nothing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecoveryPlan {
    pub cluster_id: ClusterId,
    pub lost_stores: Vec<StoreId>,
    /// The placement group first, then in the order of keys.
    pub regions: Vec<StrandedRegion>,
    /// Keys without a current replica on any survivor. They begin again, empty.
    pub lost_ranges: Vec<KeyRange>,
}

/// A region without a majority, and the surviving peer with the longest log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StrandedRegion {
    pub region_id: RegionId,
    pub range: KeyRange,
    /// The store of that peer.
    pub winner: StoreId,
    /// The end of its log. Later entries are lost.
    pub last: (Term, Index),
    /// The time of the last write that it has applied; zero if there was none.
    pub written_at: WallTime,
}

/// A step of a recovery for one store. The store may get it more than once.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RecoveryOrder {
    /// Refuse these stores for good.
    Fence(Vec<StoreId>),
    /// Lead these regions without the fenced stores, and without these peers, which do not exist on their stores.
    Force(Vec<(RegionId, Vec<PeerId>)>),
    /// End the peers of these regions, which claim keys that newer regions hold.
    Discard(Vec<RegionId>),
    /// Begin these regions, empty.
    Found(Vec<Region>),
    /// Give these survivors the rows that placement has lost. The store that leads placement gets this order.
    Register(Vec<StoreRecord>),
    /// Keep these settings, which are the newest that any survivor knows.
    Settings(Box<ClusterSettings>),
    /// Ask placement to drop the feeds with these ids.
    DropFeeds(Vec<u64>),
}
