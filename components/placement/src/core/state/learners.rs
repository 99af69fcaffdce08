//! The learners that operators want: for each region that has some, the stores where they stay. Every other learner is
//! left over from an operation that ended early, and repair removes it.

use std::collections::BTreeMap;

use types::{RegionId, StoreId};

use super::directory::Replacement;

/// The stores with a wanted learner, by region. A region without an entry wants none.
#[derive(Clone, Debug, Default)]
pub(crate) struct Learners(BTreeMap<RegionId, Vec<StoreId>>);

impl Learners {
    /// Returns the stores on which operators want a learner of this region, ascending.
    pub(crate) fn of(&self, region_id: RegionId) -> &[StoreId] {
        self.0.get(&region_id).map_or(&[], Vec::as_slice)
    }

    /// Takes what a region's row says now; no store: it has no row any more.
    pub(crate) fn set(&mut self, region_id: RegionId, store_ids: Vec<StoreId>) {
        if store_ids.is_empty() {
            self.0.remove(&region_id);
        } else {
            self.0.insert(region_id, store_ids);
        }
    }

    /// Returns the rows that change when the directory does. A new region takes over the learners of the regions whose keys
    /// it takes, so a split loses none; a region that is gone has no row. `wanted` returns the learners of an old region.
    pub(crate) fn inherited<'a>(
        &self,
        replacement: &Replacement,
        wanted: impl Fn(RegionId) -> Vec<StoreId> + 'a,
    ) -> Vec<(RegionId, Vec<StoreId>)> {
        let Replacement { removed, added } = replacement;
        let mut rows = Vec::new();
        for new in added.iter().filter(|new| removed.iter().all(|old| old.id != new.id)) {
            let parents = removed.iter().filter(|old| old.range.overlaps(&new.range));
            let mut store_ids: Vec<StoreId> = parents.flat_map(|old| wanted(old.id)).collect();
            store_ids.sort_unstable();
            store_ids.dedup();
            rows.push((new.id, store_ids));
        }
        rows.extend(replacement.gone().map(|old| (old.id, Vec::new())));
        rows.retain(|(id, store_ids)| self.of(*id) != store_ids.as_slice());
        rows
    }
}
