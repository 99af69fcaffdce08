//! The directory from keys to regions with a peer on this store. Their applied descriptors never overlap.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use parking_lot::RwLock;
use types::{KeyRange, RangeMap, Region, RegionId, StoreId};

/// The region directory of a store.
#[derive(Default)]
pub(crate) struct RegionDirectory {
    ranges: RwLock<Ranges>,
}

#[derive(Default)]
struct Ranges {
    /// The descriptors that peer, view and applier share: a sleeping region should cost little.
    held: RangeMap<Region>,
    /// The number of those regions that have a peer on each store.
    shared_counts: BTreeMap<StoreId, usize>,
    /// Keys that a snapshot is about to give to a region: few at any time.
    reserved: BTreeMap<RegionId, KeyRange>,
    /// Regions whose range or peer here is changed by a lifecycle record that has not taken effect yet. A region takes
    /// part in one such change at a time.
    changing: BTreeSet<RegionId>,
}

impl RegionDirectory {
    /// Returns the region that covers `key`.
    pub(crate) fn find(&self, key: &[u8]) -> Option<RegionId> {
        self.ranges.read().held.find(key).map(|region| region.id)
    }

    /// Returns the regions with keys of a range, ascending.
    pub(crate) fn overlapping(&self, range: &KeyRange) -> Vec<Arc<Region>> {
        self.ranges.read().held.overlapping(range).cloned().collect()
    }

    /// Returns whether one of the regions has a peer on another store.
    pub(crate) fn shares_with(&self, store: StoreId) -> bool {
        self.ranges.read().shared_counts.get(&store).is_some_and(|count| *count > 0)
    }

    /// Begins a lifecycle change of a region. Returns `false` while another one concerns it.
    pub(crate) fn begin_change(&self, id: RegionId) -> bool {
        self.ranges.write().changing.insert(id)
    }

    /// Ends a lifecycle change: it has taken effect, or will not happen.
    pub(crate) fn end_change(&self, id: RegionId) {
        self.ranges.write().changing.remove(&id);
    }

    /// Returns a region other than `except` whose keys overlap `range`.
    pub(crate) fn find_overlap(&self, range: &KeyRange, except: RegionId) -> Option<RegionId> {
        self.ranges.read().find_overlap(range, except)
    }

    /// Replaces the keys of a region. The placement group has no keys here. Reserved keys stay reserved: the region may
    /// apply another change before its snapshot is in place.
    pub(crate) fn set(&self, region: &Arc<Region>) {
        if region.id == RegionId::PLACEMENT {
            return;
        }
        let mut ranges = self.ranges.write();
        ranges.remove(region.id);
        ranges.insert(region);
    }

    /// Replaces the keys of several regions at once, so that no reader sees a gap between a parent and its children.
    pub(crate) fn set_all<'a>(&self, regions: impl Iterator<Item = &'a Arc<Region>> + Clone) {
        let mut ranges = self.ranges.write();
        let with_keys = regions.filter(|region| region.id != RegionId::PLACEMENT);
        with_keys.clone().for_each(|region| ranges.remove(region.id));
        with_keys.for_each(|region| ranges.insert(region));
    }

    /// Gives the keys of a source to its target at once, so that no snapshot finds them free.
    pub(crate) fn absorb(&self, target: &Arc<Region>, source_id: RegionId) {
        let mut ranges = self.ranges.write();
        ranges.remove(source_id);
        ranges.remove(target.id);
        ranges.insert(target);
    }

    /// Returns a region that keeps the snapshot of another one from being put in place.
    pub(crate) fn find_obstacle(&self, region: &Region) -> Option<RegionId> {
        self.ranges.read().find_obstacle(region)
    }

    /// Reserves keys for a region whose snapshot is about to be put in place. Returns the regions that end with it, for
    /// it has absorbed them; `None` if another region has some of the keys, or has reserved some. The region and those
    /// that end are changing from now on.
    pub(crate) fn reserve(&self, region: &Region) -> Option<Vec<Arc<Region>>> {
        let mut ranges = self.ranges.write();
        if region.id == RegionId::PLACEMENT {
            return Some(Vec::new());
        }
        if ranges.find_obstacle(region).is_some() {
            return None;
        }
        let held = ranges.held.overlapping(&region.range).filter(|other| other.id != region.id);
        let absorbed: Vec<_> = held.cloned().collect();
        if absorbed.iter().map(|other| other.id).chain([region.id]).any(|id| ranges.changing.contains(&id)) {
            return None;
        }
        ranges.changing.extend(absorbed.iter().map(|other| other.id).chain([region.id]));
        ranges.reserved.insert(region.id, region.range.clone());
        Some(absorbed)
    }

    /// Returns the number of snapshots that wait to be put in place.
    pub(crate) fn reserved_count(&self) -> usize {
        self.ranges.read().reserved.len()
    }

    /// Ends the reservation of a region: its snapshot is in place, or was refused.
    pub(crate) fn release(&self, id: RegionId) {
        let mut ranges = self.ranges.write();
        ranges.reserved.remove(&id);
        ranges.changing.remove(&id);
    }

    /// Removes a region whose peer has ended.
    pub(crate) fn remove(&self, id: RegionId) {
        let mut ranges = self.ranges.write();
        ranges.reserved.remove(&id);
        ranges.remove(id);
    }
}

