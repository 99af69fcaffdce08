//! The values of the rows of transactions, byte by byte. Numbers are big-endian.
//!
//! | row | bytes |
//! | --- | --- |
//! | newest version, archived deletion | form:1, commit:8, start:8, written:8, value |
//! | older version | replaced:8, then the same |
//! | lock | kind:1, flags:1, start:8, TTL:8, size:8, for update:8, least commit:8, (`max_ts`:8), keys:4, (length:4, key)…, value |
//! | status record | commit:8, due:8, (start of the value:8) |
//! | safe point | timestamp:8, (timestamp:8, length:4, start key, length:4, end key)… |
//! | archive point | timestamp:8 |
//!
//! A lock's kind is 0 for a put, 1 for a deletion, 2 if it keeps the value, and 3 if it is pessimistic. Its first key is the primary.
//! A version's form is 0 without a value, 1 with it, and 2 if the value has a row of its own. In place of such a value stand
//! start:8 and length:4.

use bytes::{Buf, BufMut, Bytes};
use engine::KvSnapshot;
use types::{
    KeyRange,
    txn::{Lock, LockKind, Timestamp},
};

use crate::{keys::TxnRow, value::Malformed};

const CUT_SHORT: Malformed = Malformed { reason: "the row of a transaction is truncated" };
pub(crate) const NO_VALUE: Malformed = Malformed { reason: "the row of a large value is missing" };
const UNKNOWN_BYTE: Malformed = Malformed { reason: "the row of a transaction has an unknown flag" };

const LOCK_KINDS: [LockKind; 4] = [LockKind::Put, LockKind::Delete, LockKind::Keep, LockKind::Pessimistic];

/// The flags of a lock. Format 2 has only the first.
const IS_ASYNC: u8 = 1;
const HAS_MAX_TS: u8 = 2;
const IS_APART: u8 = 4;
const IS_COMMITTED: u8 = 8;

/// The value in a lock or a version.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Value {
    Inline(Bytes),
    /// It has a row of its own, which the transaction with this start timestamp has written. That row never moves.
    Apart {
        start_ts: Timestamp,
        size_bytes: u32,
    },
}

/// The state of a key from one commit to the next. A commit that keeps the value makes a version too.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Version {
    pub commit_ts: Timestamp,
    pub start_ts: Timestamp,
    /// The commit that wrote the value.
    pub written_ts: Timestamp,
    pub value: Option<Value>,
}

/// A lock with the value that its commit writes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LockRow {
    /// Without its secondaries. They may take megabytes, and only the question for a transaction's status needs them.
    pub lock: Lock,
    /// Their number, and their bytes as the row has them.
    pub(super) secondaries: (u32, Bytes),
    pub value: Value,
    /// The commit must lie above it. Else it would change a read from before the lock, or come below a version.
    pub max_ts: Timestamp,
    /// True if the transaction has committed in one phase, at `min_commit_ts`, and only the version is still to be written.
    pub is_committed: bool,
}

/// The final status of a transaction on one key. Only a newest version with a value has no such record. So the records are
/// also the index of all that can be collected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StatusRecord {
    /// Zero: the transaction is rolled back.
    pub commit_ts: Timestamp,
    /// The safe point from which the status record and its version may go.
    pub due_ts: Timestamp,
    /// Names the row of a value that goes with them.
    pub value_ts: Option<Timestamp>,
}

impl Value {
    pub(super) const EMPTY: Value = Value::Inline(Bytes::new());

    /// Returns the bytes of the value of `key`; `None` if its row is missing or has another length.
    pub fn read(self, key: &[u8], snapshot: &dyn KvSnapshot) -> engine::Result<Option<Bytes>> {
        match self {
            Value::Inline(bytes) => Ok(Some(bytes)),
            Value::Apart { start_ts, size_bytes } => Ok(snapshot
                .get(&TxnRow::Value.key_at(key, start_ts))?
                .filter(|row| row.len() == size_bytes as usize)),
        }
    }

    /// Returns the timestamp in the key of its own row.
    #[must_use]
    pub fn row_ts(&self) -> Option<Timestamp> {
        if let Value::Apart { start_ts, .. } = self { Some(*start_ts) } else { None }
    }

    pub(super) fn inline_bytes(&self) -> usize {
        if let Value::Inline(bytes) = self { bytes.len() } else { 0 }
    }

    pub(super) fn encode(self) -> Bytes {
        match self {
            Value::Inline(bytes) => bytes,
            Value::Apart { start_ts, size_bytes } => {
                [&start_ts.0.to_be_bytes()[..], &size_bytes.to_be_bytes()].concat().into()
            }
        }
    }

