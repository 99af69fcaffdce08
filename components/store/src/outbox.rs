//! Messages of one round, gathered by destination so that each store and lane gets one batch.

use std::collections::BTreeMap;

use raft::MessageBody;
use types::{StoreId, batch::append};

use crate::{
    message::{Lane, RaftEnvelope, StoreMessage, SyncMark},
    ports::Transport,
};

/// Messages by destination.
#[derive(Default)]
pub(crate) struct Outbox {
    batches: BTreeMap<(StoreId, Lane), Vec<StoreMessage>>,
    /// The capacity of a new batch of appends. One that grows copies its messages at each step.
    pub(crate) expected_count: usize,
}

impl Outbox {
    #[inline]
    pub(crate) fn push(&mut self, to: StoreId, lane: Lane, message: StoreMessage) {
        self.batch(to, lane).push(message);
    }

    fn batch(&mut self, to: StoreId, lane: Lane) -> &mut Vec<StoreMessage> {
        let capacity = if lane == Lane::Append { self.expected_count } else { 0 };
        self.batches.entry((to, lane)).or_insert_with(|| Vec::with_capacity(capacity))
    }

    #[inline]
    pub(crate) fn push_raft(&mut self, envelope: RaftEnvelope) {
        let lane = lane_of(&envelope.message.body);
        self.push(envelope.to.store_id, lane, StoreMessage::Raft(envelope));
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.batches.is_empty()
    }

    pub(crate) fn batches_in(
        &mut self,
        lane: Lane,
    ) -> impl Iterator<Item = (StoreId, &mut Vec<StoreMessage>)> {
        self.batches
            .iter_mut()
            .filter(move |((_, own), _)| *own == lane)
            .map(|((to, _), messages)| (*to, messages))
    }

    /// Adds the messages of another round.
    pub(crate) fn absorb(&mut self, other: Outbox) {
        for (key, messages) in other.batches {
            append(self.batches.entry(key).or_default(), messages);
        }
    }

    /// Gives each batch the mark for its store.
    pub(crate) fn add_marks(&mut self, mark_for: impl Fn(StoreId) -> Option<SyncMark>) {
        for ((to, _), messages) in &mut self.batches {
            if let Some(StoreMessage::Raft(first)) = messages.first_mut() {
                first.sync_mark = mark_for(*to).map(Box::new);
            }
        }
    }

    /// Sends everything.
    pub(crate) fn send(&mut self, transport: &dyn Transport) {
        for ((to, lane), messages) in
            std::mem::take(&mut self.batches).into_iter().filter(|(_, it)| !it.is_empty())
        {
            let is_raft = |message: &&StoreMessage| matches!(message, StoreMessage::Raft(_));
            let raft_count = messages.iter().filter(is_raft).count();
            metrics::counter!(telemetry::names::RAFT_MESSAGES_SENT).increment(raft_count as u64);
            transport.send(to, lane, messages);
        }
    }
}

/// Returns the lane of a message. Elections and leases depend on small messages, which must not wait behind appends.
fn lane_of(body: &MessageBody) -> Lane {
    match body {
        // A commit index without an answer is in no hurry, and shares the frames of appends.
        MessageBody::Heartbeat { echo, .. } if !echo.wants_answer() => Lane::Append,
        MessageBody::Append { .. }
        | MessageBody::AppendAccepted { .. }
        | MessageBody::AppendRejected { .. }
        | MessageBody::Snapshot { .. } => Lane::Append,
        MessageBody::Heartbeat { .. }
        | MessageBody::HeartbeatResponse { .. }
        | MessageBody::VoteRequest { .. }
        | MessageBody::VoteResponse { .. }
        | MessageBody::TimeoutNow
        | MessageBody::ReadIndexRequest { .. }
        | MessageBody::ReadIndexResponse { .. } => Lane::Liveness,
    }
}
