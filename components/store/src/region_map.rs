//! A worker's state for each of its regions.

use std::collections::HashMap;

use foldhash::fast::FixedState;
use types::RegionId;

/// Values by region. A put looks its region up dozens of times, and walks over all regions are rare, so those sort. Each value is
/// in a box, because the table may be half empty.
pub(crate) struct RegionMap<T>(HashMap<RegionId, Box<T>, FixedState>);

impl<T> RegionMap<T> {
    pub(crate) fn new() -> RegionMap<T> {
        RegionMap(HashMap::default())
    }

    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    pub(crate) fn get(&self, region_id: &RegionId) -> Option<&T> {
        self.0.get(region_id).map(Box::as_ref)
    }

    pub(crate) fn get_mut(&mut self, region_id: &RegionId) -> Option<&mut T> {
        self.0.get_mut(region_id).map(Box::as_mut)
    }

    pub(crate) fn values_mut(&mut self) -> impl Iterator<Item = &mut T> {
        self.select(|_| true).map(|(_, value)| value)
    }

    /// Returns the values of some regions, in the order of their ids.
    #[allow(clippy::disallowed_methods, reason = "sorted before anyone sees the order")]
    pub(crate) fn select(
        &mut self,
        is_meant: impl Fn(RegionId) -> bool,
    ) -> impl Iterator<Item = (RegionId, &mut T)> {
        let meant = self.0.iter_mut().filter(|(id, _)| is_meant(**id));
        let mut values: Vec<_> = meant.map(|(id, value)| (*id, &mut **value)).collect();
        values.sort_unstable_by_key(|(id, _)| *id);
        values.into_iter()
    }

    pub(crate) fn insert(&mut self, region_id: RegionId, value: T) {
        self.0.insert(region_id, Box::new(value));
    }

    pub(crate) fn remove(&mut self, region_id: &RegionId) -> Option<T> {
        self.0.remove(region_id).map(|value| *value)
    }
}
