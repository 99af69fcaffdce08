//! The key ranges that watches have recently asked this store about, so that a write costs only the watches of its keys.
//!
//! A head knows only the newest row of a whole region. Here each range has the position of the newest change of its own keys.
//!
//! **Invariant:** no change of a range's keys in this store's engine lies after [`Watched::newest`]. Appliers report rows before they write
//! them, and a range begins with the newest row of any key. Rows that no applier has reported count for all ranges.

use std::{collections::BTreeMap, ops::Bound, sync::Arc, time::Duration};

use bytes::Bytes;
use engine::{KvBatch, KvOp};
use kv::journal::parse_row_key;
use types::{
    Instant, KeyRange, Region,
    feed::{Change, Edit, JournalAnswer, Position},
};

use crate::{limits::JOURNAL_WAITERS_MAX, request::Responder};

#[derive(Default)]
pub(crate) struct Watched {
    /// The ranges by their start keys. Those of one layer do not overlap, so a key costs one lookup in each.
    layers: Vec<BTreeMap<Bytes, Range>>,
    range_count: usize,
    waiter_count: usize,
    /// The newest row that an applier has reported, and the newest that came with a replica's data.
    reported: Position,
    unreported: Position,
}

struct Range {
    keys: KeyRange,
    newest: Position,
    asked_at: Instant,
    waiters: Vec<Waiter>,
}

/// A call that waits for a change.
pub(crate) struct Waiter {
    pub(crate) after: Position,
    pub(crate) until: Instant,
    pub(crate) responder: Responder<JournalAnswer>,
}

impl Watched {
    /// Returns a position after which these keys have no change in an engine snapshot that the caller has taken before.
    pub(crate) fn newest(&mut self, now: Instant, keys: &KeyRange) -> Position {
        let own = self.enter(now, keys).map(|range| range.newest);
        own.unwrap_or(self.reported).max(self.unreported)
    }

    /// Returns whether an applier may have reported a change of these keys after a position.
    pub(crate) fn has_changed(&mut self, now: Instant, keys: &KeyRange, after: Position) -> bool {
        self.enter(now, keys).is_some_and(|range| range.newest > after)
    }

    /// Lets a call wait for the next change of these keys. Gives it back if there are too many.
    pub(crate) fn wait(&mut self, now: Instant, keys: &KeyRange, waiter: Waiter) -> Option<Waiter> {
        let has_room = self.waiter_count < JOURNAL_WAITERS_MAX;
        let Some(range) = self.enter(now, keys).filter(|_| has_room) else { return Some(waiter) };
        range.waiters.push(waiter);
        self.waiter_count += 1;
        None
    }

    /// Takes the rows of a batch before it is written, and each region's last position in it. Returns the calls that they end.
    pub(crate) fn on_batch(&mut self, lasts: &[(Arc<Region>, Position)], batch: &KvBatch) -> Vec<Waiter> {
        let (mut due, mut needs_keys) = (Vec::new(), false);
        for (region, last) in lasts {
            self.reported = self.reported.max(*last);
            // Ranges with whole regions, like that of a continuous backup, need no look at the keys.
            for range in self.overlapping(&region.range.start_key, region.range.end().bound()) {
                if !range.keys.contains_range(&region.range) {
                    needs_keys = true;
                    break;
                }
                range.on_change(*last, &mut due);
            }
        }
        for op in batch.ops().take_while(|_| needs_keys) {
            let KvOp::Put { key, value } = op else { continue };
            let Some((position, _)) = parse_row_key(key) else { continue };
            let mut rest = Bytes::copy_from_slice(value);
            while let Some(Change { edit, .. }) = Change::take(position.ts, &mut rest) {
                let (start_key, end) = match &edit {
                    Edit::Put { key, .. } | Edit::Delete { key } => (key, Bound::Included(&key[..])),
                    Edit::DeleteRange(range) => (&range.start_key, range.end().bound()),
                };
                self.overlapping(start_key, end).for_each(|range| range.on_change(position, &mut due));
            }
        }
        self.waiter_count -= due.len();
        due
    }

    /// Takes the newest position of a replica whose data was opened, or has come in a snapshot.
    pub(crate) fn on_open(&mut self, newest: Position) {
        self.unreported = self.unreported.max(newest);
    }

    /// Forgets the ranges that nobody has asked about for `life`. Returns the calls that have waited long enough.
    pub(crate) fn sweep(&mut self, now: Instant, life: Duration) -> Vec<Waiter> {
        let mut due = Vec::new();
        for layer in &mut self.layers {
            layer.retain(|_, range| {
                due.extend(range.waiters.extract_if(.., |it| it.until <= now || it.responder.has_left()));
                !range.waiters.is_empty() || now.since(range.asked_at) < life
            });
        }
        self.layers.retain(|layer| !layer.is_empty());
        self.range_count = self.layers.iter().map(BTreeMap::len).sum();
        self.waiter_count -= due.len();
        due
    }

    pub(crate) fn has_waiters(&self) -> bool {
        self.waiter_count > 0
    }

    /// Returns the range with exactly these keys; `None` if it is new, and there are too many.
    fn enter(&mut self, now: Instant, keys: &KeyRange) -> Option<&mut Range> {
        let has_it =
            |layer: &BTreeMap<Bytes, Range>| layer.get(&keys.start_key).is_some_and(|it| it.keys == *keys);
        let at = self.layers.iter().position(has_it).or_else(|| self.add(now, keys))?;
        let range = self.layers[at].get_mut(&keys.start_key)?;
        range.asked_at = now;
        Some(range)
    }

    /// Returns the layer of a new range.
    fn add(&mut self, now: Instant, keys: &KeyRange) -> Option<usize> {
        if self.range_count >= JOURNAL_WAITERS_MAX || keys.is_empty() {
            return None;
        }
        let is_free = |layer| overlapping_in(layer, &keys.start_key, keys.end().bound()).next().is_none();
        let at = self.layers.iter_mut().position(is_free).unwrap_or(self.layers.len());
        if at == self.layers.len() {
            self.layers.push(BTreeMap::new());
        }
        // A slice would keep the whole request in memory.
        let keys = KeyRange::new(keys.start_key.to_vec(), keys.end_key.to_vec());
        let range = Range { keys, newest: self.reported, asked_at: now, waiters: Vec::new() };
        self.layers[at].insert(range.keys.start_key.clone(), range);
        self.range_count += 1;
        Some(at)
    }

    fn overlapping<'a>(
        &'a mut self,
        start_key: &'a [u8],
        end: Bound<&'a [u8]>,
    ) -> impl Iterator<Item = &'a mut Range> {
        self.layers.iter_mut().flat_map(move |layer| overlapping_in(layer, start_key, end))
    }
}

impl Range {
    fn on_change(&mut self, position: Position, due: &mut Vec<Waiter>) {
        self.newest = self.newest.max(position);
        due.extend(self.waiters.extract_if(.., |waiter| position > waiter.after));
    }
}

impl Waiter {
    pub(crate) fn wake(self) {
        self.responder.reply(Ok(JournalAnswer::default()));
    }
}

fn overlapping_in<'a>(
    layer: &'a mut BTreeMap<Bytes, Range>,
    start_key: &'a [u8],
    end: Bound<&'a [u8]>,
) -> impl Iterator<Item = &'a mut Range> {
    let before_end = layer.range_mut::<[u8], _>((Bound::Unbounded, end)).rev().map(|(_, range)| range);
    before_end.take_while(move |range| range.keys.end_key.is_empty() || &range.keys.end_key[..] > start_key)
}
