//! Finds the keys that divide a region evenly, in one pass, without knowing the region's size in advance.
//!
//! The pass remembers a key at regular distances, in bytes, together with the size of the data before it. When the list
//! is full, the distance doubles, and keys that are too close are dropped. So memory is bounded, the parts differ from
//! equal ones by one distance at the most, and a region with few keys can be divided at each of them.

use bytes::Bytes;
use types::{RegionSize, memcomparable::separator};

use crate::limits::SAMPLED_KEYS_MAX;

/// A key at which a region can be divided: the shortest one between two of its keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SplitKey {
    pub(crate) key: Bytes,
    /// The size of the region's data before the key.
    pub(crate) before: RegionSize,
}

/// The state of a pass over a region's user keys.
#[derive(Debug)]
pub(crate) struct KeySampler {
    seen: RegionSize,
    last_key: Vec<u8>,
    split_keys: Vec<SplitKey>,
    distance_bytes: u64,
}

/// The result of a count.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Counted {
    pub(crate) size: RegionSize,
    split_keys: Vec<SplitKey>,
}

impl KeySampler {
    pub(crate) fn new() -> KeySampler {
        KeySampler {
            seen: RegionSize::default(),
            last_key: Vec::new(),
            split_keys: Vec::new(),
            distance_bytes: 1,
        }
    }

    /// Takes the next user key, with the size of all its rows.
    pub(crate) fn visit(&mut self, key: &[u8], size_bytes: u64) {
        let last_bytes = self.split_keys.last().map_or(0, |split_key| split_key.before.size_bytes);
        // Not at the first key: the first part would be empty.
        if self.seen.key_count > 0 && self.seen.size_bytes - last_bytes >= self.distance_bytes {
            self.split_keys.push(SplitKey { key: separator(&self.last_key, key), before: self.seen });
            if self.split_keys.len() == SAMPLED_KEYS_MAX {
                self.thin();
            }
        }
        key.clone_into(&mut self.last_key);
        self.seen += RegionSize { size_bytes, key_count: 1 };
    }

    pub(crate) fn seen_bytes(&self) -> u64 {
        self.seen.size_bytes
    }

    pub(crate) fn finish(self) -> Counted {
        Counted { size: self.seen, split_keys: self.split_keys }
    }

    fn thin(&mut self) {
        while self.split_keys.len() > SAMPLED_KEYS_MAX / 2 {
            self.distance_bytes *= 2;
            let (distance_bytes, mut kept_bytes) = (self.distance_bytes, 0);
            self.split_keys.retain(|split_key| {
                let is_kept = split_key.before.size_bytes - kept_bytes >= distance_bytes;
                kept_bytes = if is_kept { split_key.before.size_bytes } else { kept_bytes };
                is_kept
            });
        }
    }
}

