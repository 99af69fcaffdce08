//! The messages of a read barrier, after which a follower may serve transactional reads (`read/follower.rs`).

use types::{Index, RegionId, txn::Timestamp};

/// A message about a read barrier.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BarrierMessage {
    Request(BarrierRequest),
    Response(BarrierResponse),
}

/// A follower's request for the index from which it may serve reads up to a timestamp.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BarrierRequest {
    pub id: BarrierId,
    /// The version in the follower's epoch. A leader with another range cannot speak for the follower's keys.
    pub version: u64,
    /// Zero if all reads are of the newest versions.
    pub ts: Timestamp,
}

/// The leader's answer to a [`BarrierRequest`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BarrierResponse {
    pub id: BarrierId,
    /// `None` if the request is refused.
    pub index: Option<Index>,
}

/// The name of a barrier. The barriers of one read worker sort by age.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct BarrierId {
    /// A random number of the follower's process, because a response may arrive after a restart.
    pub run: u64,
    pub number: u64,
    pub region_id: RegionId,
}