    fn decode(is_apart: bool, mut bytes: Bytes) -> Result<Value, Malformed> {
        if !is_apart {
            return Ok(Value::Inline(bytes));
        }
        let [start_ts] = take_timestamps(&mut bytes)?;
        Ok(Value::Apart { start_ts, size_bytes: bytes.try_get_u32().or(Err(CUT_SHORT))? })
    }
}

impl Version {
    /// Returns the commit timestamp in the row of a newest version that is a deletion, without a copy of the row.
    pub(super) fn deleted_at(row: &[u8]) -> Option<Timestamp> {
        take_timestamps(&mut row.strip_prefix(&[0])?).ok().map(|[commit_ts, _, _]| commit_ts)
    }

    /// Returns the commit timestamp in the row of a newest version that has a value, likewise.
    pub(super) fn value_committed_at(row: &[u8]) -> Option<Timestamp> {
        let (_, mut rest) = row.split_first().filter(|(form, _)| **form > 0)?;
        take_timestamps(&mut rest).ok().map(|[commit_ts]| commit_ts)
    }

    /// Appends the bytes before the value.
    pub(super) fn put_head(&self, head: &mut Vec<u8>) {
        head.reserve(1 + 3 * size_of::<Timestamp>());
        head.put_u8(match self.value {
            None => 0,
            Some(Value::Inline(_)) => 1,
            Some(Value::Apart { .. }) => 2,
        });
        [self.commit_ts, self.start_ts, self.written_ts].into_iter().for_each(|ts| head.put_u64(ts.0));
    }

    pub fn decode(mut bytes: Bytes) -> Result<Version, Malformed> {
        let form = take_byte(&mut bytes, 2)?;
        let [commit_ts, start_ts, written_ts] = take_timestamps(&mut bytes)?;
        let value = (form > 0).then(|| Value::decode(form == 2, bytes)).transpose()?;
        Ok(Version { commit_ts, start_ts, written_ts, value })
    }

    /// Returns an older version behind the timestamp at which it was replaced.
    pub fn decode_older(mut bytes: Bytes) -> Result<(Timestamp, Version), Malformed> {
        let [replaced_ts] = take_timestamps(&mut bytes)?;
        Ok((replaced_ts, Version::decode(bytes)?))
    }
}

impl LockRow {
    pub(super) fn new(mut lock: Lock, value: Value) -> LockRow {
        let keys = std::mem::take(&mut lock.secondaries);
        let mut bytes = Vec::with_capacity(keys.iter().map(|key| size_of::<u32>() + key.len()).sum());
        keys.iter().for_each(|key| put_key(&mut bytes, key));
        let secondaries = (length(keys.len()), bytes.into());
        LockRow { lock, secondaries, value, max_ts: Timestamp::ZERO, is_committed: false }
    }

    /// Returns the lock with its secondaries.
    pub(super) fn whole_lock(&self) -> Lock {
        let (count, bytes) = &self.secondaries;
        // A copy, so that an answer keeps no value in memory.
        let mut bytes = Bytes::copy_from_slice(bytes);
        let secondaries = (0..*count).map(|_| take_key(&mut bytes).expect("the row was parsed")).collect();
        Lock { secondaries, ..self.lock.clone() }
    }

    /// Returns the start timestamp in a row, without a look at its keys.
    pub(super) fn start_of(row: &[u8]) -> Result<Timestamp, Malformed> {
        take_timestamps(&mut row.get(2..).unwrap_or_default()).map(|[ts]| ts)
    }

    /// Returns the commit timestamp, if the lock itself knows it.
    pub(super) fn commit_ts(&self) -> Option<Timestamp> {
        self.is_committed.then_some(self.lock.min_commit_ts)
    }

    /// Returns the least timestamp at which the lock can become a change of its key.
    #[must_use]
    pub fn least_change_ts(&self) -> Option<Timestamp> {
        matches!(self.lock.kind, LockKind::Put | LockKind::Delete)
            .then(|| self.lock.min_commit_ts.max(self.max_ts.max(self.lock.start_ts).next()))
    }

