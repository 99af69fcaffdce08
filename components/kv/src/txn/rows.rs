//! The rows of transactions as one command sees and changes them.

use std::collections::{BTreeMap, HashMap};

use bytes::Bytes;
use engine::{KvBatch, KvEngine};
use foldhash::fast::RandomState;
use types::{
    KeyRange, RegionId,
    txn::{LockKind, Timestamp, TxnCommand},
};

use super::{
    Known, SafePoint,
    codec::{self, LockRow, StatusRecord, Value, Version},
};
use crate::{
    Error, Result, Round,
    command::Scope,
    keys::{self, FIXED_LEN, TxnRow},
    limits::{INLINE_VALUE_BYTES_MAX, MOVED_BYTES_MAX, READ_AHEAD_BYTES_MAX, READ_AHEAD_KEYS_MIN},
    round::Commit,
    value::Malformed,
};

/// The rows of a region, and the changes of one command. The changes wait for [`Rows::write`], so that a command which fails
/// at its last key leaves nothing. The command does not see them.
pub(super) struct Rows<'a> {
    region_id: RegionId,
    engine: &'a dyn KvEngine,
    round: &'a mut Round,
    /// True if the entry has [`crate::EntryRules::has_lock_heads`].
    pub(super) has_heads: bool,
    /// The new value of each engine key, in two parts. A key that the command repeats takes its memory once.
    changes: BTreeMap<Vec<u8>, Option<(Vec<u8>, Bytes)>>,
    /// The engine's rows that were [read ahead](Rows::read_ahead), by their keys.
    ahead: HashMap<Vec<u8>, Option<Bytes>, RandomState>,
    /// Version 2 counts only the values that commits move.
    moved_bytes: usize,
    /// Those of keys in a feed.
    commits: Vec<Commit>,
}

/// The end of a transaction on one key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Ending {
    Committed(Timestamp),
    RolledBack,
}

pub fn is_locked(engine: &dyn KvEngine, key: &[u8]) -> engine::Result<bool> {
    Ok(engine.get(&TxnRow::Lock.key(key))?.is_some())
}

/// Returns the start timestamp of the transaction that has the lock of a key. An unreadable lock counts as none.
pub fn find_holder(engine: &dyn KvEngine, key: &[u8]) -> Option<Timestamp> {
    LockRow::start_of(&engine.get(&TxnRow::Lock.key(key)).ok()??).ok()
}

