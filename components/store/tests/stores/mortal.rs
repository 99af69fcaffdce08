//! A process that dies before a chosen operation of its disk. From then on it changes and sends nothing.

use std::sync::{
    Arc,
    atomic::{AtomicBool, AtomicU64, Ordering},
};

use bytes::Bytes;
use engine::{Error, LifecycleRecord, LogBatch, LogEngine, RaftState, Result, StoreIdent};
use types::{Entry, Index, LogPosition, RegionId};

/// A counter of a process's disk operations, and the one at which the process dies.
pub(crate) struct Fuse {
    step_count: AtomicU64,
    /// The number of operations that still succeed.
    dies_at: AtomicU64,
    may_stop: AtomicBool,
}

/// A log engine that passes all calls on to another one until its process dies.
pub(crate) struct MortalLog {
    pub(crate) engine: Arc<dyn LogEngine>,
    pub(crate) fuse: Arc<Fuse>,
}

impl Default for Fuse {
    fn default() -> Fuse {
        Fuse {
            step_count: AtomicU64::new(0),
            dies_at: AtomicU64::new(u64::MAX),
            may_stop: AtomicBool::new(false),
        }
    }
}

impl Fuse {
    /// Returns the number of disk operations so far.
    pub(crate) fn step_count(&self) -> u64 {
        self.step_count.load(Ordering::Relaxed)
    }

    /// Lets the process die after `more` further operations.
    pub(crate) fn die_after(&self, more: u64) {
        self.dies_at.store(self.step_count() + more, Ordering::Relaxed);
    }

    /// Lets the store stop itself without a panic. Its current round then runs to the end.
    pub(crate) fn allow_stop(&self) {
        self.may_stop.store(true, Ordering::Relaxed);
    }

    pub(crate) fn on_stop(&self, reason: &str) {
        assert!(self.is_dead() || self.may_stop.load(Ordering::Relaxed), "the store stops: {reason}");
        self.dies_at.store(0, Ordering::Relaxed);
    }

    /// Returns whether the process has died.
    pub(crate) fn is_dead(&self) -> bool {
        self.step_count() > self.dies_at.load(Ordering::Relaxed)
    }

    /// Counts an operation. Returns an error if the process is dead.
    pub(crate) fn step(&self) -> Result<()> {
        self.step_count.fetch_add(1, Ordering::Relaxed);
        if self.is_dead() { Err(Error::Poisoned) } else { Ok(()) }
    }
}

impl LogEngine for MortalLog {
    fn write(&self, batch: &LogBatch, is_synced: bool) -> Result<()> {
        self.fuse.step()?;
        self.engine.write(batch, is_synced)
    }

    fn read_entries(
        &self,
        region: RegionId,
        first_index: Index,
        last_index: Index,
        bytes_max: usize,
    ) -> Result<Vec<Entry>> {
        self.engine.read_entries(region, first_index, last_index, bytes_max)
    }

    fn raft_states(&self) -> Result<Vec<(RegionId, RaftState)>> {
        self.engine.raft_states()
    }

    fn last_positions(&self, regions: &[RegionId]) -> Result<Vec<Option<LogPosition>>> {
        self.engine.last_positions(regions)
    }

    fn lifecycle_records(&self) -> Result<Vec<LifecycleRecord>> {
        self.engine.lifecycle_records()
    }

    fn ident(&self) -> Result<Option<StoreIdent>> {
        self.engine.ident()
    }

    fn local_rows(&self) -> Result<Vec<(Bytes, Bytes)>> {
        self.engine.local_rows()
    }

    fn disk_bytes(&self) -> u64 {
        self.engine.disk_bytes()
    }
}
