//! The status of a cluster at one moment. It is plain data, which a simulator, a test or a running cluster fills in.

use types::{
    Configuration, HardState, Incarnation, Index, Instant, LogPosition, PeerId, Region, RegionId, StoreId,
    Term,
};

/// The running stores at one moment. A missing store counts as down.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterStatus {
    pub stores: Vec<StoreStatus>,
}

/// A running store, with all of its peers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoreStatus {
    pub id: StoreId,
    /// The number of the store's starts.
    pub incarnation: Incarnation,
    pub peers: Vec<PeerStatus>,
    /// The store's byte budget, if the status contains it.
    pub budget: Option<BudgetStatus>,
}

/// A store's byte budget.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BudgetStatus {
    pub reserved_bytes: u64,
    /// The most bytes that may be reserved.
    pub limit_bytes: u64,
}

/// A peer of a region.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PeerStatus {
    pub region_id: RegionId,
    pub peer_id: PeerId,
    /// True if the peer believes that it leads.
    pub is_leader: bool,
    pub term: Term,
    /// The highest index that the peer knows as committed.
    pub commit_index: Index,
    /// The last position that the peer has applied.
    pub applied: LogPosition,
    /// The descriptor that the peer has applied. `None` if it has no data yet.
    pub descriptor: Option<Region>,
    /// The end of the peer's lease, if it holds one, on the clock of the observer and not of any store.
    pub lease_until: Option<Instant>,
    /// A digest of the peer's data at `applied`, if there is one. Equal data have equal digests.
    pub digest: Option<u128>,
    /// True if the peer is in quarantine. Then its log or its data are corrupt, and no other peer relies on them.
    pub is_quarantined: bool,
    /// The peer's log and its durable part, if the status contains them.
    pub log: Option<LogStatus>,
}

/// A peer's log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogStatus {
    /// The peer that got this one's vote in its term.
    pub vote: Option<PeerId>,
    /// The durable part of the peer's hard state.
    pub durable: HardState,
    /// The highest index up to which the log is durable.
    pub persisted_index: Index,
    /// The position after which the log begins.
    pub truncated: LogPosition,
    /// The last position of the log.
    pub last: LogPosition,
    /// Any other positions of the log.
    pub positions: Vec<LogPosition>,
    /// The index up to which the applied entries are durable in the KV engine. `None` if the peer's first state, or the
    /// last snapshot that it received, is not durable there yet; then a lifecycle record replaces it.
    pub flushed_index: Option<Index>,
    /// The configuration in force, and the index of its entry.
    pub configuration: (Index, Configuration),
}

impl PeerStatus {
    /// Returns every position of the peer's log that the status contains.
    pub(super) fn positions(&self) -> impl Iterator<Item = LogPosition> {
        let log = self
            .log
            .iter()
            .flat_map(|log| [log.truncated, log.last].into_iter().chain(log.positions.iter().copied()));
        // A peer without a log has zeros here, which are no position.
        std::iter::once(self.applied).chain(log).filter(|position| position.index != Index(0))
    }

    /// Returns whether the peer has data, and its region has a range.
    pub(super) fn has_range(&self) -> bool {
        self.descriptor.is_some() && self.region_id != RegionId::PLACEMENT
    }
}
