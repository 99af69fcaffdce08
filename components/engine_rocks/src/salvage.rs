//! The removal of damaged files from a KV that is not in use.
//!
//! A compaction that meets a bad block stops all writes for good, and no deletion keeps it from reading that block. A table
//! cannot simply go either: the older values that it hides would return. So all readable pairs in its range of keys are written
//! anew, above a deletion of that range, and then the table is taken out. A bad value in a blob file only needs the deletion of
//! its key, and a compaction.
//!
//! Each step leaves the readable pairs as they are, so a crash only loses the work.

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

/// The bytes of the pairs that one batch writes anew.
const BATCH_BYTES: usize = 4 << 20;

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
        Ok(Salvage { db, path: path.to_owned(), suspects, spans: Vec::new(), gaps: Vec::new(), _lock })
    }

    pub fn get(&self, key: &[u8]) -> Result<Option<Bytes>> {
        Ok(self.db.get(key).map_err(|failure| error::of(DiskAction::Read, failure))?.map(Bytes::from))
    }

    /// Returns the ranges of keys that would be lost. Behind a bad block, reading goes on backwards from the next of the
    /// ascending `borders`, so readable pairs are lost only between two bad blocks without a border. Fails if the device has
    /// no room for the others.
    pub fn find_gaps(&mut self, borders: &[Vec<u8>]) -> Result<&[Span]> {
        let tables = self.db.live_files().map_err(|failure| error::of(DiskAction::Read, failure))?;
        let mut size_bytes = 0;
        // A scan may meet further damaged files.
        let mut known = None;
        while known.replace(self.suspects.clone()).as_ref() != Some(&self.suspects) {
            self.spans = join(tables.iter().filter(|table| self.is_suspected(table)));
            (self.gaps, size_bytes) = (Vec::new(), 0);
            for span in if self.suspects.has_blobs { join(tables.iter()) } else { self.spans.clone() } {
                size_bytes += self.scan(span, borders);
            }
        }
        if self.spans.is_empty() {
            size_bytes = files::property(&self.db, properties::LIVE_SST_FILES_SIZE);
        }
        if size_bytes > folder::free_bytes(&self.path) / 2 {
            return Err(engine::Error::DiskFull { action: DiskAction::Write });
        }
        Ok(&self.gaps)
    }

    /// Deletes the gaps, and takes the damaged files out.
    pub fn finish(self) -> Result<()> {
        let failed = |failure| error::of(DiskAction::Write, failure);
        let tables = self.db.live_files().map_err(failed)?;
        let suspected = tables.iter().filter(|table| self.is_suspected(table));
        let dropped: Vec<_> =
            suspected.filter_map(|it| Some((u64::try_from(it.level).ok()?, number_of(it)?))).collect();
        self.spans.iter().try_for_each(|span| self.rewrite(span)).map_err(failed)?;
        let mut deletions = WriteBatch::default();
        self.gaps.iter().for_each(|(start, end)| deletions.delete_range(start, end));
        self.write(deletions).and_then(|()| self.db.flush()).map_err(failed)?;
        if dropped.is_empty() && self.suspects.has_blobs {
            // No compaction collects garbage yet, so none reads a blob file.
            self.db.compact_range(None::<&[u8]>, None::<&[u8]>);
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

    /// Notes the gaps of a range. Returns the bytes before and between them.
    fn scan(&mut self, (mut start, end): Span, borders: &[Vec<u8>]) -> u64 {
        let mut size_bytes = 0;
        while start < end {
            let mut rows = self.rows(&start, &end);
            rows.seek_to_first();
            while let Some((key, value)) = rows.item() {
                size_bytes += (key.len() + value.len()) as u64;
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
            let mut rows = self.rows(&start, &gap_end);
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
        size_bytes
    }

    /// Writes the pairs of a range anew, apart from those of its gaps.
    fn rewrite(&self, (start, end): &Span) -> std::result::Result<(), rocksdb::Error> {
        let gaps = self.gaps.iter().filter(|gap| gap.0 < *end && *start < gap.1);
        let mut from = start;
        for (gap_start, gap_end) in gaps {
            self.rewrite_readable(from, gap_start)?;
            from = gap_end;
        }
        self.rewrite_readable(from, end)
    }

    /// Each batch deletes its part of the range and puts the pairs back, so nothing older counts there any more.
    fn rewrite_readable(&self, start: &[u8], end: &[u8]) -> std::result::Result<(), rocksdb::Error> {
        let (mut rows, mut from) = (self.rows(start, end), start.to_vec());
        rows.seek_to_first();
        while from.as_slice() < end {
            let (mut pairs, mut size_bytes, mut to) = (Vec::new(), 0, end.to_vec());
            while let Some((key, value)) = rows.item() {
                size_bytes += key.len() + value.len();
                pairs.push((key.to_vec(), value.to_vec()));
                // The next step may reach a gap.
                if end.strip_suffix(&[0]) == Some(key) {
                    break;
                }
                rows.next();
                if let Some(next) = rows.key().filter(|_| size_bytes >= BATCH_BYTES) {
                    to = next.to_vec();
                    break;
                }
            }
            rows.status()?;
            let mut batch = WriteBatch::default();
            batch.delete_range(&from, &to);
            pairs.into_iter().for_each(|(key, value)| batch.put(key, value));
            self.write(batch)?;
            from = to;
        }
        Ok(())
    }

    fn rows(&self, start: &[u8], end: &[u8]) -> DBRawIterator<'_> {
        let mut options = ReadOptions::default();
        options.fill_cache(false);
        options.set_iterate_lower_bound(start);
        options.set_iterate_upper_bound(end);
        self.db.raw_iterator_opt(options)
    }

    fn write(&self, batch: WriteBatch) -> std::result::Result<(), rocksdb::Error> {
        let mut options = WriteOptions::default();
        options.disable_wal(true);
        self.db.write_opt(batch, &options)
    }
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
