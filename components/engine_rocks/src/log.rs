//! The log: one database for all regions, with a write-ahead log (decision 0017).
//!
//! A log file for each region would cost an fsync for each region. So the entries and states of all regions are rows of one
//! database, and a batch is one atomic write with at most one fsync. Most entries are truncated while they are in the
//! memtable, so the engine itself chooses when to begin a new memtable, and with it a new file of the write-ahead log.
//!
//! **Invariant:** it does so only after a sync, so every file except the last is complete and durable. After a loss of power
//! the surviving writes are a prefix, even if they were not synced, and a truncated older file is corrupt.
#![allow(clippy::disallowed_types, reason = "I/O shell: a memtable has an age")]

use std::{
    path::Path,
    time::{Duration, Instant},
};

use bytes::Bytes;
use engine::{
    DiskAction, EntryRun, Error, LifecycleRecord, LogBatch, LogEngine, LogWrite, RaftState, Result,
    StoreIdent, Written,
};
use parking_lot::Mutex;
use rocksdb::{ReadOptions, WriteBatch, WriteOptions};
use types::{Chain, Entry, Index, LogPosition, RegionId};

use crate::{
    Options,
    codec::{self, IDENT, LIFECYCLE, LOCAL, RAFT_STATE},
    error::{self, Health},
    files::{self, Files, LogFile},
    folder::{self, FolderLock},
    rocks::{Db, Rows},
};

/// The least number of entries for which one range deletion removes a prefix or a whole log. Fewer entries are deleted
/// one by one: a range deletion slows every reader until it reaches the last level.
const RANGE_DELETE_MIN_ENTRIES: u64 = 16;

/// The least number of bytes for which a range deletion is used, however few entries they belong to.
const RANGE_DELETE_MIN_BYTES: u64 = 1 << 20;

/// The bytes that a row takes in a memtable beside its key and value.
const MEMTABLE_ROW_BYTES: usize = 48;

/// The age from which a memtable that holds little but truncations goes to a table file. Only that frees the truncated entries'
/// space, in the write-ahead log and in older files.
const MEMTABLE_IDLE_AGE: Duration = Duration::from_secs(30);

/// The bytes of a memtable that count as little.
const MEMTABLE_FEW_BYTES: u64 = 1 << 20;

/// The log engine of a store. Only one thread may write at a time; others may read.
///
/// # Caveats
/// Prefixes are removed by the number of their entries alone, because their bytes are not known without a read.
pub struct RocksLog {
    db: Db,
    files: Files,
    log_file: Mutex<LogFile>,
    health: Health,
    writer: Mutex<Writer>,
    written: Mutex<Written>,
    memtable_max_bytes: usize,
    synced: WriteOptions,
    unsynced: WriteOptions,
    _lock: FolderLock,
}

/// The writes since the last change of the memtable.
struct Writer {
    began: Instant,
    memtable_bytes: usize,
    /// The bytes of the entries that these writes have truncated, as far as they are known.
    truncated_bytes: u64,
    has_unsynced: bool,
}

impl Default for Writer {
    fn default() -> Writer {
        Writer { began: Instant::now(), memtable_bytes: 0, truncated_bytes: 0, has_unsynced: false }
    }
}

impl Writer {
    /// Returns whether the memtable should go to a table file behind this batch. The best moment is right after a truncation,
    /// because RocksDB leaves the truncated entries out of the file.
    fn is_change_due(&self, batch: &LogBatch, max_bytes: usize) -> bool {
        let is_mostly_truncated = self.truncated_bytes >= self.memtable_bytes as u64 / 3 * 2;
        let is_idle = || {
            let frees_much =
                self.truncated_bytes >= MEMTABLE_FEW_BYTES || batch.writes.iter().any(truncates_range);
            let holds_little = is_mostly_truncated || (self.memtable_bytes as u64) < MEMTABLE_FEW_BYTES;
            frees_much && holds_little && self.began.elapsed() >= MEMTABLE_IDLE_AGE
        };
        self.memtable_bytes >= if is_mostly_truncated { max_bytes / 4 } else { max_bytes } || is_idle()
    }
}