    /// Returns the bytes before the value.
    pub(super) fn head(&self) -> Vec<u8> {
        let (Lock { primary, kind, .. }, (count, secondaries)) = (&self.lock, &self.secondaries);
        let mut head = Vec::with_capacity(64 + self.lock.size_bytes() + secondaries.len());
        head.put_u8((0..).zip(LOCK_KINDS).find(|(_, known)| known == kind).expect("every kind is listed").0);
        let has_max_ts = !self.max_ts.is_zero();
        let flags = [
            (IS_ASYNC, self.lock.is_async),
            (HAS_MAX_TS, has_max_ts),
            (IS_APART, self.value.row_ts().is_some()),
            (IS_COMMITTED, self.is_committed),
        ];
        head.put_u8(flags.into_iter().filter_map(|(flag, is_set)| is_set.then_some(flag)).sum());
        let Lock { start_ts, ttl_ms, txn_size, for_update_ts, min_commit_ts, .. } = self.lock;
        [start_ts.0, ttl_ms, txn_size, for_update_ts.0, min_commit_ts.0]
            .into_iter()
            .chain(has_max_ts.then_some(self.max_ts.0))
            .for_each(|it| head.put_u64(it));
        head.put_u32(1 + count);
        put_key(&mut head, primary);
        head.put_slice(secondaries);
        head
    }

    /// Parses the lock of `key`. Its field `lock` shares no memory with `bytes`, so that an answer with it keeps no value.
    pub fn decode(key: &[u8], mut bytes: Bytes) -> Result<LockRow, Malformed> {
        let kind = bytes.try_get_u8().or(Err(CUT_SHORT))?;
        let kind = *LOCK_KINDS.get(usize::from(kind)).ok_or(UNKNOWN_BYTE)?;
        let flags = take_byte(&mut bytes, IS_ASYNC | HAS_MAX_TS | IS_APART | IS_COMMITTED)?;
        let [is_async, has_max_ts, is_apart, is_committed] =
            [IS_ASYNC, HAS_MAX_TS, IS_APART, IS_COMMITTED].map(|flag| flags & flag != 0);
        let [start_ts, Timestamp(ttl_ms), Timestamp(txn_size), for_update_ts, min_commit_ts] =
            take_timestamps(&mut bytes)?;
        let [max_ts] = if has_max_ts { take_timestamps(&mut bytes)? } else { [Timestamp::ZERO] };
        let key_count = bytes.try_get_u32().or(Err(CUT_SHORT))?;
        let primary = Bytes::copy_from_slice(&take_key(&mut bytes)?);
        let mut rest = &bytes[..];
        for _ in 1..key_count {
            let length = rest.try_get_u32().or(Err(CUT_SHORT))? as usize;
            rest = rest.get(length..).ok_or(CUT_SHORT)?;
        }
        let secondaries = (key_count.saturating_sub(1), bytes.split_to(bytes.len() - rest.len()));
        let key = Bytes::copy_from_slice(key);
        let lock = Lock {
            key,
            primary,
            kind,
            start_ts,
            ttl_ms,
            txn_size,
            for_update_ts,
            min_commit_ts,
            is_async,
            secondaries: Vec::new(),
        };
        Ok(LockRow { lock, secondaries, value: Value::decode(is_apart, bytes)?, max_ts, is_committed })
    }
}

impl StatusRecord {
    pub(super) fn encode(self) -> Vec<u8> {
        [self.commit_ts, self.due_ts]
            .into_iter()
            .chain(self.value_ts)
            .flat_map(|ts| ts.0.to_be_bytes())
            .collect()
    }

    pub fn decode(mut bytes: impl Buf) -> Result<StatusRecord, Malformed> {
        let [commit_ts, due_ts] = take_timestamps(&mut bytes)?;
        Ok(StatusRecord { commit_ts, due_ts, value_ts: bytes.try_get_u64().ok().map(Timestamp) })
    }
}

/// Parses a region's archive point, or its safe point for all keys. Without the row it is zero.
pub fn decode_safe_point(row: Option<Bytes>) -> Result<Timestamp, Malformed> {
    row.map_or(Ok(Timestamp::ZERO), |mut bytes| take_timestamps(&mut bytes).map(|[ts]| ts))
}

/// Appends each bound of a range behind its length in four bytes.
pub(crate) fn put_range(range: &KeyRange, row: &mut Vec<u8>) {
    for key in [&range.start_key, &range.end_key] {
        row.extend(u32::try_from(key.len()).expect("a command is smaller than 4 GiB").to_be_bytes());
        row.extend_from_slice(key);
    }
}

