//! A store's disk in memory. On request it is killed, loses power, fills up, fails, or flips bits.
//!
//! Each engine has three layers:
//!
//! - *Applied* is the state that its handles show.
//! - *In flight* is an ordered list of writes that are not durable yet.
//! - *Durable* is the state that survives every crash.
//!
//! A loss of power keeps the durable layer and a prefix of the list, and loses staged files that were not synced. A
//! kill of the process keeps the whole list of the log, which is in the operating system's cache. Of the KV's list it
//! keeps only a prefix, because those writes are in the process's memory and the engine may have flushed some of them.
//! The state that an engine shows when it opens is durable.
//!
//! Two operations of the KV are not part of the order of writes (decision 0018). Ingested pairs are durable at once,
//! even if earlier writes are lost. A deleted staged file stays deleted.
//!
//! Caveats: a failed sync leaves its batch in flight, so the batch may survive in the end. To crash in the middle of a
//! write, order such a fault and then call [`MemDisk::power_loss`].

mod kv;
mod log;

use std::sync::{
    Arc, Mutex, MutexGuard, PoisonError,
    atomic::{AtomicU64, Ordering},
};

use types::{Index, RegionId};

use self::{
    kv::{KvLayers, MemKv},
    log::{LogLayers, MemLog},
};
use crate::{DiskAction, Error, KvEngine, LogEngine, Result};

/// A function that draws a number below its argument, which is never zero.
pub type Draw<'a> = &'a mut dyn FnMut(u64) -> u64;

/// One store's disk. Clones refer to the same disk.
#[derive(Clone)]
pub struct MemDisk {
    state: Arc<Mutex<DiskState>>,
}

/// A failure that a [`MemDisk`] produces once on request. It poisons the engine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// The next write of the log fails and writes nothing.
    LogWrite,
    /// The sync of the next synced write of the log fails. The batch may survive or not.
    LogSync,
    /// The next write of the KV fails and writes nothing.
    KvWrite,
    /// The next flush of the KV fails and makes nothing durable.
    KvFlush,
    /// The next sync of a staged file fails, and the file is not durable.
    StageSync,
}

/// Counters of a [`MemDisk`] since it was created.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MemCounters {
    /// Batches written to the log.
    pub log_writes: u64,
    /// Batches of the log that were synced.
    pub log_syncs: u64,
    /// Bytes of entries written to the log.
    pub log_bytes: u64,
    /// Batches written to the KV.
    pub kv_writes: u64,
    pub kv_flushes: u64,
    /// Ingestions of staged files into the KV.
    pub kv_ingests: u64,
    /// Bytes of keys and values written to the KV, without ingested ones.
    pub kv_bytes: u64,
}

/// The state behind the lock.
struct DiskState {
    /// Raised by every crash. Handles of an earlier generation are dead.
    generation: u64,
    is_open: bool,
    is_full: bool,
    is_cold: bool,
    free_bytes: u64,
    faults: Vec<Fault>,
    counters: MemCounters,
    /// Each snapshot of the KV holds a clone, and counts its scans in it.
    snapshot_token: Arc<AtomicU64>,
    log: LogLayers,
    kv: KvLayers,
}

impl Default for MemDisk {
    fn default() -> MemDisk {
        MemDisk::new()
    }
}

impl MemDisk {
    /// Returns an empty disk that is not open.
    #[must_use]
    pub fn new() -> MemDisk {
        let state = DiskState {
            generation: 0,
            is_open: false,
            is_full: false,
            is_cold: false,
            free_bytes: u64::MAX,
            faults: Vec::new(),
            counters: MemCounters::default(),
            snapshot_token: Arc::default(),
            log: LogLayers::default(),
            kv: KvLayers::default(),
        };
        MemDisk { state: Arc::new(Mutex::new(state)) }
    }

    /// Returns another disk with what a crash would leave on this one now.
    #[must_use]
    pub fn image(&self, draw: Draw<'_>) -> MemDisk {
        let image = MemDisk::new();
        let (log, kv) = {
            let own = self.lock();
            (own.log.clone(), own.kv.clone())
        };
        image.lock().log = log;
        image.lock().kv = kv;
        image.crash(draw);
        image
    }

