//! The reads of transactions, in slices.

use std::{
    collections::{BTreeMap, VecDeque},
    ops::ControlFlow,
};

use bytes::Bytes;
use engine::KvSnapshot;
use types::{
    KeyRange, Page, RegionId, StoredPair,
    txn::{KeyState, Lock, LockKind, LockScan, ReadAt, Timestamp, TxnAnswer, TxnQuery, TxnScan},
};

use super::{
    SafePoint,
    codec::{self, LockRow, Value, Version},
};
use crate::{
    Error, Result,
    keys::{self, TxnRow},
    limits::{LOCK_SLICE_BYTES, QUERY_PAIRS_MAX, QUERY_RANGES_MAX},
    read::{Budget, Progress, ReadScope, answer_size::Allowance, check_count, live::behind, passed::Passed},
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
    pairs: Vec<(Bytes, KeyState)>,
    locks: Vec<Lock>,
    passed: Passed,
}

/// The rows of a region in one snapshot.
struct Reader<'a> {
    region_id: RegionId,
    snapshot: &'a dyn KvSnapshot,
    budget: &'a mut Budget,
}

/// The results of consecutive rows behind their user keys, and the part of the range that follows them.
type Slice<T> = (Vec<(Bytes, T)>, Option<KeyRange>);

/// The effect of a lock on a read.
enum Effect {
    Passed,
    /// The key has the value in the lock, or is deleted.
    Shows(Option<Value>),
    Blocks(Box<Lock>),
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
            passed: Passed::default(),
        })
    }

    pub(crate) fn is_short(&self) -> bool {
        self.is_short
    }

    pub(crate) fn gathered_bytes(&self) -> usize {
        self.allowance.held_bytes()
    }

    pub(crate) fn progress(&self) -> Option<Progress> {
        let is_reverse = matches!(&self.query, TxnQuery::Scan(scan) if scan.is_reverse);
        self.ranges.front().map(|rest| Progress::new(self.ranges.len(), rest, is_reverse))
    }

    pub(crate) fn passed_deletions(&self) -> Option<KeyRange> {
        self.passed.if_many()
    }

    pub(crate) fn advance(
        &mut self,
        scope: &ReadScope<'_>,
        snapshot: &dyn KvSnapshot,
        budget: &mut Budget,
    ) -> Result<Option<TxnAnswer>> {
        let mut reader = Reader { region_id: scope.region_id, snapshot, budget };
        if !std::mem::replace(&mut self.is_begun, true) && !matches!(self.query, TxnQuery::Locks(_)) {
            // The ranges of a scan have moved out of the query.
            reader.check_safe_point(self.query.ts(), |restored| {
                let restored = restored.intersection(scope.range);
                self.query.reads_values_in(&restored) || self.ranges.iter().any(|own| own.overlaps(&restored))
            })?;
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
            TxnQuery::Scan(scan) => {
                reader.scan(scan, &range, scan.limit as usize - self.pairs.len(), &mut self.passed)?
            }
            TxnQuery::Locks(scan) => {
                let (locks, rest) =
                    reader.locks(&range, scan.max_ts, scan.limit as usize - self.locks.len())?;
                for lock in locks {
                    self.allowance.take_bytes(size_of::<Lock>() + lock.size_bytes())?;
                    self.locks.push(lock);
                }
                (Vec::new(), rest)
            }
        };
        for (key, found) in pairs {
            self.allowance.take_bytes(key.len() + size_of::<KeyState>() + found.size_bytes())?;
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
    Reader { region_id: RegionId(0), snapshot, budget }.locks(range, Timestamp::MAX, usize::MAX)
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
    reader.check_safe_point(ts, |restored| restored.intersection(scope.range).overlaps(range))?;
    let scan = TxnScan { at: ReadAt { ts, ignores_locks: true, ..ReadAt::default() }, ..TxnScan::default() };
    let (found, rest) =
        reader.scan(&scan, &range.intersection(scope.range), usize::MAX, &mut Passed::default())?;
    let pairs = found.into_iter().filter_map(|(key, found)| match found {
        KeyState::Value { value, .. } => Some(StoredPair { key, value, expires: None }),
        KeyState::Locked(_) => None,
    });
    Ok(Page {
        pairs: pairs.collect(),
        next_key: rest.filter(|rest| !rest.is_empty()).map(|rest| rest.start_key),
    })
}

impl Reader<'_> {
    /// The row is in the same snapshot as the versions, so no removal can come between this check and the read.
    fn check_safe_point(&mut self, ts: Timestamp, is_touched: impl Fn(&KeyRange) -> bool) -> Result<()> {
        if ts == Timestamp::MAX {
            return Ok(());
        }
        let row = self.snapshot.get(&keys::safe_point_key(self.region_id))?;
        let safe_point = self.decoded(&[], SafePoint::find(row, ts, is_touched))?;
        if ts < safe_point { Err(Error::BelowSafePoint { ts, safe_point }) } else { Ok(()) }
    }

    fn get(&mut self, at: &ReadAt, key: &Bytes) -> Result<Option<KeyState>> {
        if !at.ignores_locks
            && let Some(row) = self.row(TxnRow::Lock, key)?
            && let Some(found) = self.decide_by_lock(at, false, key, row)?
        {
            return Ok(found);
        }
        for kind in [TxnRow::Newest, TxnRow::Archived] {
            if let Some(row) = self.row(kind, key)? {
                return self.value_at(at, false, key, row);
            }
        }
        Ok(None)
    }

    /// Returns the first pairs of a range, at most `count_max`, and its rest.
    fn scan(
        &mut self,
        scan: &TxnScan,
        range: &KeyRange,
        count_max: usize,
        passed: &mut Passed,
    ) -> Result<Slice<KeyState>> {
        let &TxnScan { ref at, is_key_only, is_reverse, .. } = scan;

        // The versions come first. They end the slice early, and the search for locks then passes fewer deleted ones.
        let (versions, mut rest) =
            self.slice(TxnRow::Newest, range, is_reverse, count_max, |reader, key, row| {
                if Version::deleted_at(row).is_some_and(|ts| ts <= at.ts) {
                    passed.add(key, row);
                    return Ok(None);
                }
                reader.value_at(at, is_key_only, key, Bytes::copy_from_slice(row))
            })?;
        let mut found: BTreeMap<_, _> = versions.into_iter().map(|(key, found)| (key, Some(found))).collect();
        let row = self.snapshot.get(&keys::archive_point_key(self.region_id))?;
        if at.ts < self.decoded(&[], codec::decode_safe_point(row))? {
            found.extend(self.slice_before(
                TxnRow::Archived,
                range,
                &mut rest,
                is_reverse,
                |reader, key, row| {
                    Ok(reader.value_at(at, is_key_only, key, Bytes::copy_from_slice(row))?.map(Some))
                },
            )?);
        }
        if !at.ignores_locks {
            found.extend(self.slice_before(
                TxnRow::Lock,
                range,
                &mut rest,
                is_reverse,
                |reader, key, row| reader.decide_by_lock(at, is_key_only, key, Bytes::copy_from_slice(row)),
            )?);
        }
        found.retain(|key, _| rest.as_ref().is_none_or(|rest| !rest.contains_key(key)));
        let mut pairs: Vec<_> = found.into_iter().filter_map(|(key, state)| Some((key, state?))).collect();
        if is_reverse {
            pairs.reverse();
        }
        pairs.truncate(count_max);
        Ok((pairs, rest))
    }

    fn locks(
        &mut self,
        range: &KeyRange,
        max_ts: Timestamp,
        count_max: usize,
    ) -> Result<(Vec<Lock>, Option<KeyRange>)> {
        let (locks, rest) = self.slice(TxnRow::Lock, range, false, count_max, |reader, key, row| {
            let row = reader.decoded(key, LockRow::decode(key, Bytes::copy_from_slice(row)))?;
            Ok(Some(row.lock).filter(|lock| lock.start_ts <= max_ts))
        })?;
        Ok((locks.into_iter().map(|(_, lock)| lock).collect(), rest))
    }

    /// Returns the state of a key with this row of its lock; `None` if its versions decide.
    fn decide_by_lock(
        &mut self,
        at: &ReadAt,
        is_key_only: bool,
        key: &[u8],
        row: Bytes,
    ) -> Result<Option<Option<KeyState>>> {
        Ok(match effect_of(self.decoded(key, LockRow::decode(key, row))?, at) {
            Effect::Passed => None,
            Effect::Shows(value) => Some(self.state_of(key, value, is_key_only, Timestamp::ZERO)?),
            Effect::Blocks(lock) => Some(Some(KeyState::Locked(lock))),
        })
    }

    /// Returns the value of a key with this row of its newest version.
    fn value_at(
        &mut self,
        at: &ReadAt,
        is_key_only: bool,
        key: &[u8],
        newest: Bytes,
    ) -> Result<Option<KeyState>> {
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
        self.state_of(key, version.value, is_key_only, commit_ts)
    }

    fn state_of(
        &mut self,
        key: &[u8],
        value: Option<Value>,
        is_key_only: bool,
        commit_ts: Timestamp,
    ) -> Result<Option<KeyState>> {
        let value = match value {
            None => return Ok(None),
            Some(_) if is_key_only => Bytes::new(),
            Some(Value::Inline(value)) => value,
            Some(apart @ Value::Apart { .. }) => {
                let value = self.decoded(key, apart.read(key, self.snapshot)?.ok_or(codec::NO_VALUE))?;
                self.budget.spend_seek();
                self.budget.spend_pair(key, &value);
                value
            }
        };
        Ok(Some(KeyState::Value { value, commit_ts }))
    }

    fn row(&mut self, kind: TxnRow, key: &[u8]) -> Result<Option<Bytes>> {
        self.budget.spend_seek();
        Ok(self.snapshot.get(&kind.key(key))?.inspect(|row| self.budget.spend_pair(key, row)))
    }

    /// Reads rows up to the one that spends the budget, or gives the last of `count_max` results.
    fn slice<T>(
        &mut self,
        kind: TxnRow,
        range: &KeyRange,
        is_reverse: bool,
        count_max: usize,
        mut result_of: impl FnMut(&mut Reader<'_>, &[u8], &[u8]) -> Result<Option<T>>,
    ) -> Result<Slice<T>> {
        self.budget.spend_seek();
        let (mut results, mut rest) = (Vec::new(), Ok(None));
        if range.is_empty() {
            return Ok((results, None));
        }
        let keys = kind.range(range);
        self.snapshot.scan(&keys.start_key, &keys.end_key, is_reverse, &mut |engine_key, row| {
            let (key, _) = kind.split(engine_key);
            self.budget.spend_pair(key, row);
            match result_of(self, key, row) {
                Ok(result) => results.extend(result.map(|result| (Bytes::copy_from_slice(key), result))),
                Err(error) => {
                    rest = Err(error);
                    return ControlFlow::Break(());
                }
            }
            if self.budget.is_spent() || results.len() >= count_max {
                rest = Ok(behind(key, range, is_reverse));
                return ControlFlow::Break(());
            }
            ControlFlow::Continue(())
        })?;
        Ok((results, rest?))
    }

    /// Reads the rows of another kind in the part of a range before `rest`. If they are too many, `rest` grows.
    fn slice_before<T>(
        &mut self,
        kind: TxnRow,
        range: &KeyRange,
        rest: &mut Option<KeyRange>,
        is_reverse: bool,
        result_of: impl FnMut(&mut Reader<'_>, &[u8], &[u8]) -> Result<Option<T>>,
    ) -> Result<Vec<(Bytes, T)>> {
        let covered = match (&*rest, is_reverse) {
            (None, _) => range.clone(),
            (Some(rest), false) => KeyRange { end_key: rest.start_key.clone(), ..range.clone() },
            (Some(rest), true) => KeyRange { start_key: rest.end_key.clone(), ..range.clone() },
        };
        let mut budget = Budget::new(LOCK_SLICE_BYTES);
        let (results, left) = Reader { budget: &mut budget, ..*self }.slice(
            kind,
            &covered,
            is_reverse,
            usize::MAX,
            result_of,
        )?;
        self.budget.spend(budget.spent_bytes());
        match (left, is_reverse) {
            (None, _) => {}
            (Some(left), false) => *rest = Some(KeyRange { start_key: left.start_key, ..range.clone() }),
            (Some(left), true) => *rest = Some(KeyRange { end_key: left.end_key, ..range.clone() }),
        }
        Ok(results)
    }

    fn decoded<T>(&self, key: &[u8], result: std::result::Result<T, Malformed>) -> Result<T> {
        result.map_err(|malformed| Error::corruption(self.region_id, key, malformed))
    }
}

fn effect_of(LockRow { lock, value, max_ts, is_committed, .. }: LockRow, at: &ReadAt) -> Effect {
    // A commit in two phases has not happened while its primary is locked, and a read of the newest version needs no more.
    let is_uncommitted = at.ts == Timestamp::MAX && lock.key == lock.primary && !lock.is_async;
    let is_later = lock.start_ts > at.ts || lock.min_commit_ts > at.ts || at.passed.contains(&lock.start_ts);
    let is_known = is_committed || at.committed.contains(&lock.start_ts);
    match lock.kind {
        LockKind::Keep | LockKind::Pessimistic => Effect::Passed,
        LockKind::Put | LockKind::Delete if is_later || (is_uncommitted && !is_committed) => Effect::Passed,
        LockKind::Put | LockKind::Delete if is_known && max_ts >= at.ts => Effect::Passed,
        LockKind::Put | LockKind::Delete if is_known && !at.wants_commit_ts => {
            Effect::Shows((lock.kind == LockKind::Put).then_some(value))
        }
        LockKind::Put | LockKind::Delete => Effect::Blocks(Box::new(lock)),
    }
}
