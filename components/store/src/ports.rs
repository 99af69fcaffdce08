//! The ports of the store beside engines and clocks.

use bytes::Bytes;
use types::{
    Digest, Epoch, LeaderReport, RegionId, StoreId, Term,
    txn::{KeyWait, WaitVerdict},
};

use crate::{
    message::{Lane, PlacementMessage, StoreMessage},
    request::Responder,
};

/// Carries messages to other stores. It may lose, delay and reorder them, and never blocks; per pair of stores and lane
/// it usually keeps their order.
pub trait Transport: Send + Sync {
    /// Sends a batch; all of it goes out in as few frames as possible. Messages to an unknown or unreachable store, or
    /// beyond the lane's byte bound, are dropped: Raft repeats what matters.
    fn send(&self, to: StoreId, lane: Lane, messages: Vec<StoreMessage>);

    /// Returns a number that changes while a lane carries a large message. Without one, only whole messages are progress.
    fn progress(&self, _to: StoreId, _lane: Lane) -> u64 {
        0
    }
}

/// The placement module on this store, as the store sees it. Calls only enqueue.
pub trait PlacementClient: Send + Sync {
    /// Takes the changes to the regions that this store leads. The store reports each change once.
    fn report(&self, changes: LeadChanges);

    /// Takes the store that leads the placement group, as far as this store knows. `led_here` is the term in which this
    /// store leads the group, once it has applied every entry of earlier terms.
    fn on_placement_leader(&self, leader: Option<StoreId>, led_here: Option<Term>);

    /// Takes a region that should be split. The store repeats the call after a while if the region is not split.
    fn split_wanted(&self, region: OversizedRegion);

    /// Takes the hash of a peer's rows.
    fn report_digest(&self, digest: Digest);

    /// Asks for a new timestamp of the cluster. The responder gets it as a client id, or an error within seconds.
    fn ask_timestamp(&self, responder: Responder<u64>);

    /// Reports a wait for a lock. The responder learns whether it is a deadlock. Without one, the wait has ended.
    fn report_wait(&self, wait: KeyWait, responder: Option<Responder<WaitVerdict>>);

    /// Takes a message of placement's protocol from another store.
    fn receive(&self, from: StoreId, message: PlacementMessage);
}

/// The changes to the regions that this store leads. A batch names each region at most once, with its newest state.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LeadChanges {
    /// Regions that this store has begun to lead, or whose report has changed.
    pub leads: Vec<LeaderReport>,
    /// Regions that this store reported, and no longer leads.
    pub leads_no_longer: Vec<RegionId>,
}

/// A region that this store leads and that is too large. Placement assigns ids and requests the split. The leader
/// repeats the report until the region is split.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OversizedRegion {
    pub region_id: RegionId,
    pub epoch: Epoch,
    /// Keys at which to divide the region, as they are stored; never empty.
    pub keys: Vec<Bytes>,
}
