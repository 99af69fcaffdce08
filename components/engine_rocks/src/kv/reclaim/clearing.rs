//! The compaction of a deleted range for which files wait, as in `restore --replace`.
//!
//! RocksDB puts an ingested file above every tombstone of its keys. The tables of their compaction then cover the gaps between the
//! files so far, so all later files land in level 0 too, and each byte is rewritten as if it had been flushed.

use std::{
    sync::atomic::Ordering::Relaxed,
    time::{Duration, Instant},
};

use rocksdb::Range;

use super::{Effort, Reclaimer, oldest_snapshot};

/// The longest wait of files for one deletion. It is well within the patience of a restore or an import.
const WAIT_MAX: Duration = Duration::from_secs(10);
/// The part of a table from which deleted bytes are worth a wait. That takes half a second at least, because followers apply late.
const TABLE_PART: u64 = 2;

/// The last pass that files have asked for.
#[derive(Clone, Copy, Default)]
pub(super) struct Clearing {
    /// The sequence number of the last deleted range at that time.
    sequence: u64,
    asked_at: Option<Instant>,
}

impl Reclaimer {
    /// Does what [`engine::KvEngine::clears_for_files`] says.
    pub(in crate::kv) fn clears_for_files(&self, start_key: &[u8], end_key: &[u8]) -> bool {
        let (db, dead) = (&self.work.database.db, &self.work.intake.dead);
        let sequence = dead.ranges_sequence.load(Relaxed);
        let ranges = Vec::from_iter(dead.ranges.lock().overlapping(start_key, end_key).cloned());
        let is_worth = || {
            let ranges = Vec::from_iter(ranges.iter().map(|range| Range::new(&range.start, &range.end)));
            db.approximate_sizes(&ranges).iter().sum::<u64>() >= self.work.options.table_bytes / TABLE_PART
        };
        let is_new = sequence > self.work.state.lock().clearing.sequence;
        // A compaction would keep what an older snapshot shows.
        let begins = is_new && !ranges.is_empty() && oldest_snapshot(db) >= sequence && is_worth();
        let mut state = self.work.state.lock();
        if begins {
            state.clearing = Clearing { sequence, asked_at: Some(Instant::now()) };
            state.asked = state.asked.max(Some(Effort::Clearing));
            self.work.changed.notify_one();
        }
        [state.asked, state.running].contains(&Some(Effort::Clearing))
            && state.clearing.asked_at.is_some_and(|at| at.elapsed() < WAIT_MAX)
    }
}
