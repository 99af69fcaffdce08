//! Short descriptions of messages, for the trace and the counters.

use std::fmt;

use raft::MessageBody;
use store::{RaftEnvelope, SleepMessage, SnapshotMessage, SnapshotStatus, StoreMessage, SupportMessage};
use types::RegionId;

/// The rough size of a message or an entry without its payload.
pub(super) const HEAD_BYTES: usize = 32;

/// Prints a batch of messages in enough detail to follow a run, and to notice a difference between two runs.
pub(super) struct Summary<'a>(pub(super) &'a [StoreMessage]);

impl fmt::Display for Summary<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (at, message) in self.0.iter().enumerate() {
            if at > 0 {
                f.write_str("; ")?;
            }
            match message {
                StoreMessage::Raft(envelope) => raft(f, envelope)?,
                StoreMessage::Heartbeat(heartbeat) => {
                    write!(f, "store heartbeat {}/{}", heartbeat.incarnation, heartbeat.number)?
                }
                StoreMessage::Snapshot(message) => snapshot(f, message)?,
                StoreMessage::Membership(message) => write!(f, "{message:?}")?,
                StoreMessage::DeadRows(rows) => write!(f, "{rows:?}")?,
                StoreMessage::Barrier(message) => write!(f, "{message:?}")?,
                StoreMessage::Support(message) => write!(f, "support {message:?}")?,
                StoreMessage::Probe(probe) => write!(f, "probe of lane {}", probe.lane.name())?,
                StoreMessage::Sleep(message) => write!(f, "sleep {message:?}")?,
                StoreMessage::Placement(message) => {
                    let kind = if message.is_response { "response" } else { "request" };
                    write!(f, "placement {kind} {} of {} bytes", message.id, message.body.len())?;
                }
            }
        }
        Ok(())
    }
}

fn raft(f: &mut fmt::Formatter<'_>, envelope: &RaftEnvelope) -> fmt::Result {
    let message = &envelope.message;
    write!(f, "r{} {}>{} t{} ", envelope.region_id, message.from, message.to, message.term)?;
    match &message.body {
        MessageBody::Append { prev, entries, commit, echo } => {
            let last = entries.last().map_or(prev.index, |entry| entry.index);
            let chain = entries.last().map_or(prev.chain, |entry| entry.chain);
            write!(f, "append ({}, {last}] c{commit} n{} {:08x}", prev.index, echo.nonce, chain.0 >> 96)
        }
        MessageBody::AppendAccepted { match_index, echo } => {
            write!(f, "accepted {match_index} n{}", echo.nonce)
        }
        MessageBody::AppendRejected { prev_index, last_index, hint, .. } => {
            write!(f, "rejected {prev_index}, last {last_index}, hint {}", hint.index)
        }
        MessageBody::Heartbeat { commit, echo, .. } => write!(f, "heartbeat c{commit} n{}", echo.nonce),
        MessageBody::HeartbeatResponse { echo, last_index } => {
            write!(f, "follows n{} l{last_index}", echo.nonce)
        }
        MessageBody::VoteRequest { is_pre_vote, is_forced, last_index, last_term } => {
            write!(f, "vote? pre {is_pre_vote} forced {is_forced} last {last_index}@{last_term}")
        }
        MessageBody::VoteResponse { is_pre_vote, is_granted } => {
            write!(f, "vote {is_granted} pre {is_pre_vote}")
        }
        MessageBody::Snapshot { meta } => write!(f, "snapshot {}", meta.position.index),
        MessageBody::TimeoutNow => f.write_str("timeout now"),
        MessageBody::ReadIndexRequest { id } => write!(f, "read index? {id}"),
        MessageBody::ReadIndexResponse { id, index } => write!(f, "read index {id} {index:?}"),
    }
}

fn snapshot(f: &mut fmt::Formatter<'_>, message: &SnapshotMessage) -> fmt::Result {
    match message {
        SnapshotMessage::Header(header) => {
            write!(f, "snapshot {} of r{} at {}", header.id, header.region.id, header.position.index)
        }
        SnapshotMessage::Chunk(chunk) => {
            write!(f, "chunk {}/{} last {}: {:016x}", chunk.id, chunk.number, chunk.is_last, chunk.checksum)
        }
        SnapshotMessage::Ack(ack) => match &ack.status {
            SnapshotStatus::Continue { next_chunk } => {
                write!(f, "snapshot {}: go on from {next_chunk}", ack.id)
            }
            SnapshotStatus::Done => write!(f, "snapshot {}: done", ack.id),
            SnapshotStatus::Refused(reason) => write!(f, "snapshot {}: refused, {reason}", ack.id),
        },
    }
}

/// Returns the rough size of a message on the wire.
pub(super) fn size_bytes(message: &StoreMessage) -> usize {
    if let StoreMessage::Raft(envelope) = message
        && let MessageBody::Append { entries, .. } = &envelope.message.body
    {
        return entries.iter().map(|entry| HEAD_BYTES + entry.payload.len()).sum::<usize>() + HEAD_BYTES;
    }
    if let StoreMessage::Snapshot(SnapshotMessage::Chunk(chunk)) = message {
        return HEAD_BYTES + chunk.size_bytes();
    }
    HEAD_BYTES
}

/// Returns the number of regions that a message is about. The log of placement does not count.
pub(super) fn region_item_count(message: &StoreMessage) -> usize {
    match message {
        StoreMessage::Raft(envelope) => usize::from(envelope.region_id != RegionId::PLACEMENT),
        StoreMessage::Snapshot(_)
        | StoreMessage::Membership(_)
        | StoreMessage::DeadRows(_)
        | StoreMessage::Barrier(_) => 1,
        StoreMessage::Support(SupportMessage::Release(_, followers)) => followers.len(),
        StoreMessage::Sleep(SleepMessage::Sleepers(list)) => list.sleepers.len(),
        StoreMessage::Sleep(SleepMessage::Digest(_) | SleepMessage::Compare)
        | StoreMessage::Support(
            SupportMessage::Answer { .. } | SupportMessage::Question(_) | SupportMessage::Confirmation(_),
        )
        | StoreMessage::Heartbeat(_)
        | StoreMessage::Probe(_)
        | StoreMessage::Placement(_) => 0,
    }
}

/// Returns whether two neighbours in a frame are appends of one region with entries. They count as one attempt, because their number
/// follows from the size of an append, which a seed may make tiny. A link that drops large frames loses a window at each reconnection.
pub(super) fn are_one_window(one: &StoreMessage, other: &StoreMessage) -> bool {
    let region_of = |message: &StoreMessage| {
        let StoreMessage::Raft(envelope) = message else { return None };
        matches!(&envelope.message.body, MessageBody::Append { entries, .. } if !entries.is_empty())
            .then_some(envelope.region_id)
    };
    region_of(one).is_some_and(|region_id| region_of(other) == Some(region_id))
}
