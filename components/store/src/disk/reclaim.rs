//! The space that a store takes, and the progress of an operator's requests to give that of dead data back at once.

use std::sync::atomic::AtomicU64;

use engine::KvStats;
use parking_lot::Mutex;

/// The progress that the actors publish.
#[derive(Default)]
pub(crate) struct Reclaiming {
    pub(crate) regions_left: AtomicU64,
    pub(crate) regions_failed: AtomicU64,
    /// The requests for a compaction that upkeep has not passed on to the engine.
    pub(crate) compactions_left: AtomicU64,
    /// Upkeep reads the engines, so that no caller waits for a disk that hangs.
    pub(crate) state: Mutex<DiskState>,
    pub(crate) snapshot_lack: Mutex<Option<SnapshotLack>>,
}

/// A region whose snapshot the store refuses for its size.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SnapshotLack {
    pub region_id: types::RegionId,
    pub needed_bytes: u64,
    pub room_bytes: u64,
}

/// The state of a store's engines, at most half a second ago.
#[derive(Clone, Copy, Debug, Default)]
pub struct DiskState {
    /// Both engines, with the trash.
    pub used_bytes: u64,
    pub trash_bytes: u64,
    /// The free bytes that flushes and compactions need. The store refuses writes below these and its reserve.
    pub working_bytes: u64,
    pub kv: KvStats,
}

/// The space of a store, and its work to give some back.
#[derive(Clone, Copy, Debug)]
pub struct DiskUse {
    pub state: DiskState,
    /// The reads that have gone to a disk reader because memory could not answer them, in all.
    pub missed_read_count: u64,
    /// The regions that [`crate::Store::remove_expired`] has not finished, and those in which its last call has failed.
    pub regions_left: u64,
    pub regions_failed: u64,
    /// True until [`crate::Store::compact_data`] has ended.
    pub is_compacting: bool,
    /// The largest snapshot for which there is no room.
    pub snapshot_lack: Option<SnapshotLack>,
}
