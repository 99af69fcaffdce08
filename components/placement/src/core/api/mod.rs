//! The vocabulary that callers, agents and the placement leader share.
//!
//! This file has the arguments and errors of calls, [`request`] the calls with their answers, and `protocol` the messages
//! that carry them between stores. [`operation`], [`need`], [`problems`] and `stand_in` are rules about one region. Several
//! parties apply them and must agree, so the rules depend on their arguments alone.

pub mod need;
pub mod operation;
pub mod problems;
pub(crate) mod protocol;
pub mod request;
pub(crate) mod scan;
pub(crate) mod stand_in;

use std::time::Duration;

use bytes::Bytes;
use types::{
    ClusterSettings, Epoch, Goal, KeyMode, PeerIdentity, PeerRole, PinTime, RegionId, StoreId, StoreRecord,
    WallTime, memcomparable,
};

use self::operation::Operation;

/// A request to change one region. The answer is the id of the operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ChangeRequest {
    pub region_id: RegionId,
    pub change: RegionChange,
    /// Placement refuses the change if the region has another epoch. `None` accepts any epoch.
    pub epoch: Option<Epoch>,
    /// An id from `AllocateIds`. A repeated request with the same id is the same change, also after its end. Zero lets the
    /// store that is asked choose the id.
    pub change_id: u64,
    /// The operation fails after this time; `None` stands for [`crate::limits::OPERATION_DEADLINE`].
    pub deadline: Option<Duration>,
    /// The operator who asks.
    pub author: String,
    /// The time for which the result holds. A merge leaves no pin.
    pub pin: PinTime,
}

/// A change of a region's peers, leader or range.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RegionChange {
    /// Puts the region's voters on exactly these stores.
    SetStores(Vec<StoreId>),
    /// Adds a voter on this store.
    AddPeer(StoreId),
    /// Removes the peer on this store.
    RemovePeer(StoreId),
    /// Adds a learner on this store. It stays until it is promoted or removed.
    AddLearner(StoreId),
    /// Makes the learner on this store a voter.
    PromoteLearner(StoreId),
    /// Makes the voter on this store the leader.
    TransferLeader(StoreId),
    /// Makes one region of this one and this neighbour. The left one remains. The smaller one first moves to the stores of the other.
    Merge(RegionId),
}

impl ChangeRequest {
    /// Returns a change of a region at any epoch, under a new id, with the default deadline.
    #[must_use]
    pub fn new(region_id: RegionId, change: RegionChange) -> ChangeRequest {
        ChangeRequest {
            region_id,
            change,
            epoch: None,
            change_id: 0,
            deadline: None,
            author: String::new(),
            pin: PinTime::Default,
        }
    }
}

/// A request to split one region.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SplitRequest {
    pub region_id: RegionId,
    pub at: SplitAt,
    /// The split fails if the region has another epoch. `None` accepts any epoch.
    pub epoch: Option<Epoch>,
    /// An id from `AllocateIds`. A repeated request with the same id is the same split, also after its end. Zero lets the
    /// store that is asked choose the id.
    pub change_id: u64,
    /// The store whose voters lead the new regions first. `None` stands for the region's leader; if the region is divided into
    /// several parts, its voters take turns.
    pub first_leader: Option<StoreId>,
}

/// A request to spread the peers and leaders of regions over the stores, as far as there is room for operations.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ScatterRequest {
    /// The regions; from 1 to [`crate::limits::SCATTER_REGIONS_MAX`].
    pub region_ids: Vec<RegionId>,
    /// Placement spreads the regions among those that recent requests named with the same group.
    pub group: String,
}

/// The keys at which a region is split.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SplitAt {
    /// At most [`crate::limits::SPLIT_KEYS_MAX`] keys, ascending, inside the region and not at its start, in the form of the
    /// directory's boundaries.
    Keys(Vec<Bytes>),
    /// The keys that divide the region into N parts of about equal size, from 2 to [`crate::limits::SPLIT_PARTS_MAX`]. A
    /// region with few keys gets fewer parts. The leader's store finds the keys.
    Parts(u32),
}

impl SplitRequest {
    /// Returns a split of a region at these keys, at any epoch and under a new id.
    #[must_use]
    pub fn new(region_id: RegionId, keys: Vec<Bytes>) -> SplitRequest {
        let at = SplitAt::Keys(keys);
        SplitRequest { region_id, at, epoch: None, change_id: 0, first_leader: None }
    }
}

/// A store's view of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterStatus {
    /// The settings that this store received last. The cluster id and the key mode are always right.
    pub settings: ClusterSettings,
    pub this_store: StoreId,
    /// The time of the placement leader's last answer to a report of this store; zero: none has come since its start.
    pub heard_at: WallTime,
    /// The store on which the placement group is led, where known.
    pub placement_leader: Option<StoreId>,
    /// The address book: every store that is not removed, this one included, in order of id.
    pub stores: Vec<StoreRecord>,
}

/// A timestamp: unique in the cluster, and above every one that placement gave out before the request for it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Timestamp {
    /// Milliseconds since 1970.
    pub physical_ms: u64,
    /// The number within the millisecond, of 18 bits.
    pub logical: u32,
}

/// An operation with its progress, or the way in which it ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OperationStatus {
    pub operation: Operation,
    pub state: OperationState,
    /// The part of the peers' change that is done.
    pub progress_percent: u32,
    /// The bytes that the new replicas of a running move have received, and an estimate of all that they need.
    pub copied_bytes: u64,
    pub total_bytes: u64,
    /// The time that the operation may still take, estimated from its progress. `None`: it has made no progress yet.
    pub eta: Option<Duration>,
    /// The event that the operation waits for, or the reason for its end, in words.
    pub reason: String,
}