impl RocksLog {
    /// Returns whether the note of the durable writes lies beside this folder. Opening the log writes it anew.
    #[must_use]
    pub fn has_note(path: &Path) -> bool {
        crate::files::SyncedFile::path_for(path).exists()
    }

    /// Opens the log in this folder, or creates it. A last write that a loss of power has left unfinished is dropped,
    /// since it was never acknowledged. Fails if the files are corrupt.
    pub fn open(path: &Path, options: &Options) -> Result<RocksLog> {
        let lock = FolderLock::take(path)?;
        let (db, files) = Files::open(path, &options.log()?, options, 1)?;
        let mut synced = WriteOptions::default();
        synced.set_sync(true);
        Ok(RocksLog {
            db,
            log_file: Mutex::new(LogFile::of(&files)?),
            files,
            health: Health::default(),
            writer: Mutex::default(),
            written: Mutex::default(),
            memtable_max_bytes: options.log_memtable_bytes,
            synced,
            unsynced: WriteOptions::default(),
            _lock: lock,
        })
    }

    /// Checks that the files in use are still in the folder. Returns the losses that it has made up for, and fails at any other.
    pub fn inspect(&self) -> Result<Vec<String>> {
        self.health.check()?;
        let restored = self.files.inspect(&self.db)?;
        let mut writer = self.writer.lock();
        let loss = self.log_file.lock().find_loss(&self.files);
        if loss.is_some() {
            // The memtable has all writes of the lost file. Only one with a row is flushed, and no row has this key.
            let mut rows = WriteBatch::default();
            rows.delete([]);
            self.health.keep(DiskAction::Write, self.db.write_rows(rows, &self.synced))?;
            self.health.keep(DiskAction::Flush, self.db.flush_memtable())?;
            *self.log_file.lock() = LogFile::of(&self.files)?;
            *writer = Writer::default();
        }
        Ok(restored.into_iter().chain(loss).collect())
    }

    /// Returns all rows that the batch changes.
    fn encode(&self, batch: &LogBatch) -> Result<WriteBatch> {
        let mut rows = WriteBatch::with_capacity_bytes(batch.entry_bytes() + 256 * batch.writes.len() + 64);
        let (mut buffer, mut entry_bytes) = (Vec::new(), 0);
        for (at, write) in batch.writes.iter().enumerate() {
            if write.is_cleared {
                self.clear(write.region_id, &batch.writes[..at], &mut rows)?;
            }
            entry_bytes += encode_write(write, &mut rows, &mut buffer);
        }
        for record in &batch.records {
            rows.put(codec::numbered_key(LIFECYCLE, record.sequence), codec::encode_record(record));
        }
        for sequence in &batch.records_removed {
            rows.delete(codec::numbered_key(LIFECYCLE, *sequence));
        }
        if let Some(ident) = &batch.ident {
            rows.put([IDENT], codec::encode_ident(ident));
        }
        for (key, value) in &batch.local_rows {
            let key = [&[LOCAL], key.as_ref()].concat();
            match value {
                Some(value) => rows.put(key, value),
                None => rows.delete(key),
            }
        }
        let mut written = self.written.lock();
        written.entry_bytes += entry_bytes as u64;
        written.state_bytes += (rows.size_in_bytes() - entry_bytes) as u64;
        Ok(rows)
    }

