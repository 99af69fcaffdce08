//! The group's view of its log: its beginning, the suffix in memory, and the part that is durable.
//!
//! ```text
//!  truncated      base                    persisted   offered      last
//!      |           | entries[0] ...           |           |          |
//!      o- - - - - -o==========================o===========o==========o
//!       on disk only        in memory
//! ```
//!
//! Everything above `base` is in memory. After a restart nothing is in memory (`base == last`), and the peer reads positions
//! from the disk when a message refers to them.

use std::collections::VecDeque;

use bytes::Bytes;
use types::{Chain, Entry, EntryKind, Index, LogPosition, Term};

use crate::{LogReader, NotInMemory, limits::KEPT_ITEMS_MAX};

#[derive(Clone, Debug, Hash)]
pub(crate) struct Log {
    /// The position after which the log begins.
    truncated: LogPosition,
    /// The position before `entries[0]`.
    base: LogPosition,
    /// Consecutive entries from `base.index + 1` to the last.
    entries: VecDeque<Entry>,
    /// The sum of the sizes of `entries`.
    bytes: usize,
    /// The last index that was handed to a Ready.
    offered: Index,
    /// The last durable index.
    persisted: Index,
}

/// The result of a search for the last position up to some index whose term is not above a given one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Search {
    /// This position.
    Found(LogPosition),
    /// A position at or below this index, where the log is not in memory.
    Below(Index),
}

impl Log {
    pub(crate) fn new(truncated: LogPosition, last: LogPosition) -> Log {
        assert!(truncated.index <= last.index, "a log ends before it begins");
        Log {
            truncated,
            base: last,
            entries: VecDeque::new(),
            bytes: 0,
            offered: last.index,
            persisted: last.index,
        }
    }

    /// Releases unused capacity.
    pub(crate) fn shrink(&mut self) {
        self.entries.shrink_to_fit();
    }

    pub(crate) fn truncated(&self) -> LogPosition {
        self.truncated
    }

    pub(crate) fn base(&self) -> LogPosition {
        self.base
    }

    pub(crate) fn last(&self) -> LogPosition {
        self.entries.back().map_or(self.base, Entry::position)
    }

