//! The reads of transactions, in slices.

use std::{
    collections::{BTreeMap, VecDeque},
    ops::ControlFlow,
};

use bytes::Bytes;
use engine::KvSnapshot;
use types::{
    KeyRange, Page, RegionId, StoredPair,
    txn::{Found, Lock, LockKind, LockScan, ReadAt, Timestamp, TxnAnswer, TxnQuery, TxnScan},
};

use super::codec::{self, LockRow, Version};
use crate::{
    Error, Result,
    keys::{self, TxnRow},
    limits::{LOCK_SLICE_BYTES, QUERY_PAIRS_MAX, QUERY_RANGES_MAX},
    read::{Budget, ReadScope, answer_size::Allowance, check_count, live::behind},
    value::Malformed,
};

/// A read of a transaction that is being answered.
pub(crate) struct TxnReading {
    /// Its keys are reversed, and those that are read are gone.
    query: TxnQuery,
    /// The rest of a scan, in its order.
    ranges: VecDeque<KeyRange>,
    is_short: bool,
    is_begun: bool,
    allowance: Allowance,
    pairs: Vec<(Bytes, Found)>,
    locks: Vec<Lock>,
}

/// The rows of a region in one snapshot.
struct Reader<'a> {
    region_id: RegionId,
    snapshot: &'a dyn KvSnapshot,
    budget: &'a mut Budget,
}

/// Consecutive rows of one kind behind their user keys, and the part of the range that follows them.
type Slice<T = Bytes> = (Vec<(Bytes, T)>, Option<KeyRange>);

/// The effect of a lock on a read.
enum Effect {
    Passed,
    /// The key is deleted, or has this state.
    Decides(Option<Found>),
}

impl TxnReading {
    pub(crate) fn new(mut query: TxnQuery) -> Result<TxnReading> {
        let (count, is_reverse) = match &mut query {
            TxnQuery::Get { keys, .. } => {
                keys.reverse();
                (keys.len(), false)
            }
            TxnQuery::Scan(scan) => (0, scan.is_reverse),
            TxnQuery::Locks(_) => (0, false),
        };
        check_count("keys", count, QUERY_PAIRS_MAX)?;
        let mut ranges = query.ranges_mut().map(std::mem::take).unwrap_or_default();
        check_count("ranges", ranges.len(), QUERY_RANGES_MAX)?;
        if is_reverse {
            ranges.reverse();
        }
        let (ranges, allowance) = (ranges.into(), Allowance::new());
        Ok(TxnReading {
            query,
            ranges,
            is_short: count == 1,
            is_begun: false,
            allowance,
            pairs: Vec::new(),
            locks: Vec::new(),
        })
    }

    pub(crate) fn is_short(&self) -> bool {
        self.is_short
    }

    pub(crate) fn gathered_bytes(&self) -> usize {
        self.allowance.taken_bytes()
    }

    pub(crate) fn advance(
        &mut self,
        scope: &ReadScope<'_>,
        snapshot: &dyn KvSnapshot,
        budget: &mut Budget,
    ) -> Result<Option<TxnAnswer>> {
        let mut reader = Reader { region_id: scope.region_id, snapshot, budget };
        if !std::mem::replace(&mut self.is_begun, true) && !matches!(self.query, TxnQuery::Locks(_)) {
            reader.check_safe_point(self.query.ts())?;
        }
        while self.has_work() {
            if reader.budget.is_spent() && !self.is_short {
                return Ok(None);
            }
            self.step(scope.range, &mut reader)?;
        }
        Ok(Some(match self.query {
            TxnQuery::Get { .. } | TxnQuery::Scan(_) => TxnAnswer::Pairs(std::mem::take(&mut self.pairs)),
            TxnQuery::Locks(_) => TxnAnswer::Locks(std::mem::take(&mut self.locks)),
        }))
    }

    fn has_work(&self) -> bool {
        match &self.query {
            TxnQuery::Get { keys, .. } => !keys.is_empty(),
            TxnQuery::Scan(TxnScan { limit, .. }) | TxnQuery::Locks(LockScan { limit, .. }) => {
                !self.ranges.is_empty() && self.pairs.len() + self.locks.len() < *limit as usize
            }
        }
    }