/// The subject of an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum OperationKind {
    /// The region's peers.
    MovePeers,
    /// The region's leader.
    TransferLeader,
    /// Both, to spread regions or their load over the stores.
    Scatter,
    /// The region's range, which grows over its right neighbour.
    Merge,
}

impl OperationStatus {
    /// Returns the subject of the operation.
    #[must_use]
    pub fn kind(&self) -> OperationKind {
        match self.operation.goal {
            Goal::Absorb(..) => OperationKind::Merge,
            Goal::Peers(_) if self.operation.then_merges.is_some() => OperationKind::Merge,
            Goal::Peers(_) => OperationKind::MovePeers,
            Goal::Leader(_) => OperationKind::TransferLeader,
            Goal::PeersAndLeader(..) => OperationKind::Scatter,
        }
    }
}

/// The state of an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum OperationState {
    /// The region has not reached the goal yet.
    Running,
    /// The region has reached the goal.
    Done,
    /// An operator cancelled it.
    Cancelled,
    /// The region could not reach the goal.
    Failed,
}

/// Returns whether a peer may lead its region.
pub(crate) fn may_lead(peer: PeerIdentity) -> bool {
    peer.role != PeerRole::Learner
}

/// Refuses a request for none of the things that `plural` names, or for too many.
pub(crate) fn check_count(count: u64, count_max: u64, plural: &str) -> Result<()> {
    if (1..=count_max).contains(&count) {
        return Ok(());
    }
    Err(Error::Invalid(format!("{count} {plural} cannot be allocated at once: ask for 1 to {count_max}")))
}

/// Refuses keys at which no region can begin.
pub(crate) fn check_boundaries(keys: &[Bytes], key_mode: KeyMode) -> Result<()> {
    let is_boundary = |key: &&Bytes| match key_mode {
        KeyMode::Raw => true,
        KeyMode::Txn | KeyMode::Keyspaces => {
            **key != memcomparable::EMPTY_KEY && memcomparable::decode_key(key).is_some()
        }
    };
    match keys.iter().find(|key| !is_boundary(key)) {
        None => Ok(()),
        Some(key) => Err(Error::Invalid(format!(
            "key \"{}\" cannot be a boundary: in this cluster boundaries are keys in memcomparable form, except the empty one",
            key.escape_ascii()
        ))),
    }
}

/// An error of placement. Unless a variant says otherwise, placement did nothing.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// This store does not lead placement. Callers never see this error: the agent repeats the call until its deadline.
    #[error("this store does not lead placement")]
    NotLeader {
        /// The store that leads it, if known.
        hint: Option<StoreId>,
    },
    /// No store answered within the deadline. A registration or an allocation may have happened: repeat it.
    #[error("placement is not available: {reason}")]
    Unavailable { reason: String },
    /// A replica of the region is down, behind or cut off. The caller may repeat the request.
    #[error("{reason}")]
    Unready { region_id: RegionId, reason: String },
    /// Placement cannot take the request now. The caller may repeat it.
    #[error("placement is busy: {reason}")]
    Busy { reason: String },
    /// The request is invalid. The text names the fault.
    #[error("{0}")]
    Invalid(String),
    #[error("there is no store {0}")]
    StoreNotFound(StoreId),
    /// The store was removed. Its id stays unused.
    #[error("store {0} was removed")]
    StoreRemoved(StoreId),
    #[error("there is no region {0}")]
    RegionNotFound(RegionId),
    /// The region has changed since the caller looked at it.
    #[error("region {region_id} has epoch {}.{} now", current.conf_version, current.version)]
    EpochNotMatch { region_id: RegionId, current: Epoch },
    /// Another operation on the region is running.
    #[error("operation {operation_id} on region {region_id} is running: {stage}")]
    Changing {
        region_id: RegionId,
        operation_id: u64,
        /// The progress of the operation, in words.
        stage: String,
    },
    #[error("no operation {0} is running")]
    OperationNotFound(u64),
}

pub type Result<T> = std::result::Result<T, Error>;

/// The way back to the caller of one call. The caller gets exactly one answer: a dropped responder sends
/// [`Error::Unavailable`].
pub struct Responder<T>(Option<Box<dyn FnOnce(Result<T>) + Send>>);

impl<T> Responder<T> {
    /// Returns a responder that calls `answer` with the result, on the thread of placement's actor. `answer` must not block.
    pub fn new(answer: impl FnOnce(Result<T>) + Send + 'static) -> Responder<T> {
        Responder(Some(Box::new(answer)))
    }

    pub fn reply(mut self, result: Result<T>) {
        if let Some(answer) = self.0.take() {
            answer(result);
        }
    }
}

impl<T> Drop for Responder<T> {
    fn drop(&mut self) {
        if let Some(answer) = self.0.take() {
            answer(Err(Error::Unavailable { reason: "the store stopped before it could answer".to_owned() }));
        }
    }
}

impl<T> std::fmt::Debug for Responder<T> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Responder")
    }
}

impl Timestamp {
    pub const LOGICAL_BITS: u32 = 18;

    /// Returns the timestamp as the one number that TiKV's clients use.
    #[must_use]
    pub fn version(self) -> u64 {
        (self.physical_ms << Timestamp::LOGICAL_BITS) | u64::from(self.logical)
    }
}