impl<'a> Rows<'a> {
    pub(super) fn new(scope: &Scope<'_>, engine: &'a dyn KvEngine, round: &'a mut Round) -> Rows<'a> {
        let (region_id, has_heads) = (scope.region_id, scope.rules.has_lock_heads);
        Rows {
            region_id,
            engine,
            round,
            has_heads,
            changes: BTreeMap::new(),
            ahead: HashMap::default(),
            moved_bytes: 0,
            commits: Vec::new(),
        }
    }

    /// Reads the rows that a prewrite or a commit of many keys will ask for, as far as the engine can do that together. Neither
    /// command writes to the engine, so these rows stay what a get would return.
    pub(super) fn read_ahead(&mut self, command: &TxnCommand) {
        if command.keys().nth(READ_AHEAD_KEYS_MIN - 1).is_none() {
            return;
        }
        let record_ts = command.locking_ts().filter(|start_ts| self.known().may_have_record(*start_ts));
        let records = record_ts.map(|start_ts| (TxnRow::Mark, Some(start_ts)));
        for (kind, ts) in [(TxnRow::Lock, None), (TxnRow::Newest, None)].into_iter().chain(records) {
            let engine_key = |key: &Bytes| ts.map_or_else(|| kind.key(key), |ts| kind.key_at(key, ts));
            let mut keys = Vec::from_iter(command.keys().map(engine_key));
            keys.sort_unstable();
            keys.dedup();
            let rows = self.engine.get_neighbours(&keys, READ_AHEAD_BYTES_MAX);
            self.ahead.extend(keys.into_iter().zip(rows));
        }
    }

    pub(super) fn lock(&mut self, key: &[u8]) -> Result<Option<LockRow>> {
        self.get(TxnRow::Lock, key, None, |bytes| LockRow::decode(key, bytes))
    }

    /// Returns the lock of a key, if this transaction has it.
    pub(super) fn own_lock(&mut self, key: &[u8], start_ts: Timestamp) -> Result<Option<LockRow>> {
        let decode = |row: Bytes| {
            (LockRow::start_of(&row)? == start_ts).then(|| LockRow::decode(key, row)).transpose()
        };
        Ok(self.get(TxnRow::Lock, key, None, decode)?.flatten())
    }

    pub(super) fn newest(&mut self, key: &[u8]) -> Result<Option<Version>> {
        let newest = self.get(TxnRow::Newest, key, None, Version::decode)?;
        // The command that archives a key writes the archive point, which follows the key through splits and merges.
        if newest.is_some() || self.point(keys::archive_point_key(self.region_id), Ok)?.is_none() {
            return Ok(newest);
        }
        self.get(TxnRow::Archived, key, None, Version::decode)
    }

    pub(super) fn older(&mut self, key: &[u8], commit_ts: Timestamp) -> Result<Option<Version>> {
        self.get(TxnRow::Older, key, Some(commit_ts), |row| Ok(Version::decode_older(row)?.1))
    }

    pub(super) fn status_record(&mut self, key: &[u8], start_ts: Timestamp) -> Result<Option<StatusRecord>> {
        self.get(TxnRow::Mark, key, Some(start_ts), StatusRecord::decode)
    }

    pub(super) fn value(&mut self, key: &[u8], value: Value) -> Result<Bytes> {
        let Some(start_ts) = value.row_ts() else { return Ok(value.encode()) };
        let row = self.get(TxnRow::Value, key, Some(start_ts), Ok)?;
        row.ok_or_else(|| Error::corruption(self.region_id, key, codec::NO_VALUE))
    }

    /// Returns the end of a transaction on a key with this newest version.
    pub(super) fn ending_with(
        &mut self,
        key: &[u8],
        start_ts: Timestamp,
        newest: Option<&Version>,
    ) -> Result<Option<Ending>> {
        if let Some(newest) = newest.filter(|newest| newest.start_ts == start_ts) {
            return Ok(Some(Ending::Committed(newest.commit_ts)));
        }
        if !self.known().may_have_record(start_ts) {
            debug_assert!(!matches!(self.status_record(key, start_ts), Ok(Some(_))), "the bound holds");
            return Ok(None);
        }
        let commit_ts = self.status_record(key, start_ts)?.map(|record| record.commit_ts);
        Ok(commit_ts.map(|ts| if ts.is_zero() { Ending::RolledBack } else { Ending::Committed(ts) }))
    }

    pub(super) fn ending(&mut self, key: &[u8], start_ts: Timestamp) -> Result<Option<Ending>> {
        let newest = self.newest(key)?;
        self.ending_with(key, start_ts, newest.as_ref())
    }

    fn safe_point(
        &mut self,
        start_ts: Timestamp,
        is_touched: impl Fn(&KeyRange) -> bool,
    ) -> Result<Timestamp> {
        self.point(keys::safe_point_key(self.region_id), |row| SafePoint::find(row, start_ts, is_touched))
    }

    /// Fails if the region may have forgotten the transaction's end, or a commit that conflicts with it.
    pub(super) fn check_above_safe_point(
        &mut self,
        start_ts: Timestamp,
        is_touched: impl Fn(&KeyRange) -> bool,
    ) -> Result<()> {
        let safe_point = self.safe_point(start_ts, is_touched)?;
        if start_ts <= safe_point { Err(Error::BelowSafePoint { ts: start_ts, safe_point }) } else { Ok(()) }
    }

    pub(super) fn put_lock(&mut self, row: LockRow) {
        self.put(TxnRow::Lock.key(&row.lock.key), row.head(), row.value.encode());
    }

    /// Writes a lock whose TTL or least commit timestamp has risen from those of `old`. It must be the command's only change.
    ///
    /// One entry may ask for this thousands of times, and a lock may have megabytes: its secondaries, or in format 2 its value. So
    /// a row enters the batch once. Beside a full batch it goes to the engine at once, ahead of the region's applied index. That is
    /// safe at a crash: the lock has outlived the entries that are applied again, and with higher numbers it outlives them too.
    /// Only the timestamp of an asynchronous or pessimistic lock can reach other rows, through a prewrite.
    pub(super) fn raise_lock(&mut self, row: LockRow, old: (u64, Timestamp)) -> Result<()> {
        let (lock, (ttl_ms, min_commit_ts)) = (&row.lock, old);
        assert!(lock.ttl_ms >= ttl_ms, "T7: the TTL of a lock never falls");
        assert!(lock.min_commit_ts >= min_commit_ts, "T7: the least commit timestamp of a lock never falls");
        let may_be_early =
            !(lock.is_async || lock.kind == LockKind::Pessimistic) || lock.min_commit_ts == min_commit_ts;
        let (key, head) = (TxnRow::Lock.key(&lock.key), row.head());
        if self.round.replace_head(&key, &head) {
            return Ok(());
        }
        let put = |batch: &mut KvBatch| batch.put(&[&key], &[&head, &row.value.encode()]);
        if may_be_early && self.round.batch().size_bytes() >= MOVED_BYTES_MAX {
            let mut batch = KvBatch::new();
            put(&mut batch);
            self.engine.write(&batch)?;
        } else {
            put(self.round.batch_mut());
        }
        Ok(())
    }

    /// Returns a new value as its lock or version has it. A large one gets its own row.
    pub(super) fn put_value(&mut self, key: &[u8], start_ts: Timestamp, value: Bytes) -> Value {
        if !self.has_heads || value.len() <= INLINE_VALUE_BYTES_MAX {
            return Value::Inline(value);
        }
        let size_bytes = u32::try_from(value.len()).expect("a command is smaller than 4 GiB");
        self.put(TxnRow::Value.key_at(key, start_ts), Vec::new(), value);
        Value::Apart { start_ts, size_bytes }
    }

    pub(super) fn roll_back(&mut self, row: &LockRow) {
        assert!(!row.is_committed, "T2: a transaction has one final status");
        self.unlock(&row.lock.key);
        self.delete_value(&row.lock.key, row.value.row_ts());
        self.record_rollback(&row.lock.key, row.lock.start_ts);
    }

    pub(super) fn delete_value(&mut self, key: &[u8], row_ts: Option<Timestamp>) {
        row_ts.into_iter().for_each(|ts| self.delete(TxnRow::Value.key_at(key, ts)));
    }

    pub(super) fn unlock(&mut self, key: &[u8]) {
        self.delete(TxnRow::Lock.key(key));
    }

    /// Keeps a transaction from locking a key. Below the safe point it cannot, and a status record might deny a commit that is forgotten.
    pub(super) fn shut_out(&mut self, key: &[u8], start_ts: Timestamp) -> Result<()> {
        if !self.has_heads || start_ts > self.safe_point(start_ts, |range| range.contains_key(key))? {
            self.record_rollback(key, start_ts);
        }
        Ok(())
    }

    pub(super) fn record_rollback(&mut self, key: &[u8], start_ts: Timestamp) {
        self.put_status_record(
            key,
            start_ts,
            StatusRecord { commit_ts: Timestamp::ZERO, due_ts: start_ts, value_ts: None },
        );
    }

    /// Keeps the status of a newest version with a value. The record is due only after the commit, because a record that is due
    /// at its commit takes its version along.
    pub(super) fn record_commit(&mut self, key: &[u8], version: &Version) {
        let &Version { start_ts, commit_ts, .. } = version;
        self.put_status_record(
            key,
            start_ts,
            StatusRecord { commit_ts, due_ts: commit_ts.next(), value_ts: None },
        );
    }

    /// Writes the version that a lock stands for. The caller removes the lock, if it is stored.
    pub(super) fn put_version(&mut self, row: LockRow, commit_ts: Timestamp, newest: Option<Version>) {
        let LockRow { lock, value, max_ts, .. } = row;
        let (key, start_ts) = (&lock.key, lock.start_ts);
        let (value, written_ts) = match lock.kind {
            LockKind::Put => (Some(value), commit_ts),
            LockKind::Delete => (None, commit_ts),
            LockKind::Keep => {
                newest.as_ref().map_or((None, commit_ts), |kept| (kept.value.clone(), kept.written_ts))
            }
            LockKind::Pessimistic => return,
        };
        assert!(commit_ts > start_ts, "T4: a commit lies above its start");
        assert!(commit_ts >= lock.min_commit_ts, "T6: a commit respects the least timestamp of its lock");
        assert!(commit_ts > max_ts, "T15: no version appears below a read");
        if lock.kind != LockKind::Keep && self.round.feeds.as_ref().is_some_and(|feeds| feeds.has_key(key)) {
            if let Some(Value::Apart { size_bytes, .. }) = value {
                self.moved_bytes += size_bytes as usize;
            }
            self.commits.push((key.clone(), commit_ts, value.clone()));
        }
        let version = Version { commit_ts, start_ts, written_ts, value };
        if !self.has_heads {
            let values = newest.iter().chain([&version]).flat_map(|it| &it.value);
            self.moved_bytes += values.map(Value::inline_bytes).sum::<usize>();
        }
        let own_record = StatusRecord { commit_ts, due_ts: commit_ts, value_ts: None };
        match newest {
            // Only a blind write of format 2 can be this late. Its primary may be committed, so it cannot be refused.
            Some(newest) if commit_ts < newest.commit_ts && lock.kind == LockKind::Keep => {
                return self.put_status_record(key, start_ts, own_record);
            }
            Some(newest) if commit_ts < newest.commit_ts => {
                return self.put_older(key, version, &newest);
            }
            Some(newest) => {
                if newest.value.is_none() {
                    self.delete(TxnRow::Archived.key(key));
                }
                self.put_older(key, newest, &version);
            }
            None => {}
        }
        if version.value.is_none() {
            self.put_status_record(key, start_ts, own_record);
        }
        self.put_version_row(TxnRow::Newest.key(key), Vec::new(), version);
    }

    /// Moves the newest version of a key, a deletion, out of the way of later scans.
    pub(super) fn archive(&mut self, key: &[u8], deletion: Version) {
        assert!(deletion.value.is_none(), "scans pass the archive by");
        self.delete(TxnRow::Newest.key(key));
        self.put_version_row(TxnRow::Archived.key(key), Vec::new(), deletion);
    }

    /// Returns whether the entry has moved as many bytes as it may.
    pub(super) fn is_full(&self) -> bool {
        self.round.moved_bytes + self.moved_bytes >= MOVED_BYTES_MAX
    }

    pub(super) fn delete(&mut self, engine_key: Vec<u8>) {
        self.changes.insert(engine_key, None);
    }

    /// Raises the safe point of a range, or of all keys. It never falls (T24).
    pub(super) fn raise_safe_point(&mut self, ts: Timestamp, range: Option<KeyRange>) -> Result<()> {
        let key = keys::safe_point_key(self.region_id);
        if ts > self.point(key, codec::decode_safe_point)? {
            let row = self.point(key, SafePoint::decode)?.join(SafePoint::new(ts, range));
            self.put(key.to_vec(), row, Bytes::new());
        }
        Ok(())
    }

    pub(super) fn raise_archive_point(&mut self, ts: Timestamp) -> Result<()> {
        let key = keys::archive_point_key(self.region_id);
        if ts > self.point(key, codec::decode_safe_point)? {
            self.put(key.to_vec(), ts.0.to_be_bytes().to_vec(), Bytes::new());
        }
        Ok(())
    }

    /// Adds the changes to the round.
    pub(super) fn write(self) {
        self.round.moved_bytes += self.moved_bytes;
        self.round.commits.extend(self.commits);
        if let Some(known) = &mut self.round.known {
            self.changes.keys().for_each(|key| known.on_write(key));
        }
        let batch = self.round.batch_mut();
        for (key, value) in self.changes {
            match value {
                Some((head, value)) => batch.put(&[&key], &[&head, &value]),
                None => batch.delete(&[&key]),
            }
        }
    }

    fn known(&mut self) -> &mut Known {
        self.round.known.get_or_insert_default()
    }

    fn point<T>(
        &mut self,
        engine_key: [u8; FIXED_LEN],
        decode: impl FnOnce(Option<Bytes>) -> std::result::Result<T, Malformed>,
    ) -> Result<T> {
        let row = if let Some(row) = self.known().find_point(engine_key) {
            debug_assert!(
                !self.round.get(self.engine, &engine_key).is_ok_and(|it| it != row),
                "it is current"
            );
            row
        } else {
            let row = self.round.get(self.engine, &engine_key)?;
            self.known().keep_point(engine_key, row.clone());
            row
        };
        decode(row).map_err(|malformed| Error::corruption(self.region_id, &[], malformed))
    }

    fn put(&mut self, engine_key: Vec<u8>, head: Vec<u8>, value: Bytes) {
        if self.has_heads {
            self.moved_bytes += engine_key.len() + head.len() + value.len();
        }
        self.changes.insert(engine_key, Some((head, value)));
    }

    fn put_older(&mut self, key: &[u8], version: Version, newer: &Version) {
        let replaced_ts = newer.commit_ts;
        assert!(version.commit_ts <= replaced_ts, "T5: versions form a chain");
        // Commits that keep a value share its row, which goes with the last of them.
        let value_ts =
            version.value.as_ref().and_then(Value::row_ts).filter(|_| version.value != newer.value);
        self.put_status_record(
            key,
            version.start_ts,
            StatusRecord { commit_ts: version.commit_ts, due_ts: replaced_ts, value_ts },
        );
        let head = replaced_ts.0.to_be_bytes().to_vec();
        self.put_version_row(TxnRow::Older.key_at(key, version.commit_ts), head, version);
    }

    fn put_version_row(&mut self, engine_key: Vec<u8>, mut head: Vec<u8>, version: Version) {
        version.put_head(&mut head);
        self.put(engine_key, head, version.value.map(Value::encode).unwrap_or_default());
    }

    fn put_status_record(&mut self, key: &[u8], start_ts: Timestamp, record: StatusRecord) {
        self.put(TxnRow::Mark.key_at(key, start_ts), record.encode(), Bytes::new());
    }

    fn get<T>(
        &mut self,
        kind: TxnRow,
        key: &[u8],
        ts: Option<Timestamp>,
        decode: impl FnOnce(Bytes) -> std::result::Result<T, Malformed>,
    ) -> Result<Option<T>> {
        let mut engine_key = std::mem::take(&mut self.round.key);
        kind.put_key(key, ts, &mut engine_key);
        let stored = || self.ahead.remove(&engine_key).map_or_else(|| self.engine.get(&engine_key), Ok);
        let row = self.round.get_above(&engine_key, stored)?.map(decode).transpose();
        self.round.key = engine_key;
        row.map_err(|malformed| Error::corruption(self.region_id, key, malformed))
    }
}
