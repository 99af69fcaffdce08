//! The rows that a store has read ahead for watches that are more than a page behind. It may drop them at any time.
//!
//! **Invariant:** a backlog serves only calls with its feed and its keys. The rows up to a resolved position are complete for those
//! keys alone, and for them no election, split or merge changes that.

use bytes::Bytes;
use kv::journal::{Head, Merge};
use types::{
    Instant, KeyRange, RangeSet,
    feed::{JournalCall, Position},
};

use super::Parts;
use crate::{
    ledger::{Account, Reservation},
    limits::{BACKLOG_ANCHOR_BYTES, BACKLOG_LIFE, BACKLOGS_LEDGER_PART},
};

/// In the order of their last use.
#[derive(Default)]
pub(super) struct Backlogs(Vec<Backlog>);

struct Backlog {
    feed_id: u64,
    keys: KeyRange,
    reading: Reading,
    /// The end of its last page. The next call begins there, or earlier if the page of another store was shorter.
    upto: Position,
    until: Instant,
    room: Reservation,
}

/// The work that one page leaves to the next.
#[derive(Default)]
pub(super) struct Reading {
    pub(super) merge: Merge,
    /// The heads of all anchors in `scanned` that have rows up to `resolved`.
    pub(super) heads: Vec<Head>,
    pub(super) scanned: RangeSet,
    resolved: Position,
}

impl Reading {
    fn size_bytes(&self) -> usize {
        self.merge.size_bytes()
            + self.heads.capacity() * size_of::<Head>()
            + self.heads.iter().map(|head| head.anchor.len()).sum::<usize>()
            + self.scanned.ranges().count() * 2 * size_of::<(Bytes, KeyRange)>()
    }
}

impl Backlogs {
    /// Returns the reading that a call continues, or a new one.
    pub(super) fn take(&mut self, call: &JournalCall) -> Reading {
        let continued = self.0.iter().enumerate().filter(|(_, it)| {
            let is_alike = it.feed_id == call.feed_id && it.keys == call.keys;
            is_alike && (it.reading.merge.after()..=it.upto).contains(&call.after)
        });
        let nearest = continued.max_by_key(|(_, it)| it.reading.merge.after()).map(|(at, _)| at);
        let mut reading = nearest.map(|at| self.0.remove(at).reading).unwrap_or_default();
        reading.merge.advance(call.after);
        if reading.resolved < call.upto {
            reading = Reading { merge: reading.merge, resolved: call.upto, ..Reading::default() };
        }
        reading
    }

    /// Returns the bytes that a call may read ahead under each anchor. It leaves half of the free memory to other watches.
    pub(super) fn ahead_bytes(&self, page_bytes: usize, anchor_count: usize, parts: &Parts) -> usize {
        page_bytes.max(anchor_count * BACKLOG_ANCHOR_BYTES).min(self.free_bytes(parts) / 2)
            / anchor_count.max(1)
    }

    /// Keeps the reading of a page that ends at `upto`, if its watch is behind and there is room.
    pub(super) fn keep(&mut self, call: &JournalCall, reading: Reading, upto: Position, parts: &Parts) {
        // Only a full page, of whichever store, leaves the cursor at a row.
        let is_behind = upto < call.upto || call.after != Position::end_of(call.after.ts);
        let (feed_id, keys) = (call.feed_id, call.keys.clone());
        let size_bytes =
            size_of::<Backlog>() + keys.start_key.len() + keys.end_key.len() + reading.size_bytes();
        if is_behind
            && size_bytes <= self.free_bytes(parts)
            && let Some(room) = parts.ledger.reserve(Account::Reread, size_bytes)
        {
            let until = parts.clock.monotonic() + BACKLOG_LIFE;
            self.0.push(Backlog { feed_id, keys, reading, upto, until, room });
        }
    }

    pub(super) fn expire(&mut self, now: Instant) {
        self.0.retain(|it| it.until > now);
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.0.first().map(|it| it.until)
    }

    fn free_bytes(&self, parts: &Parts) -> usize {
        let used_bytes: u64 = self.0.iter().map(|it| it.room.bytes()).sum();
        usize::try_from(parts.ledger.limit_bytes() / BACKLOGS_LEDGER_PART - used_bytes).unwrap_or(usize::MAX)
    }
}
