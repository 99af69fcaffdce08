//! A sample of the keys that were written since the last flush, with the bytes of the flushed values that they replace.
//!
//! Only a read tells how many bytes a write makes dead, and a read for each write costs too much. So the sample keeps the
//! keys with the lowest hashes, and scales their bytes by the share of all hashes that it covers.
//!
//! **Invariant:** it holds the written keys whose hashes are below its bound, each once, however often it was written.

use std::collections::BTreeMap;

use rocksdb::{ReadOptions, ReadTier};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::rocks::Db;

/// The most keys of a sample. Each costs a read.
pub(super) const KEYS_MAX: usize = 64;
/// A sample of large values has fewer keys: as many as have these bytes, and at least this number.
const VALUES_BYTES_MAX: u64 = 1 << 20;
const KEYS_MIN: usize = 4;
/// The same for the values that they replace.
const OLD_BYTES_MAX: u64 = 4 << 20;
/// The bytes of other pairs from which the compression of a small pair learns, as it does in a table's block.
const NEIGHBOURS_BYTES: usize = 8 << 10;

#[derive(Default)]
pub(super) struct Sample {
    seed: u64,
    /// The lowest hash that the sample has left out.
    bound: Option<u64>,
    writes: BTreeMap<u64, Write>,
}

struct Write {
    key: Vec<u8>,
    value_bytes: u64,
    /// `None` until it is read.
    old: Option<OldPair>,
}

/// The size of a flushed pair; zero if there is none.
#[derive(Clone, Copy, Default)]
pub(super) struct OldPair {
    plain_bytes: u64,
    stored_bytes: u64,
}

/// The bytes in files that some writes have made dead.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Dead {
    pub(super) all_bytes: u64,
    /// The part that no new bytes in tables match. Only those make RocksDB compact.
    pub(super) unmatched_bytes: u64,
}

impl Sample {
    /// Returns this sample, and begins one that chooses other keys.
    pub(super) fn take(&mut self, seed: u64) -> Sample {
        std::mem::replace(self, Sample { seed, ..Sample::default() })
    }

    pub(super) fn note(&mut self, key: &[u8], value_bytes: usize) {
        let hash = xxh3_64_with_seed(key, self.seed);
        if self.bound.is_some_and(|bound| hash >= bound) || self.writes.contains_key(&hash) {
            return;
        }
        self.writes.insert(hash, Write { key: key.to_vec(), value_bytes: value_bytes as u64, old: None });
        while self.is_overfull() {
            self.bound = self.writes.pop_last().map(|(hash, _)| hash);
        }
    }

    fn is_overfull(&self) -> bool {
        let size_bytes: u64 = self.writes.values().map(|write| write.value_bytes).sum();
        self.writes.len() > if size_bytes > VALUES_BYTES_MAX { KEYS_MIN } else { KEYS_MAX }
    }

    /// Returns whether it has every key that was written.
    pub(super) fn is_complete(&self) -> bool {
        self.bound.is_none()
    }

    pub(super) fn next_unread(&self) -> Option<Vec<u8>> {
        self.writes.values().find(|write| write.old.is_none()).map(|write| write.key.clone())
    }

    pub(super) fn set_old(&mut self, key: &[u8], old: OldPair) {
        if let Some(write) = self.writes.get_mut(&xxh3_64_with_seed(key, self.seed)) {
            write.old.get_or_insert(old);
        }
        let mut read_bytes = 0;
        let is_needed = |write: &&Write| {
            let is_needed = read_bytes < OLD_BYTES_MAX;
            read_bytes += write.old.unwrap_or_default().plain_bytes;
            is_needed
        };
        let kept_count = self.writes.values().take_while(is_needed).count().max(KEYS_MIN);
        while self.writes.len() > kept_count {
            self.bound = self.writes.pop_last().map(|(hash, _)| hash);
        }
    }

    /// Returns each key that replaces a pair, with the dead bytes of all keys that it stands for.
    pub(super) fn estimates(&self, blob_bytes_min: u64) -> impl Iterator<Item = (&[u8], Dead)> {
        assert!(self.writes.len() <= KEYS_MAX, "a sample is bounded");
        assert!(
            self.bound.is_none_or(|bound| self.writes.keys().all(|hash| *hash < bound)),
            "a sample holds the lowest hashes"
        );
        let sixteenths = self.bound.map_or(16, |bound| u64::MAX / (bound / 16).max(1));
        self.writes.values().filter_map(move |Write { key, value_bytes, old }| {
            let OldPair { plain_bytes, stored_bytes } = old.filter(|old| old.plain_bytes > 0)?;
            let is_in_table = (1..blob_bytes_min).contains(value_bytes);
            let new_bytes = if is_in_table { key.len() as u64 + value_bytes } else { 0 };
            let unmatched = stored_bytes * plain_bytes.saturating_sub(new_bytes) / plain_bytes;
            let [all_bytes, unmatched_bytes] =
                [stored_bytes, unmatched].map(|bytes| bytes.saturating_mul(sixteenths) / 16);
            Some((key.as_slice(), Dead { all_bytes, unmatched_bytes }))
        })
    }
}

impl std::ops::AddAssign for Dead {
    fn add_assign(&mut self, other: Dead) {
        self.all_bytes = self.all_bytes.saturating_add(other.all_bytes);
        self.unmatched_bytes = self.unmatched_bytes.saturating_add(other.unmatched_bytes);
    }
}

/// Returns the flushed pair of a key. One that cannot be read counts as none: its readers report the corruption.
pub(super) fn read_old(db: &Db, key: &[u8], blob_bytes_min: u64, neighbours: &mut Vec<u8>) -> OldPair {
    let mut options = ReadOptions::default();
    options.set_read_tier(ReadTier::Persisted);
    options.fill_cache(false);
    let Ok(Some(value)) = db.read_value(key, &options) else { return OldPair::default() };
    let (pair, is_in_table) = ([key, &value].concat(), (value.len() as u64) < blob_bytes_min);
    let stored = lz4_flex::block::compress_with_dict(&pair, if is_in_table { neighbours } else { &[] });
    if is_in_table && neighbours.len() + pair.len() <= NEIGHBOURS_BYTES {
        neighbours.extend(&pair);
    }
    OldPair { plain_bytes: pair.len() as u64, stored_bytes: stored.len() as u64 }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn estimate(key_count: u64, value_bytes: usize) -> Dead {
        let (mut sample, mut sum) = (Sample::default(), Dead::default());
        (0..3 * key_count).for_each(|number| sample.note(&(number % key_count).to_be_bytes(), value_bytes));
        while let Some(key) = sample.next_unread() {
            sample.set_old(&key, OldPair { plain_bytes: 1_000, stored_bytes: 500 });
        }
        sample.estimates(1_024).for_each(|(_, dead)| sum += dead);
        sum
    }

    #[test]
    fn few_large_values_are_read() {
        let (mut sample, mut count) = (Sample::default(), 0);
        (0..60).for_each(|key| sample.note(&[key], 0));
        while let Some(key) = sample.next_unread() {
            sample.set_old(&key, OldPair { plain_bytes: 1 << 20, stored_bytes: 1 });
            count += 1;
        }
        assert_eq!((count, sample.is_complete()), (4, false));
    }

    #[test]
    fn each_key_counts_once_and_only_new_bytes_in_tables_match_old_ones() {
        assert_eq!(
            [0, 492, 992, 2_000].map(|bytes| estimate(10, bytes).unmatched_bytes),
            [5_000, 2_500, 0, 5_000]
        );
        assert!((25_000_000..100_000_000).contains(&estimate(100_000, 0).all_bytes));
    }
}
