//! The KV: a database without a write-ahead log (decision 0018).
//!
//! Every write is already durable in the Raft log, and a second log would write it again. So a write passes the [`throttle`]
//! and the [`intake`] into memory, and only a flush makes it durable. After a crash the store applies the rest of its Raft
//! log again.
//!
//! **Invariant:** a crash leaves a prefix of the batches, each one complete, with at least those before the last flush.

mod buffer;
mod empty;
mod head;
mod intake;
mod layers;
mod neighbours;
mod reclaim;
mod snapshot;
mod spans;
mod spool;
mod staged;
mod throttle;
mod uncached;

use std::{
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use bytes::Bytes;
use engine::{
    DiskAction, FileReader, KvBatch, KvEngine, KvSnapshot, KvStats, Pace, Reclaim, Result, Spool, StagedFile,
};
use parking_lot::Mutex;
use rocksdb::{IngestExternalFileOptions, ReadOptions, ReadTier, WriteBatch, WriteOptions};

use self::{
    empty::{Prober, REPORTS_MAX},
    intake::Intake,
    layers::Purpose,
    reclaim::{DeadBytes, Reclaimer},
    snapshot::{NoSnapshot, Snapshot},
    spool::SpoolFile,
    staged::{Staging, folder_in, link_all, synced_paths},
    throttle::Throttle,
};
use crate::{
    Options,
    error::{self, Health},
    files::{self, Files},
    folder::{self, FolderLock},
    rocks::{Db, RocksError},
};

/// The number of buffers that fill a memtable. With fewer, sorted keys lie closer together, and the buffers take more memory.
const BUFFERS_PER_MEMTABLE: usize = 16;

/// The KV engine of a store.
///
/// Dropping it is like a crash: writes that were not flushed are lost. It may flush on its own, when a memtable is
/// full.
pub struct RocksKv {
    database: Arc<Database>,
    health: Arc<Health>,
    staging: Mutex<Staging>,
    intake: Arc<Intake>,
    throttle: Arc<Throttle>,
    reclaimer: Reclaimer,
    _prober: Prober,
    read_options: ReadOptions,
    /// Bytes of keys and values that were written before the last finished flush began.
    flushed_bytes: AtomicU64,
}

/// The database, in a folder that stays locked as long as the database is open. Snapshots may outlive the engine.
pub(crate) struct Database {
    pub(crate) db: Db,
    files: Files,
    _lock: FolderLock,
}

impl Database {
    fn write(&self, rows: WriteBatch) -> std::result::Result<(), RocksError> {
        let mut options = WriteOptions::default();
        options.disable_wal(true);
        self.db.write_rows(rows, &options)
    }
}

impl RocksKv {
    /// Opens the KV in this folder, or creates it. Fails if the files are corrupt.
    pub fn open(path: &Path, options: &Options) -> Result<RocksKv> {
        let lock = FolderLock::take(path)?;
        // A salvage shares the other options, and leaves values in their tables.
        let mut kv_options = options.kv()?;
        kv_options.set_enable_blob_files(options.blob_bytes_min > 0);
        let (db, files) = Files::open(path, &kv_options, options, options.compaction_thread_count)?;
        let database = Arc::new(Database { db, files, _lock: lock });
        let health = Arc::new(Health::default());
        let staging = Staging::open(path, options.staged()?, Arc::clone(&health))?;
        let buffer_bytes = options.kv_memtable_bytes / BUFFERS_PER_MEMTABLE;
        let dead = DeadBytes::load(&database.db, options.blob_bytes_min);
        let failed = |failure| error::of(DiskAction::Open, failure);
        let reports = crossbeam_channel::bounded(REPORTS_MAX);
        let intake =
            Intake::start(Arc::clone(&database), Arc::clone(&health), buffer_bytes, dead, reports.0.clone());
        let intake = Arc::new(intake.map_err(failed)?);
        let throttle = Arc::new(Throttle::new(options));
        let reclaimer = Reclaimer::start(
            Arc::clone(&intake),
            Arc::clone(&database),
            Arc::clone(&throttle),
            Arc::clone(&health),
            options,
        );
        Ok(RocksKv {
            reclaimer: reclaimer.map_err(failed)?,
            _prober: Prober::start(Arc::clone(&intake), reports).map_err(failed)?,
            database,
            health,
            staging: Mutex::new(staging),
            intake,
            throttle,
            read_options: ReadOptions::default(),
            flushed_bytes: AtomicU64::new(0),
        })
    }

    /// Checks that the files in use are still in the folder. Returns the losses that it has made up for, and fails at any other.
    pub fn inspect(&self) -> Result<Vec<String>> {
        self.health.inspect()?;
        Ok(Vec::from_iter(self.database.files.inspect(&self.database.db)?))
    }

    /// Returns whether no write has ever been flushed or made in this run.
    #[must_use]
    pub fn is_new(&self) -> bool {
        self.database.db.latest_sequence_number() == 0
    }

    /// Adds the pairs of table files to the data, like [`KvEngine::ingest`]. The files may be staged files of another KV.
    pub fn ingest_files(&self, paths: Vec<PathBuf>) -> Result<()> {
        self.add_files(paths, false)
    }

    fn add_files(&self, paths: Vec<PathBuf>, consumes: bool) -> Result<()> {
        if paths.is_empty() {
            return self.health.check();
        }
        let mut options = IngestExternalFileOptions::default();
        options.set_move_files(consumes);
        options.set_allow_global_seqno(true);
        options.set_snapshot_consistency(true);
        options.set_allow_blocking_flush(true);
        options.set_ingest_behind(false);
        self.intake
            .ingest(|| self.health.keep(DiskAction::Ingest, self.database.db.ingest_tables(&options, paths)))
    }

    fn snapshot_for(&self, purpose: Purpose) -> Box<dyn KvSnapshot> {
        match self.health.check() {
            Ok(()) => Box::new(Snapshot { purpose, ..self.intake.snapshot() }),
            Err(_) => Box::new(NoSnapshot),
        }
    }

    fn get_with(&self, key: &[u8], options: &ReadOptions) -> Result<Option<Bytes>> {
        let value = self
            .database
            .db
            .read_value(key, options)
            .map_err(|failure| error::of(DiskAction::Read, failure))?;
        Ok(value.map(|value| Bytes::copy_from_slice(&value)))
    }

    fn stage<T>(&self, step: impl FnOnce(&mut Staging) -> Result<T>) -> Result<T> {
        self.health.check()?;
        step(&mut self.staging.lock())
    }
}

impl KvEngine for RocksKv {
    fn write(&self, batch: &KvBatch) -> Result<()> {
        self.throttle.pace(&self.database.db, batch.size_bytes(), || self.intake.write(batch))
    }

    fn get(&self, key: &[u8]) -> Result<Option<Bytes>> {
        self.health.check()?;
        self.intake.find(key).map_or_else(|| self.get_with(key, &self.read_options), Ok)
    }

    fn get_neighbours(&self, keys: &[Vec<u8>], bytes_max: usize) -> Vec<Option<Bytes>> {
        self.health.check().map(|()| self.intake.get_neighbours(keys, bytes_max)).unwrap_or_default()
    }

    fn get_flushed(&self, key: &[u8]) -> Result<Option<Bytes>> {
        self.health.check()?;
        // Writes have no write-ahead log, so for RocksDB the persisted data is that in the table files.
        let mut options = ReadOptions::default();
        options.set_read_tier(ReadTier::Persisted);
        self.get_with(key, &options)
    }

    fn snapshot(&self) -> Box<dyn KvSnapshot> {
        self.snapshot_for(Purpose::Client)
    }

    fn bulk_snapshot(&self) -> Box<dyn KvSnapshot> {
        self.snapshot_for(Purpose::Bulk)
    }

    fn size_snapshot(&self) -> Box<dyn KvSnapshot> {
        self.snapshot_for(Purpose::Sizes)
    }

    fn file_reader(&self) -> Option<Box<dyn FileReader>> {
        Some(Box::new(uncached::Uncached::new(self.database.files.path())))
    }

    fn flush(&self) -> Result<()> {
        let written_bytes = self.intake.written_bytes.load(Ordering::Relaxed);
        self.database.files.note_flushed(self.intake.flush()?);
        self.flushed_bytes.fetch_max(written_bytes, Ordering::Relaxed);
        Ok(())
    }

    fn unflushed_bytes(&self) -> u64 {
        let flushed_bytes = self.flushed_bytes.load(Ordering::Relaxed);
        self.intake.written_bytes.load(Ordering::Relaxed).saturating_sub(flushed_bytes)
    }

    fn flush_room_bytes(&self) -> u64 {
        let in_memory = files::memtable_bytes(&self.database.db) + self.intake.size_bytes() as u64;
        in_memory.min(self.unflushed_bytes())
    }

    fn compaction_room_bytes(&self) -> u64 {
        self.database.files.compaction_room_bytes(&self.database.db)
    }

    fn stage_create(&self, name: &str) -> Result<()> {
        self.stage(|staging| staging.create(name))
    }

    fn stage_append(&self, name: &str, pairs: &[(Bytes, Bytes)]) -> Result<()> {
        self.stage(|staging| staging.append(name, pairs))
    }

    fn stage_sync(&self, name: &str) -> Result<()> {
        self.stage(|staging| staging.sync(name))
    }

    fn stage_list(&self) -> Result<Vec<StagedFile>> {
        self.stage(|staging| staging.list())
    }

    fn stage_delete(&self, name: &str) -> Result<()> {
        self.stage(|staging| staging.delete(name))
    }

    fn ingest(&self, names: &[String]) -> Result<()> {
        let paths = synced_paths(&folder_in(self.database.files.path()), names)?;
        // Apply waits for this call, and a copy of a large region would take seconds.
        match link_all(&paths) {
            Some(links) => self.add_files(links, true),
            None => self.ingest_files(paths),
        }
    }

    fn spool(&self) -> Result<Box<dyn Spool>> {
        Ok(Box::new(self.stage(|staging| SpoolFile::create(staging.next_spool_path()))?))
    }

    fn disk_bytes(&self) -> u64 {
        folder::disk_bytes(self.database.files.path())
    }

    fn reclaim(&self, effort: Reclaim) {
        self.reclaimer.request(effort);
    }

    fn clears_for_files(&self, start_key: &[u8], end_key: &[u8]) -> bool {
        self.reclaimer.clears_for_files(start_key, end_key)
    }

    fn set_pace(&self, pace: Arc<dyn Pace>) {
        self.reclaimer.set_pace(pace);
    }

    fn batch_bytes_max(&self) -> Option<usize> {
        self.throttle.batch_bytes_max()
    }

    fn stats(&self) -> KvStats {
        let backlog = self.throttle.backlog(&self.database.db);
        KvStats {
            level0_count: backlog.level0_count,
            pending_compaction_bytes: backlog.pending_bytes,
            is_slowing: backlog.rate.is_some(),
            is_crowded: backlog.level0_count >= throttle::LEVEL0_CROWDED,
            stalled: self.throttle.stalled(),
            written: self.database.files.written(),
            ..self.reclaimer.stats()
        }
    }

    fn free_bytes(&self) -> u64 {
        folder::free_bytes(self.database.files.path())
    }
}
