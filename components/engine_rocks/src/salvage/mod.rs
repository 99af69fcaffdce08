//! The removal of corrupt files from a KV that is not in use.
//!
//! A compaction that meets a bad block stops all writes for good, and no deletion keeps it from reading that block. A table
//! cannot simply go either: the older values that it hides would return. So the readable keys that would change
//! without it are written anew ([`rewrite`]), and then the table is taken out.
//!
//! A bad value in a blob file is harmless once no table refers to it. That takes the deletion of its key, and a compaction. If a
//! newer write hides the value, no scan finds it, but the collection of blob files still reads it. So all keys are compacted.
//!
//! **Invariant:** each step leaves the readable pairs as they are, so a crash only loses the work.

mod rewrite;

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
};

use bytes::Bytes;
use engine::{DiskAction, Result};
use rocksdb::{CompactOptions, LiveFile, ReadOptions, WriteBatch, WriteOptions};

use crate::{
    Options, error,
    files::{self, CompactionRoom},
    folder::{self, FolderLock},
    rocks::{Db, Rows},
};

/// A first key and an end.
type Span = (Vec<u8>, Vec<u8>);

/// The files of a KV that errors blame.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Suspects {
    /// The numbers of table files.
    pub tables: BTreeSet<u64>,
    /// RocksDB does not say which blob file it is.
    pub has_blobs: bool,
}

/// A KV that is open for the removal.
pub struct Salvage {
    db: Db,
    path: PathBuf,
    suspects: Suspects,
    options: Options,
    /// The ranges of the suspected tables, disjoint.
    spans: Vec<Span>,
    /// The unreadable parts of those, or of all keys if a blob file is corrupt.
    gaps: Vec<Span>,
    _lock: FolderLock,
}

impl Suspects {
    /// Adds the files of the KV in `path` that the text of an error calls unreadable.
    pub fn add(&mut self, path: &Path, error: &str) {
        if !is_corruption(error) {
            return;
        }
        let folder = format!("{}/", path.display());
        let number = |rest: &str| rest.trim_start_matches('/').split_once(".sst")?.0.parse::<u64>().ok();
        self.tables.extend(error.split(&folder).skip(1).filter_map(number));
        self.has_blobs |= ["Blob CRC", "Header CRC", "blob record", "reading blob", ".blob"]
            .iter()
            .any(|it| error.contains(it));
    }
}

impl Salvage {
    pub fn open(path: &Path, options: &Options, suspects: Suspects) -> Result<Salvage> {
        let _lock = FolderLock::take(path)?;
        let db = files::open_checked(path, &options.kv()?, options)?;
        Ok(Salvage {
            db,
            path: path.to_owned(),
            suspects,
            options: options.clone(),
            spans: Vec::new(),
            gaps: Vec::new(),
            _lock,
        })
    }

    pub fn get(&self, key: &[u8]) -> Result<Option<Bytes>> {
        let value = self.db.read_value(key, &ReadOptions::default());
        Ok(value
            .map_err(|failure| error::of(DiskAction::Read, failure))?
            .as_deref()
            .map(Bytes::copy_from_slice))
    }

    /// Returns the ranges of keys that would be lost. Behind a bad block, reading goes on backwards from the next of the
    /// ascending `borders`, so readable pairs are lost only between two bad blocks without a border.
    pub fn find_gaps(&mut self, borders: &[Vec<u8>]) -> Result<&[Span]> {
        let tables = self.db.live_files();
        // A scan may meet further corrupt files.
        let mut known = None;
        while known.replace(self.suspects.clone()).as_ref() != Some(&self.suspects) {
            self.spans = join(tables.iter().filter(|table| self.is_suspected(table)));
            self.gaps.clear();
            for span in if self.suspects.has_blobs { join(tables.iter()) } else { self.spans.clone() } {
                self.scan(span, borders)?;
            }
        }
        Ok(&self.gaps)
    }

