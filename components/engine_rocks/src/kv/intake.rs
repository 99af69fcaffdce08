//! The path of writes into the memtable (decision 0037).
//!
//! Inserting keys in random order into RocksDB's skip list misses the CPU's caches at each key, and apply would wait for
//! that. So writes collect in a buffer, and another thread inserts each full buffer in key order.
//!
//! ```text
//!  KvBatch ─▶ open buffer ─(full)─▶ sealed buffer ─▶ inserter: each key's last write, sorted, as one batch ─▶ memtable
//! ```
//!
//! Two invariants hold:
//! - The database has a prefix of the batches, because it gets whole buffers, atomically and in order. So RocksDB may flush at
//!   any time.
//! - The database has no write that is newer than the buffers' writes of the same key. So a read takes the first answer of
//!   open buffer, sealed buffer and database.

use std::{
    io,
    ops::ControlFlow,
    sync::{
        Arc, Weak,
        atomic::{AtomicU64, Ordering},
    },
    thread::{self, JoinHandle},
};

use bytes::Bytes;
use crossbeam_channel::{Receiver, Sender};
use engine::{DiskAction, Error, KvBatch, KvOp, KvSnapshot, Result};
use parking_lot::{Mutex, RwLock};
use rocksdb::{WriteBatch, properties};

use super::{
    BUFFERS_PER_MEMTABLE, Database,
    buffer::{Buffer, Written},
    empty::{EmptyRanges, Probe},
    layers::{Buffered, Ending, OwnedSnapshot, Purpose},
    neighbours,
    reclaim::DeadBytes,
    snapshot::Snapshot,
    spans::Span,
};
use crate::{error::Health, rocks::RocksError};

/// The most old buffers that snapshots may keep in memory. Beyond it, writes bypass the buffers until a snapshot ends.
const KEPT_BUFFERS_MAX: usize = 16;

/// The buffers in front of a database.
pub(super) struct Intake {
    database: Arc<Database>,
    health: Arc<Health>,
    buffer_bytes: usize,
    /// Locked for a whole write, which may wait for the disk. Readers never take this lock.
    writer: Mutex<Writer>,
    buffers: Mutex<Buffers>,
    /// Locked after `writer`, and before `buffers`.
    empty: Mutex<EmptyRanges>,
    reports: Sender<Option<Probe>>,
    pub(super) dead: DeadBytes,
    /// The bytes of the keys and values of all batches so far.
    pub(super) written_bytes: AtomicU64,
    /// A sequence number up to which all writes are in tables.
    pub(super) flushed_sequence: AtomicU64,
}

#[derive(Clone, Default)]
struct Buffers {
    open: Arc<RwLock<Buffer>>,
    sealed: Arc<RwLock<Buffer>>,
}

struct Writer {
    inserter: Inserter,
    /// The buffers that take no more writes, and may still be in memory.
    closed: Vec<Weak<RwLock<Buffer>>>,
    /// The bytes since the last look at the size of the memtable.
    unseen_bytes: usize,
}

/// The thread that inserts a sealed buffer into the memtable, so that no write waits for these milliseconds.
struct Inserter {
    /// `None` ends the thread.
    tasks: Sender<Option<Arc<RwLock<Buffer>>>>,
    results: Receiver<std::result::Result<(), RocksError>>,
    is_pending: bool,
    thread: Option<JoinHandle<()>>,
}

impl Intake {
    pub(super) fn start(
        database: Arc<Database>,
        health: Arc<Health>,
        buffer_bytes: usize,
        dead: DeadBytes,
        reports: Sender<Option<Probe>>,
    ) -> io::Result<Intake> {
        let writer =
            Writer { inserter: Inserter::start(Arc::clone(&database))?, closed: Vec::new(), unseen_bytes: 0 };
        Ok(Intake {
            dead,
            written_bytes: 0.into(),
            flushed_sequence: database.db.latest_sequence_number().into(),
            database,
            health,
            buffer_bytes,
            writer: Mutex::new(writer),
            buffers: Mutex::default(),
            empty: Mutex::default(),
            reports,
        })
    }

    pub(super) fn write(&self, batch: &KvBatch) -> Result<()> {
        let mut writer = self.writer.lock();
        self.health.check()?;
        self.empty.lock().before_write(batch);
        if deletes_range(batch) {
            let narrowed = narrow(batch, &Snapshot { purpose: Purpose::Sizes, ..self.snapshot() });
            self.insert(&narrowed, &mut writer)?;
            self.empty.lock().after_write(batch);
        } else {
            self.insert(batch, &mut writer)?;
        }
        self.written_bytes.fetch_add(batch.size_bytes() as u64, Ordering::Relaxed);
        Ok(())
    }

