//! The messages between stores.
//!
//! This room is vocabulary: it knows no actor. [`crate::mail`] has the messages within a store.

mod barrier;
mod codec;
mod dead_rows;
mod link;
mod sleep;
mod snapshot;
mod support;

use bytes::Bytes;
use types::{
    Epoch, Incarnation, Index, KeyRange, PeerId, PeerIdentity, Region, RegionId, StoreId, Unfitness, WallTime,
};

pub use self::{
    barrier::{BarrierId, BarrierMessage, BarrierRequest, BarrierResponse},
    dead_rows::{DeadKind, DeadRows},
    link::{Lane, LinkReport, Probe},
    sleep::{Section, SleepDigest, SleepMessage, Sleeper, SleeperList},
    snapshot::{SnapshotAck, SnapshotChunk, SnapshotHeader, SnapshotMessage, SnapshotStatus},
    support::{Confirmation, Follower, Question, ReleaseStep, SupportEpoch, SupportMessage, SupportRequest},
};

/// A message from one store to another.
#[derive(Clone, Debug, PartialEq)]
pub enum StoreMessage {
    /// Between two peers of a region.
    Raft(RaftEnvelope),
    /// Shows that the sending store lives.
    Heartbeat(StoreHeartbeat),
    /// A part of a snapshot transfer.
    Snapshot(SnapshotMessage),
    /// Between placement's agents and its leader; only placement reads it.
    Placement(PlacementMessage),
    /// Asks or tells whether a peer still belongs to its region.
    Membership(MembershipMessage),
    /// Compares the followers that have no election timer.
    Sleep(SleepMessage),
    /// About the promises on which leases rest.
    Support(SupportMessage),
    /// Shows that a lane carries messages.
    Probe(Probe),
    /// From a follower that serves scans to the leader, which alone can clear the rows away.
    DeadRows(DeadRows),
    /// Lets a follower serve transactional reads.
    Barrier(BarrierMessage),
}

/// A Raft message with its address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RaftEnvelope {
    pub region_id: RegionId,
    pub from: PeerIdentity,
    /// The receiving peer. A message of its leader creates it, if it does not exist yet.
    pub to: PeerIdentity,
    /// The keys of the region, for a receiver that may have to create the peer; at most until the peer has answered.
    pub range: Option<KeyRange>,
    /// The index up to which every peer has the log, if a leader tells it; else zero.
    pub replicated_index: Index,
    /// True if the sender is in quarantine.
    pub is_quarantined: bool,
    /// The mark of the write that this message has waited for. The first message of a batch has it.
    pub sync_mark: Option<Box<SyncMark>>,
    /// The epoch in which a leader asks to be fortified, or in which a follower fortifies it.
    pub support_epoch: Option<SupportEpoch>,
    pub message: raft::Message,
}

impl RaftEnvelope {
    /// Returns the message, and leaves it here without its entries. An envelope is too large to be passed by value.
    pub(crate) fn take_message(&mut self) -> raft::Message {
        let body =
            if let raft::MessageBody::Append { prev, ref mut entries, commit, echo } = self.message.body {
                raft::MessageBody::Append { prev, entries: std::mem::take(entries), commit, echo }
            } else {
                self.message.body.clone()
            };
        raft::Message { body, ..self.message }
    }

    pub(crate) fn is_pre_vote(&self) -> bool {
        matches!(self.message.body, raft::MessageBody::VoteRequest { is_pre_vote: true, .. })
    }
}

/// The sign of life that each store sends to each other one. The two stores of a pair number their heartbeats independently.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StoreHeartbeat {
    /// The sender's.
    pub incarnation: Incarnation,
    /// Counts the sender's heartbeats to this receiver.
    pub number: u64,
    /// The newest store heartbeat that the sender has received from the receiver; zero if none.
    pub heard_number: u64,
    /// The incarnation of the receiver in that store heartbeat.
    pub heard_incarnation: Incarnation,
    /// The sender's wall clock.
    pub wall: WallTime,
    /// The lead of `wall` over the time that the sender uses; `None` while it doubts that time.
    pub clock_error_ms: Option<i64>,
    /// The reasons for which the sender should lead nothing now.
    pub unfitness: Unfitness,
    /// The mean time of the sender's recent fsyncs of its log. Zero: it had none.
    pub sync_micros: u32,
    /// The sender's last mark.
    pub sync_mark: Option<SyncMark>,
    /// The receiver's last mark that the sender knows.
    pub heard_mark: Option<SyncMark>,
    pub support_request: Option<SupportRequest>,
    pub link: LinkReport,
}

/// A place in the sequence of a store's durable writes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct SyncMark {
    pub incarnation: Incarnation,
    /// The number of synced writes of that run.
    pub count: u64,
    /// A random number of the run: an older copy of a directory repeats incarnations.
    pub nonce: u64,
}

/// The exchange by which a peer learns that it was removed. The leader sends it no log any more, so it has to ask.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MembershipMessage {
    /// A peer that has heard no leader for a while asks whether the region still has it.
    Question {
        region_id: RegionId,
        peer_id: PeerId,
        /// The epoch that the peer has applied. Zero: it has none, and its store may need the range to create it.
        epoch: Epoch,
    },
    /// The region no longer has the peer.
    Removed {
        peer_id: PeerId,
        /// An applied descriptor without the peer.
        region: Region,
    },
    /// The region has ended: another one has absorbed it.
    Absorbed {
        region_id: RegionId,
        peer_id: PeerId,
        /// The region that has absorbed it.
        successor: RegionId,
        /// The version of the successor's epoch right after that.
        version: u64,
    },
}

/// A message of placement's own protocol.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlacementMessage {
    /// Names the request; the response carries the same.
    pub id: u64,
    pub is_response: bool,
    /// Encoded by placement.
    pub body: Bytes,
}

impl StoreMessage {
    pub(crate) fn envelope(&self) -> Option<&RaftEnvelope> {
        if let StoreMessage::Raft(envelope) = self { Some(envelope) } else { None }
    }

    pub(crate) fn envelope_mut(&mut self) -> Option<&mut RaftEnvelope> {
        if let StoreMessage::Raft(envelope) = self { Some(envelope) } else { None }
    }

    /// Returns the store that the message itself names as its sender, if it names one.
    pub(crate) fn sender(&self) -> Option<StoreId> {
        match self {
            StoreMessage::Raft(envelope) => Some(envelope.from.store_id),
            StoreMessage::Snapshot(SnapshotMessage::Header(header)) => Some(header.from.store_id),
            StoreMessage::Snapshot(SnapshotMessage::Chunk(_) | SnapshotMessage::Ack(_))
            | StoreMessage::Heartbeat(_)
            | StoreMessage::Membership(_)
            | StoreMessage::Sleep(_)
            | StoreMessage::Support(_)
            | StoreMessage::Probe(_)
            | StoreMessage::DeadRows(_)
            | StoreMessage::Barrier(_)
            | StoreMessage::Placement(_) => None,
        }
    }
}

impl MembershipMessage {
    #[must_use]
    pub fn region_id(&self) -> RegionId {
        match self {
            MembershipMessage::Question { region_id, .. } | MembershipMessage::Absorbed { region_id, .. } => {
                *region_id
            }
            MembershipMessage::Removed { region, .. } => region.id,
        }
    }
}
