//! The least commit timestamps of prewrites, which a leader chooses when it proposes them.
//!
//! No version may appear at a timestamp at which its key was read already. One lock orders the two steps that see to this:
//!
//! - A read raises `max_ts` to its timestamp. If an entry under way may commit one of its keys by then, it waits for that entry.
//! - An entry gets a timestamp above `max_ts`, and its keys count as under way until its writes are visible.
//!
//! Other leaders have answered reads too. So a leader raises `max_ts` to a new timestamp of placement before it chooses the first
//! one in a [`super::Tenure`]. A `max_ts` that is too high does no harm, so regions share the slots of a table, and none is ever reset.

use std::{collections::BTreeMap, sync::Arc};

use actor::Mailbox;
use bytes::Bytes;
use parking_lot::Mutex;
use types::{
    KeyRange, RegionId, Request,
    txn::{LockScan, Timestamp, TxnCommand, TxnQuery, TxnScan},
};

use crate::{
    error::Error,
    limits::WAITING_READS_MAX,
    request::{PendingRead, read::ReadMail},
};

/// The number of slots. Workers of different regions then seldom wait for one another.
const SLOT_COUNT: usize = 32;

#[derive(Default)]
pub(crate) struct MaxTsTable([Arc<Mutex<MaxTs>>; SLOT_COUNT]);

#[derive(Default)]
struct MaxTs {
    ts: Timestamp,
    last_number: u64,
    entries: BTreeMap<(RegionId, u64), Entry>,
}

/// An entry that may commit keys.
struct Entry {
    min_commit_ts: Timestamp,
    /// Ascending.
    keys: Vec<Bytes>,
    reads: Vec<PendingRead>,
}

/// The claim of an entry on its keys. Its proposal keeps it until the entry's writes are visible, or its leader has given it up.
/// Then the reads that have waited begin again.
pub(crate) struct Claim {
    max_ts: Arc<Mutex<MaxTs>>,
    place: (RegionId, u64),
    reader: Arc<Mailbox<ReadMail>>,
}

impl MaxTsTable {
    pub(crate) fn raise(&self, region_id: RegionId, ts: Timestamp) {
        self.slot(region_id).lock().raise(ts);
    }

    /// Returns a read that may take its engine snapshot from now on, or keeps it until an entry is applied.
    pub(crate) fn pass(&self, read: PendingRead) -> Option<PendingRead> {
        // A read of the newest versions may miss an entry under way: no client has been told that it is committed.
        let Some(query) = read.request.query.txn().filter(|query| query.ts() != Timestamp::MAX) else {
            return Some(read);
        };
        let region_id = read.request.context.region_id;
        let mut max_ts = self.slot(region_id).lock();
        max_ts.raise(query.ts());
        let mut own =
            max_ts.entries.range_mut((region_id, 0)..=(region_id, u64::MAX)).map(|(_, entry)| entry);
        match own.rfind(|entry| entry.min_commit_ts <= query.ts() && entry.touches(query)) {
            None => return Some(read),
            Some(entry) if entry.reads.len() < WAITING_READS_MAX => entry.reads.push(read),
            Some(_) => {
                drop(max_ts);
                read.request.responder.reply(Err(Error::busy("too many reads wait for a commit")));
            }
        }
        None
    }

    /// Raises `max_ts` for all regions. Returns the entries under way that may still write at or below it, with their timestamps.
    pub(crate) fn raise_all(&self, ts: Timestamp) -> Vec<(RegionId, Timestamp)> {
        let mut open = Vec::new();
        for slot in &self.0 {
            let mut max_ts = slot.lock();
            max_ts.raise(ts);
            open.extend(
                max_ts.entries.iter().map(|((region_id, _), entry)| (*region_id, entry.min_commit_ts)),
            );
        }
        open
    }

    /// Takes the requests of an entry. If some are prewrites, returns their least commit timestamp. An entry with raw changes in a
    /// feed gets one too, above `newest_ts`.
    pub(crate) fn on_entry(
        &self,
        region_id: RegionId,
        requests: &[Request],
        newest_ts: Option<Timestamp>,
        reader: &Arc<Mailbox<ReadMail>>,
    ) -> Option<(Timestamp, Claim)> {
        let commands = || requests.iter().filter_map(|request| request.command.txn());
        let read_ts = commands().map(TxnCommand::read_ts).chain(newest_ts).max()?;
        let choosing = commands().filter(|command| command.needs_max_ts());
        let mut keys: Vec<_> = choosing.flat_map(TxnCommand::keys).cloned().collect();
        keys.sort_unstable();
        let max_ts = self.slot(region_id);
        let mut locked = max_ts.lock();
        locked.raise(read_ts);
        if keys.is_empty() && newest_ts.is_none() {
            return None;
        }
        locked.last_number += 1;
        let (place, min_commit_ts) = ((region_id, locked.last_number), locked.ts.next());
        locked.entries.insert(place, Entry { min_commit_ts, keys, reads: Vec::new() });
        Some((min_commit_ts, Claim { max_ts: Arc::clone(max_ts), place, reader: Arc::clone(reader) }))
    }

    /// Checks a region's `max_ts` against the newest timestamp of placement, which the caller reads only then.
    pub(crate) fn check_invariants(&self, region_id: RegionId, newest: impl FnOnce() -> Timestamp) {
        let max_ts = self.slot(region_id).lock();
        assert!(max_ts.ts <= newest(), "T12: max_ts is a timestamp that placement has given out");
        debug_assert!(
            max_ts.entries.values().all(|entry| entry.min_commit_ts <= max_ts.ts.next()),
            "T10: max_ts never falls"
        );
    }

    fn slot(&self, region_id: RegionId) -> &Arc<Mutex<MaxTs>> {
        &self.0[usize::try_from(region_id.0 % SLOT_COUNT as u64).unwrap_or(0)]
    }
}

impl MaxTs {
    fn raise(&mut self, ts: Timestamp) {
        self.ts = self.ts.max(ts);
    }
}

impl Entry {
    fn touches(&self, query: &TxnQuery) -> bool {
        let has_key_in = |range: &KeyRange| {
            let first = self.keys.get(self.keys.partition_point(|key| *key < range.start_key));
            first.is_some_and(|key| range.contains_key(key))
        };
        match query {
            TxnQuery::Get { keys, .. } => keys.iter().any(|key| self.keys.binary_search(key).is_ok()),
            TxnQuery::Scan(TxnScan { ranges, .. }) | TxnQuery::Locks(LockScan { ranges, .. }) => {
                ranges.iter().any(has_key_in)
            }
        }
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        let entry = self.max_ts.lock().entries.remove(&self.place);
        assert!(entry.is_some(), "T16: an entry keeps its waiting reads until its claim ends");
        let reads = entry.into_iter().flat_map(|entry| entry.reads);
        self.reader
            .send_all(reads.map(|read| ReadMail::Read { reads: vec![read.request], arrived: read.arrived }));
    }
}
