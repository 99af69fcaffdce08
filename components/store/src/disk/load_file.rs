//! The names of the staged files of [loads](types::Load).

use engine::KvEngine;
use types::{Index, RegionId, Term};

/// The file for the entry with this index and term.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct LoadFile {
    pub(crate) region_id: RegionId,
    pub(crate) index: Index,
    pub(crate) term: Term,
    pub(crate) id: u64,
}

impl LoadFile {
    pub(crate) fn name(self) -> String {
        format!("load-{}-{}-{}-{}", self.region_id.0, self.index.0, self.term.0, self.id)
    }

    pub(crate) fn parse(name: &str) -> Option<LoadFile> {
        let numbers: Option<Vec<u64>> =
            name.strip_prefix("load-")?.split('-').map(|it| it.parse().ok()).collect();
        let [region_id, index, term, id] = numbers?[..] else { return None };
        Some(LoadFile { region_id: RegionId(region_id), index: Index(index), term: Term(term), id })
    }

    /// Returns those that the engine has.
    pub(crate) fn list(kv: &dyn KvEngine) -> engine::Result<Vec<LoadFile>> {
        Ok(kv.stage_list()?.iter().filter_map(|file| LoadFile::parse(&file.name)).collect())
    }
}
