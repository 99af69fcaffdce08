//! The writes of one apply round, and a view of the data that includes them.

use std::{
    collections::BTreeMap,
    hash::BuildHasher,
    ops::{Bound, ControlFlow},
    sync::Arc,
};

use bytes::Bytes;
use engine::{KvBatch, KvEngine, KvOp};
use foldhash::fast::RandomState;
use hashbrown::HashTable;
use types::{feed::Feeds, txn::Timestamp};

use crate::txn::{Known, codec::Value};

/// The key, the commit timestamp and the value of a new version.
pub(crate) type Commit = (Bytes, Timestamp, Option<Value>);

/// The writes of all regions in one apply round, which become one write to the engine.
///
/// A command sees the earlier writes of its round: [`Round::get`] first looks into an index of the batch. The index is
/// only updated by a read, so that a round of plain writes does not pay for it.
///
/// The store may append to the batch through [`Round::batch_mut`]. Only [`Round::clear`] empties it.
#[derive(Debug, Default)]
pub struct Round {
    batch: KvBatch,
    places: Places,
    overlay: Overlay,
    /// The bytes that the steps of transactions in the present entry have written.
    pub(crate) moved_bytes: usize,
    /// The feeds of the present entry's region, and the commits of their keys that the journal has not taken yet.
    pub(crate) feeds: Option<Arc<Feeds>>,
    pub(crate) commits: Vec<Commit>,
    /// Their keys that have expired, likewise.
    pub(crate) expired: Vec<Vec<u8>>,
    /// True from a load that takes effect until the store asks for it.
    pub(crate) has_load: bool,
    /// Room for the engine key of a read.
    pub(crate) key: Vec<u8>,
    /// Room to encode a row, for all regions.
    row: Vec<u8>,
    /// The knowledge of the present entry's applier. `None` until it has a transaction.
    pub(crate) known: Option<Box<Known>>,
}

/// A hash index of the first `indexed_count` writes of the batch. It stops at the first deletion of a range.
#[derive(Debug, Default)]
struct Places {
    indexed_count: usize,
    /// The hash of each key, and the place of its last write.
    table: HashTable<(u64, usize)>,
    /// Clients choose the keys, so they must not know the seed. No result depends on it: nothing iterates over the table.
    hasher: RandomState,
}

/// An ordered index of the first `indexed_count` writes. It copies the keys, so only a round with ranges builds it.
#[derive(Debug, Default)]
struct Overlay {
    indexed_count: usize,
    /// The place in the batch of each key's last put or delete. It overrides `deleted`: keys that a later deletion of a
    /// range covered have been removed.
    written: BTreeMap<Vec<u8>, usize>,
    /// The start and the end of each deleted range. They are disjoint and do not touch.
    deleted: BTreeMap<Vec<u8>, Vec<u8>>,
}

/// The effect of a batch on one key.
enum KeyState {
    /// The write at this place decides.
    Write(usize),
    /// The key was deleted as part of a range.
    Deleted,
    /// The batch does not change the key, so the engine has its value.
    Untouched,
}

impl Round {
    /// Returns an empty round.
    #[must_use]
    pub fn new() -> Round {
        Round::default()
    }

    /// Begins an entry. Peers cut their rounds differently, so a bound that decides an outcome counts from here.
    pub fn begin_entry(&mut self, known: Option<Box<Known>>) {
        self.moved_bytes = 0;
        self.feeds = None;
        self.commits.clear();
        self.expired.clear();
        self.known = known;
    }

    /// Returns what is known of the region now, for its next entry.
    pub fn end_entry(&mut self) -> Option<Box<Known>> {
        self.known.take()
    }

    /// Returns whether the last command was a load whose file is now to be ingested.
    pub fn take_load(&mut self) -> bool {
        std::mem::take(&mut self.has_load)
    }

    /// Returns the value of an engine key after this round's writes.
    pub fn get(&mut self, engine: &dyn KvEngine, key: &[u8]) -> engine::Result<Option<Bytes>> {
        self.get_above(key, || engine.get(key))
    }

    /// Returns the same, if `stored` returns the engine's value.
    pub(crate) fn get_above(
        &mut self,
        key: &[u8],
        stored: impl FnOnce() -> engine::Result<Option<Bytes>>,
    ) -> engine::Result<Option<Bytes>> {
        match self.find(key) {
            KeyState::Untouched => stored(),
            KeyState::Deleted => Ok(None),
            KeyState::Write(place) => {
                let op =
                    self.batch.op(place).expect("the batch is only appended to, so an indexed place stays");
                match op {
                    KvOp::Put { value, .. } => Ok(Some(Bytes::copy_from_slice(value))),
                    KvOp::Delete { .. } | KvOp::DeleteRange { .. } => Ok(None),
                }
            }
        }
    }