    /// Removes all rows of a region, including those of `earlier` writes in the same batch. Rows that are put after
    /// this call stay.
    fn clear(&self, region: RegionId, earlier: &[LogWrite], rows: &mut WriteBatch) -> Result<()> {
        rows.delete(codec::numbered_key(RAFT_STATE, region.0));
        let mut stored = self.entries_from(region, Index(0), Index(u64::MAX));
        stored.seek_to_first();
        let mut keys = Vec::new();
        while let Some(key) = stored.key() {
            keys.push(key.to_vec());
            if keys.len() as u64 >= RANGE_DELETE_MIN_ENTRIES {
                let end = codec::behind_entry_key(region, Index(u64::MAX));
                rows.delete_range(&codec::entry_key(region, Index(0))[..], &end[..]);
                return Ok(());
            }
            stored.step_forward();
        }
        stored.status().map_err(|failure| of_region(region, error::of(DiskAction::Read, failure)))?;
        keys.iter().for_each(|key| rows.delete(key));
        let earlier = earlier.iter().filter(|write| write.region_id == region);
        for entry in earlier.flat_map(|write| &write.entries) {
            rows.delete(codec::entry_key(region, entry.index));
        }
        Ok(())
    }

    /// Begins a new memtable and a new file of the write-ahead log, and lets RocksDB write the old memtable to a table
    /// file.
    fn change_memtable(&self, writer: &mut Writer) -> Result<()> {
        if writer.has_unsynced {
            self.health.keep(DiskAction::Write, self.db.sync_wal())?;
            self.files.note_synced(self.db.latest_sequence_number());
        }
        self.health.keep(DiskAction::Flush, self.db.begin_flush())?;
        *writer = Writer::default();
        Ok(())
    }

    /// Returns an iterator over a region's entry rows.
    fn entries_from(&self, region: RegionId, first_index: Index, last_index: Index) -> Rows<'_> {
        let mut options = entry_bounds(region, first_index, last_index);
        // Entries are read once, by a slow follower or at the start, and should not displace other data from the cache.
        options.fill_cache(false);
        self.db.rows(options)
    }

    /// Calls `visit` with the key and value of every row whose key begins with `kind`.
    fn visit_kind(&self, kind: u8, mut visit: impl FnMut(&[u8], &[u8]) -> Result<()>) -> Result<()> {
        self.health.check()?;
        let mut rows = self.rows_of(kind);
        rows.seek_to_first();
        while let Some((key, value)) = rows.item() {
            visit(key, value)?;
            rows.step_forward();
        }
        rows.status().map_err(|failure| error::of(DiskAction::Read, failure))
    }

    fn rows_of(&self, kind: u8) -> Rows<'_> {
        let mut options = ReadOptions::default();
        options.set_iterate_lower_bound([kind]);
        options.set_iterate_upper_bound([kind + 1]);
        self.db.rows(options)
    }

    fn get<T>(&self, key: &[u8], decode: impl FnOnce(&[u8]) -> Result<T>) -> Result<Option<T>> {
        self.health.check()?;
        let row = self
            .db
            .read_value(key, &ReadOptions::default())
            .map_err(|failure| error::of(DiskAction::Read, failure))?;
        row.map(|row| decode(&row)).transpose()
    }

    /// Returns the chain at the truncation point, if that is the position before `index`.
    fn truncated_chain(&self, region: RegionId, index: Index) -> Result<Option<Chain>> {
        let state = self
            .get(&codec::numbered_key(RAFT_STATE, region.0), |row| codec::decode_raft_state(region, row))?;
        Ok(state.map(|state| state.truncated).filter(|at| at.index.next() == index).map(|at| at.chain))
    }
}

impl LogEngine for RocksLog {
    fn write(&self, batch: &LogBatch, is_synced: bool) -> Result<()> {
        self.health.check()?;
        let mut rows = self.encode(batch)?;
        let bytes = rows.size_in_bytes() + rows.len() * MEMTABLE_ROW_BYTES;
        let mut writer = self.writer.lock();
        if rows.is_empty() {
            if is_synced && writer.has_unsynced {
                self.health.keep(DiskAction::Write, self.db.sync_wal())?;
                self.files.note_synced(self.db.latest_sequence_number());
                writer.has_unsynced = false;
            }
            return Ok(());
        }
        rows.put_log_data(files::END_MARK);
        debug_assert_ne!(rows.data().last(), Some(&0), "a write that ends with a zero looks unfinished");
        self.log_file.lock().before_write(&self.files, rows.size_in_bytes());
        let options = if is_synced { &self.synced } else { &self.unsynced };
        self.health.keep(DiskAction::Write, self.db.write_rows(rows, options))?;
        if is_synced {
            self.files.note_synced(self.db.latest_sequence_number());
        }
        writer.has_unsynced = !is_synced;
        writer.memtable_bytes += bytes;
        writer.truncated_bytes += batch.writes.iter().map(|write| write.truncated_bytes).sum::<u64>();
        if writer.is_change_due(batch, self.memtable_max_bytes) {
            self.change_memtable(&mut writer)?;
        }
        Ok(())
    }

