//! The mail of a raft worker.

use std::sync::Arc;

use types::{LogPosition, Region, RegionId, StoreId};

use super::operation::OperationMail;
use crate::{
    disk::space::Space,
    health::state::{
        fitness::{LeaderPreference, Unfitness},
        other::OtherHealth,
    },
    message::{Follower, ReleaseStep, SleeperList, StoreMessage},
    request::{Admitted, PendingRead, admin::Compaction},
};

/// Mail of a raft worker.
pub(crate) enum RaftMail {
    /// Writes of clients, for any of the worker's regions.
    Propose(Vec<Admitted>),
    /// The answer of placement for the writes that wait for a timestamp.
    Timestamp(Option<u64>),
    /// Raft messages from another store, for any of the worker's regions. Unwrapping them would copy each one.
    Messages(Vec<StoreMessage>),
    /// Log batches are durable: the newest Ready of each region in them.
    Persisted(Vec<(RegionId, u64)>),
    /// The lifecycle records with these sequences are durable.
    Recorded(Vec<u64>),
    /// The results of an apply worker's round.
    Applied(Vec<AppliedNotice>),
    /// A read that the lease did not cover.
    ReadIndex(PendingRead),
    /// Clients have begun to read from followers, so this peer must hold back neither a commit index nor committed entries.
    ReplicaRead(RegionId),
    /// A step of an operation.
    Operation(RegionId, OperationMail),
    /// Another store has become live, suspected, fit or unfit.
    OtherHealth(StoreId, OtherHealth),
    /// This store has become fit or unfit to lead.
    OwnFitness(Unfitness),
    /// The zones that should lead have changed.
    Preference(LeaderPreference),
    /// Liveness asks whether the worker is at work. The worker answers with the same number.
    Pulse(u64),
    /// Another store's answer to a digest that differs.
    Sleepers(StoreId, SleeperList),
    /// From another store, about followers that fortify a leader.
    Release(StoreId, ReleaseStep, Vec<Follower>),
    /// A client has taken this region's follower for its leader.
    Misdirected(RegionId),
    /// Another store asks for the regions that are led here, and whose followers there have no timer.
    ListSleepers(StoreId),
    /// Messages to a store could not be delivered.
    StoreUnreachable(StoreId),
    /// The KV engine was flushed: logs may be truncated.
    Flushed,
    /// The KV engine was flushed for this request.
    Compact(Compaction),
    /// The disk has more or less room than before.
    Space(Space),
    /// The ledger needs the memory of entries that can be read back from the disk.
    Relieve,
    /// The hold of a backup has begun or ended.
    Hold,
    /// A cut is about to take its snapshot without a hold.
    CatchUp,
}

/// The progress of one region in a round.
#[derive(Clone, Debug)]
pub(crate) struct AppliedNotice {
    pub(crate) region_id: RegionId,
    /// The last applied position.
    pub(crate) position: LogPosition,
    /// The descriptor, if it changed.
    pub(crate) region: Option<Arc<Region>>,
    /// The name of the last region command that was applied.
    pub(crate) last_command: Option<u64>,
}
