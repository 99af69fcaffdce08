//! The journals of regions: the changes of keys that lie in a feed (docs/internals/life-of-a-watch.md).
//!
//! A row lies under an *anchor*: the first key of the region that wrote it, in memcomparable form. It belongs to whichever region
//! holds that key, so a split or a merge copies no row. Each anchor with rows has a [`Head`].
//!
//! A row's key ends with its size, so that trimming reads no values.

mod capture;
mod merge;

use std::{collections::BinaryHeap, ops::ControlFlow};

use bytes::{Buf, BufMut, Bytes};
use engine::{DiskAction, KvBatch, KvSnapshot};
use types::{
    KeyRange,
    feed::Position,
    memcomparable::{decode_key, encode_key},
};

pub use self::{
    capture::{Capture, needs_timestamp},
    merge::Merge,
};
use crate::keys::{EngineRange, KIND_JOURNAL_HEAD, KIND_JOURNAL_ROW};

/// The position and the size at the end of a row's key.
const SUFFIX_BYTES: usize = Position::BYTES + size_of::<u32>();

/// The most bytes that a trim deletes row by row. For a range, the engine scans the rows again while all writes wait.
const LISTED_BYTES_MAX: u64 = 256 << 10;
/// The most rows, likewise.
const LISTED_ROWS_MAX: usize = 256;

/// The extent of the rows under one anchor. Its value is two positions and eight bytes, big-endian.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Head {
    /// As a key of a region.
    pub anchor: Bytes,
    pub oldest: Position,
    pub newest: Position,
    pub size_bytes: u64,
}

/// The removal of an anchor's oldest rows.
#[derive(Debug)]
pub struct Trim {
    /// The head for which it was planned.
    pub head: Head,
    pub upto: Position,
    size_bytes: u64,
    /// The first row that stays, or `upto`.
    next: Position,
    /// The position and size of each row, if they are few.
    rows: Option<Vec<(Position, u64)>>,
}

impl Head {
    /// Reads the head of an anchor with `get`, which looks up an engine key.
    pub fn read(
        anchor: &[u8],
        get: impl FnOnce(&[u8]) -> engine::Result<Option<Bytes>>,
    ) -> engine::Result<Option<Head>> {
        let key = prefix(KIND_JOURNAL_HEAD, anchor);
        get(&key)?.map(|value| Head::decode(&key, &value).ok_or_else(malformed)).transpose()
    }

    /// Returns the heads of the anchors in a range, ascending.
    pub fn all_in(range: &KeyRange, snapshot: &dyn KvSnapshot) -> engine::Result<Vec<Head>> {
        let (range, mut heads) = (range_of(KIND_JOURNAL_HEAD, range), Vec::new());
        snapshot.scan(&range.start_key, &range.end_key, false, &mut |key, value| {
            heads.push(Head::decode(key, value));
            ControlFlow::Continue(())
        })?;
        heads.into_iter().collect::<Option<_>>().ok_or_else(malformed)
    }

    /// Returns the position up to which the rows of these heads have `size_bytes`, or number `row_count_max`.
    pub fn end_of_oldest(
        heads: &[Head],
        size_bytes: u64,
        row_count_max: usize,
        snapshot: &dyn KvSnapshot,
    ) -> engine::Result<Position> {
        if size_bytes >= heads.iter().map(|head| head.size_bytes).sum() {
            return Ok(heads.iter().map(|head| head.newest).max().unwrap_or_default());
        }
        let (mut rows, mut sum) = (BinaryHeap::new(), 0);
        for head in heads.iter().filter(|_| size_bytes > 0) {
            head.scan(Position::default(), head.newest, snapshot, |position, row_bytes, _| {
                rows.push((position, row_bytes));
                sum += row_bytes;
                while let Some(&(_, last_bytes)) = rows.peek()
                    && (sum - last_bytes >= size_bytes || rows.len() > row_count_max)
                {
                    rows.pop();
                    sum -= last_bytes;
                }
                rows.peek().is_some_and(|(last, _)| *last >= position)
            })?;
        }
        Ok(rows.pop().unwrap_or_default().0)
    }

