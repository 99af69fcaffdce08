//! The operations on a region, as its applier knows them.

use std::{num::NonZeroU64, sync::Arc};

use engine::KvEngine;
use kv::keys;
use types::Region;

use crate::{
    apply::{Applier, ApplyError},
    disk::codec::{self, RegionRow},
    merge_part::MergePart,
    view::ViewState,
};

/// The traces that operations have left in a region's rows.
pub(crate) struct AppliedOperations {
    /// The name of the last region command that was applied.
    pub(crate) last_command: Option<NonZeroU64>,
    merge_part: Option<Arc<MergePart>>,
}

impl AppliedOperations {
    pub(crate) fn load(row: &RegionRow, engine: &dyn KvEngine) -> engine::Result<AppliedOperations> {
        Ok(AppliedOperations {
            last_command: row.last_split.as_ref().and_then(|split| NonZeroU64::new(split.change_id)),
            merge_part: MergePart::read(row.region.id, |key| engine.get(key))?.map(Arc::new),
        })
    }

    /// Returns whether writes have no effect, because a merge has frozen the region.
    pub(crate) fn refuses_writes(&self) -> bool {
        self.merge_part.as_deref().is_some_and(MergePart::is_frozen)
    }

    pub(crate) fn publish(&self, view: &mut ViewState) {
        view.merge_part.clone_from(&self.merge_part);
    }
}

impl Applier {
    /// Writes a new descriptor, and keeps the row's trace of the last split.
    pub(crate) fn change_region(
        &mut self,
        region: Region,
        engine: &dyn KvEngine,
        round: &mut kv::Round,
    ) -> Result<(), ApplyError> {
        let RegionRow { last_split, .. } = self.read_row(engine, round)?;
        let row = codec::encode_region(&region, last_split.as_ref());
        round.batch_mut().put(&[&keys::region_state_key(region.id)], &[&row]);
        self.set_region(region);
        Ok(())
    }

    pub(crate) fn merge_part(&self) -> Option<&MergePart> {
        self.operations.merge_part.as_deref()
    }

    /// Writes the part of the region in a merge.
    pub(crate) fn set_merge_part(&mut self, part: Option<Arc<MergePart>>, round: &mut kv::Round) {
        let key = keys::merge_key(self.region_id());
        match &part {
            Some(part) => round.batch_mut().put(&[&key], &[&codec::encode_merge_part(part)]),
            None => round.batch_mut().delete(&[&key]),
        }
        self.operations.merge_part = part;
        self.is_region_changed = true;
    }
}

/// Returns the regions that have the keys of a region from before its last command. A client that knows the region as it
/// was then finds its keys in one of them.
pub(super) fn successors(row: RegionRow) -> Vec<Region> {
    let RegionRow { region, last_split } = row;
    let parts = last_split.into_iter().flat_map(|split| split.regions);
    let others: Vec<_> = parts.filter(|part| part.id != region.id).collect();
    std::iter::once(region).chain(others).collect()
}
