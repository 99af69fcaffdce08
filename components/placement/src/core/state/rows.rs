//! Placement's rows: their keys, a mirror of them, and the transactions that change them. `codec` has the bytes of their values.
//!
//! | key | value | written by |
//! | --- | --- | --- |
//! | `a` address | store id:8 | with the store row |
//! | `i` | next id:8, every id below is given out in blocks | the id lease |
//! | `l` region id:8 | the stores on which operators want a learner, 8 bytes each | end of an operation; a split |
//! | `m` | `SettingsRow` | the first leader; each change of settings, safe points or records of backups |
//! | `o` id:8 | `OperationRow` | beginning and end of an operation; the last 256 ended ones stay |
//! | `p` region id:8 | `PinsRow` | end of an operation; an operator; a split; a merge; expiry |
//! | `r` id:8 | `RegionRow` | replacements of the directory |
//! | `s` id:8 | `StoreRow` | registration, change of address, removal |
//! | `t` | bound in milliseconds:8 | the timestamp window |
//! | `v` region id:8 | `VerifiedRow` | end of a comparison of replicas; a split; a merge |
//!
//! Keys are those behind the KV engine's kind byte; numbers are big-endian. Each transaction is conditional on the value
//! that every key that it writes had (`Equals` or `Absent`); the timestamp bound alone has the condition `AtMost`. So a
//! placement leader whose mirror is not what the group holds can change nothing.

use std::collections::BTreeMap;

use bytes::{BufMut, Bytes, BytesMut};
use types::{
    ClusterSettings, Condition, Pin, PlacementTxn, Region, RegionId, StoreId, StoreRecord, Term, WallTime,
};

use crate::core::api::OperationStatus;

const ADDRESS: u8 = b'a';
const NEXT_ID: u8 = b'i';
const LEARNERS: u8 = b'l';
const SETTINGS: u8 = b'm';
const OPERATION: u8 = b'o';
const PINS: u8 = b'p';
const REGION: u8 = b'r';
const STORE: u8 = b's';
const BOUND: u8 = b't';
const VERIFIED: u8 = b'v';

/// The key of a row.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum RowKey {
    /// The live store with this address.
    Address(String),
    /// The first id that was not given out yet.
    NextId,
    /// The stores on which operators want a learner of the region; no row: none.
    Learners(RegionId),
    Settings,
    /// An operation that runs, or has ended of late.
    Operation(u64),
    Pins(RegionId),
    /// A region. Its start key would not do: behind the byte for the kind of row, the longest key is too long.
    Region(RegionId),
    Store(StoreId),
    /// The timestamp bound.
    Bound,
    /// The last comparison of a region's replicas.
    Verified(RegionId),
}

impl RowKey {
    pub(crate) fn encode(&self) -> Bytes {
        match self {
            RowKey::Address(address) => join(ADDRESS, address.as_bytes()),
            RowKey::NextId => join(NEXT_ID, &[]),
            RowKey::Learners(id) => join(LEARNERS, &id.0.to_be_bytes()),
            RowKey::Settings => join(SETTINGS, &[]),
            RowKey::Operation(id) => join(OPERATION, &id.to_be_bytes()),
            RowKey::Pins(id) => join(PINS, &id.0.to_be_bytes()),
            RowKey::Region(id) => join(REGION, &id.0.to_be_bytes()),
            RowKey::Store(id) => join(STORE, &id.0.to_be_bytes()),
            RowKey::Bound => join(BOUND, &[]),
            RowKey::Verified(id) => join(VERIFIED, &id.0.to_be_bytes()),
        }
    }