    fn find(&mut self, key: &[u8]) -> KeyState {
        if self.places.catch_up(&self.batch) {
            return self.places.find(&self.batch, key);
        }
        self.overlay.catch_up(&self.batch);
        self.overlay.find(key)
    }

    /// Returns the engine keys in `[start_key, end_key)` whose values match after this round's writes, in no order.
    pub(crate) fn find_keys(
        &mut self,
        engine: &dyn KvEngine,
        start_key: &[u8],
        end_key: &[u8],
        matches: impl Fn(&[u8]) -> bool,
    ) -> engine::Result<Vec<Vec<u8>>> {
        let mut found = Vec::new();
        self.overlay.catch_up(&self.batch);
        engine.snapshot().scan(start_key, end_key, false, &mut |key, value| {
            if matches(value) && matches!(self.overlay.find(key), KeyState::Untouched) {
                found.push(key.to_vec());
            }
            ControlFlow::Continue(())
        })?;
        let written = self.overlay.written.range::<[u8], _>((Bound::Included(start_key), Bound::Unbounded));
        for (key, place) in written.take_while(|(key, _)| key.as_slice() < end_key) {
            if matches!(self.batch.op(*place), Some(KvOp::Put { value, .. }) if matches(value)) {
                found.push(key.clone());
            }
        }
        Ok(found)
    }

    /// Replaces the first bytes of a row in the batch. Returns false if the batch does not have the row.
    pub(crate) fn replace_head(&mut self, key: &[u8], head: &[u8]) -> bool {
        let KeyState::Write(place) = self.find(key) else { return false };
        self.batch.value_mut(place).map(|row| row[..head.len()].copy_from_slice(head)).is_some()
    }

    /// Returns the writes so far.
    #[must_use]
    pub fn batch(&self) -> &KvBatch {
        &self.batch
    }

    /// Returns the writes so far, to append to.
    pub fn batch_mut(&mut self) -> &mut KvBatch {
        &mut self.batch
    }

    /// Adds a put whose value `encode` writes over an earlier one.
    pub fn put_encoded(&mut self, key: &[u8], encode: impl FnOnce(&mut Vec<u8>)) {
        encode(&mut self.row);
        self.batch.put(&[key], &[&self.row]);
    }

    /// Empties the round. The batch keeps the memory that [`KvBatch::clear`] allows.
    pub fn clear(&mut self) {
        self.batch.clear();
        self.places.clear();
        self.overlay = Overlay::default();
    }

    /// Takes back all but the first `len` writes.
    pub fn truncate(&mut self, len: usize) {
        self.batch.truncate(len);
        self.places.clear();
        self.overlay = Overlay::default();
    }
}

impl Places {
    /// Returns false if the batch deletes a range.
    fn catch_up(&mut self, batch: &KvBatch) -> bool {
        for place in self.indexed_count..batch.len() {
            let Some(key) = key_at(batch, place) else { return false };
            let hash = self.hasher.hash_one(key);
            self.table
                .entry(hash, |(_, at)| key_at(batch, *at) == Some(key), |(hash, _)| *hash)
                .insert((hash, place));
            self.indexed_count += 1;
        }
        true
    }

    fn find(&self, batch: &KvBatch, key: &[u8]) -> KeyState {
        let found = self.table.find(self.hasher.hash_one(key), |(_, at)| key_at(batch, *at) == Some(key));
        found.map_or(KeyState::Untouched, |(_, place)| KeyState::Write(*place))
    }

    /// Keeps room for about as many keys as it had.
    fn clear(&mut self) {
        let used_count = std::mem::take(&mut self.indexed_count);
        self.table.clear();
        self.table.shrink_to(4 * used_count, |(hash, _)| *hash);
    }
}

/// Returns the key of a put or a delete.
fn key_at(batch: &KvBatch, place: usize) -> Option<&[u8]> {
    match batch.op(place)? {
        KvOp::Put { key, .. } | KvOp::Delete { key } => Some(key),
        KvOp::DeleteRange { .. } => None,
    }
}

impl Overlay {
    fn catch_up(&mut self, batch: &KvBatch) {
        for place in self.indexed_count..batch.len() {
            match batch.op(place).expect("the place is below the batch's length") {
                KvOp::Put { key, .. } | KvOp::Delete { key } => {
                    self.written.insert(key.to_vec(), place);
                }
                KvOp::DeleteRange { start_key, end_key } => self.delete_range(start_key, end_key),
            }
        }
        self.indexed_count = batch.len();
    }