impl Counted {
    /// Returns the keys that divide the region into this many parts of about equal bytes, ascending. There are fewer if
    /// the region has too few keys.
    pub(crate) fn divide(&self, part_count: u64) -> Vec<SplitKey> {
        let mut chosen: Vec<SplitKey> = Vec::new();
        let mut from = 0;
        for part in 1..part_count {
            let target = u128::from(self.size.size_bytes) * u128::from(part) / u128::from(part_count);
            let at = from
                + self.split_keys[from..]
                    .partition_point(|split_key| u128::from(split_key.before.size_bytes) < target);
            let distance = |at: &usize| u128::from(self.split_keys[*at].before.size_bytes).abs_diff(target);
            let around = at.saturating_sub(1).max(from)..(at + 1).min(self.split_keys.len());
            let Some(nearest) = around.min_by_key(distance) else { break };
            chosen.push(self.split_keys[nearest].clone());
            from = nearest + 1;
        }
        chosen
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use engine::{KvBatch, mem::MemDisk};
    use kv::{
        RegionTime,
        keys::EngineRange,
        read::Budget,
        rows::{RegionRows, RowKind},
    };
    use types::{KeyRange, RegionId};

    use super::*;

    /// Two kinds that are keyed by user key, like a key's newest version and its older ones. The key of an older version
    /// ends with its number, and one with an empty value is not live.
    const VERSIONS: &[RowKind] = &[
        RowKind {
            range: |_, range| Some(range_behind(b'w', range)),
            user_key: |key| &key[1..key.len() - 1],
            size_bytes: Some(|_, value| value.len() as u64),
            is_live: |_, value, _| Ok(!value.is_empty()),
        },
        RowKind {
            range: |_, range| Some(range_behind(b'v', range)),
            user_key: |key| &key[1..],
            size_bytes: Some(|_, value| value.len() as u64),
            is_live: |_, _, _| Ok(true),
        },
    ];

    fn range_behind(kind: u8, range: &KeyRange) -> EngineRange {
        ([&[kind], &range.start_key[..]].concat(), [&[kind], &range.end_key[..]].concat()).into()
    }

    fn counted(sizes: impl IntoIterator<Item = u64>) -> Counted {
        let mut sampler = KeySampler::new();
        for (number, size_bytes) in sizes.into_iter().enumerate() {
            sampler.visit(format!("{number:08}").as_bytes(), size_bytes);
        }
        sampler.finish()
    }

    fn numbers(split_keys: &[SplitKey]) -> Vec<u64> {
        split_keys
            .iter()
            .map(|split_key| format!("{:0<8}", String::from_utf8_lossy(&split_key.key)))
            .map(|first_key| first_key.parse().expect("keys are numbers"))
            .collect()
    }

    #[test]
    fn a_split_key_shows_no_more_of_a_key_than_it_must() {
        let mut sampler = KeySampler::new();
        for key in ["login/1f00", "login/2abc", "login/2b77", "shop/fruit"] {
            sampler.visit(key.as_bytes(), 1);
        }
        let keys: Vec<_> = sampler.finish().divide(4).into_iter().map(|split_key| split_key.key).collect();
        assert_eq!(keys, ["login/2", "login/2b", "s"]);
    }

    #[test]
    fn few_keys_can_be_divided_at_each() {
        assert_eq!(counted([]).divide(2), []);
        assert_eq!(counted([5]).divide(2), [], "one pair stays whole");
        assert_eq!(numbers(&counted([5, 5]).divide(2)), [1]);
        assert_eq!(numbers(&counted([1, 1, 10, 1]).divide(2)), [2], "nearer to the middle than 3");
        assert_eq!(numbers(&counted([1; 4]).divide(4)), [1, 2, 3]);
        assert_eq!(numbers(&counted([1; 3]).divide(8)), [1, 2], "fewer where there are too few keys");
        assert_eq!(numbers(&counted([100, 1, 1]).divide(3)), [1, 2], "each key once");
        assert_eq!(counted([1, 2, 3]).divide(1), []);
        assert_eq!(counted([1, 2, 3]).divide(0), []);
    }

    #[test]
    fn kinds_of_rows_that_share_user_keys_are_counted_and_divided_together() {
        let (mut batch, mut sizes) = (KvBatch::new(), BTreeMap::<u64, u64>::new());
        let mut put = |kind: &[u8], number: u64, suffix: &[u8], size_bytes: u8| {
            batch.put(&[kind, format!("{number:08}").as_bytes(), suffix], &[&vec![0; size_bytes.into()]]);
            if size_bytes > 0 && (10..110).contains(&number) {
                *sizes.entry(number).or_default() += u64::from(size_bytes);
            }
        };
        // The region has the keys 10 to 109. Up to 89 they have a newest version, and from 70 on older ones.
        (0..90).for_each(|number| put(b"v", number, b"", 10));
        for number in (0..5).chain(70..120) {
            (0..4).for_each(|version| put(b"w", number, &[version], version * 5));
        }
        let (_, engine) = MemDisk::new().open();
        engine.write(&batch).expect("memory does not fail");
        let snapshot = engine.snapshot();
        let rows = RegionRows::of_kinds(VERSIONS, RegionId::FIRST, &KeyRange::new("00000010", "00000110"));
        // From one row in a slice to all of them.
        for (budget_bytes, slice_count_min) in [(1, 240), (700, 80), (5_000, 12), (1 << 20, 1)] {
            let mut walk = rows.clone().walk_sizes(RegionTime::default());
            let (mut sampler, mut slice_count) = (KeySampler::new(), 0);
            while !walk.is_done() {
                let visit = |key: &[u8], size_bytes| sampler.visit(key, size_bytes);
                walk.advance(&*snapshot, &mut Budget::new(budget_bytes), visit).expect("the rows are sound");
                slice_count += 1;
            }
            assert!(slice_count >= slice_count_min, "{slice_count} slices of {budget_bytes} bytes");
            let counted = sampler.finish();
            assert_eq!(counted.size, RegionSize { size_bytes: 2_000, key_count: 100 });
            assert_eq!(
                numbers(&counted.divide(2)),
                [80],
                "the newest versions alone have their middle at 50"
            );
            let split_keys = counted.divide(1_000);
            assert_eq!(numbers(&split_keys), Vec::from_iter(11..110), "each key is a split key once");
            for (split_key, number) in split_keys.iter().zip(11..) {
                let size_bytes = sizes.range(..number).map(|(_, size_bytes)| size_bytes).sum();
                assert_eq!(split_key.before, RegionSize { size_bytes, key_count: number - 10 });
            }
        }
    }

    #[test]
    fn what_lies_before_a_split_key_is_exact() {
        let sizes = [3, 1, 4, 1, 5, 9, 2, 6];
        for split_key in counted(sizes).divide(5) {
            let at = usize::try_from(numbers(std::slice::from_ref(&split_key))[0]).expect("it is small");
            let size_bytes = sizes[..at].iter().sum();
            assert_eq!(split_key.before, RegionSize { size_bytes, key_count: at as u64 });
        }
    }

    #[test]
    fn many_keys_are_divided_into_nearly_equal_parts() {
        // Pairs of all sizes, in no order.
        let sizes: Vec<u64> = (0..100_000_u64).map(|number| 20 + number * 7_919 % 1_000).collect();
        let counted = counted(sizes.iter().copied());
        assert_eq!(counted.size, RegionSize { size_bytes: sizes.iter().sum(), key_count: 100_000 });
        assert!(counted.split_keys.len() < SAMPLED_KEYS_MAX, "memory is bounded");
        for part_count in [2, 3, 7, 32] {
            let split_keys = counted.divide(part_count);
            assert_eq!(split_keys.len() as u64, part_count - 1);
            let ends = split_keys
                .iter()
                .map(|split_key| split_key.before.size_bytes)
                .chain([counted.size.size_bytes]);
            let mut start = 0;
            for end in ends {
                let part = (end - start) * part_count;
                let off = part.abs_diff(counted.size.size_bytes) * 100 / counted.size.size_bytes;
                assert!(off <= 2 * part_count, "a part of {part_count} is {off} % off");
                start = end;
            }
        }
    }
}
