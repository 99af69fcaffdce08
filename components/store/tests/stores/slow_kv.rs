//! A KV engine with adjustable delays of snapshots, whose process can die.

use std::sync::{
    Arc, Mutex,
    atomic::{AtomicBool, AtomicU64, Ordering},
};

use bytes::Bytes;
use engine::{KvBatch, KvEngine, KvSnapshot, KvStats, Result, Spool, StagedFile};

use crate::mortal::Fuse;

/// The time that each of the next snapshots takes, in nanoseconds of the test's clock.
#[derive(Default)]
pub(crate) struct SnapshotDelay(pub(crate) AtomicU64, pub(crate) Mutex<Option<Meanwhile>>);

/// Work of another thread that happens right after the next snapshot.
pub(crate) type Meanwhile = Box<dyn FnOnce() + Send>;

/// A KV engine that passes all calls on to another one. After each snapshot, it lets time pass before it returns.
pub(crate) struct SlowKv {
    pub(crate) engine: Arc<dyn KvEngine>,
    pub(crate) delay: Arc<SnapshotDelay>,
    pub(crate) pass: Box<dyn Fn(u64) + Send + Sync>,
    pub(crate) fuse: Arc<Fuse>,
    pub(crate) is_crowded: Arc<AtomicBool>,
    pub(crate) is_clearing: Arc<AtomicBool>,
}

impl KvEngine for SlowKv {
    fn snapshot(&self) -> Box<dyn KvSnapshot> {
        let snapshot = self.engine.snapshot();
        let meanwhile = self.delay.1.lock().expect("no test panics here").take();
        meanwhile.into_iter().for_each(|work| work());
        (self.pass)(self.delay.0.load(Ordering::Relaxed));
        snapshot
    }

    fn stats(&self) -> KvStats {
        KvStats { is_crowded: self.is_crowded.load(Ordering::Relaxed), ..KvStats::default() }
    }

    fn clears_for_files(&self, _: &[u8], _: &[u8]) -> bool {
        self.is_clearing.load(Ordering::Relaxed)
    }

    fn write(&self, batch: &KvBatch) -> Result<()> {
        self.fuse.step()?;
        self.engine.write(batch)
    }

    fn get(&self, key: &[u8]) -> Result<Option<Bytes>> {
        self.engine.get(key)
    }

    fn get_flushed(&self, key: &[u8]) -> Result<Option<Bytes>> {
        self.engine.get_flushed(key)
    }

    fn flush(&self) -> Result<()> {
        self.fuse.step()?;
        self.engine.flush()
    }

    fn unflushed_bytes(&self) -> u64 {
        self.engine.unflushed_bytes()
    }

    fn stage_create(&self, name: &str) -> Result<()> {
        self.fuse.step()?;
        self.engine.stage_create(name)
    }

    fn stage_append(&self, name: &str, pairs: &[(Bytes, Bytes)]) -> Result<()> {
        self.fuse.step()?;
        self.engine.stage_append(name, pairs)
    }

    fn stage_sync(&self, name: &str) -> Result<()> {
        self.fuse.step()?;
        self.engine.stage_sync(name)
    }

    fn stage_list(&self) -> Result<Vec<StagedFile>> {
        self.engine.stage_list()
    }

    fn spool(&self) -> Result<Box<dyn Spool>> {
        self.engine.spool()
    }

    fn stage_delete(&self, name: &str) -> Result<()> {
        self.fuse.step()?;
        self.engine.stage_delete(name)
    }

    fn ingest(&self, names: &[String]) -> Result<()> {
        self.fuse.step()?;
        self.engine.ingest(names)
    }

    fn disk_bytes(&self) -> u64 {
        self.engine.disk_bytes()
    }

    fn free_bytes(&self) -> u64 {
        self.engine.free_bytes()
    }
}
