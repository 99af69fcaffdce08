//! The collection of garbage in blob files, which hold large values apart from their keys (decision 0045).
//!
//! RocksDB moves the values of the oldest files in every compaction that meets their keys, whether or not these files have any
//! garbage. So the number of these files grows with the garbage, from none to a full round, as far as the device has room.
//! Compactions begin for the garbage alone only if that does not suffice, or if nobody writes.
//!
//! **Invariant:** the files chosen for a round fit into half of the free space, because their values exist twice until it
//! ends.
#![allow(clippy::cast_precision_loss, reason = "shares may be rounded")]

use std::{fs, path::PathBuf};

use rocksdb::properties;

use super::Effort;
use crate::{files, folder, kv::Database, options::LEVEL0_FILES, rocks::Db};

/// The shares of garbage in all files at which compactions begin to move values, and at which they take a full round.
const GARBAGE_SHARES: (f64, f64) = (0.1, 0.22);
const GARBAGE_BYTES_MIN: u64 = 1 << 20;
/// A round rewrites all keys, and takes files of this many times their size, or of this many tables. A longer one would keep
/// level 0 waiting, and a shorter one would not keep up with it.
const KEYS_FACTOR: u64 = 12;
/// A round frees no file before it ends, so it takes at most this part of all files.
const ROUND_PART: u64 = 8;
/// RocksDB learns that a value is garbage only when both writes of its key meet in a compaction. So while values are being
/// replaced, level 0 is merged when its values reach this part of all files.
const LEVEL0_PART: u64 = 24;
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
    memtable_bytes: u64,
    /// The number of files in level 0 that begin a compaction.
    level0_count: u64,
    /// The share of the blob files, from the oldest on, whose values compactions move.
    cutoff: f64,
    /// True if compactions begin for these files alone.
    is_forced: bool,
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
            memtable_bytes: options.kv_memtable_bytes as u64,
            level0_count: LEVEL0_FILES.into(),
            cutoff: 0.0,
            is_forced: false,
        }
    }

    /// Begins, adjusts or ends the collection. While it rests, no compaction begins for it.
    pub(super) fn steer(
        &mut self,
        Database { db, files, .. }: &Database,
        effort: Effort,
        is_resting: bool,
    ) -> Collection {
        let sizes = Sizes::of(db);
        let (mut cutoff, mut collection) = (0.0, Collection::Needless);
        let need = self.need(sizes, effort);
        if need > 0.0 {
            let lens = Vec::from_iter(oldest_first(db).map(|(_, len)| len));
            let free_bytes = if files.allow_compactions(db) { files.spare_bytes(db) } else { 0 };
            let count = self.count_files(sizes, need, &lens, free_bytes);
            cutoff = cutoff_for(db, count);
            if need >= 1.0 {
                collection = if count == 0 { Collection::NoRoom } else { Collection::Running };
            }
        }
        let is_forced = collection == Collection::Running && !is_resting;
        assert!(!is_forced || cutoff > 0.0, "a forced collection has files to empty");
        let options = [
            ("blob_garbage_collection_age_cutoff", &*cutoff.to_string()),
            ("blob_garbage_collection_force_threshold", if is_forced { "0" } else { "1" }),
        ];
        // Each change writes a file.
        let differs = (cutoff - self.cutoff).abs() > self.cutoff / 4.0 || is_forced != self.is_forced;
        if differs {
            db.want_options(&options);
            (self.cutoff, self.is_forced) = (cutoff, is_forced);
        }
        let level0_count = self.count_level0(sizes);
        if level0_count != std::mem::replace(&mut self.level0_count, level0_count) {
            db.want_options(&[("level0_file_num_compaction_trigger", &level0_count.to_string())]);
        }
        collection
    }

    /// Returns the number of flushes that wait for a compaction. Fewer than usual pay only where the keys are cheap to rewrite.
    fn count_level0(&self, sizes: Sizes) -> u64 {
        let all_bytes = sizes.table_bytes + sizes.blob_bytes;
        let is_replacing = sizes.garbage_bytes >= GARBAGE_BYTES_MIN.max(all_bytes / LEVEL0_PART);
        if !is_replacing || sizes.table_bytes > all_bytes / ROUND_PART {
            return LEVEL0_FILES.into();
        }
        (all_bytes / LEVEL0_PART / self.memtable_bytes).clamp(2, LEVEL0_FILES.into())
    }

    /// Returns the oldest files, as far as they fit into half of `room_bytes`, if the garbage calls for a full round.
    pub(super) fn files_within(&self, db: &Db, effort: Effort, room_bytes: u64) -> Vec<PathBuf> {
        // Each small step writes a file, so such a round would not lower their number.
        if self.need(Sizes { blob_count: 0, ..Sizes::of(db) }, effort) < 1.0 {
            return Vec::new();
        }
        let take = |left_bytes: &mut u64, (path, len)| {
            *left_bytes = left_bytes.checked_sub(len)?;
            Some(path)
        };
        oldest_first(db).scan(room_bytes / 2, take).collect()
    }

    /// Returns the part of a full round that the garbage calls for.
    fn need(&self, sizes: Sizes, effort: Effort) -> f64 {
        let (all_bytes, (least, most)) = (sizes.table_bytes + sizes.blob_bytes, GARBAGE_SHARES);
        let full_share = match effort {
            Effort::Usual | Effort::Clearing => most,
            Effort::Idle | Effort::Urgent => most / 3.0,
            Effort::All => most / 12.0,
        };
        let has_garbage = sizes.garbage_bytes >= GARBAGE_BYTES_MIN;
        let share = if has_garbage { sizes.garbage_bytes as f64 / all_bytes as f64 } else { 0.0 };
        if share >= full_share
            || sizes.blob_count > SMALL_FILES_MAX + KEYS_FACTOR * all_bytes / self.file_bytes
        {
            return 1.0;
        }
        ((share - least) / (most - least)).max(0.0)
    }

    /// Returns the number of files that one round takes, from their lengths in the order of their age. Their values are on the
    /// device twice until the round ends.
    fn count_files(&self, sizes: Sizes, need: f64, lens: &[u64], free_bytes: u64) -> usize {
        let part_bytes = (sizes.table_bytes + sizes.blob_bytes) / ROUND_PART;
        let wanted_bytes = need * part_bytes.min(KEYS_FACTOR * sizes.table_bytes.max(self.file_bytes)) as f64;
        let room_bytes = free_bytes.saturating_sub(sizes.table_bytes.min(self.compaction_bytes_max)) / 2;
        let mut taken_bytes = 0;
        let count = lens
            .iter()
            .copied()
            .take_while(|len| {
                let is_wanted = taken_bytes as f64 <= wanted_bytes;
                taken_bytes += len;
                is_wanted && taken_bytes <= room_bytes
            })
            .count();
        // RocksDB takes a number of files. Its next compaction may begin before that is set anew, and meet larger ones.
        let next_fit = |count: &usize| lens[*count..].iter().take(*count).sum::<u64>() <= room_bytes;
        (1..=count).rev().find(next_fit).unwrap_or_else(|| count.min(1))
    }
}

