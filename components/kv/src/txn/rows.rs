//! The rows of transactions as one command sees and changes them.

use bytes::Bytes;
use engine::KvEngine;
use types::{
    RegionId,
    txn::{LockKind, Timestamp},
};

use super::codec::{self, LockRow, MarkRow, Version};
use crate::{
    Error, Result, Round,
    keys::{self, TxnRow},
    limits::MOVED_BYTES_MAX,
    value::Malformed,
};

/// The rows of a region, and the changes of one command. The changes wait for [`Rows::write`], so that a command which fails
/// at its last key leaves nothing. The command does not see them.
pub(super) struct Rows<'a> {
    region_id: RegionId,
    engine: &'a dyn KvEngine,
    round: &'a mut Round,
    changes: Vec<Change>,
    moved_bytes: usize,
}

/// An engine key, and its new value in two parts.
type Change = (Vec<u8>, Option<(Vec<u8>, Bytes)>);

/// The end of a transaction on one key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Ending {
    Committed(Timestamp),
    RolledBack,
}

pub fn is_locked(engine: &dyn KvEngine, key: &[u8]) -> engine::Result<bool> {
    Ok(engine.get(&TxnRow::Lock.key(key))?.is_some())
}

impl<'a> Rows<'a> {
    pub(super) fn new(region_id: RegionId, engine: &'a dyn KvEngine, round: &'a mut Round) -> Rows<'a> {
        Rows { region_id, engine, round, changes: Vec::new(), moved_bytes: 0 }
    }

    pub(super) fn lock(&mut self, key: &[u8]) -> Result<Option<LockRow>> {
        self.get(key, &TxnRow::Lock.key(key), |bytes| LockRow::decode(key, bytes))
    }

    /// Returns the lock of a key, if this transaction has it.
    pub(super) fn own_lock(&mut self, key: &[u8], start_ts: Timestamp) -> Result<Option<LockRow>> {
        Ok(self.lock(key)?.filter(|row| row.lock.start_ts == start_ts))
    }

    pub(super) fn newest(&mut self, key: &[u8]) -> Result<Option<Version>> {
        self.get(key, &TxnRow::Newest.key(key), Version::decode)
    }

    pub(super) fn mark(&mut self, key: &[u8], start_ts: Timestamp) -> Result<Option<MarkRow>> {
        self.get(key, &TxnRow::Mark.key_at(key, start_ts), MarkRow::decode)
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
        let commit_ts = self.mark(key, start_ts)?.map(|mark| mark.commit_ts);
        Ok(commit_ts.map(|ts| if ts.is_zero() { Ending::RolledBack } else { Ending::Committed(ts) }))
    }

    pub(super) fn ending(&mut self, key: &[u8], start_ts: Timestamp) -> Result<Option<Ending>> {
        let newest = self.newest(key)?;
        self.ending_with(key, start_ts, newest.as_ref())
    }

    pub(super) fn safe_point(&mut self) -> Result<Timestamp> {
        let row = self.round.get(self.engine, &keys::safe_point_key(self.region_id))?;
        codec::decode_safe_point(row).map_err(|malformed| Error::corruption(self.region_id, &[], malformed))
    }

    /// Fails if the region may have forgotten the transaction's end, or a commit that conflicts with it.
    pub(super) fn check_above_safe_point(&mut self, start_ts: Timestamp) -> Result<()> {
        let safe_point = self.safe_point()?;
        if start_ts <= safe_point { Err(Error::BelowSafePoint { ts: start_ts, safe_point }) } else { Ok(()) }
    }

    pub(super) fn put_lock(&mut self, row: LockRow) {
        self.changes.push((TxnRow::Lock.key(&row.lock.key), Some((row.head(), row.value))));
    }

    pub(super) fn unlock(&mut self, key: &[u8]) {
        self.delete(TxnRow::Lock.key(key));
    }

    pub(super) fn mark_rolled_back(&mut self, key: &[u8], start_ts: Timestamp) {
        self.put_mark(key, start_ts, MarkRow { commit_ts: Timestamp::ZERO, due_ts: start_ts });
    }

    /// Writes the version that a lock stands for. The caller removes the lock, if it is stored.
    pub(super) fn put_version(&mut self, row: LockRow, commit_ts: Timestamp, newest: Option<Version>) {
        let LockRow { lock, value } = row;
        let (key, start_ts) = (&lock.key, lock.start_ts);
        let (value, written_ts) = match lock.kind {
            LockKind::Put => (Some(value), commit_ts),
            LockKind::Delete => (None, commit_ts),
            LockKind::Keep => {
                newest.as_ref().map_or((None, commit_ts), |kept| (kept.value.clone(), kept.written_ts))
            }
            LockKind::Pessimistic => return,
        };
        let version = Version { commit_ts, start_ts, written_ts, value };
        self.moved_bytes += [Some(&version), newest.as_ref()]
            .into_iter()
            .flatten()
            .flat_map(|it| &it.value)
            .map(Bytes::len)
            .sum::<usize>();
        match newest {
            // Only a blind write can be this late. Its primary may be committed, so it cannot be refused.
            Some(newest) if commit_ts < newest.commit_ts && lock.kind == LockKind::Keep => {
                return self.put_mark(key, start_ts, MarkRow { commit_ts, due_ts: commit_ts });
            }
            Some(newest) if commit_ts < newest.commit_ts => {
                return self.put_older(key, version, newest.commit_ts);
            }
            Some(newest) => self.put_older(key, newest, commit_ts),
            None => {}
        }
        if version.value.is_none() {
            self.put_mark(key, start_ts, MarkRow { commit_ts, due_ts: commit_ts });
        }
        self.put_version_row(TxnRow::Newest.key(key), Vec::new(), version);
    }

    /// Returns whether the entry has moved as many bytes as it may.
    pub(super) fn is_full(&self) -> bool {
        self.round.moved_bytes + self.moved_bytes >= MOVED_BYTES_MAX
    }

    pub(super) fn put(&mut self, engine_key: Vec<u8>, value: Vec<u8>) {
        self.changes.push((engine_key, Some((value, Bytes::new()))));
    }

    pub(super) fn delete(&mut self, engine_key: Vec<u8>) {
        self.changes.push((engine_key, None));
    }

    pub(super) fn set_safe_point(&mut self, safe_point: Timestamp) {
        self.put(keys::safe_point_key(self.region_id).to_vec(), safe_point.0.to_be_bytes().to_vec());
    }

    /// Adds the changes to the round.
    pub(super) fn write(self) {
        self.round.moved_bytes += self.moved_bytes;
        let batch = self.round.batch_mut();
        for (key, value) in self.changes {
            match value {
                Some((head, value)) => batch.put(&[&key], &[&head, &value]),
                None => batch.delete(&[&key]),
            }
        }
    }

    fn put_older(&mut self, key: &[u8], version: Version, replaced_ts: Timestamp) {
        self.put_mark(key, version.start_ts, MarkRow { commit_ts: version.commit_ts, due_ts: replaced_ts });
        let head = replaced_ts.0.to_be_bytes().to_vec();
        self.put_version_row(TxnRow::Older.key_at(key, version.commit_ts), head, version);
    }

    fn put_version_row(&mut self, engine_key: Vec<u8>, mut head: Vec<u8>, version: Version) {
        version.put_head(&mut head);
        self.changes.push((engine_key, Some((head, version.value.unwrap_or_default()))));
    }

    fn put_mark(&mut self, key: &[u8], start_ts: Timestamp, mark: MarkRow) {
        self.put(TxnRow::Mark.key_at(key, start_ts), mark.encode());
    }

    fn get<T>(
        &mut self,
        key: &[u8],
        engine_key: &[u8],
        decode: impl FnOnce(Bytes) -> std::result::Result<T, Malformed>,
    ) -> Result<Option<T>> {
        let row = self.round.get(self.engine, engine_key)?.map(decode).transpose();
        row.map_err(|malformed| Error::corruption(self.region_id, key, malformed))
    }
}
