//! Regions by their keys: the one ordered map of ranges that never overlap.

use std::{
    borrow::Borrow,
    cmp::Ordering,
    collections::{BTreeMap, BTreeSet},
    ops::Bound::{Excluded, Included, Unbounded},
    sync::Arc,
};

use crate::{EndKey, KeyRange, Region, RegionId};

/// A value that belongs to a region and is found by the region's keys.
pub trait Ranged {
    /// Returns the region.
    fn region(&self) -> &Region;
}

/// Values by key and by region. No two hold the same key; there may be gaps.
///
/// Both indexes share each value, so that a region costs little beside it.
#[derive(Clone, Debug)]
pub struct RangeMap<T> {
    by_key: BTreeSet<ByKey<T>>,
    by_id: BTreeMap<RegionId, Arc<T>>,
}

/// A value in the order of first keys.
#[derive(Debug)]
struct ByKey<T>(Arc<T>);

impl<T: Ranged> RangeMap<T> {
    /// Returns the value that holds `key`.
    #[must_use]
    pub fn find(&self, key: &[u8]) -> Option<&Arc<T>> {
        let ByKey(value) = self.by_key.range::<[u8], _>((Unbounded, Included(key))).next_back()?;
        value.region().range.contains_key(key).then_some(value)
    }

    /// Returns the value that holds the last keys before `end`.
    #[must_use]
    pub fn find_before(&self, end: EndKey<'_>) -> Option<&Arc<T>> {
        let ByKey(value) = self.by_key.range::<[u8], _>((Unbounded, end.bound())).next_back()?;
        (value.region().range.end() >= end).then_some(value)
    }

    /// Returns the value of a region.
    #[must_use]
    pub fn find_by_id(&self, id: RegionId) -> Option<&Arc<T>> {
        self.by_id.get(&id)
    }

    /// Returns the values that hold keys of `range`, in key order.
    pub fn overlapping<'a>(
        &'a self,
        range: &KeyRange,
    ) -> impl DoubleEndedIterator<Item = &'a Arc<T>> + use<'a, T> {
        let start_key: &[u8] = &range.start_key;
        // Of the values that begin at or before the range, only the last can reach into it.
        let first = self.find(start_key).filter(|_| !range.is_empty());
        // Every other value that overlaps the range begins inside it.
        let bounds =
            (Excluded(start_key), if range.is_empty() { Included(start_key) } else { range.end().bound() });
        first.into_iter().chain(self.by_key.range::<[u8], _>(bounds).map(|ByKey(value)| value))
    }

    /// Returns every value, in key order.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = &Arc<T>> + DoubleEndedIterator {
        self.by_key.iter().map(|ByKey(value)| value)
    }

    /// Returns the number of values.
    #[must_use]
    pub fn len(&self) -> usize {
        self.by_key.len()
    }

    /// Returns whether there is no value.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.by_key.is_empty()
    }

    /// Adds a value in the place of those that hold any of its keys, and of its region's older one. Returns what it replaces.
    /// A value without keys is not added.
    pub fn insert(&mut self, value: impl Into<Arc<T>>) -> Vec<Arc<T>> {
        let value = value.into();
        let region = value.region();
        let mut replaced: Vec<_> = self.overlapping(&region.range).map(|old| old.region().id).collect();
        if !replaced.contains(&region.id) {
            replaced.push(region.id);
        }
        let replaced = replaced.into_iter().filter_map(|id| self.remove(id)).collect();
        if !region.range.is_empty() {
            self.by_id.insert(region.id, Arc::clone(&value));
            self.by_key.insert(ByKey(value));
        }
        replaced
    }

    /// Takes out the value of a region.
    pub fn remove(&mut self, id: RegionId) -> Option<Arc<T>> {
        let value = self.by_id.remove(&id)?;
        self.by_key.remove::<[u8]>(&value.region().range.start_key);
        Some(value)
    }
}

impl<T> Default for RangeMap<T> {
    fn default() -> RangeMap<T> {
        RangeMap { by_key: BTreeSet::new(), by_id: BTreeMap::new() }
    }
}

impl Ranged for Region {
    fn region(&self) -> &Region {
        self
    }
}

