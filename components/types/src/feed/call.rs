//! The calls with which the store that serves a watch asks the leaders of its keys.

use std::{collections::BTreeMap, fmt};

use bytes::Bytes;

use super::{Change, Position};
use crate::{Index, KeyRange, RegionId, StoreId, txn::Timestamp};

/// A question to a store about the regions that it leads.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JournalCall {
    pub step: JournalStep,
    pub feed_id: u64,
    /// The watched keys.
    pub keys: KeyRange,
    /// The keys whose regions are asked.
    pub part: KeyRange,
    pub after: Position,
    pub upto: Position,
    pub bytes_max: u64,
    /// For `Recall`: the regions that are asked.
    pub trimmed: Vec<TrimmedRegion>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JournalStep {
    /// Waits for a row after `after`, but only briefly. The answer is empty.
    Await,
    /// Gives every later write a timestamp above `upto`, which comes from placement. Finds the writes under way below it.
    Resolve,
    /// Reads the first rows after `after` and up to `upto`, which is resolved for all watched keys.
    Read,
    /// Reads like `Read`, from replicas that need not lead.
    Recall,
    /// Keeps the rows after `after` for a while, because the watch is held back. The answer is empty.
    Hold,
}

/// A region whose leader has trimmed rows that a watch needs. Each replica trims by itself, so another may still have them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TrimmedRegion {
    pub region_id: RegionId,
    /// A replica with this epoch version that has applied this index has written all rows that the leader has.
    pub version: u64,
    pub index: Index,
    /// The stores of the other healthy voters.
    pub store_ids: Vec<StoreId>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct JournalAnswer {
    /// The keys of the regions for which the answer holds.
    pub covered: Vec<KeyRange>,
    /// The position up to which these regions are resolved, or read.
    pub upto: Position,
    /// After `Resolve`: no change of their keys lies after this position.
    pub newest: Position,
    /// After `Resolve`: the start of the transaction whose lock has lowered `upto`, or zero.
    pub lock_ts: Timestamp,
    /// After `Read`: the highest position that one of them has trimmed.
    pub floor: Position,
    /// After `Read`: the regions from this key on may have further rows, from before a split.
    pub origin_key: Option<Bytes>,
    pub rows: Vec<Row>,
    /// After `Read` and `Recall`: the regions whose floor here lies after the cursor. `rows` has none of theirs.
    pub trimmed: Vec<TrimmedRegion>,
    /// After `Recall`: the regions that were read.
    pub recalled_ids: Vec<RegionId>,
}

/// Changes of one log entry with one timestamp.
#[derive(Clone, PartialEq, Eq)]
pub struct Row {
    pub position: Position,
    pub bytes: Bytes,
}

/// The first rows of several journals that fit into a size, and at least one.
#[derive(Debug)]
pub struct RowPage {
    rows: BTreeMap<Position, Bytes>,
    size_bytes: usize,
    bytes_max: usize,
    upto: Position,
}

impl Row {
    /// The memory of a row beside its bytes.
    const OVERHEAD_BYTES: usize = 2 * size_of::<Row>();

    /// Returns the changes of these keys; `None` if the row is malformed.
    #[must_use]
    pub fn changes(&self, keys: &KeyRange) -> Option<Vec<Change>> {
        let (mut rest, mut changes) = (self.bytes.clone(), Vec::new());
        while !rest.is_empty() {
            let Change { ts, is_txn, edit } = Change::take(self.position.ts, &mut rest)?;
            changes.extend(edit.within(keys).map(|edit| Change { ts, is_txn, edit }));
        }
        Some(changes)
    }
}

impl fmt::Debug for Row {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes at {}", self.bytes.len(), self.position)
    }
}

impl RowPage {
    #[must_use]
    pub fn new(upto: Position, bytes_max: usize) -> RowPage {
        RowPage { rows: BTreeMap::new(), size_bytes: 0, bytes_max, upto }
    }

    /// Returns the position up to which the page has every row that was inserted.
    #[must_use]
    pub fn upto(&self) -> Position {
        self.upto
    }

    /// Adds a row, unless the page has it.
    pub fn insert(&mut self, Row { position, bytes }: Row) {
        if position <= self.upto && !self.rows.contains_key(&position) {
            self.size_bytes += Row::OVERHEAD_BYTES + bytes.len();
            self.rows.insert(position, bytes);
        }
        while let Some(kept) = self.rows.keys().nth_back(1).filter(|_| self.size_bytes > self.bytes_max) {
            self.end_at(*kept);
        }
    }

    /// Drops the rows after a position, and takes no such row any more.
    pub fn end_at(&mut self, upto: Position) {
        self.upto = self.upto.min(upto);
        while let Some(last) = self.rows.last_entry().filter(|last| *last.key() > upto) {
            self.size_bytes -= Row::OVERHEAD_BYTES + last.remove().len();
        }
    }

    pub fn into_rows(self) -> impl Iterator<Item = Row> {
        self.rows.into_iter().map(|(position, bytes)| Row { position, bytes })
    }
}
