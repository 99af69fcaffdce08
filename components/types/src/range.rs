//! Half-open key ranges.

use std::{cmp::Ordering, fmt, ops::Bound};

use bytes::Bytes;

/// The keys `[start_key, end_key)`. An empty `end_key` means "no upper bound".
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct KeyRange {
    /// The first key of the range. The empty key is the smallest of all.
    pub start_key: Bytes,
    /// The first key after the range. Empty means that the range has no upper bound.
    pub end_key: Bytes,
}

/// The end of a range. The empty one is greater than every key, and compares accordingly.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EndKey<'a>(pub &'a [u8]);

impl KeyRange {
    /// Every key.
    pub const ALL: KeyRange = KeyRange { start_key: Bytes::new(), end_key: Bytes::new() };

    /// Returns the range `[start_key, end_key)`.
    #[must_use]
    pub fn new(start_key: impl Into<Bytes>, end_key: impl Into<Bytes>) -> KeyRange {
        KeyRange { start_key: start_key.into(), end_key: end_key.into() }
    }

    /// Returns the range of all keys that begin with `prefix`.
    #[must_use]
    pub fn with_prefix(prefix: &[u8]) -> KeyRange {
        let last = prefix.iter().rposition(|byte| *byte < u8::MAX);
        let end_key = last.map(|last| [&prefix[..last], &[prefix[last] + 1]].concat());
        KeyRange::new(prefix.to_vec(), end_key.unwrap_or_default())
    }

    /// Returns the end in the order of the keyspace.
    #[must_use]
    pub fn end(&self) -> EndKey<'_> {
        EndKey(&self.end_key)
    }

    /// Returns whether no key lies inside.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        !self.end().is_behind(&self.start_key)
    }

    /// Returns whether `key` lies inside.
    #[must_use]
    pub fn contains_key(&self, key: &[u8]) -> bool {
        // An empty key points to no memory, and `memcmp` with AVX-512 then takes 120 ns instead of 6.
        (self.start_key.is_empty() || self.start_key.as_ref() <= key) && self.end().is_behind(key)
    }

    /// Returns whether every key of `other` lies inside. An empty `other` lies inside everything.
    #[must_use]
    pub fn contains_range(&self, other: &KeyRange) -> bool {
        other.is_empty() || (self.start_key <= other.start_key && self.end() >= other.end())
    }

    /// Returns whether `parts` are exactly these keys: ascending, without gap or overlap, and none of them empty.
    #[must_use]
    pub fn is_tiled_by<'a>(&self, parts: impl IntoIterator<Item = &'a KeyRange>) -> bool {
        let mut next_key = (!self.is_empty()).then_some(&self.start_key);
        for part in parts {
            if next_key != Some(&part.start_key) || part.is_empty() || part.end() > self.end() {
                return false;
            }
            next_key = (part.end_key != self.end_key).then_some(&part.end_key);
        }
        next_key.is_none()
    }

    /// Returns whether the two ranges have a key in common.
    #[must_use]
    pub fn overlaps(&self, other: &KeyRange) -> bool {
        !self.intersection(other).is_empty()
    }

    /// Returns the keys that lie in both ranges. There may be none (see [`KeyRange::is_empty`]).
    #[must_use]
    pub fn intersection(&self, other: &KeyRange) -> KeyRange {
        let start_key = (&self.start_key).max(&other.start_key);
        let end_key = if self.end() <= other.end() { &self.end_key } else { &other.end_key };
        KeyRange { start_key: start_key.clone(), end_key: end_key.clone() }
    }

    /// Takes in the keys of another range, and those between the two.
    pub fn widen(&mut self, other: KeyRange) {
        if other.end() > self.end() {
            self.end_key = other.end_key;
        }
        if other.start_key < self.start_key {
            self.start_key = other.start_key;
        }
    }

    /// Returns the keys that lie in this range and in any range of these prefixes, as ascending and disjoint ranges.
    #[must_use]
    pub fn parts_within(&self, prefixes: &[KeyRange]) -> Vec<KeyRange> {
        let mut ranges: Vec<_> = prefixes.iter().map(|range| range.intersection(self)).collect();
        ranges.retain(|range| !range.is_empty());
        ranges.sort_by(|left, right| left.start_key.cmp(&right.start_key).then(right.end().cmp(&left.end())));
        ranges.dedup_by(|inner, outer| outer.contains_range(inner));
        ranges
    }
}

impl<'a> EndKey<'a> {
    /// Returns whether `key` lies before this end.
    #[must_use]
    pub fn is_behind(self, key: &[u8]) -> bool {
        self.0.is_empty() || key < self.0
    }

    /// Returns the end as a bound of ordered maps.
    #[must_use]
    pub fn bound(self) -> Bound<&'a [u8]> {
        if self.0.is_empty() { Bound::Unbounded } else { Bound::Excluded(self.0) }
    }
}

impl Ord for EndKey<'_> {
    fn cmp(&self, other: &Self) -> Ordering {
        (self.0.is_empty(), self.0).cmp(&(other.0.is_empty(), other.0))
    }
}

impl PartialOrd for EndKey<'_> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl fmt::Debug for KeyRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "[{:?}, ", self.start_key)?;
        if self.end_key.is_empty() { write!(f, "∞)") } else { write!(f, "{:?})", self.end_key) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn range(start_key: &'static str, end_key: &'static str) -> KeyRange {
        KeyRange::new(start_key, end_key)
    }

    #[test]
    fn empty_end_is_infinity() {
        assert!(range("b", "").contains_key(b"zz"));
        assert!(!range("b", "").contains_key(b"a"));
        assert!(!range("b", "").is_empty());
        assert!(range("b", "b").is_empty());
        assert!(range("c", "b").is_empty());
    }

    #[test]
    fn containment_and_intersection_agree() {
        let cases = [
            range("", ""),
            range("a", "c"),
            range("b", ""),
            range("", "b"),
            range("c", "d"),
            range("d", "c"),
        ];
        for left in &cases {
            for right in &cases {
                let both = left.intersection(right);
                for key in ["", "a", "b", "bb", "c", "d", "e"] {
                    let expected = left.contains_key(key.as_bytes()) && right.contains_key(key.as_bytes());
                    assert_eq!(both.contains_key(key.as_bytes()), expected, "{left:?} ∩ {right:?} at {key}");
                    if left.contains_range(right) && right.contains_key(key.as_bytes()) {
                        assert!(left.contains_key(key.as_bytes()), "{left:?} ⊇ {right:?} at {key}");
                    }
                }
            }
        }
    }

    #[test]
    fn tiles_leave_no_gap_and_do_not_overlap() {
        let (all, left, right) = (range("", ""), range("", "m"), range("m", ""));
        assert!(all.is_tiled_by([&left, &right]) && left.is_tiled_by([&left]));
        assert!(!all.is_tiled_by([]) && !all.is_tiled_by([&left]) && !all.is_tiled_by([&right]));
        assert!(!all.is_tiled_by([&all, &all]) && !left.is_tiled_by([&all, &left]));
        assert!(!all.is_tiled_by([&left, &range("m", "m"), &right]));
    }
}
