//! The files of [loads](super::load) at the stores that have received them.
//!
//! A store cannot tell whether the leader will propose a file. But only one index can name it, so the store keeps it until that index
//! is applied and flushed. An ingested file is a hard link, and shares its space with the table.

use std::collections::BTreeSet;

use kv::rows::RegionRows;
use types::{Index, Instant, RegionId};

use super::SnapshotWorker;
use crate::{
    disk::{codec::ApplyState, load_file::LoadFile},
    limits::{LOAD_FILES_MAX, LOAD_SWEEP_INTERVAL},
    message::SnapshotHeader,
};

/// The refusal of a file that is worth another attempt.
pub(super) const CLEARING: &str = "a store still drops the deleted keys of the range";

#[derive(Default)]
pub(super) struct LoadFiles {
    pub(super) kept: BTreeSet<LoadFile>,
    next_sweep: Instant,
}

impl LoadFiles {
    pub(super) fn new(kept: Vec<LoadFile>) -> LoadFiles {
        LoadFiles { kept: kept.into_iter().collect(), next_sweep: Instant::ZERO }
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        (!self.kept.is_empty()).then_some(self.next_sweep)
    }
}

pub(super) fn file_of(header: &SnapshotHeader) -> LoadFile {
    LoadFile {
        region_id: header.region.id,
        index: header.position.index.next(),
        term: header.term,
        id: header.load_id,
    }
}

impl SnapshotWorker {
    pub(super) fn admit_load(&self, header: &SnapshotHeader) -> Result<(), String> {
        let has_keys = self.parts.views.find(header.region.id).is_some_and(|view| {
            view.read(|state| {
                let range = state.region.as_ref().map(|region| &region.range);
                state.peer.id == header.to.id
                    && state.believes(header.from.store_id)
                    && range.is_some_and(|range| range.contains_range(&header.region.range))
            })
        });
        let kept = &self.load_files.kept;
        let refusal = if !has_keys {
            "no such peer has these keys here"
        } else if kept.contains(&file_of(header)) {
            // A repeated header must not replace a file that an entry may name.
            "the file is here already"
        } else if kept.len() + self.receiving.len() >= LOAD_FILES_MAX {
            "too many files of loads are here"
        } else if header.size_bytes > self.parts.spare_bytes() {
            "the disk has too little free space"
        } else if RegionRows::new(header.region.id, &header.region.range)
            .ranges()
            .any(|rows| self.parts.kv.clears_for_files(&rows.start_key, &rows.end_key))
        {
            CLEARING
        } else {
            return Ok(());
        };
        Err(refusal.to_owned())
    }

    pub(super) fn sweep_load_files(&mut self, now: Instant) {
        if self.load_files.deadline().is_none_or(|at| now < at) {
            return;
        }
        self.load_files.next_sweep = now + LOAD_SWEEP_INTERVAL;
        let all = Vec::from_iter(self.load_files.kept.iter().copied());
        for files in all.chunk_by(|one, other| one.region_id == other.region_id) {
            let Some(needless_to) = self.needless_to(files[0].region_id) else { continue };
            for file in files.iter().take_while(|file| file.index <= needless_to) {
                self.delete_files(&[file.name()]);
                self.load_files.kept.remove(file);
            }
        }
    }

    /// Returns the index up to which no entry of a region is applied again, not even after a crash.
    fn needless_to(&self, region_id: RegionId) -> Option<Index> {
        match ApplyState::read(region_id, |key| self.parts.kv.get_flushed(key)).ok()? {
            Some(flushed) => Some(flushed.position.index),
            None => self.parts.views.find(region_id).is_none().then_some(Index(u64::MAX)),
        }
    }
}
