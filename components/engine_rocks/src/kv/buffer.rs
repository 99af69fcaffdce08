//! A buffer of recent puts and deletes, which can be read as it was after any of its batches.
//!
//! Snapshots read a buffer while writes go on, and a copy for each snapshot would cost too much. So a buffer only appends,
//! and a snapshot is a length. A hash table finds a key's last write, and links lead from there to its earlier ones. Keys are
//! sorted only when a scan or the memtable needs their order.
//!
//! **Invariant:** a read of the first `len` writes has the same result, whatever is appended later.

use std::{cmp::Ordering, hash::BuildHasher, ops::Bound};

use bytes::Bytes;
use engine::{KvBatch, KvOp};
use foldhash::fast::RandomState;
use hashbrown::{HashTable, hash_table::Entry};
use rocksdb::WriteBatch;
use types::prefetch::Prefetch;

use super::head::{Head, head_of};

/// The bytes that a write takes beside its key and value.
const WRITE_OVERHEAD_BYTES: usize = 64;

/// The distance at which the next pairs are prefetched, while pairs are copied in the order of their keys.
const PAIRS_AHEAD_COUNT: usize = 8;

/// The effect of a write on its key: a value, or `None` for a deletion.
pub(super) type Written = Option<Bytes>;

/// Puts and deletes in the order of their arrival. A buffer only grows, so its length names a moment.
#[derive(Default)]
pub(super) struct Buffer {
    writes: KvBatch,
    /// For each write, the place of the previous write of its key.
    previous: Vec<Option<usize>>,
    /// The place of each key's last write.
    last: HashTable<usize>,
    hasher: RandomState,
    /// The place of each key's first write. Only scans need them in order, so only scans move them to `sorted`.
    unsorted: Vec<usize>,
    sorted: Vec<(Head, usize)>,
}

impl Buffer {
    /// Returns an empty buffer with room for as many keys as this one has. One that grows copies and hashes them again.
    pub(super) fn successor(&self) -> Buffer {
        Buffer {
            writes: self.writes.successor(),
            previous: Vec::with_capacity(self.len()),
            last: HashTable::with_capacity(self.last.len()),
            unsorted: Vec::with_capacity(self.last.len()),
            ..Buffer::default()
        }
    }

    pub(super) fn len(&self) -> usize {
        self.writes.len()
    }

    pub(super) fn size_bytes(&self) -> usize {
        self.writes.size_bytes() + self.len() * WRITE_OVERHEAD_BYTES
    }

    /// Adds a batch that deletes no range.
    pub(super) fn append(&mut self, batch: &KvBatch) {
        let Buffer { writes, previous, last, hasher, unsorted, sorted } = self;
        writes.append(batch);
        let key_at = |place: &usize| pair_at(writes, *place).0;
        let places = previous.len()..writes.len();
        let hashes = Vec::from_iter(places.clone().map(|place| hasher.hash_one(key_at(&place))));
        // The earlier writes of these keys have left the processor's cache.
        hashes.iter().filter_map(|hash| last.find(*hash, |_| true)).for_each(|at| (&key_at(at)).prefetch(0));
        for (place, hash) in places.zip(hashes) {
            let key = key_at(&place);
            match last.entry(hash, |other| key_at(other) == key, |other| hasher.hash_one(key_at(other))) {
                Entry::Occupied(known) => previous.push(Some(std::mem::replace(known.into_mut(), place))),
                Entry::Vacant(free) => {
                    free.insert(place);
                    previous.push(None);
                    unsorted.push(place);
                }
            }
        }
        assert_eq!(previous.len(), writes.len(), "each write has a link");
        assert_eq!(sorted.len() + unsorted.len(), last.len(), "scans and gets know the same keys");
    }

    /// Returns the last write of a key among the first `len` writes.
    pub(super) fn find(&self, key: &[u8], len: usize) -> Option<Written> {
        let mut place = *self.last.find(self.hasher.hash_one(key), |place| self.key_at(*place) == key)?;
        while place >= len {
            place = self.previous[place]?;
        }
        debug_assert_eq!(self.key_at(place), key, "links join the writes of one key");
        Some(pair_at(&self.writes, place).1.map(Bytes::copy_from_slice))
    }