    fn read_entries(
        &self,
        region: RegionId,
        first_index: Index,
        last_index: Index,
        bytes_max: usize,
    ) -> Result<Vec<Entry>> {
        self.health.check()?;
        let mut rows = self.entries_from(region, first_index.prev(), last_index);
        rows.seek_to_first();
        let decode = |(key, value): (&[u8], &[u8])| codec::decode_entry(region, key, value);
        let mut next = rows.item().map(decode).transpose()?;
        let previous = match next.take_if(|entry| entry.index < first_index) {
            Some(entry) => {
                rows.step_forward();
                next = rows.item().map(decode).transpose()?;
                Some(entry.chain)
            }
            None => self.truncated_chain(region, first_index)?,
        };
        let mut run = EntryRun::new(region, first_index, last_index, bytes_max, previous);
        while let Some(entry) = next {
            if run.push(entry)?.is_break() {
                break;
            }
            rows.step_forward();
            next = rows.item().map(decode).transpose()?;
        }
        rows.status().map_err(|failure| of_region(region, error::of(DiskAction::Read, failure)))?;
        Ok(run.into_entries())
    }

    fn raft_states(&self) -> Result<Vec<(RegionId, RaftState)>> {
        let mut states = Vec::new();
        self.visit_kind(RAFT_STATE, |key, value| {
            let region = RegionId(codec::decode_number(key)?);
            states.push((region, codec::decode_raft_state(region, value)?));
            Ok(())
        })?;
        Ok(states)
    }

    fn last_positions(&self, regions: &[RegionId]) -> Result<Vec<Option<LogPosition>>> {
        self.health.check()?;
        let mut positions = Vec::with_capacity(regions.len());
        for region in regions {
            // Without bounds of its own, the search in an empty log would pass the tombstones of all the logs before it.
            let mut rows = self.db.rows(entry_bounds(*region, Index(0), Index(u64::MAX)));
            rows.seek_to_last();
            let last =
                rows.item().map(|(key, value)| codec::decode_entry(*region, key, value)).transpose()?;
            positions.push(last.map(|entry| entry.position()));
            rows.status().map_err(|failure| of_region(*region, error::of(DiskAction::Read, failure)))?;
        }
        Ok(positions)
    }

    fn lifecycle_records(&self) -> Result<Vec<LifecycleRecord>> {
        let mut records = Vec::new();
        self.visit_kind(LIFECYCLE, |_, value| {
            records.push(codec::decode_record(value)?);
            Ok(())
        })?;
        Ok(records)
    }

    fn ident(&self) -> Result<Option<StoreIdent>> {
        self.get(&[IDENT], codec::decode_ident)
    }

    fn local_rows(&self) -> Result<Vec<(Bytes, Bytes)>> {
        let mut rows = Vec::new();
        self.visit_kind(LOCAL, |key, value| {
            rows.push((Bytes::copy_from_slice(&key[1..]), Bytes::copy_from_slice(value)));
            Ok(())
        })?;
        Ok(rows)
    }

    fn disk_bytes(&self) -> u64 {
        folder::disk_bytes(self.files.path())
    }

    fn pending_compaction_bytes(&self) -> u64 {
        files::pending_compaction_bytes(&self.db)
    }

