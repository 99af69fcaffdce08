//! The automatic region size (decision 0055).
//!
//! A change of the size splits and merges nothing. It rises with the data, and regions grow into it. It falls only as far as
//! every region still fits. Merges go by the stores' limits without it.

use types::{ClusterSettings, RegionSize};

use super::Cluster;
use crate::core::{
    leader::transaction::Transaction,
    limits::{AUTO_SIZE_FALL_FACTOR, MERGE_BYTES_MAX, MERGE_SPLIT_PART},
    scheduler::ClusterView,
    state::rows::Row,
};

impl Cluster {
    /// Publishes another region size if the amount of data calls for one. Returns whether it has.
    pub(crate) fn draft_region_size(&self, view: &ClusterView<'_>, txn: &mut Transaction) -> bool {
        let all_bytes = view.stores.values().fold(0, |sum, store| store.size_bytes.saturating_add(sum));
        let wanted = RegionSize::auto_bytes(all_bytes / self.registry.members().count().max(1) as u64);
        let present = self.settings.auto_region_bytes;
        let next = if wanted <= present / AUTO_SIZE_FALL_FACTOR {
            self.least_fitting_bytes(wanted).map_or(present, |bytes| bytes.min(present))
        } else {
            wanted.max(present)
        };
        let least = self.least_split_limit().size_bytes.min(RegionSize::AUTO_MIN.size_bytes);
        let auto_region_bytes = if next > least { next } else { 0 };
        if next == present || auto_region_bytes == present {
            return false;
        }
        txn.add(Row::Settings(ClusterSettings { auto_region_bytes, ..self.next_settings() }));
        true
    }

    /// Returns the least size from `bytes` on within which every region could double; `None` while a region's size is unknown.
    fn least_fitting_bytes(&self, mut bytes: u64) -> Option<u64> {
        for region in self.directory.regions() {
            let size = self.reported.size(region.id)?;
            let limit =
                |size_bytes| RegionSize { size_bytes, key_count: RegionSize::auto_key_count(size_bytes) };
            while bytes < RegionSize::AUTO_BYTES_MAX && !(size + size).is_within(limit(bytes)) {
                bytes *= 2;
            }
        }
        Some(bytes)
    }

    /// Returns the size of the largest region that the scheduler may make by a merge.
    pub(crate) fn merged_size_max(&self) -> RegionSize {
        let RegionSize { size_bytes, key_count } = self.least_split_limit();
        RegionSize {
            size_bytes: (size_bytes / MERGE_SPLIT_PART).min(MERGE_BYTES_MAX),
            key_count: key_count / MERGE_SPLIT_PART,
        }
    }

    /// Returns the lowest limits at which any store would split a region in an empty cluster.
    fn least_split_limit(&self) -> RegionSize {
        let loads = || self.reported.stores.values().map(|store| store.load);
        RegionSize {
            size_bytes: lowest(
                loads().map(|it| it.region_split_bytes.saturating_sub(it.split_growth.size_bytes)),
            ),
            key_count: lowest(
                loads().map(|it| it.region_split_keys.saturating_sub(it.split_growth.key_count)),
            ),
        }
    }
}

fn lowest(limits: impl Iterator<Item = u64>) -> u64 {
    limits.filter(|limit| *limit > 0).min().unwrap_or(u64::MAX)
}