    /// Opens the disk, for the first time or after [`MemDisk::crash`] or [`MemDisk::power_loss`].
    ///
    /// # Panics
    /// If the disk is open: two processes never share one.
    #[must_use]
    pub fn open(&self) -> (Arc<dyn LogEngine>, Arc<dyn KvEngine>) {
        let mut state = self.lock();
        assert!(!state.is_open, "a disk is opened again only after a crash or a power loss");
        state.is_open = true;
        state.log.open();
        state.kv.open();
        let generation = state.generation;
        let log = MemLog { disk: self.clone(), generation };
        let kv = MemKv { disk: self.clone(), generation };
        (Arc::new(log), Arc::new(kv))
    }

    /// Returns the number of snapshots of the KV that are held.
    #[must_use]
    pub fn snapshot_count(&self) -> usize {
        Arc::strong_count(&self.lock().snapshot_token) - 1
    }

    /// Returns the number of scans of the KV so far. On a real disk each is a seek.
    #[must_use]
    pub fn scan_count(&self) -> u64 {
        self.lock().snapshot_token.load(Ordering::Relaxed)
    }

    /// Kills the store's process. Every handle is dead from now on.
    pub fn crash(&self, draw: Draw<'_>) {
        let mut state = self.lock();
        state.close();
        state.kv.lose_memory(draw);
    }

    /// Cuts the power of a store that runs or was killed. Every handle is dead from now on.
    pub fn power_loss(&self, draw: Draw<'_>) {
        let mut state = self.lock();
        state.close();
        state.log.lose_cache(draw);
        state.kv.lose_memory(draw);
    }

    /// Makes a prefix of the KV's writes durable, as an engine does on its own when a memtable is full.
    pub fn background_flush(&self, draw: Draw<'_>) {
        self.lock().kv.flush_prefix(draw);
    }

    /// Makes the next matching operation fail.
    pub fn fail_next(&self, fault: Fault) {
        self.lock().faults.push(fault);
    }

    /// Fills the disk, or frees space. A full disk refuses every operation that needs space with [`Error::DiskFull`],
    /// without any effect.
    pub fn set_full(&self, is_full: bool) {
        self.lock().is_full = is_full;
    }

    /// Lets the cache lack every key whose last byte is odd, or none. New snapshots then refuse to read these without waiting.
    pub fn set_cold(&self, is_cold: bool) {
        self.lock().is_cold = is_cold;
    }

    /// Sets the result of [`KvEngine::free_bytes`].
    pub fn set_free_bytes(&self, free_bytes: u64) {
        self.lock().free_bytes = free_bytes;
    }

    /// Flips a bit of a stored entry for good. Returns `false` if there is no such entry.
    pub fn corrupt_entry(&self, region: RegionId, index: Index, draw: Draw<'_>) -> bool {
        self.lock().log.corrupt_entry(region, index, draw)
    }

    /// Flips a bit of a stored value for good, which no checksum notices. Returns `false` if there is no such key or
    /// its value is empty.
    pub fn corrupt_value(&self, key: &[u8], draw: Draw<'_>) -> bool {
        self.lock().kv.corrupt_value(key, draw)
    }

    #[must_use]
    pub fn counters(&self) -> MemCounters {
        self.lock().counters
    }

    /// Returns the state, even if another user has panicked: no operation leaves it half done.
    fn lock(&self) -> MutexGuard<'_, DiskState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl DiskState {
    fn close(&mut self) {
        self.generation += 1;
        self.is_open = false;
        self.faults.clear();
    }

    /// Fails if the handle is dead.
    fn check_generation(&self, generation: u64) -> Result<()> {
        if generation == self.generation { Ok(()) } else { Err(Error::Poisoned) }
    }

    /// Fails if the disk is full.
    fn check_space(&self, action: DiskAction) -> Result<()> {
        if self.is_full { Err(Error::DiskFull { action }) } else { Ok(()) }
    }

    /// Returns whether this fault was requested, and withdraws the request.
    fn takes_fault(&mut self, fault: Fault) -> bool {
        let position = self.faults.iter().position(|ordered| *ordered == fault);
        position.map(|at| self.faults.remove(at)).is_some()
    }
}

/// Returns the error for a requested fault.
fn injected(action: DiskAction) -> Error {
    Error::Io { action, message: "injected fault".to_owned() }
}

/// Returns the same bytes with one flipped bit. `bytes` must not be empty.
fn flip_bit(bytes: &[u8], draw: Draw<'_>) -> bytes::Bytes {
    let mut bytes = bytes.to_vec();
    let bit = usize::try_from(draw(bytes.len() as u64 * 8)).unwrap_or(0);
    bytes[bit / 8] ^= 1 << (bit % 8);
    bytes.into()
}

#[cfg(test)]
mod tests;