impl Ranges {
    /// Returns a region that has, or has reserved, keys of `region`, unless `region` has absorbed it.
    fn find_obstacle(&self, region: &Region) -> Option<RegionId> {
        // Only a peer with data may end others: it would need theirs to apply the log instead of the snapshot. Without
        // data it may wait until they have learned of their end.
        let has_data = self.held.find_by_id(region.id).is_some();
        let is_obstacle = |other: &&Arc<Region>| {
            !(has_data && region.has_absorbed(other.id, &other.range.start_key, other.epoch))
        };
        let held = self.held.overlapping(&region.range).filter(|other| other.id != region.id);
        let is_reserved =
            |(id, other): &(&RegionId, &KeyRange)| **id != region.id && other.overlaps(&region.range);
        let held = held.filter(is_obstacle).map(|other| other.id).next();
        held.or_else(|| self.reserved.iter().find(is_reserved).map(|(id, _)| *id))
    }

    fn find_overlap(&self, range: &KeyRange, except: RegionId) -> Option<RegionId> {
        let held = self.held.overlapping(range).map(|region| region.id).find(|id| *id != except);
        let is_reserved = |(id, other): &(&RegionId, &KeyRange)| **id != except && other.overlaps(range);
        held.or_else(|| self.reserved.iter().find(is_reserved).map(|(id, _)| *id))
    }

    fn insert(&mut self, region: &Arc<Region>) {
        if let Some(other) = self.find_overlap(&region.range, region.id) {
            panic!("regions {} and {other} both hold keys of {:?} on this store", region.id, region.range);
        }
        region.peers.iter().for_each(|peer| *self.shared_counts.entry(peer.store_id).or_default() += 1);
        self.held.insert(Arc::clone(region));
    }

    fn remove(&mut self, id: RegionId) {
        for peer in self.held.remove(id).iter().flat_map(|region| &region.peers) {
            self.shared_counts.entry(peer.store_id).and_modify(|count| *count -= 1);
        }
    }
}

#[cfg(test)]
mod tests {
    use types::Epoch;

    use super::*;

    fn region(id: u64, start_key: &'static str, end_key: &'static str) -> Arc<Region> {
        Arc::new(Region {
            id: RegionId(id),
            range: KeyRange::new(start_key, end_key),
            epoch: Epoch::FIRST,
            peers: Vec::new(),
        })
    }

    fn directory(regions: &[(u64, &'static str, &'static str)]) -> RegionDirectory {
        let directory = RegionDirectory::default();
        regions.iter().for_each(|(id, start_key, end_key)| directory.set(&region(*id, start_key, end_key)));
        directory
    }

    #[test]
    fn a_key_is_found_in_its_region_or_in_none() {
        let directory = directory(&[(2, "", "b"), (3, "c", "e"), (4, "e", "")]);
        for (key, expected) in [
            ("", Some(2)),
            ("a", Some(2)),
            ("b", None),
            ("c", Some(3)),
            ("dz", Some(3)),
            ("e", Some(4)),
            ("z", Some(4)),
        ] {
            assert_eq!(directory.find(key.as_bytes()), expected.map(RegionId), "{key}");
        }
    }

    #[test]
    fn a_region_that_shrinks_or_moves_leaves_nothing_behind() {
        let directory = directory(&[(2, "", "")]);
        directory.set(&region(2, "", "m"));
        assert_eq!(directory.find(b"m"), None);
        directory.set(&region(3, "m", ""));
        directory.set(&region(2, "b", "c"));
        assert_eq!(
            (directory.find(b"a"), directory.find(b"b"), directory.find(b"z")),
            (None, Some(RegionId(2)), Some(RegionId(3)))
        );
    }

    #[test]
    fn the_placement_group_holds_no_keys() {
        let directory = directory(&[(1, "", ""), (2, "", "")]);
        assert_eq!(directory.find(b"a"), Some(RegionId::FIRST));
    }

    #[test]
    fn keys_that_are_reserved_are_nobody_elses() {
        let directory = directory(&[(2, "", "m")]);
        assert!(directory.reserve(&region(3, "c", "")).is_none(), "region 2 holds some of them");
        assert!(directory.reserve(&region(3, "m", "")).is_some());
        assert!(directory.reserve(&region(4, "x", "z")).is_none());
        assert_eq!(directory.find_overlap(&KeyRange::new("x", ""), RegionId(4)), Some(RegionId(3)));
        directory.release(RegionId(3));
        assert!(directory.reserve(&region(4, "x", "z")).is_some());
        directory.set(&region(4, "s", "t"));
        assert!(directory.reserve(&region(5, "y", "")).is_none(), "a change that came first frees nothing");
        directory.set(&region(4, "x", "z"));
        directory.release(RegionId(4));
        assert!(directory.reserve(&region(5, "z", "")).is_some());
        assert_eq!(directory.find(b"y"), Some(RegionId(4)));
    }

    /// Without data of its own a peer needs nothing of the others, but their peers may still need each other.
    #[test]
    fn a_newer_region_with_data_here_ends_those_that_it_has_absorbed() {
        let directory = directory(&[(2, "a", "m"), (3, "m", "t"), (4, "t", "")]);
        let mut later = Region::clone(&region(2, "a", "s"));
        assert!(directory.reserve(&later).is_none(), "region 3 has the same version");
        later.epoch.version += 1;
        let ids = |regions: Vec<Arc<Region>>| regions.iter().map(|region| region.id.0).collect::<Vec<_>>();
        assert_eq!(directory.reserve(&later).map(ids), Some(vec![3]));
        assert!(!directory.begin_change(RegionId(3)), "it is about to end");
        assert!(directory.begin_change(RegionId(4)));
        let later = Region { id: RegionId(5), ..later };
        assert!(directory.reserve(&later).is_none(), "region 5 has no data here");
    }

    #[test]
    #[should_panic(expected = "both hold keys")]
    fn two_regions_do_not_hold_one_key() {
        directory(&[(2, "", "c"), (3, "b", "d")]);
    }
}