    fn insert(&self, batch: &KvBatch, writer: &mut Writer) -> Result<()> {
        writer.closed.retain(|buffer| buffer.strong_count() > 0);
        assert!(writer.closed.len() <= KEPT_BUFFERS_MAX, "snapshots keep a bounded number of buffers");
        let deletes_range = deletes_range(batch);
        // RocksDB flushes a memtable by itself when it is full, or has many deleted ranges.
        if deletes_range || self.is_memtable_nearly_full(writer) {
            self.dead.measure(&self.database.db);
        }
        writer.unseen_bytes += batch.size_bytes();
        if deletes_range || batch.size_bytes() >= self.buffer_bytes || writer.closed.len() >= KEPT_BUFFERS_MAX
        {
            self.empty_buffers(writer)?;
            assert_eq!(self.size_bytes(), 0, "an older write in a buffer would hide the batch");
            self.write_directly(rows_of(batch, deletes_range), writer)?;
        } else {
            self.append(batch, writer)?;
        }
        self.dead.note(batch, &self.database.db);
        Ok(())
    }

    fn is_memtable_nearly_full(&self, writer: &mut Writer) -> bool {
        if writer.unseen_bytes < self.buffer_bytes / 4 {
            return false;
        }
        writer.unseen_bytes = 0;
        let size_bytes = self.database.db.property(properties::CUR_SIZE_ACTIVE_MEM_TABLE);
        size_bytes >= (self.buffer_bytes * BUFFERS_PER_MEMTABLE / 8 * 7) as u64
    }

    fn append(&self, batch: &KvBatch, writer: &mut Writer) -> Result<()> {
        let open = Arc::clone(&self.buffers.lock().open);
        open.write().append(batch);
        if open.read().size_bytes() >= self.buffer_bytes {
            self.health.keep(DiskAction::Write, writer.inserter.wait())?;
            let next = Arc::new(RwLock::new(open.read().successor()));
            *self.buffers.lock() = Buffers { open: next, sealed: Arc::clone(&open) };
            writer.closed.push(Arc::downgrade(&open));
            writer.inserter.begin(open);
        }
        Ok(())
    }

    /// Writes a tombstone for the first key from `from` on that has no value, which changes no read. Returns that key.
    pub(super) fn delete_absent(&self, from: &[u8]) -> Result<Vec<u8>> {
        let mut writer = self.writer.lock();
        self.health.check()?;
        // An ingestion runs without the lock, and could add the key between the read and the write.
        if self.empty.lock().is_ingesting() {
            return Err(Error::WouldWait);
        }
        let (snapshot, mut key, mut batch) = (self.snapshot(), from.to_vec(), KvBatch::new());
        while snapshot.get(&key)?.is_some() {
            key.push(0);
        }
        batch.delete(&[&key]);
        self.insert(&batch, &mut writer)?;
        Ok(key)
    }

    /// Makes all writes so far durable. Returns their sequence number.
    pub(super) fn flush(&self) -> Result<u64> {
        self.dead.measure(&self.database.db);
        let mut writer = self.writer.lock();
        self.empty_buffers(&mut writer)?;
        let sequence = self.database.db.latest_sequence_number();
        self.dead.seal(sequence);
        drop(writer);
        self.dead.save();
        self.health.keep(DiskAction::Flush, self.database.db.flush_memtable())?;
        self.flushed_sequence.fetch_max(sequence, Ordering::Relaxed);
        Ok(sequence)
    }

    /// Lets `ingest` add pairs to the database, behind all writes so far.
    pub(super) fn ingest(&self, ingest: impl FnOnce() -> Result<()>) -> Result<()> {
        self.dead.measure(&self.database.db);
        {
            let mut writer = self.writer.lock();
            // An earlier write in a buffer would hide the pairs of the files.
            self.empty_buffers(&mut writer)?;
            self.empty.lock().begin_ingestion();
        }
        let result = ingest();
        // A deletion of a range that began before must not count as empty afterwards.
        let _writer = self.writer.lock();
        self.empty.lock().end_ingestion();
        result
    }

