//! Compactions in small steps, for a device without room for an ordinary one.
//!
//! An ordinary compaction frees nothing before it has rewritten level 0 with the whole base level, or a table with up to 25 below
//! it. Deletions and other programs may have taken that room. Three measures shrink the steps:
//!
//! - With a tiny target size, level 1 becomes the base level. It is empty, apart from what earlier steps have left there.
//! - With a tiny limit for compactions, each new table ends where the one below it ends.
//! - A tombstone at each end of the piece sinks through all levels. So each table that reaches beyond the piece is rewritten,
//!   and thereby split, before it moves down itself.
//!
//! **Invariant:** a step changes no read, because its tombstones are for absent keys. Its options end with it, even if it fails.
//!
//! # Caveats
//!
//! RocksDB cannot merge a part of level 0, so the device needs room for all of it. A pass moves it down before it outgrows the
//! free space, but another program can take that space at once.

use std::time::Duration;

use engine::{DiskAction, Result};
use rocksdb::properties;

use super::{
    Effort, Work,
    blobs::{self, Collection},
    pieces::Piece,
};
use crate::{
    error,
    kv::{spans::Span, throttle::LEVEL0_CROWDED},
    rocks::Override,
};

impl Work {
    pub(super) fn has_room_for(&self, piece: &Piece) -> bool {
        self.room_beside(piece.room_bytes) > 0
    }

    /// Returns the bytes that stay free during a step of this size.
    fn room_beside(&self, step_bytes: u64) -> u64 {
        let db = &self.database.db;
        // A deleted range is not split, so the table at its far end may take part.
        let needed_bytes =
            (step_bytes + self.options.table_bytes).min(db.property(properties::LIVE_SST_FILES_SIZE));
        self.database.files.spare_bytes(db).saturating_sub(needed_bytes)
    }

    /// Compacts a piece, and moves its values out of the `blob_count` oldest blob files. Returns the key at which to go on. It lies
    /// behind the second tombstone, which a snapshot may keep, and which would then form ever another piece.
    pub(super) fn compact_in_steps(&self, span: &Span, blob_count: usize) -> Result<Vec<u8>> {
        let (db, failed) = (&self.database.db, |failure| error::of(DiskAction::Write, failure));
        // RocksDB may refuse compactions after one has met a full disk, and each attempt adds a table to level 0.
        if let Err(failure) = db.check_background()
            && self.throttle.backlog(db).level0_count >= LEVEL0_CROWDED
        {
            return Err(failed(failure));
        }
        let overrides = [
            ("disable_auto_compactions", true.to_string(), true.to_string()),
            ("max_bytes_for_level_base", 1.to_string(), self.options.base_level_bytes().to_string()),
            ("max_compaction_bytes", 1.to_string(), self.options.compaction_bytes_max().to_string()),
            (
                "blob_garbage_collection_age_cutoff",
                blobs::cutoff_for(db, blob_count).to_string(),
                0.to_string(),
            ),
        ];
        let overrides = overrides.map(|(name, value, initial)| Override { name, value, initial });
        let result = db.override_options(overrides).map_err(failed).and_then(|()| {
            self.intake.delete_absent(&span.start)?;
            let end = [self.intake.delete_absent(&span.end)?, vec![0]].concat();
            self.intake.flush()?;
            self.compact(&Span::new(&span.start, &end)).map(|()| end)
        });
        db.end_overrides();
        result
    }

    /// Empties the oldest blob files piece by piece, if RocksDB's own collection has no room. Returns whether it has done so.
    pub(super) fn collect_in_steps(&self, effort: Effort) -> bool {
        if self.steer(effort) != Collection::NoRoom {
            return false;
        }
        let pieces_behind = |from: &[u8]| self.pieces_behind(from, effort).0.into_iter();
        let Some(step_bytes) = pieces_behind(&[]).map(|piece| piece.room_bytes).max() else { return false };
        let mut paths =
            self.collector.lock().files_within(&self.database.db, effort, self.room_beside(step_bytes));
        let mut from = Vec::new();
        while !paths.is_empty()
            && let Some(piece) = pieces_behind(&from).next()
        {
            if !self.wait(Duration::ZERO, effort, |_| false) || !self.has_room_for(&piece) {
                return false;
            }
            let Some(end) = self.attempt(effort, || self.compact_in_steps(&piece.span, paths.len())) else {
                return false;
            };
            paths.retain(|path| path.exists());
            assert!(end > from, "each step advances the collection");
            from = end;
        }
        !from.is_empty()
    }
}