    /// Reads one key, or one slice of a range.
    fn step(&mut self, region: &KeyRange, reader: &mut Reader<'_>) -> Result<()> {
        let range = self.ranges.pop_front().unwrap_or_default().intersection(region);
        let (pairs, rest) = match &mut self.query {
            TxnQuery::Get { at, keys } => {
                let key = keys.pop().expect("there is work");
                if !region.contains_key(&key) {
                    return Err(Error::NotInRegion {
                        key,
                        region_id: reader.region_id,
                        range: region.clone(),
                    });
                }
                (Vec::from_iter(reader.get(at, &key)?.map(|found| (key, found))), None)
            }
            TxnQuery::Scan(scan) => reader.scan(scan, &range, scan.limit as usize - self.pairs.len())?,
            TxnQuery::Locks(scan) => {
                let (locks, rest) = reader.locks(&range, scan.limit as usize - self.locks.len())?;
                for lock in locks.into_iter().filter(|lock| lock.start_ts <= scan.max_ts) {
                    self.allowance.take_bytes(size_of::<Lock>() + lock.size_bytes())?;
                    self.locks.push(lock);
                }
                (Vec::new(), rest)
            }
        };
        for (key, found) in pairs {
            self.allowance.take_bytes(key.len() + size_of::<Found>() + found.size_bytes())?;
            self.pairs.push((key, found));
        }
        rest.into_iter().for_each(|rest| self.ranges.push_front(rest));
        Ok(())
    }
}

/// Returns the first locks of a range, whichever regions hold them, and the rest of the range if the budget is spent.
pub fn find_locks(
    range: &KeyRange,
    snapshot: &dyn KvSnapshot,
    budget: &mut Budget,
) -> Result<(Vec<Lock>, Option<KeyRange>)> {
    Reader { region_id: RegionId(0), snapshot, budget }.locks(range, usize::MAX)
}

/// Returns the first pairs of a range at a timestamp. The caller knows that no transaction which committed by then has a lock.
pub fn page(
    range: &KeyRange,
    ts: Timestamp,
    scope: &ReadScope<'_>,
    snapshot: &dyn KvSnapshot,
    budget: &mut Budget,
) -> Result<Page> {
    let mut reader = Reader { region_id: scope.region_id, snapshot, budget };
    reader.check_safe_point(ts)?;
    let scan = TxnScan { at: ReadAt { ts, ignores_locks: true, ..ReadAt::default() }, ..TxnScan::default() };
    let (found, rest) = reader.scan(&scan, &range.intersection(scope.range), usize::MAX)?;
    let pairs = found.into_iter().filter_map(|(key, found)| match found {
        Found::Value { value, .. } => Some(StoredPair { key, value, expires: None }),
        Found::Locked(_) => None,
    });
    Ok(Page {
        pairs: pairs.collect(),
        next_key: rest.filter(|rest| !rest.is_empty()).map(|rest| rest.start_key),
    })
}

