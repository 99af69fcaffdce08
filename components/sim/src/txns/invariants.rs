//! The invariants of `docs/internals/transactions.md` that rows and answers show. Their numbers begin the violations' texts.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::ControlFlow,
};

use bytes::Bytes;
use engine::KvSnapshot;
use kv::{
    keys::{TxnRow, safe_point_key},
    txn::codec::{LockRow, StatusRecord, Value, Version, decode_safe_point},
};
use types::{
    Instant, KeyRange, RegionId, Term,
    txn::{Lock, LockKind, MutationKind, Prewrite, Timestamp, TxnOutcome},
};

use super::book::Book;
use crate::world::{HostId, World};

/// The number of looks in a row that may find one request waiting. A wait takes a second, unless its worker is held up.
const WAITING_LOOKS_MAX: u32 = 15;

/// The findings of earlier looks at the leaders.
#[derive(Default)]
pub(super) struct Watch {
    /// The prewritten locks, by the term of the leader, the key and the start timestamp.
    locks: BTreeMap<(RegionId, Term, Bytes, Timestamp), Lock>,
    /// The least commit timestamp that the lock of each primary has named.
    least_commits: BTreeMap<Timestamp, Timestamp>,
    waits: BTreeMap<(HostId, Timestamp, Instant), u32>,
}

/// The rows of one key.
#[derive(Default, Debug)]
struct KeyRows {
    /// Newest first, each with the commit that has replaced it.
    versions: Vec<(Option<Timestamp>, Version)>,
    status_records: Vec<(Timestamp, StatusRecord)>,
    lock: Option<Lock>,
    /// The rows of large values, and the one that the lock names.
    values: BTreeSet<Timestamp>,
    locked_value: Option<Timestamp>,
}

impl Watch {
    /// Checks the rows and the waiting requests of all leaders.
    pub(super) fn look(&mut self, world: &World, book: &mut Book) {
        let earlier_locks = std::mem::take(&mut self.locks);
        for region_id in world.client_regions() {
            let Some((host, status)) = world.leader_of(region_id) else { continue };
            let Some(((_, kv), region)) = world.engines(host).zip(status.region) else { continue };
            let Ok(Ok(safe_point)) = kv.get(&safe_point_key(region_id)).map(decode_safe_point) else {
                continue;
            };
            for (key, rows) in read_rows(&*kv.snapshot(), &region.range).unwrap_or_default() {
                let mut broken = self.check_rows(&key, &rows, safe_point, book);
                if let Some(lock) = rows.lock.as_ref().filter(|lock| lock.kind != LockKind::Pessimistic) {
                    let place = (region_id, status.term, key.clone(), lock.start_ts);
                    let has_fallen = |earlier: &Lock| {
                        lock.ttl_ms < earlier.ttl_ms || lock.min_commit_ts < earlier.min_commit_ts
                    };
                    if earlier_locks.get(&place).is_some_and(has_fallen) {
                        broken = Some("T7");
                    }
                    self.locks.insert(place, lock.clone());
                }
                if let Some(name) = broken {
                    book.fail(format!(
                        "{name} is broken on {key:?}, at the safe point {safe_point}: {rows:?}"
                    ));
                }
            }
        }
        self.check_waits(world, book);
    }