pub(crate) fn take_range(row: &mut Bytes) -> Result<KeyRange, Malformed> {
    let mut take_key = || {
        let len = row.try_get_u32().or(Err(CUT_SHORT))? as usize;
        if len <= row.len() { Ok(row.split_to(len)) } else { Err(CUT_SHORT) }
    };
    Ok(KeyRange { start_key: take_key()?, end_key: take_key()? })
}

fn take_byte(bytes: &mut Bytes, max: u8) -> Result<u8, Malformed> {
    Some(bytes.try_get_u8().or(Err(CUT_SHORT))?).filter(|byte| *byte <= max).ok_or(UNKNOWN_BYTE)
}

pub(super) fn take_timestamps<const N: usize>(bytes: &mut impl Buf) -> Result<[Timestamp; N], Malformed> {
    if bytes.remaining() < 8 * N {
        return Err(CUT_SHORT);
    }
    Ok(std::array::from_fn(|_| Timestamp(bytes.get_u64())))
}

fn take_key(bytes: &mut Bytes) -> Result<Bytes, Malformed> {
    let length = bytes.try_get_u32().or(Err(CUT_SHORT))? as usize;
    (length <= bytes.len()).then(|| bytes.split_to(length)).ok_or(CUT_SHORT)
}

fn put_key(bytes: &mut Vec<u8>, key: &[u8]) {
    bytes.put_u32(length(key.len()));
    bytes.put_slice(key);
}

fn length(count: usize) -> u32 {
    u32::try_from(count).expect("a command is smaller than 4 GiB")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn numbers(numbers: &[u64]) -> Vec<u8> {
        numbers.iter().flat_map(|number| number.to_be_bytes()).collect()
    }

    #[test]
    fn the_format_does_not_change() {
        let [one, two, three, four, five] = [1, 2, 3, 4, 5].map(Timestamp);
        let version = Version {
            commit_ts: three,
            start_ts: one,
            written_ts: two,
            value: Some(Value::Inline("v".into())),
        };
        let mut head = Vec::new();
        version.put_head(&mut head);
        assert_eq!(head, [&[1], &numbers(&[3, 1, 2])[..]].concat());
        assert_eq!(
            Version::decode_older([&numbers(&[4])[..], &head, b"v"].concat().into()),
            Ok((four, version))
        );

        let lock = Lock {
            key: "k".into(),
            primary: "p".into(),
            kind: LockKind::Keep,
            start_ts: one,
            ttl_ms: 2,
            txn_size: 3,
            for_update_ts: four,
            min_commit_ts: five,
            is_async: true,
            secondaries: vec!["s".into()],
        };
        let row = LockRow::new(lock.clone(), Value::Inline("v".into()));
        assert_eq!((row.whole_lock(), row.lock.secondaries.len()), (lock, 0));
        let head = row.head();
        assert_eq!(
            head,
            [&[2, 1], &numbers(&[1, 2, 3, 4, 5])[..], b"\0\0\0\x02\0\0\0\x01p\0\0\0\x01s"].concat()
        );
        assert_eq!(LockRow::decode(b"k", [&head[..], b"v"].concat().into()), Ok(row));
        for length in 0..head.len() {
            assert_eq!(LockRow::decode(b"k", Bytes::copy_from_slice(&head[..length])), Err(CUT_SHORT));
        }

        let record = StatusRecord { commit_ts: one, due_ts: two, value_ts: None };
        assert_eq!(record.encode(), numbers(&[1, 2]));
        assert_eq!(StatusRecord::decode(&record.encode()[..]), Ok(record));
    }

    #[test]
    fn the_fields_of_format_3_do_not_change() {
        let value = Value::Apart { start_ts: Timestamp(7), size_bytes: 9 };
        let name = [&numbers(&[7])[..], &[0, 0, 0, 9]].concat();
        assert_eq!(value.clone().encode(), name);
        let version = Version::decode([&[2], &numbers(&[3, 1, 2])[..], &name].concat().into());
        assert_eq!(version.unwrap().value.as_ref(), Some(&value));

        let row =
            LockRow { max_ts: Timestamp(6), is_committed: true, ..LockRow::new(Lock::default(), value) };
        assert_eq!(row.head(), [&[0, 14], &numbers(&[0, 0, 0, 0, 0, 6])[..], b"\0\0\0\x01\0\0\0\0"].concat());
        assert_eq!(LockRow::decode(b"", [row.head(), name].concat().into()), Ok(row));

        let record = StatusRecord::decode(&numbers(&[1, 2, 7])[..]).unwrap();
        assert_eq!((record.value_ts, record.encode()), (Some(Timestamp(7)), numbers(&[1, 2, 7])));
    }
}