    /// Reads a key; `None`: no row has it.
    pub(crate) fn decode(key: &Bytes) -> Option<RowKey> {
        let (kind, body) = key.split_first()?;
        match *kind {
            ADDRESS => Some(RowKey::Address(std::str::from_utf8(body).ok()?.to_owned())),
            NEXT_ID if body.is_empty() => Some(RowKey::NextId),
            LEARNERS => Some(RowKey::Learners(RegionId(decode_number(body)?))),
            SETTINGS if body.is_empty() => Some(RowKey::Settings),
            OPERATION => Some(RowKey::Operation(decode_number(body)?)),
            PINS => Some(RowKey::Pins(RegionId(decode_number(body)?))),
            REGION => Some(RowKey::Region(RegionId(decode_number(body)?))),
            STORE => Some(RowKey::Store(StoreId(decode_number(body)?))),
            BOUND if body.is_empty() => Some(RowKey::Bound),
            VERIFIED => Some(RowKey::Verified(RegionId(decode_number(body)?))),
            _ => None,
        }
    }

    /// Names the subject of a row, for operators.
    pub(crate) fn describe(key: &Bytes) -> String {
        match RowKey::decode(key) {
            Some(RowKey::Address(address)) => format!("the address {address:?}"),
            Some(RowKey::NextId) => "the next id".to_owned(),
            Some(RowKey::Learners(id)) => format!("the learners of region {id}"),
            Some(RowKey::Settings) => "the settings".to_owned(),
            Some(RowKey::Operation(id)) => format!("operation {id}"),
            Some(RowKey::Pins(id)) => format!("the pins of region {id}"),
            Some(RowKey::Region(id)) => format!("region {id}"),
            Some(RowKey::Store(id)) => format!("store {id}"),
            Some(RowKey::Bound) => "the timestamp bound".to_owned(),
            Some(RowKey::Verified(id)) => format!("the scrub of region {id}"),
            None => format!("the key \"{}\"", key.escape_ascii()),
        }
    }
}

/// A row with its value. Where that is `None`, an empty list or the default, the row does not exist.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Row {
    Address(String, Option<StoreId>),
    NextId(u64),
    Learners(RegionId, Vec<StoreId>),
    Settings(ClusterSettings),
    Operation(u64, Option<OperationStatus>),
    Pins(RegionId, Vec<Pin>),
    Region(RegionId, Option<Region>),
    Store(StoreRecord),
    Bound(u64),
    Verified(RegionId, Verified),
}

/// The last comparison of a region's replicas.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Verified {
    /// The beginning of the last one that has found all replicas equal.
    pub at: WallTime,
    /// True if a difference was found since.
    pub is_disputed: bool,
    /// The beginning of the first comparison that has found it. Zero: there is none, or it is not known.
    pub disputed_at: WallTime,
    /// The beginning of a comparison after `at` that has found all replicas equal, but has not checked their files. Zero: none.
    pub hashed_at: WallTime,
}

impl Verified {
    /// Returns the last time at which all replicas were known to be equal.
    pub(crate) fn equal_at(self) -> WallTime {
        self.at.max(self.hashed_at)
    }
}

/// The rows as last read and committed, byte for byte. They make the conditions of a transaction.
#[derive(Clone, Debug, Default)]
pub(crate) struct Mirror {
    rows: BTreeMap<Bytes, Bytes>,
}

impl Mirror {
    pub(crate) fn new(rows: Vec<(Bytes, Bytes)>) -> Mirror {
        Mirror { rows: rows.into_iter().collect() }
    }

    /// Returns the transaction that makes `writes`, if every row is as mirrored.
    pub(crate) fn transaction(&self, term: Term, writes: &[(Bytes, Option<Bytes>)]) -> PlacementTxn {
        let conditions = writes.iter().map(|(key, value)| self.condition(key, value.as_ref())).collect();
        PlacementTxn { term, conditions, writes: writes.to_vec() }
    }

    /// Takes the writes of a committed transaction.
    pub(crate) fn commit(&mut self, writes: Vec<(Bytes, Option<Bytes>)>) {
        for (key, value) in writes {
            match value {
                Some(value) => self.rows.insert(key, value),
                None => self.rows.remove(&key),
            };
        }
    }