    /// Deletes the gaps, and takes the corrupt files out. Fails if the device has no room for their readable pairs.
    pub fn finish(mut self) -> Result<()> {
        let failed = |failure| error::of(DiskAction::Write, failure);
        let tables = self.db.live_files();
        let suspected = tables.iter().filter(|table| self.is_suspected(table));
        let dropped: Vec<_> =
            suspected.filter_map(|it| Some((u64::try_from(it.level).ok()?, number_of(it)?))).collect();
        if !dropped.is_empty() {
            self.rewrite(&dropped)?;
        }
        let mut deletions = WriteBatch::default();
        self.gaps.iter().for_each(|(start, end)| deletions.delete_range(start, end));
        self.write(deletions)?;
        self.db.flush_memtable().map_err(failed)?;
        if !dropped.is_empty() {
            drop(self.db);
            files::drop_tables(&self.path, &dropped)
                .map_err(|failure| error::of(DiskAction::Write, failure))?;
            self.db = files::open_checked(&self.path, &self.options.kv()?, &self.options)?;
        }
        if self.suspects.has_blobs {
            let mut room = CompactionRoom::new(self.options.compaction_bytes_max(), 1);
            self.check_room(room.bytes(&self.db, &self.path))?;
            // The collection is off until a reclaimer turns it on, so this reads no blob file.
            self.db.compact_keys(&[], None, &CompactOptions::default()).map_err(failed)?;
        }
        Ok(())
    }

    fn is_suspected(&self, table: &LiveFile) -> bool {
        number_of(table).is_some_and(|number| self.suspects.tables.contains(&number))
    }

    /// Notes the gaps of a range.
    fn scan(&mut self, (mut start, end): Span, borders: &[Vec<u8>]) -> Result<()> {
        while start < end {
            let mut rows = rows_of(&self.db, &start, &end);
            rows.seek_to_first();
            while let Some(key) = rows.key() {
                start.clear();
                start.extend_from_slice(key);
                start.push(0);
                rows.step_forward();
            }
            let Some(corruption) = corruption_of(&rows)? else { break };
            let border = borders.get(borders.partition_point(|border| *border <= start));
            let border = border.map_or(&end, |border| border.min(&end)).clone();
            let mut gap_end = border.clone();
            drop(rows);
            let mut rows = rows_of(&self.db, &start, &gap_end);
            rows.seek_to_last();
            while let Some(key) = rows.key() {
                gap_end = key.to_vec();
                rows.step_back();
            }
            corruption_of(&rows)?;
            drop(rows);
            self.suspects.add(&self.path, &corruption);
            // The next attempt has to begin further on.
            let gap_end = if gap_end > start { gap_end } else { border };
            let gap_start = std::mem::replace(&mut start, gap_end.clone());
            match self.gaps.last_mut().filter(|last| last.1 == gap_start) {
                Some(last) => last.1 = gap_end,
                None => self.gaps.push((gap_start, gap_end)),
            }
        }
        Ok(())
    }

    fn write(&self, batch: WriteBatch) -> Result<()> {
        let mut options = WriteOptions::default();
        options.disable_wal(true);
        self.db.write_rows(batch, &options).map_err(|failure| error::of(DiskAction::Write, failure))
    }

    fn check_room(&self, size_bytes: u64) -> Result<()> {
        let has_room = size_bytes < folder::free_bytes(&self.path);
        if has_room { Ok(()) } else { Err(engine::Error::DiskFull { action: DiskAction::Write }) }
    }
}

/// Returns whether the text of an error calls a file unreadable.
fn is_corruption(error: &str) -> bool {
    error.contains("Corruption: ") || error.contains("While pread")
}

/// Returns the text of the corruption that has stopped an iterator. Fails at any other cause, which must cost no key.
fn corruption_of(rows: &Rows<'_>) -> Result<Option<String>> {
    let Err(failure) = rows.status() else { return Ok(None) };
    let error = error::of(DiskAction::Read, failure);
    let text = error.to_string();
    if is_corruption(&text) { Ok(Some(text)) } else { Err(error) }
}

fn rows_of<'a>(db: &'a Db, start: &[u8], end: &[u8]) -> Rows<'a> {
    let mut options = ReadOptions::default();
    options.fill_cache(false);
    options.set_iterate_lower_bound(start);
    options.set_iterate_upper_bound(end);
    db.rows(options)
}

fn number_of(table: &LiveFile) -> Option<u64> {
    table.name.trim_start_matches('/').strip_suffix(".sst")?.parse().ok()
}

/// Returns the ranges of tables, ascending and disjoint.
fn join<'a>(tables: impl Iterator<Item = &'a LiveFile>) -> Vec<Span> {
    let key = |key: &Option<Vec<u8>>| key.clone().unwrap_or_default();
    let mut spans: Vec<Span> =
        tables.map(|it| (key(&it.start_key), [key(&it.end_key), vec![0]].concat())).collect();
    spans.sort_unstable();
    spans.dedup_by(|next, last| {
        let overlaps = next.0 <= last.1;
        if overlaps {
            last.1 = last.1.clone().max(next.1.clone());
        }
        overlaps
    });
    spans
}