    /// Returns the nearest key from a bound on, upwards or downwards, among the first `len` writes. The caller must have sorted
    /// these.
    pub(super) fn find_next(
        &self,
        from: Bound<&[u8]>,
        is_reverse: bool,
        len: usize,
    ) -> Option<(Bytes, Written)> {
        debug_assert!(self.is_sorted(len), "a scan would miss the unsorted keys");
        let below_count = match (from, is_reverse) {
            (Bound::Included(key), false) | (Bound::Excluded(key), true) => {
                self.count(&self.sorted, Ordering::is_lt, key)
            }
            (Bound::Excluded(key), false) | (Bound::Included(key), true) => {
                self.count(&self.sorted, Ordering::is_le, key)
            }
            (Bound::Unbounded, false) => 0,
            (Bound::Unbounded, true) => self.sorted.len(),
        };
        let (below, above) = self.sorted.split_at(below_count);
        let is_visible = |(_, place): &&(Head, usize)| *place < len;
        let (_, place) =
            if is_reverse { below.iter().rfind(is_visible) } else { above.iter().find(is_visible) }?;
        let key = self.key_at(*place);
        Some((Bytes::copy_from_slice(key), self.find(key, len)?))
    }

    pub(super) fn is_sorted(&self, len: usize) -> bool {
        self.unsorted.first().is_none_or(|place| *place >= len)
    }

    pub(super) fn sort(&mut self) {
        let new = self.in_key_order(self.unsorted.iter().copied());
        self.unsorted.clear();
        // A merge from the end by binary search, because few keys are new at most scans.
        let mut old_len = self.sorted.len();
        self.sorted.extend(&new);
        for (shift, (head, place)) in new.into_iter().enumerate().rev() {
            let at = self.count(&self.sorted[..old_len], Ordering::is_lt, self.key_at(place));
            self.sorted.copy_within(at..old_len, at + shift + 1);
            (self.sorted[at + shift], old_len) = ((head, place), at);
        }
    }

    /// Returns the number of sorted keys that are below `key`, by this test.
    fn count(&self, sorted: &[(Head, usize)], is_below: impl Fn(Ordering) -> bool, key: &[u8]) -> usize {
        let head = head_of(key);
        sorted.partition_point(|(other, place)| {
            is_below(other.cmp(&head).then_with(|| self.key_at(*place).cmp(key)))
        })
    }

    /// Returns the last write of each key, in the order of the keys.
    pub(super) fn to_rows(&self) -> WriteBatch {
        // In the order of their arrival, the keys are read without a wait for each.
        let mut is_last = vec![true; self.len()];
        self.previous.iter().flatten().for_each(|place| is_last[*place] = false);
        let places = self.in_key_order((0..self.len()).filter(|place| is_last[*place]));
        let pairs = places.iter().map(|(_, place)| pair_at(&self.writes, *place));
        debug_assert!(pairs.clone().is_sorted_by(|left, right| left.0 < right.0), "a key has one last write");
        let mut rows = WriteBatch::with_capacity_bytes(self.size_bytes());
        let mut ahead = pairs.clone().skip(PAIRS_AHEAD_COUNT);
        for (key, value) in pairs {
            ahead.next().and_then(|(_, value)| value).prefetch(0);
            match value {
                Some(value) => rows.put(key, value),
                None => rows.delete(key),
            }
        }
        rows
    }

    fn in_key_order(&self, places: impl Iterator<Item = usize>) -> Vec<(Head, usize)> {
        let mut places: Vec<_> = places.map(|place| (head_of(self.key_at(place)), place)).collect();
        places.sort_unstable_by_key(|(head, _)| *head);
        for run in places.chunk_by_mut(|left, right| left.0 == right.0) {
            run.sort_by_cached_key(|(_, place)| self.key_at(*place));
        }
        places
    }

    fn key_at(&self, place: usize) -> &[u8] {
        pair_at(&self.writes, place).0
    }
}

#[inline(always)]
fn pair_at(writes: &KvBatch, place: usize) -> (&[u8], Option<&[u8]>) {
    match writes.op(place).expect("a buffer only grows") {
        KvOp::Put { key, value } => (key, Some(value)),
        KvOp::Delete { key } => (key, None),
        KvOp::DeleteRange { .. } => unreachable!("deletions of ranges bypass the buffers"),
    }
}