    /// Returns a snapshot, and watches the puts into the probe's range from that moment on.
    pub(super) fn begin_probe(&self, probe: Probe) -> Option<Snapshot> {
        let mut writer = self.writer.lock();
        // A scan looks for the database's next pair before it visits one of a buffer, which would hide the end of its way.
        self.health.report_later(self.empty_buffers(&mut writer))?;
        self.empty.lock().begin_probe(probe);
        Some(self.snapshot())
    }

    /// Takes a range that had no pair in the probe's snapshot.
    pub(super) fn end_probe(&self, empty: Span) {
        let _writer = self.writer.lock();
        self.empty.lock().end_probe(empty);
    }

    /// Moves all writes so far into the database.
    fn empty_buffers(&self, writer: &mut Writer) -> Result<()> {
        // Under the lock, so that no buffer follows one whose insertion has failed.
        self.health.check()?;
        self.health.keep(DiskAction::Write, writer.inserter.wait())?;
        let open = Arc::clone(&self.buffers.lock().open);
        let rows = open.read().to_rows();
        if !rows.is_empty() {
            self.write_directly(rows, writer)?;
            writer.closed.push(Arc::downgrade(&open));
        }
        *self.buffers.lock() = Buffers::default();
        Ok(())
    }

    fn write_directly(&self, rows: WriteBatch, writer: &Writer) -> Result<()> {
        assert!(!writer.inserter.is_pending, "no write overtakes the sealed buffer");
        self.health.keep(DiskAction::Write, self.database.write(rows))
    }

    /// Returns the last write of a key, if a buffer has it.
    pub(super) fn find(&self, key: &[u8]) -> Option<Written> {
        let buffers = self.buffers.lock().clone();
        buffers.find(key)
    }

    /// Reads like [`engine::KvEngine::get_neighbours`]. The buffers answer by their hash tables, because a scan would sort them.
    pub(super) fn get_neighbours(&self, keys: &[Vec<u8>], bytes_max: usize) -> Vec<Option<Bytes>> {
        // The buffers come first: a write that has left them is in the database.
        let buffers = self.buffers.lock().clone();
        let stored = neighbours::walk(&OwnedSnapshot::take(&self.database), keys, bytes_max);
        let mut bytes = 0;
        let newest = |(key, stored): (&Vec<u8>, Option<Bytes>)| {
            let value = (bytes < bytes_max).then(|| buffers.find(key).unwrap_or(stored))?;
            bytes += value.as_ref().map_or(0, Bytes::len);
            Some(value)
        };
        keys.iter().zip(stored).map_while(newest).collect()
    }

    pub(super) fn size_bytes(&self) -> usize {
        let Buffers { open, sealed } = self.buffers.lock().clone();
        [open, sealed].iter().map(|buffer| buffer.read().size_bytes()).sum()
    }

    pub(super) fn snapshot(&self) -> Snapshot {
        // No put can leave the empty ranges meanwhile, and so none that lies in one of them can be written.
        let empty = self.empty.lock();
        let buffers = self.buffers.lock();
        // The database comes first. The open buffer may grow and be drained meanwhile, and must not show less than it.
        let database = Box::new(OwnedSnapshot::take(&self.database));
        let layers = Buffered::cover(Buffered::cover(database, &buffers.sealed), &buffers.open);
        Snapshot { layers, empty: empty.known(), reports: self.reports.clone(), purpose: Purpose::Client }
    }
}

impl Buffers {
    fn find(&self, key: &[u8]) -> Option<Written> {
        [&self.open, &self.sealed].iter().find_map(|buffer| buffer.read().find(key, usize::MAX))
    }
}

impl Inserter {
    fn start(database: Arc<Database>) -> io::Result<Inserter> {
        let (tasks, buffers) = crossbeam_channel::unbounded::<Option<Arc<RwLock<Buffer>>>>();
        let (report, results) = crossbeam_channel::unbounded();
        let thread = thread::Builder::new().name("inserter".to_owned()).spawn(move || {
            while let Ok(Some(buffer)) = buffers.recv() {
                let rows = buffer.read().to_rows();
                drop(report.send(database.write(rows)));
            }
        })?;
        Ok(Inserter { tasks, results, is_pending: false, thread: Some(thread) })
    }

    fn begin(&mut self, buffer: Arc<RwLock<Buffer>>) {
        assert!(!std::mem::replace(&mut self.is_pending, true), "one buffer is sealed at a time");
        self.tasks.send(Some(buffer)).expect("the thread runs until the inserter is dropped");
    }

