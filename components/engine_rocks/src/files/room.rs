//! The free space that compactions need.
//!
//! A compaction deletes its input only after it has written its output, and one that fills the device makes the next write of
//! the log fail. RocksDB does not announce its next compaction. So the estimate assumes the largest ones that can run at
//! once, less what the running ones have written. It never exceeds the size of all tables.
#![allow(clippy::disallowed_types, reason = "I/O shell: the estimate measures its own cost")]

use std::{
    fs,
    path::Path,
    time::{Duration, Instant},
};

use rocksdb::properties;

use crate::{folder, rocks::Db};

/// An estimate is kept up to this many times as long as it took, so that thousands of tables cost little.
const KEPT_FACTOR: u32 = 50;
const KEPT_MIN: Duration = Duration::from_millis(10);

/// The estimate of the bytes that the running or the next compactions may still write.
pub(crate) struct CompactionRoom {
    compaction_bytes_max: u64,
    /// The most compactions that run at once.
    count: u64,
    bytes: u64,
    kept_until: Instant,
    /// The version of the tables and the number of running compactions, for which the estimate holds.
    basis: [u64; 2],
}

impl CompactionRoom {
    pub(crate) fn new(compaction_bytes_max: u64, count: u8) -> CompactionRoom {
        let kept_until = Instant::now();
        CompactionRoom { compaction_bytes_max, count: count.into(), bytes: 0, kept_until, basis: [0; 2] }
    }

    pub(crate) fn bytes(&mut self, db: &Db, folder: &Path) -> u64 {
        let began = Instant::now();
        let basis = [properties::CURRENT_SUPER_VERSION_NUMBER, properties::NUM_RUNNING_COMPACTIONS]
            .map(|it| db.property(it));
        // Near the end of a compaction the estimate is almost zero, and would let the next one begin without room.
        if began >= self.kept_until || basis != self.basis {
            self.basis = basis;
            self.bytes = self.largest_bytes(db).saturating_sub(written_bytes(db, folder));
            self.kept_until = began + (began.elapsed() * KEPT_FACTOR).max(KEPT_MIN);
        }
        self.bytes
    }

    /// Returns the room that the collection of blob files needs beyond that. It takes no more than it finds.
    pub(super) fn collection_bytes(&self, db: &Db) -> u64 {
        (super::blob_bytes(db) / 2).min(self.compaction_bytes_max / 2)
    }

    /// Returns the size of the largest compactions that can run at once. The limit does not hold for that of level 0 with the
    /// base level.
    fn largest_bytes(&self, db: &Db) -> u64 {
        let (tables, base_level) = (db.live_files(), base_level(db));
        let bytes_up_to =
            |level| tables.iter().filter(|it| it.level <= level).map(|it| it.size as u64).sum::<u64>();
        let (all_bytes, largest) =
            (bytes_up_to(i32::MAX), bytes_up_to(base_level).max(self.compaction_bytes_max));
        all_bytes.min(largest + self.count.saturating_sub(1) * self.compaction_bytes_max)
    }
}

/// Returns the level into which level 0 is merged. It may be empty: RocksDB chooses it by the size of the largest level.
pub(crate) fn base_level(db: &Db) -> i32 {
    i32::try_from(db.property(properties::BASE_LEVEL)).expect("there are seven levels")
}

/// Returns the bytes that running compactions have written.
fn written_bytes(db: &Db, folder: &Path) -> u64 {
    if db.property(properties::NUM_RUNNING_COMPACTIONS) == 0 {
        return 0;
    }
    let tables = folder::numbered_files(folder, ".sst").unwrap_or_default();
    let bytes: u64 = tables.iter().flat_map(fs::metadata).map(|metadata| metadata.len()).sum();
    bytes.saturating_sub(db.property(properties::TOTAL_SST_FILES_SIZE))
}

#[cfg(test)]
mod tests {
    use rocksdb::{WriteBatch, WriteOptions};

    use super::*;
    use crate::Options;

    #[test]
    fn an_estimate_is_not_kept_beyond_a_change_of_the_tables() {
        let folder = tempfile::tempdir().unwrap();
        let db = Db::open_writable(&Options::default().kv().unwrap(), folder.path()).unwrap();
        let (mut room, mut rows) = (CompactionRoom::new(1 << 20, 1), WriteBatch::default());
        assert_eq!(room.bytes(&db, folder.path()), 0);
        room.kept_until += Duration::from_hours(1);
        rows.put(b"key", b"value");
        db.write_rows(rows, &WriteOptions::default()).and_then(|()| db.flush_memtable()).unwrap();
        assert_eq!(room.bytes(&db, folder.path()), db.live_files()[0].size as u64);
    }
}