impl Sizes {
    fn of(db: &Db) -> Sizes {
        Sizes {
            table_bytes: db.property(properties::LIVE_SST_FILES_SIZE),
            blob_bytes: files::blob_bytes(db),
            garbage_bytes: db.property("rocksdb.live-blob-file-garbage-size"),
            blob_count: db.property("rocksdb.num-blob-files"),
        }
    }
}

/// Returns the cutoff with which compactions move the values of this many files.
pub(super) fn cutoff_for(db: &Db, count: usize) -> f64 {
    // RocksDB rounds down.
    if count == 0 { 0.0 } else { ((count as f64 + 0.5) / Sizes::of(db).blob_count as f64).min(1.0) }
}

/// Returns the blob files with their lengths.
fn oldest_first(db: &Db) -> impl Iterator<Item = (PathBuf, u64)> {
    let paths = folder::numbered_files(db.path(), ".blob").unwrap_or_default();
    paths.into_iter().filter_map(|path| fs::metadata(&path).ok().map(|metadata| (path, metadata.len())))
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    #[test]
    fn a_round_grows_with_the_keys_and_fits_the_device() {
        let collector = Collector::new(&crate::Options::default());
        let count = |table_mib: u64, blob_count: u64, free_mib: u64| {
            let sizes =
                Sizes { table_bytes: table_mib * MIB, blob_bytes: blob_count * 64 * MIB, ..Sizes::default() };
            collector.count_files(
                sizes,
                1.0,
                &Vec::from_iter((0..blob_count).map(|_| 64 * MIB)),
                free_mib * MIB,
            )
        };
        assert_eq!(
            [count(1, 1, 999), count(1, 20, 99_999), count(1, 4_000, 99_999), count(1_000, 4_000, 99_999)],
            [1, 3, 13, 188]
        );
        assert_eq!([count(1, 40, 300), count(1, 40, 100)], [2, 0]);
        let (lens, sizes) =
            ([[MIB; 30], [64 * MIB; 30]].concat(), Sizes { blob_bytes: 1_950 * MIB, ..Sizes::default() });
        assert_eq!(
            collector.count_files(sizes, 1.0, &lens, 300 * MIB),
            16,
            "the next 16 have two large ones"
        );
    }

    #[test]
    fn level_0_is_merged_early_only_while_it_hides_much_garbage() {
        let collector = Collector::new(&crate::Options::default());
        let count = |[table_bytes, blob_bytes, garbage_bytes]: [u64; 3]| {
            collector.count_level0(Sizes { table_bytes, blob_bytes, garbage_bytes, blob_count: 0 })
        };
        let mebibytes = [[90, 3_000, 400], [90, 3_000, 0], [3_000, 3_000, 900], [900, 30_000, 4_000]];
        assert_eq!(mebibytes.map(|sizes| count(sizes.map(|size| size * MIB))), [2, 8, 8, 8]);
    }

    #[test]
    fn much_garbage_or_countless_small_files_need_a_collection() {
        let collector = Collector::new(&crate::Options::default());
        let percent = |table_mib, garbage_mib, blob_count, effort| {
            let sizes = Sizes {
                table_bytes: table_mib * MIB,
                blob_bytes: 100 * MIB,
                garbage_bytes: garbage_mib * MIB,
                blob_count,
            };
            (100.0 * collector.need(sizes, effort)).round()
        };
        assert_eq!([10, 16, 22].map(|garbage| percent(0, garbage, 2, Effort::Usual)), [0.0, 50.0, 100.0]);
        assert_eq!([percent(1, 10, 2, Effort::Idle), percent(1, 0, 2_000, Effort::Usual)], [100.0; 2]);
        assert_eq!([percent(900, 40, 2, Effort::Usual), percent(1, 5, 2, Effort::Idle)], [0.0; 2]);
    }
}
