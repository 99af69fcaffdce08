//! The removal of damaged files from a KV that is not in use.
//!
//! A compaction that meets a bad block stops all writes for good, and no deletion keeps it from reading that block. A table
//! cannot simply go either: the older values that it hides would return. So the readable keys that would change
//! without it are written anew ([`rewrite`]), and then the table is taken out. A bad value in a blob file only needs the
//! deletion of its key, and a compaction.
//!
//! Each step leaves the readable pairs as they are, so a crash only loses the work.

mod rewrite;

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
};

use bytes::Bytes;
use engine::{DiskAction, Result};
use rocksdb::{DB, DBRawIterator, LiveFile, ReadOptions, WriteBatch, WriteOptions, properties};

use crate::{
    Options, error, files,
    folder::{self, FolderLock},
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
    db: DB,
    path: PathBuf,
    suspects: Suspects,
    compaction_bytes_max: u64,
    /// The ranges of the suspected tables, disjoint.
    spans: Vec<Span>,
    /// The unreadable parts of those, or of all keys if a blob file is damaged.
    gaps: Vec<Span>,
    _lock: FolderLock,
}

impl Suspects {
    /// Adds the files of the KV in `path` that the text of an error calls unreadable.
    pub fn add(&mut self, path: &Path, error: &str) {
        if !error.contains("Corruption: ") && !error.contains("While pread") {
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
            compaction_bytes_max: options.compaction_bytes_max(),
            spans: Vec::new(),
            gaps: Vec::new(),
            _lock,
        })
    }

    pub fn get(&self, key: &[u8]) -> Result<Option<Bytes>> {
        Ok(self.db.get(key).map_err(|failure| error::of(DiskAction::Read, failure))?.map(Bytes::from))
    }

    /// Returns the ranges of keys that would be lost. Behind a bad block, reading goes on backwards from the next of the
    /// ascending `borders`, so readable pairs are lost only between two bad blocks without a border.
    pub fn find_gaps(&mut self, borders: &[Vec<u8>]) -> Result<&[Span]> {
        let tables = self.db.live_files().map_err(|failure| error::of(DiskAction::Read, failure))?;
        // A scan may meet further damaged files.
        let mut known = None;
        while known.replace(self.suspects.clone()).as_ref() != Some(&self.suspects) {
            self.spans = join(tables.iter().filter(|table| self.is_suspected(table)));
            self.gaps.clear();
            for span in if self.suspects.has_blobs { join(tables.iter()) } else { self.spans.clone() } {
                self.scan(span, borders);
            }
        }
        Ok(&self.gaps)
    }

    /// Deletes the gaps, and takes the damaged files out. Fails if the device has no room for their readable pairs.
    pub fn finish(self) -> Result<()> {
        let failed = |failure| error::of(DiskAction::Write, failure);
        let tables = self.db.live_files().map_err(failed)?;
        let suspected = tables.iter().filter(|table| self.is_suspected(table));
        let dropped: Vec<_> =
            suspected.filter_map(|it| Some((u64::try_from(it.level).ok()?, number_of(it)?))).collect();
        if !dropped.is_empty() {
            self.rewrite(&dropped)?;
        }
        let mut deletions = WriteBatch::default();
        self.gaps.iter().for_each(|(start, end)| deletions.delete_range(start, end));
        self.write(deletions)?;
        self.db.flush().map_err(failed)?;
        if dropped.is_empty() && self.suspects.has_blobs {
            let live_bytes = files::property(&self.db, properties::LIVE_SST_FILES_SIZE);
            self.check_room(live_bytes.min(self.compaction_bytes_max))?;
            // No compaction collects garbage yet, so none reads a blob file.
            self.gaps.iter().for_each(|(start, end)| self.db.compact_range(Some(start), Some(end)));
        }
        drop(self.db);
        if dropped.is_empty() {
            return Ok(());
        }
        files::drop_tables(&self.path, &dropped).map_err(|failure| error::of(DiskAction::Write, failure))
    }

    fn is_suspected(&self, table: &LiveFile) -> bool {
        number_of(table).is_some_and(|number| self.suspects.tables.contains(&number))
    }

    /// Notes the gaps of a range.
    fn scan(&mut self, (mut start, end): Span, borders: &[Vec<u8>]) {
        while start < end {
            let mut rows = rows_of(&self.db, &start, &end);
            rows.seek_to_first();
            while let Some(key) = rows.key() {
                start.clear();
                start.extend_from_slice(key);
                start.push(0);
                rows.next();
            }
            let Err(failure) = rows.status() else { break };
            let border = borders.get(borders.partition_point(|border| *border <= start));
            let border = border.map_or(&end, |border| border.min(&end)).clone();
            let mut gap_end = border.clone();
            drop(rows);
            let mut rows = rows_of(&self.db, &start, &gap_end);
            rows.seek_to_last();
            while let Some(key) = rows.key() {
                gap_end = key.to_vec();
                rows.prev();
            }
            drop(rows);
            self.suspects.add(&self.path, failure.as_ref());
            // The next attempt has to begin further on.
            let gap_end = if gap_end > start { gap_end } else { border };
            let gap_start = std::mem::replace(&mut start, gap_end.clone());
            match self.gaps.last_mut().filter(|last| last.1 == gap_start) {
                Some(last) => last.1 = gap_end,
                None => self.gaps.push((gap_start, gap_end)),
            }
        }
    }

    fn write(&self, batch: WriteBatch) -> Result<()> {
        let mut options = WriteOptions::default();
        options.disable_wal(true);
        self.db.write_opt(batch, &options).map_err(|failure| error::of(DiskAction::Write, failure))
    }

    fn check_room(&self, size_bytes: u64) -> Result<()> {
        let has_room = size_bytes < folder::free_bytes(&self.path);
        if has_room { Ok(()) } else { Err(engine::Error::DiskFull { action: DiskAction::Write }) }
    }
}

fn rows_of<'a>(db: &'a DB, start: &[u8], end: &[u8]) -> DBRawIterator<'a> {
    let mut options = ReadOptions::default();
    options.fill_cache(false);
    options.set_iterate_lower_bound(start);
    options.set_iterate_upper_bound(end);
    db.raw_iterator_opt(options)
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
