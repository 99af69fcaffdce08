//! The union of key ranges.

use std::{collections::BTreeMap, ops::Bound};

use bytes::Bytes;

use crate::KeyRange;

/// A set of keys, as ranges that neither overlap nor touch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RangeSet(BTreeMap<Bytes, KeyRange>);

impl RangeSet {
    pub fn insert(&mut self, mut range: KeyRange) {
        if range.is_empty() {
            return;
        }
        loop {
            let end =
                if range.end_key.is_empty() { Bound::Unbounded } else { Bound::Included(&range.end_key[..]) };
            let touches = |own: &&KeyRange| own.end_key.is_empty() || own.end_key >= range.start_key;
            let Some(joined) = self.last_within(end).filter(touches).cloned() else { break };
            self.0.remove(&joined.start_key);
            range.widen(joined);
        }
        self.0.insert(range.start_key.clone(), range);
    }

    #[must_use]
    pub fn contains_key(&self, key: &[u8]) -> bool {
        self.find(key).is_some()
    }

    #[must_use]
    pub fn overlaps(&self, range: &KeyRange) -> bool {
        self.last_within(range.end().bound()).is_some_and(|own| own.overlaps(range))
    }

    /// Returns the smallest range with all keys of `range` that the set lacks.
    #[must_use]
    pub fn rest_of(&self, range: &KeyRange) -> Option<KeyRange> {
        let mut rest = range.clone();
        if let Some(first) = self.find(&range.start_key) {
            rest.start_key = (first.end() < range.end()).then(|| first.end_key.clone())?;
        }
        if let Some(last) = self.last_within(range.end().bound()).filter(|last| last.end() >= range.end()) {
            rest.end_key = last.start_key.clone();
        }
        Some(rest)
    }

    /// Returns the ranges in ascending order.
    #[must_use]
    pub fn ranges(&self) -> impl DoubleEndedIterator<Item = &KeyRange> {
        self.0.values()
    }

    fn find(&self, key: &[u8]) -> Option<&KeyRange> {
        self.last_within(Bound::Included(key)).filter(|own| own.contains_key(key))
    }

    fn last_within(&self, end: Bound<&[u8]>) -> Option<&KeyRange> {
        self.0.range::<[u8], _>((Bound::Unbounded, end)).next_back().map(|(_, range)| range)
    }
}

impl Extend<KeyRange> for RangeSet {
    fn extend<I: IntoIterator<Item = KeyRange>>(&mut self, ranges: I) {
        ranges.into_iter().for_each(|range| self.insert(range));
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn key(number: u8) -> Vec<u8> {
        if number == 0 { Vec::new() } else { vec![number] }
    }

    fn range() -> impl Strategy<Value = KeyRange> {
        (0..9_u8, 0..9_u8).prop_map(|(start, end)| KeyRange::new(key(start), key(end)))
    }

    proptest! {
        #[test]
        fn a_set_has_the_keys_of_its_ranges(parts in prop::collection::vec(range(), 0..5), asked in range()) {
            prop_assume!(!asked.is_empty());
            let mut set = RangeSet::default();
            set.extend(parts.clone());
            let (inside, lacking): (Vec<u8>, Vec<u8>) = (0..9)
                .filter(|it| asked.contains_key(&key(*it)))
                .partition(|it| parts.iter().any(|part| part.contains_key(&key(*it))));
            prop_assert!(inside.iter().all(|it| set.contains_key(&key(*it))));
            prop_assert!(!lacking.iter().any(|it| set.contains_key(&key(*it))));
            prop_assert_eq!(set.overlaps(&asked), !inside.is_empty());
            let ends = lacking.first().zip(lacking.last());
            prop_assert_eq!(set.rest_of(&asked), ends.map(|(first, last)| KeyRange::new(key(*first), key((last + 1) % 9))));
        }
    }
}
