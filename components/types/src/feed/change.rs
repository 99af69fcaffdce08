//! Changes of keys, and their bytes in journals and backups.
//!
//! | bytes, big-endian | what |
//! | --- | --- |
//! | 1 | 0: a put; 1: a put that expires; 2: a deletion; 3: the deletion of a range. Plus 128 for keys of transactions |
//! | 4, 4 | two lengths |
//! | the lengths | the key and the value; or the start key and the end key |
//! | 8 | only with kind 1: the expiry in milliseconds since 1970 |

use bytes::{Buf, BufMut, Bytes};

use super::Cursor;
use crate::{KeyRange, WallTime, txn::Timestamp};

const PUT: u8 = 0;
const EXPIRING_PUT: u8 = 1;
const DELETE: u8 = 2;
const DELETE_RANGE: u8 = 3;
const OF_TXN: u8 = 128;

/// The effect of a write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Edit {
    /// From cluster version 5 on, a deletion follows a few seconds after the value has expired.
    Put {
        key: Bytes,
        value: Bytes,
        expires: Option<WallTime>,
    },
    /// The key may not have existed.
    Delete {
        key: Bytes,
    },
    DeleteRange(KeyRange),
}

/// A write that has taken effect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    /// The commit timestamp of a transaction. A raw write has a timestamp from shortly before it.
    pub ts: Timestamp,
    pub is_txn: bool,
    pub edit: Edit,
}

/// The next changes of a watch, in order. There are none if only time has passed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Changes {
    pub changes: Vec<Change>,
    /// The place after these changes.
    pub cursor: Cursor,
}

impl Changes {
    /// Returns the timestamp up to which the watch has delivered every change.
    #[must_use]
    pub fn resolved_ts(&self) -> Timestamp {
        self.cursor.position.resolved_ts()
    }
}

impl Edit {
    /// Returns the part that concerns these keys.
    #[must_use]
    pub fn within(self, keys: &KeyRange) -> Option<Edit> {
        match &self {
            Edit::Put { key, .. } | Edit::Delete { key } => keys.contains_key(key).then_some(self),
            Edit::DeleteRange(range) => {
                range.overlaps(keys).then(|| Edit::DeleteRange(range.intersection(keys)))
            }
        }
    }

    /// Converts the key, or the bounds that are not open.
    pub fn change_keys(&mut self, convert: impl Fn(&Bytes) -> Bytes) {
        match self {
            Edit::Put { key, .. } | Edit::Delete { key } => *key = convert(key),
            Edit::DeleteRange(KeyRange { start_key, end_key }) => {
                [start_key, end_key]
                    .into_iter()
                    .filter(|key| !key.is_empty())
                    .for_each(|key| *key = convert(key));
            }
        }
    }
}

impl Change {
    /// Appends the change, without its timestamp.
    pub fn put(&self, bytes: &mut Vec<u8>) {
        match &self.edit {
            Edit::Put { key, value, expires } => {
                Change::put_write(self.is_txn, key, Some(value), *expires, bytes)
            }
            Edit::Delete { key } => Change::put_write(self.is_txn, key, None, None, bytes),
            Edit::DeleteRange(range) => {
                put_parts(DELETE_RANGE, self.is_txn, [&range.start_key, &range.end_key], bytes)
            }
        }
    }

    /// Appends a put, or without a value a deletion.
    pub fn put_write(
        is_txn: bool,
        key: &[u8],
        value: Option<&[u8]>,
        expires: Option<WallTime>,
        bytes: &mut Vec<u8>,
    ) {
        match (value, expires) {
            (None, _) => put_parts(DELETE, is_txn, [key, &[]], bytes),
            (Some(value), None) => put_parts(PUT, is_txn, [key, value], bytes),
            (Some(value), Some(end)) => {
                put_parts(EXPIRING_PUT, is_txn, [key, value], bytes);
                bytes.put_u64(end.0);
            }
        }
    }

    /// Takes a change from the front of `bytes`; `None` if they are malformed.
    pub fn take(ts: Timestamp, bytes: &mut Bytes) -> Option<Change> {
        let (kind, lens) = (bytes.try_get_u8().ok()?, [bytes.try_get_u32().ok()?, bytes.try_get_u32().ok()?]);
        let [key, value] =
            lens.map(|len| (bytes.len() >= len as usize).then(|| bytes.split_to(len as usize)));
        let (key, value) = (key?, value?);
        let edit = match kind & !OF_TXN {
            PUT => Edit::Put { key, value, expires: None },
            EXPIRING_PUT => Edit::Put { key, value, expires: Some(WallTime(bytes.try_get_u64().ok()?)) },
            DELETE => Edit::Delete { key },
            DELETE_RANGE => Edit::DeleteRange(KeyRange::new(key, value)),
            _ => return None,
        };
        Some(Change { ts, is_txn: kind & OF_TXN != 0, edit })
    }
}

fn put_parts(kind: u8, is_txn: bool, parts: [&[u8]; 2], bytes: &mut Vec<u8>) {
    bytes.put_u8(if is_txn { kind | OF_TXN } else { kind });
    parts
        .iter()
        .for_each(|part| bytes.put_u32(u32::try_from(part.len()).expect("a pair fits into a message")));
    parts.iter().for_each(|part| bytes.put_slice(part));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_have_the_documented_bytes_and_a_truncated_one_is_refused() {
        let put = |expires| Edit::Put { key: "k".into(), value: "v".into(), expires };
        for (is_txn, edit, expected) in [
            (true, put(None), &b"\x80\0\0\0\x01\0\0\0\x01kv"[..]),
            (false, put(Some(WallTime(9))), b"\x01\0\0\0\x01\0\0\0\x01kv\0\0\0\0\0\0\0\x09"),
            (false, Edit::Delete { key: "k".into() }, b"\x02\0\0\0\x01\0\0\0\0k"),
            (false, Edit::DeleteRange(KeyRange::new("a", "b")), b"\x03\0\0\0\x01\0\0\0\x01ab"),
        ] {
            let (change, mut bytes) = (Change { ts: Timestamp(5), is_txn, edit }, Vec::new());
            change.put(&mut bytes);
            assert_eq!(bytes, expected);
            let take = |len| Change::take(Timestamp(5), &mut Bytes::from_static(&expected[..len]));
            assert_eq!(take(bytes.len()), Some(change));
            assert!((0..bytes.len()).all(|len| take(len).is_none()));
        }
    }
}
