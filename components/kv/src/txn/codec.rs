//! The values of the rows of transactions, byte by byte. Numbers are big-endian.
//!
//! | row | bytes |
//! | --- | --- |
//! | newest version | has value:1, commit:8, start:8, written:8, value |
//! | older version | replaced:8, then the same |
//! | lock | kind:1, is async:1, start:8, TTL:8, size:8, for update:8, least commit:8, keys:4, (length:4, key)…, value |
//! | mark | commit:8, due:8 |
//! | safe point | timestamp:8 |
//!
//! A lock's kind is 0 for a put, 1 for a deletion, 2 if it keeps the value, and 3 if it is pessimistic. Its first key is the primary.

use bytes::{Buf, BufMut, Bytes};
use types::txn::{Lock, LockKind, Timestamp};

use crate::value::Malformed;

const CUT_SHORT: Malformed = Malformed { reason: "the row of a transaction is cut short" };
const UNKNOWN_BYTE: Malformed = Malformed { reason: "the row of a transaction has an unknown flag" };

const LOCK_KINDS: [LockKind; 4] = [LockKind::Put, LockKind::Delete, LockKind::Keep, LockKind::Pessimistic];

/// The state of a key from one commit to the next. A commit that keeps the value makes a version too.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Version {
    pub commit_ts: Timestamp,
    pub start_ts: Timestamp,
    /// The commit that wrote the value.
    pub written_ts: Timestamp,
    pub value: Option<Bytes>,
}

/// A lock with the value that its commit writes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LockRow {
    pub lock: Lock,
    pub value: Bytes,
}

/// The fate of a transaction on one key. Every fate has a mark, except that of a newest version with a value. So the marks are
/// also the index of all that can be collected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MarkRow {
    /// Zero: the transaction is rolled back.
    pub commit_ts: Timestamp,
    /// The safe point from which the mark and its version may go.
    pub due_ts: Timestamp,
}

impl Version {
    /// Appends the bytes before the value.
    pub(super) fn put_head(&self, head: &mut Vec<u8>) {
        head.put_u8(self.value.is_some().into());
        [self.commit_ts, self.start_ts, self.written_ts].into_iter().for_each(|ts| head.put_u64(ts.0));
    }

    pub fn decode(mut bytes: Bytes) -> Result<Version, Malformed> {
        let has_value = take_flag(&mut bytes)?;
        let [commit_ts, start_ts, written_ts] = take_timestamps(&mut bytes)?;
        Ok(Version { commit_ts, start_ts, written_ts, value: has_value.then_some(bytes) })
    }

    /// Returns an older version behind the timestamp at which it was replaced.
    pub fn decode_older(mut bytes: Bytes) -> Result<(Timestamp, Version), Malformed> {
        let [replaced_ts] = take_timestamps(&mut bytes)?;
        Ok((replaced_ts, Version::decode(bytes)?))
    }
}

impl LockRow {
    /// Returns the bytes before the value.
    pub(super) fn head(&self) -> Vec<u8> {
        let Lock { primary, kind, secondaries, .. } = &self.lock;
        let length = |count: usize| u32::try_from(count).expect("a command is smaller than 4 GiB");
        let mut head = Vec::with_capacity(64 + self.lock.size_bytes());
        head.put_u8((0..).zip(LOCK_KINDS).find(|(_, known)| known == kind).expect("every kind is listed").0);
        head.put_u8(self.lock.is_async.into());
        let Lock { start_ts, ttl_ms, txn_size, for_update_ts, min_commit_ts, .. } = self.lock;
        [start_ts.0, ttl_ms, txn_size, for_update_ts.0, min_commit_ts.0]
            .into_iter()
            .for_each(|it| head.put_u64(it));
        head.put_u32(length(1 + secondaries.len()));
        for key in [primary].into_iter().chain(secondaries) {
            head.put_u32(length(key.len()));
            head.put_slice(key);
        }
        head
    }

    /// Parses the lock of `key`. Only the value shares memory with `bytes`, so that an answer with the lock keeps no value.
    pub fn decode(key: &[u8], mut bytes: Bytes) -> Result<LockRow, Malformed> {
        let kind = bytes.try_get_u8().or(Err(CUT_SHORT))?;
        let kind = *LOCK_KINDS.get(usize::from(kind)).ok_or(UNKNOWN_BYTE)?;
        let is_async = take_flag(&mut bytes)?;
        let [start_ts, Timestamp(ttl_ms), Timestamp(txn_size), for_update_ts, min_commit_ts] =
            take_timestamps(&mut bytes)?;
        let key_count = bytes.try_get_u32().or(Err(CUT_SHORT))?;
        let primary = take_key(&mut bytes)?;
        let secondaries = (1..key_count).map(|_| take_key(&mut bytes)).collect::<Result<_, _>>()?;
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
            secondaries,
        };
        Ok(LockRow { lock, value: bytes })
    }
}

impl MarkRow {
    pub(super) fn encode(self) -> Vec<u8> {
        [self.commit_ts.0.to_be_bytes(), self.due_ts.0.to_be_bytes()].concat()
    }

    pub fn decode(mut bytes: impl Buf) -> Result<MarkRow, Malformed> {
        take_timestamps(&mut bytes).map(|[commit_ts, due_ts]| MarkRow { commit_ts, due_ts })
    }
}

/// Parses a region's safe point. A region without the row has collected nothing.
pub fn decode_safe_point(row: Option<Bytes>) -> Result<Timestamp, Malformed> {
    row.map_or(Ok(Timestamp::ZERO), |mut bytes| take_timestamps(&mut bytes).map(|[ts]| ts))
}

fn take_flag(bytes: &mut Bytes) -> Result<bool, Malformed> {
    match bytes.try_get_u8() {
        Ok(flag @ (0 | 1)) => Ok(flag == 1),
        Ok(2..) => Err(UNKNOWN_BYTE),
        Err(_) => Err(CUT_SHORT),
    }
}

fn take_timestamps<const N: usize>(bytes: &mut impl Buf) -> Result<[Timestamp; N], Malformed> {
    if bytes.remaining() < 8 * N {
        return Err(CUT_SHORT);
    }
    Ok(std::array::from_fn(|_| Timestamp(bytes.get_u64())))
}

fn take_key(bytes: &mut Bytes) -> Result<Bytes, Malformed> {
    let length = bytes.try_get_u32().or(Err(CUT_SHORT))? as usize;
    let key = Bytes::copy_from_slice(bytes.get(..length).ok_or(CUT_SHORT)?);
    bytes.advance(length);
    Ok(key)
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
        let version = Version { commit_ts: three, start_ts: one, written_ts: two, value: Some("v".into()) };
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
        let row = LockRow { lock, value: "v".into() };
        let head = row.head();
        assert_eq!(
            head,
            [&[2, 1], &numbers(&[1, 2, 3, 4, 5])[..], b"\0\0\0\x02\0\0\0\x01p\0\0\0\x01s"].concat()
        );
        assert_eq!(LockRow::decode(b"k", [&head[..], b"v"].concat().into()), Ok(row));
        for length in 0..head.len() {
            assert_eq!(LockRow::decode(b"k", Bytes::copy_from_slice(&head[..length])), Err(CUT_SHORT));
        }

        let mark = MarkRow { commit_ts: one, due_ts: two };
        assert_eq!(mark.encode(), numbers(&[1, 2]));
        assert_eq!(MarkRow::decode(&mark.encode()[..]), Ok(mark));
    }
}
