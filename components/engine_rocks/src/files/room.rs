//! The room that compactions need. One that fills the device would make the next write of the log fail.
#![allow(clippy::disallowed_types, reason = "I/O shell: the estimate measures its own cost")]

use std::{
    collections::BTreeMap,
    fs,
    path::Path,
    time::{Duration, Instant},
};

use rocksdb::{CStrLike, DB, properties};

use crate::folder;

/// An estimate is kept this many times as long as it took, so that thousands of tables cost little.
const KEPT_FACTOR: u32 = 50;
const KEPT_MIN: Duration = Duration::from_millis(10);

/// The estimate of the bytes that the running or the next compactions may still write.
pub(super) struct CompactionRoom {
    compaction_bytes_max: u64,
    /// The most compactions that run at once.
    count: u64,
    bytes: u64,
    kept_until: Instant,
}

impl CompactionRoom {
    pub(super) fn new(compaction_bytes_max: u64, count: u8) -> CompactionRoom {
        CompactionRoom { compaction_bytes_max, count: count.into(), bytes: 0, kept_until: Instant::now() }
    }

    pub(super) fn bytes(&mut self, db: &DB, folder: &Path) -> u64 {
        let began = Instant::now();
        if began >= self.kept_until {
            self.bytes = self.largest_bytes(db).saturating_sub(written_bytes(db, folder));
            self.kept_until = began + (began.elapsed() * KEPT_FACTOR).max(KEPT_MIN);
        }
        self.bytes
    }

    /// Returns the room that the collection of blob files needs beyond that. It takes no more than it finds.
    pub(super) fn collection_bytes(&self, db: &DB) -> u64 {
        (super::blob_bytes(db) / 2).min(self.compaction_bytes_max / 2)
    }

    /// Returns the size of the largest compactions that can run at once. The limit does not hold for that of level 0 with the
    /// next level.
    fn largest_bytes(&self, db: &DB) -> u64 {
        let mut levels = BTreeMap::from([(0, 0)]);
        for table in db.live_files().unwrap_or_default() {
            *levels.entry(table.level).or_default() += table.size as u64;
        }
        let all_bytes: u64 = levels.values().sum();
        let largest = levels.values().take(2).sum::<u64>().max(self.compaction_bytes_max);
        all_bytes.min(largest + self.count.saturating_sub(1) * self.compaction_bytes_max)
    }
}

/// Returns the bytes that running compactions have written.
fn written_bytes(db: &DB, folder: &Path) -> u64 {
    if property(db, properties::NUM_RUNNING_COMPACTIONS) == 0 {
        return 0;
    }
    let tables = folder::numbered_files(folder, ".sst").unwrap_or_default();
    let bytes: u64 = tables.iter().flat_map(fs::metadata).map(|metadata| metadata.len()).sum();
    bytes.saturating_sub(property(db, properties::TOTAL_SST_FILES_SIZE))
}

pub(crate) fn property(db: &DB, name: impl CStrLike) -> u64 {
    db.property_int_value(name).ok().flatten().unwrap_or(0)
}
