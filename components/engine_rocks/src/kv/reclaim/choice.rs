//! The choice of the pieces that a pass compacts.
//!
//! A compaction rewrites the live bytes of a piece to free its dead ones, so compacting after every deletion would multiply
//! the write amplification. A piece is therefore due only from a certain dead share on, which is lower on an idle store or a
//! full disk. The choice rests on estimates: a wrong one costs space or a needless compaction, and never changes a read.

use std::{sync::atomic::Ordering::Relaxed, time::Duration};

use rocksdb::{Range, properties};

use super::{
    Effort, Work, oldest_snapshot,
    pieces::{self, Piece},
    sample::Dead,
    tables,
};
use crate::{
    files,
    kv::{Database, spans::Spans},
    rocks::Db,
};

/// The dead share from which a piece is compacted. So each dead byte costs at most three that are rewritten.
const DEAD_SHARE: f64 = 0.25;
/// The dead share from which a piece is compacted on a full disk or an idle store. Each dead byte then costs at most 15
/// rewritten ones.
const DEAD_SHARE_URGENT: f64 = 0.0625;
/// The least dead bytes that are worth a flush or a pass.
const DEAD_BYTES_MIN: f64 = 1_048_576.0;
/// While RocksDB's compactions are off, the top levels may take this share of the free space. Their merge needs room for all of it.
const TOP_SHARE_MAX: f64 = 1.0 / 3.0;
/// The least time between two full passes, and the bytes of tables that add a second to it.
const FULL_PASS_PACE: (Duration, u64) = (Duration::from_secs(60), 128 << 10);
/// The least time between two full passes on a full disk, and the bytes of tables that add a second to it.
const FULL_PASS_PACE_URGENT: (Duration, u64) = (Duration::from_secs(5), 16 << 20);

/// The pieces that a pass compacts, beside those whose estimates are worth it.
#[derive(Clone, Copy)]
pub(super) struct Scope {
    /// All that may hold dead data.
    pub(super) is_full: bool,
    /// Those with enough bytes in deleted ranges.
    pub(super) has_ranges: bool,
}

impl Work {
    pub(super) fn is_full_pass_due(&self, effort: Effort, since_last: Duration) -> bool {
        let db = &self.database.db;
        let (time, bytes) = if effort == Effort::Urgent { FULL_PASS_PACE_URGENT } else { FULL_PASS_PACE };
        let table_bytes = db.property(properties::LIVE_SST_FILES_SIZE);
        self.intake.dead.may_miss.load(Relaxed)
            && files::blob_bytes(db) as f64 >= DEAD_BYTES_MIN.max(table_bytes as f64)
            && since_last >= time + Duration::from_secs(table_bytes / bytes)
    }

    /// Returns whether the writes in memory hide enough.
    pub(super) fn is_flush_due(&self, effort: Effort) -> bool {
        let db = &self.database.db;
        let size_bytes = db.property(properties::LIVE_SST_FILES_SIZE) as f64 * blob_factor(db);
        let dead_bytes = effort.bytes_of(self.intake.dead.unflushed()) as f64;
        dead_bytes >= DEAD_BYTES_MIN && effort.is_worth(dead_bytes, size_bytes)
    }

    /// Returns the pieces that end behind `from`, and the bytes of the top levels.
    pub(super) fn pieces_behind(&self, from: &[u8], effort: Effort) -> (Vec<Piece>, u64) {
        let (db, flushed) = (&self.database.db, self.intake.flushed_sequence.load(Relaxed));
        let tables = tables::list(db).or_else(|| tables::list(db));
        let Some(tables) = tables.filter(|_| self.health.check().is_ok()) else { return (Vec::new(), 0) };
        let hidden = self.intake.dead.hidden_by(&tables, flushed, oldest_snapshot(db));
        let base_level = files::base_level(db);
        let mut pieces =
            pieces::divide(&tables, hidden.into_iter().map(|dead| effort.bytes_of(dead)), base_level);
        // No piece will ever cover a deleted range behind all tables, until new keys come that are not dead.
        let end = pieces.last().map_or(&[][..], |piece| &piece.span.end);
        self.intake.dead.forget_ranges_from(end, flushed);
        pieces.retain(|piece| piece.span.end.as_slice() > from);
        let top = tables.iter().filter(|table| pieces::is_on_top(table, base_level));
        (pieces, top.map(|table| table.size_bytes).sum())
    }

