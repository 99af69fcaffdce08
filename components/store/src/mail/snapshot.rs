//! The stages of a snapshot, and the mail of the snapshot worker. `operation/snapshot` takes the steps.

use std::collections::BTreeSet;

use engine::EndedPeer;
use types::{Index, PeerId, PeerIdentity, RegionId, RegionSize, StoreId, Term};

use crate::{
    ledger::Reservation,
    message::{SnapshotAck, SnapshotChunk, SnapshotHeader},
    request::Admitted,
};

/// The events that take a snapshot on, in their order.
pub(crate) enum SnapshotStage {
    /// The transfer of the data at this index has begun.
    Began(PeerId, Index),
    /// At the leader: the transfer to this peer has ended.
    Sent(PeerId, raft::SnapshotOutcome),
    /// At the receiver: all data is staged.
    Received(Box<ReceivedSnapshot>),
    /// At the receiver: the peer of this absorbed region has left its actors.
    Closed(RegionId),
}

/// Mail of the snapshot worker.
pub(crate) enum SnapshotMail {
    /// A leader wants a peer to have a snapshot of the region.
    Send(Wanted),
    /// These regions cannot commit while clients wait, so their snapshots go first.
    Awaited(BTreeSet<RegionId>),
    /// Another store announces a snapshot.
    Header(StoreId, Box<SnapshotHeader>),
    /// Another store sends a part of a snapshot, for which the ledger has room.
    Chunk(StoreId, SnapshotChunk, Reservation),
    /// Another store answers a header or a chunk.
    Ack(StoreId, SnapshotAck),
    /// A received snapshot was put in place, or refused by its peer: its staged files are not needed any more.
    Finished { files: Vec<String> },
    /// A client's batch put that may travel as a file.
    Load(Box<Admitted>),
    /// The proposal for a region's load has its answer. A batch comes back if its file has come too late.
    Loaded(RegionId, Option<Box<Admitted>>),
    /// The disk has become full (`true`), or has room again.
    DiskFull(bool),
}

/// A snapshot whose data is staged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ReceivedSnapshot {
    pub(crate) header: SnapshotHeader,
    /// The staged files with the data.
    pub(crate) files: Vec<String>,
    /// The size that was counted while the data came.
    pub(crate) size: RegionSize,
    /// Peers that end with the snapshot: its region has absorbed theirs.
    pub(crate) ended: Vec<EndedPeer>,
}

/// A snapshot to be put in place.
pub(crate) struct SnapshotInstall {
    /// The durable record.
    pub(crate) record: engine::LifecycleRecord,
    /// The store that has sent it. The record lacks it, so a start that repeats the effect does not know it.
    pub(crate) source: types::StoreId,
    /// The size that was counted while the data came.
    pub(crate) size: RegionSize,
}

/// A transfer that a leader has requested.
pub(crate) struct Wanted {
    pub(crate) region_id: RegionId,
    pub(crate) from: PeerIdentity,
    pub(crate) to: PeerIdentity,
    pub(crate) term: Term,
    pub(crate) is_repair: bool,
}