    /// Plans to remove the rows up to `old`. Each row counts against `row_count_left`.
    pub fn plan_trim(
        &self,
        old: Position,
        row_count_left: &mut usize,
        snapshot: &dyn KvSnapshot,
    ) -> engine::Result<Trim> {
        let whole = Trim {
            head: self.clone(),
            upto: self.newest,
            size_bytes: self.size_bytes,
            next: self.newest,
            rows: None,
        };
        if self.newest <= old {
            return Ok(whole);
        }
        let mut trim = Trim { upto: Position::default(), size_bytes: 0, rows: Some(Vec::new()), ..whole };
        self.scan(Position::default(), self.newest, snapshot, |position, size_bytes, _| {
            let goes = *row_count_left > 0 && position <= old;
            trim.next = position;
            if goes {
                (trim.upto, trim.size_bytes) = (position, trim.size_bytes + size_bytes);
                *row_count_left -= 1;
                trim.rows.take_if(|rows| rows.len() == LISTED_ROWS_MAX || trim.size_bytes > LISTED_BYTES_MAX);
                trim.rows.iter_mut().for_each(|rows| rows.push((position, size_bytes)));
            }
            goes
        })?;
        Ok(trim)
    }

    /// Removes rows, and with the last one the head. The caller raises the region's floor in the same batch.
    pub fn trim(self, trim: &Trim, batch: &mut KvBatch) {
        // A late commit may have added a row that the list lacks. It lies below the floor, and a later trim finds it.
        match trim.rows.as_ref().filter(|_| trim.upto < self.newest) {
            Some(rows) => rows
                .iter()
                .for_each(|(position, size_bytes)| batch.delete(&[&self.row_key(*position, *size_bytes)])),
            None => {
                batch.delete_range(&[&prefix(KIND_JOURNAL_ROW, &self.anchor)], &[&self.key_behind(trim.upto)])
            }
        }
        if trim.upto >= self.newest {
            batch.delete(&[&prefix(KIND_JOURNAL_HEAD, &self.anchor)]);
        } else {
            Head { oldest: trim.next, size_bytes: self.size_bytes.saturating_sub(trim.size_bytes), ..self }
                .write(batch);
        }
    }

    fn add_row(&mut self, position: Position, changes: &[u8], batch: &mut KvBatch) {
        let mut key = prefix(KIND_JOURNAL_ROW, &self.anchor);
        let size_bytes =
            u32::try_from(key.len() + SUFFIX_BYTES + changes.len()).expect("a row fits into a message");
        position.put(&mut key);
        key.put_u32(size_bytes);
        batch.put(&[&key], &[changes]);
        (self.oldest, self.newest) = (self.oldest.min(position), self.newest.max(position));
        self.size_bytes += u64::from(size_bytes);
    }

    fn write(&self, batch: &mut KvBatch) {
        let mut positions = [0; 2 * Position::BYTES];
        let mut rest = &mut positions[..];
        [self.oldest, self.newest].into_iter().for_each(|position| position.put(&mut rest));
        batch.put(
            &[&[KIND_JOURNAL_HEAD], &encode_key(&self.anchor)],
            &[&positions, &self.size_bytes.to_be_bytes()],
        );
    }

    fn decode(key: &[u8], mut value: &[u8]) -> Option<Head> {
        let (oldest, newest) = (Position::take(&mut value)?, Position::take(&mut value)?);
        Some(Head { anchor: decode_key(&key[1..])?, oldest, newest, size_bytes: value.try_get_u64().ok()? })
    }