    /// Returns the pieces that end behind `from` and call for a compaction.
    pub(super) fn find_due(&self, from: &[u8], effort: Effort, scope: Scope) -> Vec<Piece> {
        let Database { db, files, .. } = &*self.database;
        let flushed = self.intake.flushed_sequence.load(Relaxed);
        let (mut pieces, top_bytes) = self.pieces_behind(from, effort);
        // RocksDB's own compactions may have met a deleted range, and a restore may have filled it again since.
        let clean = pieces.iter().filter(|piece| !piece.may_hold_dead);
        clean.for_each(|piece| self.intake.dead.forget_ranges(&piece.span, flushed));
        let ranges = if scope.has_ranges { self.intake.dead.ranges.lock().clone() } else { Spans::default() };
        let is_top_heavy =
            top_bytes as f64 > TOP_SHARE_MAX * files.spare_bytes(db) as f64 && !files.allow_compactions(db);
        let (factor, owed) = (blob_factor(db), self.owed.lock().clone());
        for piece in &mut pieces {
            piece.dead_bytes += covered_share(db, piece, &ranges) * piece.size_bytes * factor;
        }
        let is_worth = |piece: &Piece| effort.is_worth(piece.dead_bytes, piece.size_bytes * factor);
        // The minimum holds for the sum, because every single piece may be smaller.
        let gain_bytes: f64 =
            pieces.iter().filter(|piece| is_worth(piece)).map(|piece| piece.dead_bytes).sum();
        let is_enough = gain_bytes >= DEAD_BYTES_MIN || effort == Effort::All;
        pieces.retain(|piece| {
            let is_owed = owed.overlapping(&piece.span.start, &piece.span.end).next().is_some();
            (is_enough && is_worth(piece))
                || ((scope.is_full || is_owed) && piece.may_hold_dead)
                || (is_top_heavy && piece.is_below_top)
        });
        pieces
    }
}

impl Effort {
    fn bytes_of(self, dead: Dead) -> u64 {
        if matches!(self, Effort::Usual | Effort::Clearing) { dead.unmatched_bytes } else { dead.all_bytes }
    }

    fn is_worth(self, dead_bytes: f64, size_bytes: f64) -> bool {
        match self {
            Effort::Usual | Effort::Clearing => dead_bytes >= DEAD_SHARE * size_bytes,
            Effort::Idle | Effort::Urgent => dead_bytes >= DEAD_SHARE_URGENT * size_bytes,
            Effort::All => dead_bytes > 0.0,
        }
    }
}

/// Returns the bytes of all files for each byte of the tables.
pub(super) fn blob_factor(db: &Db) -> f64 {
    1.0 + files::blob_bytes(db) as f64 / db.property(properties::LIVE_SST_FILES_SIZE).max(1) as f64
}

/// Returns the share of a piece's bytes that lie in deleted ranges.
fn covered_share(db: &Db, Piece { span, .. }: &Piece, ranges: &Spans) -> f64 {
    let overlapping = ranges.overlapping(&span.start, &span.end);
    let mut asked: Vec<_> = overlapping
        .map(|range| Range::new((&range.start).max(&span.start), (&range.end).min(&span.end)))
        .collect();
    if asked.is_empty() {
        return 0.0;
    }
    asked.push(Range::new(&span.start, &span.end));
    let mut sizes = db.approximate_sizes(&asked);
    let whole_bytes = sizes.pop().unwrap_or(0);
    sizes.iter().sum::<u64>() as f64 / whole_bytes.max(1) as f64
}