    fn find(&self, key: &[u8]) -> KeyState {
        if let Some(place) = self.written.get(key) {
            return KeyState::Write(*place);
        }
        let below = self.deleted.range::<[u8], _>((Bound::Unbounded, Bound::Included(key))).next_back();
        match below {
            Some((_, end_key)) if key < end_key.as_slice() => KeyState::Deleted,
            Some(_) | None => KeyState::Untouched,
        }
    }

    fn delete_range(&mut self, start_key: &[u8], end_key: &[u8]) {
        let covered = (Bound::Included(start_key), Bound::Excluded(end_key));
        let covered: Vec<_> = self.written.range::<[u8], _>(covered).map(|(key, _)| key.clone()).collect();
        for key in covered {
            self.written.remove(&key);
        }
        self.join_deleted(start_key, end_key);
    }

    /// Adds a range to `deleted`, and joins it with the ranges that it overlaps or touches.
    fn join_deleted(&mut self, start_key: &[u8], end_key: &[u8]) {
        let (mut start, mut end) = (start_key.to_vec(), end_key.to_vec());
        // The ranges are disjoint, so their ends ascend with their starts. The ranges to join are the last ones that
        // start at or before `end_key`, back to the first one that ends before `start_key`.
        loop {
            let last =
                self.deleted.range::<[u8], _>((Bound::Unbounded, Bound::Included(end_key))).next_back();
            match last {
                Some((old_start, old_end)) if old_end.as_slice() >= start_key => {
                    let old_start = old_start.clone();
                    let old_end = self.deleted.remove(&old_start).expect("the key was just found");
                    start = start.min(old_start);
                    end = end.max(old_end);
                }
                Some(_) | None => break,
            }
        }
        self.deleted.insert(start, end);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{byte_below, engine_with};

    #[test]
    fn a_round_sees_its_own_writes() {
        let engine = engine_with([(&b"a"[..], &b"old"[..]), (b"b", b"old")]);
        let mut round = Round::new();
        let seen = |round: &mut Round, key: &[u8]| round.get(engine.as_ref(), key).unwrap();
        assert_eq!(seen(&mut round, b"a").as_deref(), Some(&b"old"[..]));
        round.batch_mut().put(&[b"a"], &[b"ne", b"w"]);
        round.batch_mut().delete(&[b"b"]);
        assert_eq!(seen(&mut round, b"a").as_deref(), Some(&b"new"[..]));
        assert_eq!(seen(&mut round, b"b"), None);
        round.clear();
        assert!(round.batch().is_empty());
        assert_eq!(seen(&mut round, b"a").as_deref(), Some(&b"old"[..]));
    }

    #[test]
    fn deleted_ranges_are_joined() {
        let mut overlay = Overlay::default();
        for (start_key, end_key) in [("a", "b"), ("d", "e"), ("g", "h"), ("b", "d"), ("c", "cc")] {
            overlay.join_deleted(start_key.as_bytes(), end_key.as_bytes());
        }
        let deleted: Vec<_> =
            overlay.deleted.iter().map(|(start, end)| (start.as_slice(), end.as_slice())).collect();
        assert_eq!(deleted, [(&b"a"[..], &b"e"[..]), (b"g", b"h")]);
    }

    /// Checks that a round returns the same values as the engine after the round's batch is written.
    #[test]
    fn a_round_answers_as_its_batch_will() {
        for seed in 0..300 {
            let mut random = types::Random::new(seed);
            let old_keys: Vec<_> = (0..16_u8).filter(|_| random.below(2) == 0).map(|key| [key]).collect();
            let old_engine = || engine_with(old_keys.iter().map(|key| (&key[..], &b"old"[..])));
            let engine = old_engine();
            let mut round = Round::new();
            for step in 0..40_u8 {
                let (left, right) = (byte_below(&mut random, 16), byte_below(&mut random, 18));
                match random.below(4) {
                    0 => round.batch_mut().put(&[&[left]], &[&[step]]),
                    1 => round.batch_mut().delete(&[&[left]]),
                    2 if u64::from(step) >= seed % 40 => {
                        round.batch_mut().delete_range(&[&[left]], &[&[right]])
                    }
                    _ => {
                        let after = old_engine();
                        after.write(round.batch()).unwrap();
                        for key in 0..16 {
                            let seen = round.get(engine.as_ref(), &[key]).unwrap();
                            assert_eq!(
                                seen,
                                after.get(&[key]).unwrap(),
                                "seed {seed}, step {step}, key {key}"
                            );
                        }
                    }
                }
            }
        }
    }
}
