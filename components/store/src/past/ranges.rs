//! The ranges that regions had at earlier versions, for [`crate::past::scan`].
//!
//! A region's row has the ends that it had before its last splits and merges; its start never changes. If a neighbour
//! absorbs the region, the store keeps a copy of these.

use engine::{KvBatch, KvEngine};
use kv::keys;
use types::{KeyRange, RegionId, SplitTrace};

use crate::{
    disk::codec::{self, RegionRow},
    error_handler::{Cause, is_corruption},
    handle::Store,
};

impl Store {
    /// Returns the keys that a region had at a version of its epoch; `None` if this store does not know them. It reads
    /// the engine.
    #[must_use]
    pub fn range_at(&self, region_id: RegionId, version: u64) -> Option<KeyRange> {
        let kv = &self.inner.kv;
        // The copy is written before the region's own row is deleted, so this order finds one of them.
        let row = RegionRow::read(region_id, |key| match kv.get(key)? {
            None => kv.get(&keys::absorbed_key(region_id)),
            own @ Some(_) => Ok(own),
        });
        let row = row.inspect_err(|error| {
            if is_corruption(error) {
                self.inner
                    .error_handler
                    .report(region_id, Cause::Past { doing: "read an earlier range", error });
            } else {
                tracing::error!(region = region_id.0, %error, "cannot read the region's row");
            }
        });
        let RegionRow { region, last_split } = row.ok()??;
        if region.epoch.version == version {
            return Some(region.range);
        }
        let past = last_split?.past_ends.into_iter().find(|past| past.version == version)?;
        Some(KeyRange { start_key: region.range.start_key, end_key: past.end_key })
    }
}

/// Copies the ranges of a region that is about to be absorbed. The copy stays true if the region goes on after all.
pub(crate) fn keep(kv: &dyn KvEngine, region_id: RegionId) -> engine::Result<()> {
    let Some(RegionRow { region, last_split }) = RegionRow::read(region_id, |key| kv.get(key))? else {
        return Ok(());
    };
    let ends = last_split.map(|split| SplitTrace { regions: Vec::new(), ..split });
    let mut rows = KvBatch::new();
    rows.put(&[&keys::absorbed_key(region_id)], &[&codec::encode_region(&region, ends.as_ref())]);
    kv.write(&rows)
}