    /// Returns the name of an invariant that the rows break.
    fn check_rows(
        &mut self,
        key: &Bytes,
        rows: &KeyRows,
        safe_point: Timestamp,
        book: &mut Book,
    ) -> Option<&'static str> {
        let commits = rows.versions.iter().map(|(_, version)| (version.start_ts, version.commit_ts));
        // Below the safe point, a question for the status finds nothing, and leaves the status record of a rollback.
        let status_records = rows
            .status_records
            .iter()
            .filter(|(start_ts, _)| *start_ts > safe_point)
            .map(|(start_ts, record)| (*start_ts, record.commit_ts));
        for (start_ts, commit_ts) in commits.chain(status_records) {
            // A question leaves such a status record also on a key that the transaction does not lock.
            if !commit_ts.is_zero() || book.locked.contains(&(start_ts, key.clone())) {
                book.on_final_status(start_ts, commit_ts);
            }
            if rows.lock.as_ref().is_some_and(|lock| lock.start_ts == start_ts) {
                return Some("T3");
            } else if (Timestamp(1)..=start_ts).contains(&commit_ts) {
                return Some("T4");
            } else if self
                .least_commits
                .get(&start_ts)
                .is_some_and(|least| (Timestamp(1)..*least).contains(&commit_ts))
            {
                return Some("T6");
            }
        }
        let mut newer_ts = None;
        for (replaced_ts, version) in &rows.versions {
            // Those at the safe point go in any order.
            if *replaced_ts != newer_ts && replaced_ts.is_none_or(|ts| ts > safe_point) {
                return Some("T5");
            }
            newer_ts = Some(version.commit_ts);
        }
        let readable =
            rows.versions.iter().filter(|(replaced_ts, _)| replaced_ts.is_none_or(|ts| ts > safe_point));
        let needed = readable.filter_map(|(_, version)| version.value.as_ref().and_then(Value::row_ts));
        let doomed = rows.status_records.iter().filter_map(|(_, record)| record.value_ts);
        if rows.values != needed.chain(rows.locked_value).chain(doomed).collect() {
            return Some("T27");
        }
        let lock = rows
            .lock
            .as_ref()
            .filter(|lock| lock.kind != LockKind::Pessimistic && !book.faulty.contains(&lock.start_ts))?;
        if lock.key == lock.primary {
            self.least_commits.insert(lock.start_ts, lock.min_commit_ts);
        }
        book.is_committed_by(lock.start_ts, safe_point).then_some("T25")
    }

    fn check_waits(&mut self, world: &World, book: &mut Book) {
        let earlier = std::mem::take(&mut self.waits);
        for host in world.hosts().filter(|host| world.is_awake(*host)) {
            for wait in world.store(host).into_iter().flat_map(store::Store::lock_waits) {
                let place = (host, wait.wait.waiter, wait.since);
                let count = earlier.get(&place).map_or(1, |count| count + 1);
                if count > WAITING_LOOKS_MAX {
                    book.fail(format!("T21 to T23: a request does not end its wait: {wait:?}"));
                }
                self.waits.insert(place, count);
            }
        }
    }
}

/// The answers that clients have got, as far as they bind later answers.
#[derive(Default)]
pub(super) struct Answers {
    /// The latest timestamp at which the keys between two borders were read.
    reads: BTreeMap<(Bytes, Bytes), Timestamp>,
    /// The keys for which a transaction has sent a prewrite.
    prewrites: BTreeSet<(Timestamp, Bytes)>,
    /// The keys of each prewrite that was told to commit in two phases. One of them has such a lock. After a merge the others may
    /// keep the asynchronous locks of an earlier attempt.
    declined: BTreeMap<Timestamp, BTreeSet<BTreeSet<Bytes>>>,
}

/// The limits of the answer to a prewrite, from the answers before it was sent.
pub(super) struct Expected {
    prewrite: Prewrite,
    /// Those that get a lock.
    keys: BTreeSet<Bytes>,
    /// Zero for a repeated prewrite, which may have got its timestamp earlier.
    read_ts: Timestamp,
    was_declined: bool,
}

impl Answers {
    pub(super) fn on_read(&mut self, region: &KeyRange, ts: Timestamp) {
        let latest = self.reads.entry((region.start_key.clone(), region.end_key.clone())).or_default();
        *latest = ts.max(*latest);
    }

