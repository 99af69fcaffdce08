//! The compaction of a deleted range for which files wait, as in `restore --replace`.
//!
//! RocksDB puts an ingested file above every tombstone of its keys. The tables of their compaction then cover the gaps between the
//! files so far, so all later files land in level 0 too, and each byte is rewritten as if it had been flushed.

use std::{
    sync::atomic::Ordering::Relaxed,
    time::{Duration, Instant},
};

use rocksdb::Range;

use super::{Effort, Reclaimer, State, choice::blob_factor, oldest_snapshot};
use crate::kv::spans::Spans;

/// The longest wait of files for one pass. It is well within the patience of a restore or an import.
const WAIT_MAX: Duration = Duration::from_secs(10);
/// The part of a table from which deleted bytes are worth a wait.
const TABLE_PART: f64 = 2.0;

/// The last pass that files have asked for.
#[derive(Default)]
pub(super) struct Clearing {
    /// The deleted ranges at that time, and the sequence number of the last one.
    ranges: Spans,
    sequence: u64,
    asked_at: Option<Instant>,
}

impl Reclaimer {
    /// Does what [`engine::KvEngine::clears_for_files`] says.
    pub(in crate::kv) fn clears_for_files(&self, start_key: &[u8], end_key: &[u8]) -> bool {
        let (db, dead) = (&self.work.database.db, &self.work.intake.dead);
        let is_under_way = |state: &State| [state.asked, state.running].contains(&Some(Effort::Clearing));
        let sequence = dead.ranges_sequence.load(Relaxed);
        let deleted = Vec::from_iter(dead.ranges.lock().overlapping(start_key, end_key).cloned());
        let is_worth = || {
            let below = deleted.iter().map(|range| Range::new(&range.start, &range.end));
            let table_bytes: u64 = db.approximate_sizes(&Vec::from_iter(below)).iter().sum();
            table_bytes as f64 * blob_factor(db) >= self.work.options.table_bytes as f64 / TABLE_PART
        };
        let mut state = self.work.state.lock();
        if sequence > state.clearing.sequence
            && !is_under_way(&state)
            && !deleted.is_empty()
            // A compaction would keep what an older snapshot shows.
            && oldest_snapshot(db) >= sequence
            && is_worth()
        {
            let ranges = dead.ranges.lock().clone();
            state.clearing = Clearing { ranges, sequence, asked_at: Some(Instant::now()) };
            state.asked = state.asked.max(Some(Effort::Clearing));
            self.work.changed.notify_one();
        }
        is_under_way(&state)
            && state.clearing.ranges.overlapping(start_key, end_key).next().is_some()
            && state.clearing.asked_at.is_some_and(|at| at.elapsed() < WAIT_MAX)
    }
}
