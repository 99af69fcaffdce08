//! The port for Raft logs.

use bytes::Bytes;
use types::{
    ClusterId, ConfigurationChange, Entry, HardState, Incarnation, Index, LogPosition, PeerId, RegionId,
    StoreId,
};

use crate::{LifecycleRecord, Result, Written};

/// The identity of this store. Only its incarnation changes after it is first written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoreIdent {
    pub cluster_id: ClusterId,
    pub store_id: StoreId,
    /// The number of starts so far.
    pub incarnation: Incarnation,
}

/// A region's Raft state on this store. With it a peer starts without scanning its log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RaftState {
    /// This store's peer of the region.
    pub peer_id: PeerId,
    pub hard_state: HardState,
    /// The position after which the log begins.
    pub truncated: LogPosition,
    /// The last position of the log when this state was written. Entries that only extend a log are written without a
    /// new state.
    pub last: LogPosition,
    /// The configuration in force at `truncated` and all later ones, ascending, each with the index of its entry.
    pub configurations: Vec<(Index, ConfigurationChange)>,
}

/// All data of one write to the log engine: from every region with something to persist, of all workers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogBatch {
    /// Changes of logs and Raft states. Several changes of one region are applied in this order.
    pub writes: Vec<LogWrite>,
    pub records: Vec<LifecycleRecord>,
    /// Lifecycle records whose effects are flushed, so that they are no longer needed.
    pub records_removed: Vec<u64>,
    /// The identity of this store, if it changed.
    pub ident: Option<StoreIdent>,
    /// The store's own rows (address book) to set or to remove.
    pub local_rows: Vec<(Bytes, Option<Bytes>)>,
}

/// The data that one region writes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogWrite {
    pub region_id: RegionId,
    /// Consecutive entries to write. The last of them is the last of the log afterwards.
    pub entries: Vec<Entry>,
    /// The last index of the log before this write. The batch also removes the old entries from the first of `entries`
    /// up to here.
    pub previous_last_index: Index,
    /// The region's Raft state, if it changed.
    pub raft_state: Option<RaftState>,
    /// Entries up to here (inclusive) may be removed, in this batch or later, but before the whole log is removed.
    pub truncate_to: Option<Index>,
    /// If `truncate_to` is set, the first index that the log may still hold. No entry below it is searched for.
    pub truncate_from: Index,
    /// The known part of the bytes that `truncate_to` removes.
    pub truncated_bytes: u64,
    /// True if the region's entries and Raft state are removed before the rest of this write.
    pub is_cleared: bool,
}

/// The durable logs of all regions of a store. Calls block. The state that an engine shows when it opens is durable,
/// even if it was written without a sync.
pub trait LogEngine: Send + Sync {
    /// Writes the batch atomically. With `is_synced`, this batch and every earlier one are durable when this returns.
    /// Otherwise a crash may remove it, with a suffix of the batches after the last synced one. A failure poisons the
    /// engine for good.
    fn write(&self, batch: &LogBatch, is_synced: bool) -> Result<()>;

    /// Returns consecutive entries from `first_index` up to `last_index` (inclusive) or `bytes_max`, and at least one
    /// if the first exists. Checks the chain of each entry against the entry before it. (The first entry is only
    /// checked if the one before it is stored, or is the truncation point.)
    fn read_entries(
        &self,
        region: RegionId,
        first_index: Index,
        last_index: Index,
        bytes_max: usize,
    ) -> Result<Vec<Entry>>;

    /// Returns every region's Raft state, in order of regions.
    fn raft_states(&self) -> Result<Vec<(RegionId, RaftState)>>;

    /// Returns the last stored entry of each of these regions, which are given in ascending order. It may be later than
    /// [`RaftState::last`]. `None` means that the region has no entry.
    fn last_positions(&self, regions: &[RegionId]) -> Result<Vec<Option<LogPosition>>>;

    /// Returns every region's Raft state, in order of regions, with the present end of the log: the stored state may be
    /// older than entries that only extended the log.
    fn raft_states_with_ends(&self) -> Result<Vec<(RegionId, RaftState)>> {
        let mut states = self.raft_states()?;
        let regions: Vec<_> = states.iter().map(|(region, _)| *region).collect();
        for ((_, state), last) in states.iter_mut().zip(self.last_positions(&regions)?) {
            state.last = last.filter(|last| last.index > state.last.index).unwrap_or(state.last);
        }
        Ok(states)
    }

    /// Returns all lifecycle records that were not removed, in order.
    fn lifecycle_records(&self) -> Result<Vec<LifecycleRecord>>;

    /// Returns the identity of this store, or `None` before it has joined a cluster.
    fn ident(&self) -> Result<Option<StoreIdent>>;

    fn local_rows(&self) -> Result<Vec<(Bytes, Bytes)>>;

    /// Returns the bytes that this engine's files take.
    fn disk_bytes(&self) -> u64;

    fn written(&self) -> Written {
        Written::default()
    }

    /// Returns an estimate of the bytes that compactions still have to rewrite.
    fn pending_compaction_bytes(&self) -> u64 {
        0
    }

    /// Returns the room on the disk that this engine needs for its own flushes and compactions, and for its next start.
    fn room_bytes(&self) -> u64 {
        0
    }
}

impl LogBatch {
    /// Returns whether there is nothing to write.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.writes.is_empty()
            && self.records.is_empty()
            && self.records_removed.is_empty()
            && self.ident.is_none()
            && self.local_rows.is_empty()
    }

    /// Returns the bytes of entries in the batch.
    #[must_use]
    pub fn entry_bytes(&self) -> usize {
        self.writes.iter().flat_map(|write| &write.entries).map(Entry::size_bytes).sum()
    }
}