impl Reader<'_> {
    /// The row is in the same snapshot as the versions, so no removal can come between this check and the read.
    fn check_safe_point(&mut self, ts: Timestamp) -> Result<()> {
        if ts == Timestamp::MAX {
            return Ok(());
        }
        let row = self.snapshot.get(&keys::safe_point_key(self.region_id))?;
        let safe_point = self.decoded(&[], codec::decode_safe_point(row))?;
        if ts < safe_point { Err(Error::BelowSafePoint { ts, safe_point }) } else { Ok(()) }
    }

    fn get(&mut self, at: &ReadAt, key: &Bytes) -> Result<Option<Found>> {
        if !at.ignores_locks
            && let Some(row) = self.row(TxnRow::Lock, key)?
            && let Effect::Decides(found) = effect_of(self.decoded(key, LockRow::decode(key, row))?, at)
        {
            return Ok(found);
        }
        self.row(TxnRow::Newest, key)?.map_or(Ok(None), |row| self.value_at(at, key, row))
    }

    /// Returns the first pairs of a range, at most `count_max`, and its rest.
    fn scan(&mut self, scan: &TxnScan, range: &KeyRange, count_max: usize) -> Result<Slice<Found>> {
        let TxnScan { at, is_key_only, is_reverse, .. } = scan;
        // The versions come first. They end the slice early, and the search for locks then passes fewer deleted ones.
        let (versions, mut rest) = self.slice(TxnRow::Newest, range, *is_reverse, count_max)?;
        let mut locks = Vec::new();
        if !at.ignores_locks {
            let covered = match (&rest, is_reverse) {
                (None, _) => range.clone(),
                (Some(rest), false) => KeyRange { end_key: rest.start_key.clone(), ..range.clone() },
                (Some(rest), true) => KeyRange { start_key: rest.end_key.clone(), ..range.clone() },
            };
            let mut own_budget = Budget::new(LOCK_SLICE_BYTES);
            let mut reader = Reader { budget: &mut own_budget, ..*self };
            let (rows, behind_locks) = reader.slice(TxnRow::Lock, &covered, *is_reverse, usize::MAX)?;
            if let Some((last, _)) = rows.last().filter(|_| behind_locks.is_some()) {
                rest = behind(last, range, *is_reverse);
            }
            rows.iter().for_each(|(key, row)| self.budget.spend_pair(key, row));
            locks = rows;
        }
        let mut found = BTreeMap::new();
        for (key, row) in locks {
            if let Effect::Decides(state) = effect_of(self.decoded(&key, LockRow::decode(&key, row))?, at) {
                found.insert(key, state);
            }
        }
        for (key, row) in versions {
            if !found.contains_key(&key) && rest.as_ref().is_none_or(|rest| !rest.contains_key(&key)) {
                let state = self.value_at(at, &key, row)?;
                found.insert(key, state);
            }
        }
        let mut pairs: Vec<_> = found.into_iter().filter_map(|(key, state)| Some((key, state?))).collect();
        if *is_reverse {
            pairs.reverse();
        }
        pairs.truncate(count_max);
        for (_, found) in pairs.iter_mut().filter(|_| *is_key_only) {
            if let Found::Value { value, .. } = found {
                *value = Bytes::new();
            }
        }
        Ok((pairs, rest))
    }

    fn locks(&mut self, range: &KeyRange, count_max: usize) -> Result<(Vec<Lock>, Option<KeyRange>)> {
        let (rows, rest) = self.slice(TxnRow::Lock, range, false, count_max)?;
        let locks =
            rows.into_iter().map(|(key, row)| Ok(self.decoded(&key, LockRow::decode(&key, row))?.lock));
        Ok((locks.collect::<Result<_>>()?, rest))
    }

    /// Returns the value of a key with this row of its newest version.
    fn value_at(&mut self, at: &ReadAt, key: &[u8], newest: Bytes) -> Result<Option<Found>> {
        let mut version = self.decoded(key, Version::decode(newest))?;
        if version.commit_ts > at.ts {
            let (start_key, end_key) =
                (TxnRow::Older.key_at(key, at.ts), TxnRow::Older.key_at(key, Timestamp::ZERO));
            let mut older = None;
            self.budget.spend_seek();
            if start_key < end_key {
                self.snapshot.scan(&start_key, &end_key, false, &mut |_, row| {
                    older = Some(Bytes::copy_from_slice(row));
                    ControlFlow::Break(())
                })?;
            }
            let Some(row) = older else { return Ok(None) };
            self.budget.spend_pair(key, &row);
            let (replaced_ts, older) = self.decoded(key, Version::decode_older(row))?;
            // The deletion that replaced it may have been collected first.
            if replaced_ts <= at.ts {
                return Ok(None);
            }
            version = older;
        }
        let commit_ts = if at.wants_commit_ts { version.written_ts } else { Timestamp::ZERO };
        Ok(version.value.map(|value| Found::Value { value, commit_ts }))
    }

    fn row(&mut self, kind: TxnRow, key: &[u8]) -> Result<Option<Bytes>> {
        self.budget.spend_seek();
        Ok(self.snapshot.get(&kind.key(key))?.inspect(|row| self.budget.spend_pair(key, row)))
    }

    /// Reads rows up to the one that spends the budget, or reaches the count.
    fn slice(&mut self, kind: TxnRow, range: &KeyRange, is_reverse: bool, count_max: usize) -> Result<Slice> {
        self.budget.spend_seek();
        let (mut rows, mut rest) = (Vec::new(), None);
        if range.is_empty() {
            return Ok((rows, rest));
        }
        let keys = kind.range(range);
        self.snapshot.scan(&keys.start_key, &keys.end_key, is_reverse, &mut |engine_key, row| {
            let (key, _) = kind.split(engine_key);
            rows.push((Bytes::copy_from_slice(key), Bytes::copy_from_slice(row)));
            self.budget.spend_pair(key, row);
            if self.budget.is_spent() || rows.len() >= count_max {
                rest = behind(key, range, is_reverse);
                return ControlFlow::Break(());
            }
            ControlFlow::Continue(())
        })?;
        Ok((rows, rest))
    }

    fn decoded<T>(&self, key: &[u8], result: std::result::Result<T, Malformed>) -> Result<T> {
        result.map_err(|malformed| Error::corruption(self.region_id, key, malformed))
    }
}

fn effect_of(LockRow { lock, value }: LockRow, at: &ReadAt) -> Effect {
    // A commit in two phases has not happened while its primary is locked, and a read of the newest version needs no more.
    let is_uncommitted = at.ts == Timestamp::MAX && lock.key == lock.primary && !lock.is_async;
    let is_later = lock.start_ts > at.ts || lock.min_commit_ts > at.ts || at.passed.contains(&lock.start_ts);
    match lock.kind {
        LockKind::Keep | LockKind::Pessimistic => Effect::Passed,
        LockKind::Put | LockKind::Delete if is_later || is_uncommitted => Effect::Passed,
        LockKind::Put | LockKind::Delete if at.committed.contains(&lock.start_ts) && !at.wants_commit_ts => {
            Effect::Decides(
                (lock.kind == LockKind::Put).then_some(Found::Value { value, commit_ts: Timestamp::ZERO }),
            )
        }
        LockKind::Put | LockKind::Delete => Effect::Decides(Some(Found::Locked(Box::new(lock)))),
    }
}