    fn condition(&self, key: &Bytes, value: Option<&Bytes>) -> Condition {
        let bound = value.and_then(|value| decode_number(value)).filter(|_| key.as_ref() == [BOUND]);
        match (bound, self.rows.get(key)) {
            (Some(number), _) => Condition::AtMost { key: key.clone(), number },
            (None, Some(value)) => Condition::Equals { key: key.clone(), value: value.clone() },
            (None, None) => Condition::Absent { key: key.clone() },
        }
    }
}

/// Returns the value of a row that holds a number.
pub(crate) fn encode_number(number: u64) -> Bytes {
    Bytes::copy_from_slice(&number.to_be_bytes())
}

/// Returns the number that a row holds.
pub(crate) fn decode_number(value: &[u8]) -> Option<u64> {
    value.try_into().ok().map(u64::from_be_bytes)
}

/// Returns the value of a row that lists stores.
pub(crate) fn encode_stores(store_ids: &[StoreId]) -> Bytes {
    store_ids.iter().flat_map(|id| id.0.to_be_bytes()).collect()
}

/// Returns the stores that a row lists.
pub(crate) fn decode_stores(value: &[u8]) -> Option<Vec<StoreId>> {
    value.chunks(8).map(|id| decode_number(id).map(StoreId)).collect()
}

fn join(kind: u8, body: &[u8]) -> Bytes {
    let mut key = BytesMut::with_capacity(1 + body.len());
    key.put_u8(kind);
    key.put_slice(body);
    key.freeze()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_come_back() {
        let keys = [
            RowKey::Address("a:1".to_owned()),
            RowKey::NextId,
            RowKey::Learners(RegionId(2)),
            RowKey::Settings,
            RowKey::Operation(7),
            RowKey::Pins(RegionId(2)),
            RowKey::Region(RegionId(2)),
            RowKey::Region(RegionId(u64::MAX)),
            RowKey::Store(StoreId(1_000)),
            RowKey::Bound,
        ];
        let encoded: Vec<_> = keys.iter().map(RowKey::encode).collect();
        assert!(encoded.is_sorted());
        for (key, bytes) in keys.iter().zip(&encoded) {
            assert_eq!(RowKey::decode(bytes).as_ref(), Some(key));
        }
        for bytes in [&b""[..], b"ix", b"o123", b"r", b"z", b"a\xff"] {
            assert_eq!(RowKey::decode(&Bytes::copy_from_slice(bytes)), None);
        }
    }

    #[test]
    fn lists_of_stores_come_back() {
        for stores in [vec![], vec![StoreId(7), StoreId(u64::MAX)]] {
            assert_eq!(decode_stores(&encode_stores(&stores)), Some(stores));
        }
        assert_eq!(decode_stores(b"123456789"), None);
    }

    #[test]
    fn a_transaction_is_conditional_on_what_it_overwrites() {
        let (key, old, new) = (RowKey::Settings.encode(), Bytes::from("old"), Bytes::from("new"));
        let mut mirror = Mirror::default();
        let write = vec![(key.clone(), Some(old.clone()))];
        let txn = mirror.transaction(Term(3), &write);
        assert_eq!(txn.term, Term(3));
        assert_eq!(txn.conditions, [Condition::Absent { key: key.clone() }]);
        mirror.commit(write);
        let txn = mirror.transaction(Term(3), &[(key.clone(), Some(new))]);
        assert_eq!(txn.conditions, [Condition::Equals { key: key.clone(), value: old }]);
        mirror.commit(vec![(key.clone(), None)]);
        assert_eq!(
            mirror.transaction(Term(3), &[(key.clone(), None)]).conditions,
            [Condition::Absent { key }]
        );
    }

    #[test]
    fn the_bound_only_has_to_rise() {
        let key = RowKey::Bound.encode();
        let txn = Mirror::default().transaction(Term(1), &[(key.clone(), Some(encode_number(9)))]);
        assert_eq!(txn.conditions, [Condition::AtMost { key, number: 9 }]);
    }
}