    /// Waits until the database has the sealed buffer.
    fn wait(&mut self) -> std::result::Result<(), RocksError> {
        if !std::mem::take(&mut self.is_pending) {
            return Ok(());
        }
        self.results.recv().expect("the thread reports on every buffer")
    }
}

impl Drop for Inserter {
    /// Waits for the thread, which keeps the database's folder locked.
    fn drop(&mut self) {
        drop(self.tasks.send(None));
        drop(self.thread.take().map(JoinHandle::join));
    }
}

fn deletes_range(batch: &KvBatch) -> bool {
    batch.ops().any(|op| matches!(op, KvOp::DeleteRange { .. }))
}

/// Returns the rows of a batch that bypasses the buffers. An overloaded store has such batches, so they are sorted too, unless
/// the deletion of a range depends on their order.
fn rows_of(batch: &KvBatch, deletes_range: bool) -> WriteBatch {
    let mut ops: Vec<_> = batch.ops().collect();
    if !deletes_range {
        // The sort is stable: the last write of a key stays the last.
        ops.sort_by_key(|op| match *op {
            KvOp::Put { key, .. } | KvOp::Delete { key } | KvOp::DeleteRange { start_key: key, .. } => key,
        });
    }
    let mut rows = WriteBatch::with_capacity_bytes(batch.size_bytes() + 12 * batch.len() + 12);
    for op in ops {
        match op {
            KvOp::Put { key, value } => rows.put(key, value),
            KvOp::Delete { key } => rows.delete(key),
            // It would take a sequence number that no table shows, and so look like a lost write.
            KvOp::DeleteRange { start_key, end_key } if start_key == end_key => {}
            KvOp::DeleteRange { start_key, end_key } => rows.delete_range(start_key, end_key),
        }
    }
    rows
}

/// The most pairs that are deleted key by key.
const NARROWED_PAIRS_MAX: usize = 256;
/// The most bytes that are deleted key by key, because the write reads the pairs that lie in table files.
const NARROWED_BYTES_MAX: usize = 256 << 10;

/// Returns a batch with the same effect on `before`, and with few and narrow ranges.
///
/// RocksDB sorts all range tombstones of its memtable anew after each one, and makes the next read of any key wait for that. So a
/// range with few pairs is deleted key by key, and a tombstone begins at its first pair: those of a job that always deletes from
/// the same key on would else overlap, and cost their number squared.
///
/// The caller holds the write lock from the snapshot to the write. All writes wait for the scans, so `before` should read no blob
/// files.
fn narrow(batch: &KvBatch, before: &Snapshot) -> KvBatch {
    let (mut narrowed, mut put_keys) = (KvBatch::new(), Vec::new());
    for op in batch.ops() {
        match op {
            KvOp::Put { key, value } => {
                narrowed.put(&[key], &[value]);
                put_keys.push(key);
            }
            KvOp::Delete { key } => narrowed.delete(&[key]),
            KvOp::DeleteRange { start_key, end_key } => {
                let span = Span::new(start_key, end_key);
                put_keys.extract_if(.., |key| span.contains(key)).for_each(|key| narrowed.delete(&[key]));
                delete_stored(span, before, &mut narrowed);
            }
        }
    }
    narrowed
}

fn delete_stored(span: Span, before: &Snapshot, batch: &mut KvBatch) {
    let (mut keys, mut size_bytes, mut is_large) = (Vec::new(), 0, false);
    // The first value that the scan leaves out stands for the others.
    let mut blob_bytes = None;
    let read_size =
        |key: &[u8]| before.get(key).map_or(NARROWED_BYTES_MAX, |value| value.unwrap_or_default().len());
    let ending = before.scan_or_report(&mut span.clone(), false, before.limits(true), &mut |key, value| {
        keys.push(key.to_vec());
        let value_bytes =
            if value.is_empty() { *blob_bytes.get_or_insert_with(|| read_size(key)) } else { value.len() };
        size_bytes += key.len() + value_bytes;
        is_large = keys.len() > NARROWED_PAIRS_MAX || size_bytes > NARROWED_BYTES_MAX;
        if is_large { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    });
    // A tombstone also deletes pairs that cannot be read.
    if is_large || !matches!(ending, Ok(Ending::Done)) {
        batch.delete_range(&[keys.first().unwrap_or(&span.start)], &[&span.end]);
    } else {
        keys.iter().for_each(|key| batch.delete(&[key]));
    }
}