    fn written(&self) -> Written {
        let Written { entry_bytes, state_bytes, .. } = *self.written.lock();
        Written { entry_bytes, state_bytes, ..self.files.written() }
    }

    fn room_bytes(&self) -> u64 {
        files::memtable_bytes(&self.db) + self.files.compaction_room_bytes(&self.db)
    }
}

fn entry_bounds(region: RegionId, first_index: Index, last_index: Index) -> ReadOptions {
    let mut options = ReadOptions::default();
    options.set_iterate_lower_bound(codec::entry_key(region, first_index));
    options.set_iterate_upper_bound(codec::behind_entry_key(region, last_index));
    options
}

/// Adds all rows that a write changes, except for those that it clears. Returns the bytes of the entries' rows.
fn encode_write(write: &LogWrite, rows: &mut WriteBatch, buffer: &mut Vec<u8>) -> usize {
    let (region, before_bytes) = (write.region_id, rows.size_in_bytes());
    for entry in &write.entries {
        codec::encode_entry(entry, buffer);
        rows.put(codec::entry_key(region, entry.index), &buffer);
    }
    let entry_bytes = rows.size_in_bytes() - before_bytes;
    if let Some(last) = write.entries.last().filter(|_| !write.is_cleared) {
        delete_entries(rows, region, last.index.next(), write.previous_last_index, 0);
    }
    if let Some(state) = &write.raft_state {
        rows.put(codec::numbered_key(RAFT_STATE, region.0), codec::encode_raft_state(state));
    }
    if let Some(truncate_to) = write.truncate_to {
        delete_entries(rows, region, write.truncate_from, truncate_to, write.truncated_bytes);
    }
    entry_bytes
}

/// Returns whether a write clears a log, or truncates many entries. The size of those from an earlier run is not known.
fn truncates_range(write: &LogWrite) -> bool {
    write.is_cleared
        || write.truncate_to.is_some_and(|last| last.since(write.truncate_from) >= RANGE_DELETE_MIN_ENTRIES)
}

/// Removes the entries from `first` to `last`, both included. `bytes` is the known part of their size.
fn delete_entries(rows: &mut WriteBatch, region: RegionId, first: Index, last: Index, bytes: u64) {
    let is_much = last.since(first) >= RANGE_DELETE_MIN_ENTRIES - 1 || bytes >= RANGE_DELETE_MIN_BYTES;
    if is_much && first <= last {
        rows.delete_range(&codec::entry_key(region, first)[..], &codec::behind_entry_key(region, last)[..]);
    } else {
        (first.0..=last.0).for_each(|index| rows.delete(codec::entry_key(region, Index(index))));
    }
}

/// Adds the region to an error.
fn of_region(region: RegionId, error: Error) -> Error {
    match error {
        Error::Corruption { action, region: None, message } => {
            Error::Corruption { action, region: Some(region), message }
        }
        other @ (Error::Corruption { .. }
        | Error::Io { .. }
        | Error::DiskFull { .. }
        | Error::TooManyFiles { .. }
        | Error::Poisoned
        | Error::WouldWait) => other,
    }
}

#[cfg(test)]
mod tests {
    use rocksdb::statistics::Ticker;

    use super::*;

    #[test]
    fn the_search_for_the_ends_of_empty_logs_passes_each_tombstone_once() {
        let folder = tempfile::tempdir().unwrap();
        let log = RocksLog::open(folder.path(), &Options::default()).unwrap();
        let regions = Vec::from_iter((1..=500).map(RegionId));
        let truncate = |id: &RegionId| LogWrite {
            region_id: *id,
            truncate_from: Index(1),
            truncate_to: Some(Index(4)),
            ..LogWrite::default()
        };
        log.write(&LogBatch { writes: regions.iter().map(truncate).collect(), ..LogBatch::default() }, false)
            .unwrap();

        assert_eq!(log.last_positions(&regions).unwrap(), [None; 500]);
        assert_eq!(log.files.ticker(Ticker::NumberIterSkip), 500 * 4);
    }
}