    /// Takes a prewrite that is about to be sent.
    pub(super) fn expect(&mut self, prewrite: &Prewrite) -> Expected {
        let locking = prewrite.mutations.iter().filter(|it| it.kind != MutationKind::CheckAbsent);
        let keys: BTreeSet<_> = locking.map(|it| it.key.clone()).collect();
        let is_first = keys.iter().all(|key| !self.prewrites.contains(&(prewrite.start_ts, key.clone())));
        self.prewrites.extend(keys.iter().map(|key| (prewrite.start_ts, key.clone())));
        let reads = self.reads.iter().filter(|((start_key, end_key), _)| {
            let range = KeyRange { start_key: start_key.clone(), end_key: end_key.clone() };
            is_first && keys.iter().any(|key| range.contains_key(key))
        });
        let read_ts = reads.map(|(_, ts)| *ts).max().unwrap_or_default();
        let was_declined = self
            .declined
            .get(&prewrite.start_ts)
            .into_iter()
            .flatten()
            .any(|it| !it.is_empty() && it.is_subset(&keys));
        Expected { prewrite: prewrite.clone(), keys, read_ts, was_declined }
    }

    pub(super) fn check(&mut self, expected: &Expected, outcome: &TxnOutcome, book: &mut Book) {
        let TxnOutcome::Prewritten { min_commit_ts, commit_ts } = *outcome else { return };
        let Expected { prewrite, keys, read_ts, was_declined } = expected;
        if book.faulty.contains(&prewrite.start_ts) {
            return;
        }
        let chosen_ts = min_commit_ts.max(commit_ts);
        let is_declined = (prewrite.is_async || prewrite.is_one_phase) && chosen_ts.is_zero();
        if !chosen_ts.is_zero() && chosen_ts <= prewrite.start_ts.max(prewrite.for_update_ts).max(*read_ts) {
            book.fail(format!("T13, T15: {prewrite:?} gets {outcome:?} after a read at {read_ts}"));
        } else if (is_declined && prewrite.max_commit_ts.is_zero())
            || (!commit_ts.is_zero() && !prewrite.is_one_phase)
        {
            book.fail(format!("T19: {prewrite:?} gets {outcome:?}"));
        } else if is_declined {
            self.declined.entry(prewrite.start_ts).or_default().insert(keys.clone());
        } else if !commit_ts.is_zero() || (*was_declined && !chosen_ts.is_zero()) {
            // Locks of two phases stay so: only a commit can have given them a timestamp.
            book.on_final_status(prewrite.start_ts, chosen_ts);
        }
    }
}

/// Returns `None` if a row cannot be read: corruption has checks of its own.
fn read_rows(snapshot: &dyn KvSnapshot, range: &KeyRange) -> Option<BTreeMap<Bytes, KeyRows>> {
    let mut keys = BTreeMap::<Bytes, KeyRows>::new();
    for kind in TxnRow::ALL {
        let (rows, mut found) = (kind.range(range), Vec::new());
        let mut visit = |key: &[u8], value: &[u8]| {
            found.push((key.to_vec(), Bytes::copy_from_slice(value)));
            ControlFlow::Continue(())
        };
        snapshot.scan(&rows.start_key, &rows.end_key, false, &mut visit).ok()?;
        for (engine_key, value) in found {
            let (key, ts) = kind.split(&engine_key);
            let rows = keys.entry(Bytes::copy_from_slice(key)).or_default();
            match kind {
                TxnRow::Archived | TxnRow::Newest => rows.versions.push((None, Version::decode(value).ok()?)),
                TxnRow::Older => {
                    rows.versions.push(Version::decode_older(value).ok().map(|(ts, it)| (Some(ts), it))?)
                }
                TxnRow::Lock => {
                    let row = LockRow::decode(key, value).ok()?;
                    (rows.lock, rows.locked_value) = (Some(row.lock), row.value.row_ts());
                }
                TxnRow::Value => _ = rows.values.insert(ts),
                TxnRow::Mark => rows.status_records.push((ts, StatusRecord::decode(value).ok()?)),
            }
        }
    }
    Some(keys)
}