    pub(crate) fn persisted(&self) -> Index {
        self.persisted
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns whether this peer has no log yet, so that only a snapshot can start it.
    pub(crate) fn is_uninitialised(&self) -> bool {
        self.truncated.index == Index(0)
    }

    pub(crate) fn has_unoffered(&self) -> bool {
        self.offered < self.last().index
    }

    /// Returns the position at `index` if it is known without a read of the disk.
    pub(crate) fn position(&self, index: Index) -> Option<LogPosition> {
        if index > self.base.index {
            return self.find(index).map(Entry::position);
        }
        [self.base, self.truncated].into_iter().find(|position| position.index == index)
    }

    /// Returns the position at `index`, which must lie within the log. Reads the disk if necessary.
    pub(crate) fn read_position(
        &self,
        index: Index,
        reader: &mut dyn LogReader,
    ) -> Result<LogPosition, NotInMemory> {
        assert!(index >= self.truncated.index);
        assert!(index <= self.last().index);
        if let Some(position) = self.position(index) {
            return Ok(position);
        }
        let position = reader.read_position(index)?;
        assert_eq!(position.index, index, "the log reader returned another position");
        Ok(position)
    }

    /// Returns the entries from `first` up to `last` (inclusive) or `bytes_max`, and at least one.
    pub(crate) fn read_entries(
        &self,
        first: Index,
        last: Index,
        bytes_max: usize,
        reader: &mut dyn LogReader,
    ) -> Result<Vec<Entry>, NotInMemory> {
        assert!(first > self.truncated.index);
        assert!(first <= last);
        assert!(last <= self.last().index);
        if first <= self.base.index {
            let entries = reader.read_entries(first, last.min(self.base.index), bytes_max)?;
            let is_consecutive = entries.iter().zip(first.0..).all(|(entry, index)| entry.index.0 == index);
            assert!(is_consecutive && !entries.is_empty(), "the log reader returned other entries");
            return Ok(entries);
        }
        let offset = self.offset(first);
        let count_max = usize::try_from(last.since(first)).unwrap_or(usize::MAX).saturating_add(1);
        let mut size = 0_usize;
        let fits = |entry: &&Entry| {
            let is_first = size == 0;
            size = size.saturating_add(entry.size_bytes());
            is_first || size <= bytes_max
        };
        Ok(self.entries.range(offset..).take(count_max).take_while(fits).cloned().collect())
    }

    /// Returns the entries in memory in `(after, last]`.
    pub(crate) fn in_memory(&self, after: Index, last: Index) -> impl Iterator<Item = &Entry> {
        let start = self.offset(after.next().max(self.base.index.next())).min(self.entries.len());
        self.entries.range(start..).take_while(move |entry| entry.index <= last)
    }

    /// Appends an entry that this peer makes as the leader.
    pub(crate) fn append(&mut self, term: Term, kind: EntryKind, payload: Bytes) -> LogPosition {
        let prev = self.last();
        assert!(term >= prev.term);
        let index = prev.index.next();
        let chain = prev.chain.link(index, term, kind, &payload);
        self.push(Entry { index, term, kind, payload, chain });
        self.last()
    }

    /// Appends an entry from the leader and computes its chain: a message carries only the chain at `prev`.
    pub(crate) fn append_received(&mut self, mut entry: Entry) {
        let prev = self.last();
        assert_eq!(entry.index, prev.index.next());
        assert!(entry.term >= prev.term);
        entry.chain = prev.chain.link(entry.index, entry.term, entry.kind, &entry.payload);
        self.push(entry);
    }

    /// Removes the entries behind `last`. None of them may be committed.
    pub(crate) fn truncate_after(&mut self, last: LogPosition, commit: Index) {
        let index = last.index.next();
        assert!(index > commit, "a committed entry would be truncated");
        if last.index < self.base.index {
            self.base = last;
        }
        while self.entries.back().is_some_and(|entry| entry.index >= index) {
            let entry = self.entries.pop_back();
            self.bytes -= entry.map_or(0, |entry| entry.size_bytes());
        }
        self.offered = self.offered.min(index.prev());
        self.persisted = self.persisted.min(index.prev());
    }

    /// Returns the entries that no Ready has contained yet.
    pub(crate) fn take_unoffered(&mut self) -> Vec<Entry> {
        let entries = self.in_memory(self.offered, Index(u64::MAX)).cloned().collect();
        self.offered = self.last().index;
        entries
    }

    /// Records that the log is durable up to `index`.
    pub(crate) fn on_persisted(&mut self, index: Index) {
        assert!(index <= self.offered, "what was never written is durable");
        self.persisted = self.persisted.max(index);
    }

    /// Replaces the whole log by a snapshot.
    pub(crate) fn reset(&mut self, position: LogPosition, commit: Index) {
        assert!(position.index > commit, "a snapshot never goes back");
        self.truncated = position;
        self.base = position;
        self.entries.clear();
        self.bytes = 0;
        self.offered = position.index;
        // The durable entries are about to be replaced, and only the committed ones are equal to the leader's. The
        // snapshot is durable when its Ready is.
        self.persisted = self.persisted.min(commit);
    }

    /// Records that the snapshot at `index`, after which the log begins, is durable.
    pub(crate) fn on_snapshot_persisted(&mut self, index: Index) {
        if self.truncated.index == index {
            self.persisted = self.persisted.max(index);
        }
    }

    /// Records that the log now begins after `position`.
    pub(crate) fn compact(&mut self, position: LogPosition) {
        assert!(position.index <= self.persisted, "the log would be truncated above what is durable");
        if position.index <= self.truncated.index {
            return;
        }
        if let Some(own) = self.position(position.index) {
            assert_eq!(own, position, "the truncation point is not a position of this log");
        }
        self.truncated = position;
        self.drop_up_to(position.index);
    }

    /// Drops durable entries up to `index` from memory. They can be read back.
    pub(crate) fn drop_up_to(&mut self, index: Index) {
        assert!(index <= self.persisted);
        while self.entries.front().is_some_and(|entry| entry.index <= index) {
            if let Some(entry) = self.entries.pop_front() {
                self.bytes -= entry.size_bytes();
                self.base = entry.position();
            }
        }
        if self.entries.is_empty() && self.entries.capacity() > KEPT_ITEMS_MAX {
            self.entries = VecDeque::new();
        }
    }

    /// Returns the last position from `found` up to `high` that passes a test which only the first part of the log passes.
    pub(crate) fn find_last(
        &self,
        mut found: LogPosition,
        mut high: Index,
        reader: &mut dyn LogReader,
        passes: impl Fn(LogPosition) -> bool,
    ) -> Result<LogPosition, NotInMemory> {
        // Mostly all of them pass.
        let mut next = high;
        while found.index < high {
            let position = self.read_position(next, reader)?;
            if passes(position) {
                found = position;
            } else {
                high = next.prev();
            }
            next = Index(high.0 - high.since(found.index) / 2);
        }
        Ok(found)
    }

    /// Searches for the last position up to `index_max` whose term is at most `term`.
    pub(crate) fn search(&self, index_max: Index, term: Term) -> Search {
        let limit = index_max.min(self.last().index);
        if limit > self.base.index {
            let end = self.offset(limit) + 1;
            let count = self.entries.partition_point(|entry| entry.term <= term).min(end);
            if let Some(entry) = count.checked_sub(1).and_then(|at| self.entries.get(at)) {
                return Search::Found(entry.position());
            }
        }
        if self.base.index <= limit && self.base.term <= term {
            return Search::Found(self.base);
        }
        Search::Below(limit.min(self.base.index))
    }

    /// Checks that the parts of the log fit together and that each chain matches its entry.
    pub(crate) fn check(&self) {
        assert!(self.truncated.index <= self.base.index);
        assert!(self.persisted <= self.offered || self.persisted < self.truncated.index);
        assert!(self.offered <= self.last().index);
        let mut prev = self.base;
        let mut bytes = 0;
        for entry in &self.entries {
            assert_eq!(entry.index, prev.index.next());
            assert!(entry.term >= prev.term);
            let chain: Chain = prev.chain.link(entry.index, entry.term, entry.kind, &entry.payload);
            assert_eq!(entry.chain, chain);
            prev = entry.position();
            bytes += entry.size_bytes();
        }
        assert_eq!(bytes, self.bytes);
    }

    fn push(&mut self, entry: Entry) {
        self.bytes += entry.size_bytes();
        self.entries.push_back(entry);
    }

    fn find(&self, index: Index) -> Option<&Entry> {
        self.entries.get(self.offset(index))
    }

    /// Returns the place in `entries` of `index`, which must lie above `base`.
    fn offset(&self, index: Index) -> usize {
        usize::try_from(index.since(self.base.index).saturating_sub(1)).unwrap_or(usize::MAX)
    }
}

types::prefetch! { Log { entries } }
