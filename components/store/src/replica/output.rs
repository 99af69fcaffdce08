//! The batches that a raft worker's round fills.

use engine::{LogBatch, LogWrite, RaftState};
use types::RegionId;

use crate::{limits::RESERVED_PEERS_MAX, mail::ApplyMail, outbox::Outbox, router::OperationOutbox};

/// The output of one round of a raft worker: one batch for each next stage, however many regions it touched.
#[derive(Default)]
pub(crate) struct RoundOutput {
    /// Sent at once.
    pub(crate) messages: Outbox,
    pub(crate) batch: LogBatch,
    /// True if something in `batch` must be durable before it is acknowledged.
    pub(crate) is_synced: bool,
    /// The newest Ready of each region in `batch`.
    pub(crate) persisted: Vec<(RegionId, u64)>,
    /// The sequences of the lifecycle records in `batch` that a region waits for.
    pub(crate) recorded: Vec<u64>,
    /// Sent once `batch` is durable.
    pub(crate) messages_after_persist: Outbox,
    /// Mail to the apply workers, in order.
    pub(crate) applies: Vec<(RegionId, ApplyMail)>,
    pub(crate) operations: OperationOutbox,
    /// Regions with more Readies than one round takes.
    pub(crate) unfinished: Vec<RegionId>,
}

impl RoundOutput {
    /// Gives the batches memory for the output of this many peers.
    pub(crate) fn expect(&mut self, peer_count: usize) {
        let count = peer_count.min(RESERVED_PEERS_MAX);
        (self.messages.expected_count, self.messages_after_persist.expected_count) = (count, count);
        self.batch.writes.reserve_exact(count);
    }

    /// Adds a region's Raft state to the log batch.
    pub(crate) fn write_state(&mut self, region_id: RegionId, state: RaftState) {
        self.batch.writes.push(LogWrite { region_id, raft_state: Some(state), ..LogWrite::default() });
    }
}