    /// Visits position, size and value of the rows in `(after, upto]`, until the visitor returns false.
    fn scan(
        &self,
        after: Position,
        upto: Position,
        snapshot: &dyn KvSnapshot,
        mut visit: impl FnMut(Position, u64, &[u8]) -> bool,
    ) -> engine::Result<()> {
        let mut goes_on = Some(true);
        if after < upto {
            snapshot.scan(&self.key_behind(after), &self.key_behind(upto), false, &mut |key, value| {
                goes_on = parse_row_key(key).map(|(position, size_bytes)| visit(position, size_bytes, value));
                if goes_on == Some(true) { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
            })?;
        }
        goes_on.map(drop).ok_or_else(malformed)
    }

    fn key_behind(&self, position: Position) -> Vec<u8> {
        self.row_key(position, u64::MAX)
    }

    fn row_key(&self, position: Position, size_bytes: u64) -> Vec<u8> {
        let mut key = prefix(KIND_JOURNAL_ROW, &self.anchor);
        position.put(&mut key);
        key.put_u32(u32::try_from(size_bytes).unwrap_or(u32::MAX));
        key
    }
}

/// Returns the position and the size of a journal row; `None` if the engine key is that of another row.
#[must_use]
pub fn parse_row_key(key: &[u8]) -> Option<(Position, u64)> {
    let mut suffix = &key.strip_prefix(&[KIND_JOURNAL_ROW])?.last_chunk::<SUFFIX_BYTES>()?[..];
    Some((Position::take(&mut suffix)?, suffix.get_u32().into()))
}

/// Returns the error for a head or a row that cannot be decoded.
#[must_use]
pub fn malformed() -> engine::Error {
    engine::Error::Corruption {
        action: DiskAction::Read,
        region: None,
        message: "a journal row is malformed".to_owned(),
    }
}

/// Returns the engine keys of the heads, or of the rows, whose anchors lie in a range.
pub(crate) fn range_of(kind: u8, range: &KeyRange) -> EngineRange {
    let end_key = if range.end_key.is_empty() { vec![kind + 1] } else { prefix(kind, &range.end_key) };
    EngineRange { start_key: prefix(kind, &range.start_key), end_key }
}

fn prefix(kind: u8, anchor: &[u8]) -> Vec<u8> {
    let anchor = encode_key(anchor);
    let mut key = Vec::with_capacity(1 + anchor.len() + SUFFIX_BYTES);
    key.push(kind);
    key.extend_from_slice(&anchor);
    key
}

#[cfg(test)]
mod tests {
    use engine::{KvOp, mem::MemDisk};
    use types::txn::Timestamp;

    use super::*;

    #[test]
    fn a_small_trim_deletes_no_range_and_a_late_row_goes_with_the_next() {
        let (kv, at) = (MemDisk::new().open().1, |ts| Position { ts: Timestamp(ts), ..Position::default() });
        let mut head = Head { anchor: "a".into(), oldest: at(2), newest: at(2), size_bytes: 0 };
        let mut batch = KvBatch::new();
        (1..=400).for_each(|half| head.add_row(at(2 * half), b"change", &mut batch));
        kv.write(&batch).unwrap();
        for (old, late, deletes_range, left_count) in
            [(20, Some(5), false, 391), (40, None, false, 380), (700, None, true, 50)]
        {
            let trim = head.plan_trim(at(old), &mut 1_000, &*kv.snapshot()).unwrap();
            let (mut batch, mut sizes) = (KvBatch::new(), Vec::new());
            late.into_iter().for_each(|ts| head.add_row(at(ts), b"change", &mut batch));
            head.trim(&trim, &mut batch);
            assert_eq!(batch.ops().any(|op| matches!(op, KvOp::DeleteRange { .. })), deletes_range);
            kv.write(&batch).unwrap();
            head = Head::read(b"a", |key| kv.get(key)).unwrap().unwrap();
            let note = |_, size_bytes, _: &[u8]| {
                sizes.push(size_bytes);
                true
            };
            head.scan(at(0), head.newest, &*kv.snapshot(), note).unwrap();
            assert_eq!((sizes.len(), sizes.iter().sum()), (left_count, head.size_bytes));
        }
    }
}
