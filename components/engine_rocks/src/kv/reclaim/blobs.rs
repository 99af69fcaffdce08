//! The collection of garbage in blob files, which hold large values apart from their keys (decision 0045).
//!
//! RocksDB moves the values of the oldest files in every compaction that meets their keys, whether or not these files have any
//! garbage. So the collection is switched on only while there is enough, and for as many files as the device has room for.
#![allow(clippy::cast_precision_loss, reason = "shares may be rounded")]

use std::{fs, path::Path};

use engine::Reclaim;
use rocksdb::{DB, properties};

use crate::{files, folder};

/// The share of all files' bytes from which garbage is collected. The oldest files then hold about two thirds of garbage.
const GARBAGE_SHARE: f64 = 0.3;
const GARBAGE_BYTES_MIN: u64 = 1 << 20;
/// One round rewrites all keys. So that this costs little, it takes files of this many times their size.
const KEYS_FACTOR: u64 = 8;
/// Each flush writes a blob file, however small. They are merged from this number on, beyond what the data's size explains.
const SMALL_FILES_MAX: u64 = 1_000;

/// The sizes of a database's files.
#[derive(Clone, Copy, Default)]
struct Sizes {
    table_bytes: u64,
    blob_bytes: u64,
    garbage_bytes: u64,
    blob_count: u64,
}

/// The switch of the collection.
pub(super) struct Collector {
    file_bytes: u64,
    compaction_bytes_max: u64,
    /// The share of the blob files, from the oldest on, whose values compactions move.
    cutoff: f64,
}

/// The state of the collection.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Collection {
    Needless,
    Running,
    NoRoom,
}

impl Collector {
    pub(super) fn new(options: &crate::Options) -> Collector {
        Collector {
            file_bytes: options.table_bytes,
            compaction_bytes_max: options.compaction_bytes_max(),
            cutoff: 0.0,
        }
    }

    /// Begins, adjusts or ends the collection.
    pub(super) fn steer(&mut self, db: &DB, folder: &Path, effort: Option<Reclaim>) -> Collection {
        let sizes = Sizes {
            table_bytes: files::property(db, properties::LIVE_SST_FILES_SIZE),
            blob_bytes: files::blob_bytes(db),
            garbage_bytes: files::property(db, "rocksdb.live-blob-file-garbage-size"),
            blob_count: files::property(db, "rocksdb.num-blob-files"),
        };
        let (mut cutoff, mut collection) = (0.0, Collection::Needless);
        if self.is_needed(sizes, effort) {
            let paths = folder::numbered_files(folder, ".blob").unwrap_or_default();
            let lens = paths.iter().flat_map(fs::metadata).map(|metadata| metadata.len());
            let free_bytes = folder::free_bytes(folder).saturating_sub(files::memtable_bytes(db));
            let count = self.count_files(sizes, lens, free_bytes);
            // RocksDB rounds down.
            cutoff = if count == 0 { 0.0 } else { ((count as f64 + 0.5) / sizes.blob_count as f64).min(1.0) };
            collection = if count == 0 { Collection::NoRoom } else { Collection::Running };
        }
        // Each change writes a file.
        if (cutoff - self.cutoff).abs() > self.cutoff / 4.0
            && db.set_options(&[("blob_garbage_collection_age_cutoff", &cutoff.to_string())]).is_ok()
        {
            self.cutoff = cutoff;
        }
        collection
    }

    fn is_needed(&self, sizes: Sizes, effort: Option<Reclaim>) -> bool {
        let all_bytes = sizes.table_bytes + sizes.blob_bytes;
        let share = match effort {
            None => GARBAGE_SHARE,
            Some(Reclaim::Urgent) => GARBAGE_SHARE / 4.0,
            Some(Reclaim::All) => GARBAGE_SHARE / 16.0,
        };
        let has_garbage = sizes.garbage_bytes >= GARBAGE_BYTES_MIN
            && sizes.garbage_bytes as f64 >= share * all_bytes as f64;
        has_garbage || sizes.blob_count > SMALL_FILES_MAX + KEYS_FACTOR * all_bytes / self.file_bytes
    }

    /// Returns the number of files that one round takes, from their lengths in the order of their age. Their values are on the
    /// device twice until the round ends.
    fn count_files(&self, sizes: Sizes, lens: impl Iterator<Item = u64>, free_bytes: u64) -> usize {
        let quarter_bytes = (sizes.table_bytes + sizes.blob_bytes) / 4;
        let wanted_bytes = quarter_bytes.min(self.compaction_bytes_max.max(KEYS_FACTOR * sizes.table_bytes));
        let room_bytes = free_bytes.saturating_sub(sizes.table_bytes.min(self.compaction_bytes_max)) / 2;
        let mut taken_bytes = 0;
        lens.take_while(|len| {
            let is_wanted = taken_bytes <= wanted_bytes;
            taken_bytes += len;
            is_wanted && taken_bytes <= room_bytes
        })
        .count()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    #[test]
    fn a_round_takes_a_quarter_unless_one_compaction_or_the_device_is_too_small_for_that() {
        let collector = Collector::new(&crate::Options::default());
        let count = |table_mib: u64, blob_count: u64, free_mib: u64| {
            let sizes =
                Sizes { table_bytes: table_mib * MIB, blob_bytes: blob_count * 64 * MIB, ..Sizes::default() };
            collector.count_files(sizes, (0..blob_count).map(|_| 64 * MIB), free_mib * MIB)
        };
        assert_eq!(
            [count(1, 1, 999), count(1, 40, 99_999), count(1, 4_000, 99_999), count(1_000, 4_000, 99_999)],
            [1, 11, 26, 126]
        );
        assert_eq!([count(1, 40, 300), count(1, 40, 100)], [2, 0]);
    }

    #[test]
    fn much_garbage_or_countless_small_files_need_a_collection() {
        let collector = Collector::new(&crate::Options::default());
        let is_needed = |table_mib, garbage_mib, blob_count, effort| {
            let sizes = Sizes {
                table_bytes: table_mib * MIB,
                blob_bytes: 100 * MIB,
                garbage_bytes: garbage_mib * MIB,
                blob_count,
            };
            collector.is_needed(sizes, effort)
        };
        assert!(
            is_needed(1, 40, 2, None)
                && is_needed(1, 10, 2, Some(Reclaim::Urgent))
                && is_needed(1, 0, 2_000, None)
        );
        assert!(!is_needed(1, 10, 2, None) && !is_needed(900, 40, 2, None));
    }
}