impl<T> Clone for ByKey<T> {
    fn clone(&self) -> ByKey<T> {
        ByKey(Arc::clone(&self.0))
    }
}

impl<T: Ranged> Borrow<[u8]> for ByKey<T> {
    fn borrow(&self) -> &[u8] {
        &self.0.region().range.start_key
    }
}

impl<T: Ranged> PartialEq for ByKey<T> {
    fn eq(&self, other: &ByKey<T>) -> bool {
        self.cmp(other).is_eq()
    }
}

impl<T: Ranged> Eq for ByKey<T> {}

impl<T: Ranged> PartialOrd for ByKey<T> {
    fn partial_cmp(&self, other: &ByKey<T>) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl<T: Ranged> Ord for ByKey<T> {
    fn cmp(&self, other: &ByKey<T>) -> Ordering {
        self.0.region().range.start_key.cmp(&other.0.region().range.start_key)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Epoch;

    const KEYS: [&str; 8] = ["", "a", "b", "c", "d", "e", "f", "g"];

    fn region(id: u64, start_key: &'static str, end_key: &'static str) -> Region {
        let range = KeyRange::new(start_key, end_key);
        Region { id: RegionId(id), range, epoch: Epoch::FIRST, peers: Vec::new() }
    }

    /// Compares the map with a list that is searched from end to end.
    fn check(map: &RangeMap<Region>, list: &[Region]) {
        let regions = |found: Vec<&Arc<Region>>| {
            found.into_iter().map(|found| Region::clone(found)).collect::<Vec<_>>()
        };
        assert_eq!(regions(map.iter().collect()), list);
        assert_eq!((map.len(), map.is_empty()), (list.len(), list.is_empty()));
        for start_key in KEYS {
            let expected = list.iter().find(|region| region.range.contains_key(start_key.as_bytes()));
            assert_eq!(map.find(start_key.as_bytes()).map(|found| &**found), expected, "{start_key:?}");
            for end_key in KEYS {
                let range = KeyRange::new(start_key, end_key);
                let overlapping: Vec<_> =
                    list.iter().filter(|region| region.range.overlaps(&range)).cloned().collect();
                assert_eq!(regions(map.overlapping(&range).collect()), overlapping, "{range:?}");
            }
        }
        for end_key in KEYS {
            let end = EndKey(end_key.as_bytes());
            let reaches =
                |region: &&Region| end.is_behind(&region.range.start_key) && region.range.end() >= end;
            assert_eq!(map.find_before(end).map(|found| &**found), list.iter().find(reaches), "{end_key:?}");
        }
        for id in (1..9).map(RegionId) {
            assert_eq!(map.find_by_id(id).map(|found| &**found), list.iter().find(|region| region.id == id));
        }
    }

    /// Thousands of seeded changes, each compared with the same change of a list.
    #[test]
    fn it_does_what_a_list_does() {
        let mut random = crate::Random::new(1);
        let (mut map, mut list) = (RangeMap::default(), Vec::<Region>::new());
        for _ in 0..20_000 {
            let (id, start, end) =
                (1 + random.place(8) as u64, random.place(KEYS.len()), random.place(KEYS.len()));
            let new = region(id, KEYS[start], KEYS[end]);
            let gives_way = |old: &mut Region| old.id == new.id || old.range.overlaps(&new.range);
            if random.place(4) == 0 {
                let removed: Vec<_> = list.extract_if(.., |old| old.id == new.id).collect();
                assert_eq!(map.remove(new.id).map(Arc::unwrap_or_clone), removed.first().cloned());
            } else {
                let mut expected: Vec<_> = list.extract_if(.., gives_way).collect();
                let mut replaced: Vec<_> =
                    map.insert(new.clone()).into_iter().map(Arc::unwrap_or_clone).collect();
                expected.sort_by_key(|old| old.id);
                replaced.sort_by_key(|old| old.id);
                assert_eq!(replaced, expected);
                list.extend(Some(new).filter(|new| !new.range.is_empty()));
                list.sort_by(|left, right| left.range.start_key.cmp(&right.range.start_key));
            }
            check(&map, &list);
        }
    }
}
