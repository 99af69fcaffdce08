//! The journal rows that any engine has ever written. Consumers are compared with these, so a lie shows without a reader too.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Bound,
};

use bytes::Bytes;
use engine::{KvBatch, KvOp};
use kv::journal::parse_row_key;
use types::{
    KeyRange,
    feed::{Change, Edit, Position, Row},
};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

/// The length of the keys that clients write. Each of their values is unique.
const CLIENT_KEY_BYTES: usize = "key-00".len();

#[derive(Default)]
pub(crate) struct Truth {
    pub(crate) is_on: bool,
    pub(crate) violation: Option<String>,
    rows: BTreeMap<Position, Row>,
    /// The position of each key's last change, in the order in which leaders have applied them.
    last_changes: BTreeMap<(bool, Bytes), Position>,
    /// The hashes of all pairs that clients have written.
    pairs: BTreeSet<u64>,
    /// The highest position that a consumer of some keys has been given.
    marks: BTreeMap<KeyRange, Position>,
    trimmed: Position,
}

impl Truth {
    pub(super) fn on_write(&mut self, batch: &KvBatch) {
        let (mut changes, mut new_pairs) = (Vec::new(), Vec::new());
        for op in batch.ops() {
            match op {
                KvOp::Put { key, value } => {
                    if let Some((position, _)) = parse_row_key(key).filter(|_| self.is_on) {
                        changes.extend(self.on_row(Row { position, bytes: Bytes::copy_from_slice(value) }));
                    } else if let Some(key) =
                        kv::keys::parse_user(key).filter(|key| key.len() == CLIENT_KEY_BYTES)
                        && let Ok(stored) = kv::value::decode(value)
                        && self.pairs.insert(xxh3_64_with_seed(stored.user_value, xxh3_64(key)))
                    {
                        new_pairs.push((key, stored.user_value));
                    }
                }
                KvOp::Delete { key } | KvOp::DeleteRange { end_key: key, .. } => {
                    self.trimmed = self.trimmed.max(parse_row_key(key).unwrap_or_default().0);
                }
            }
        }
        for pair in new_pairs {
            let is_it = |it: &Change| matches!(&it.edit, Edit::Put { key, value, .. } if (&key[..], &value[..]) == pair);
            let is_watched = self.is_on && self.marks.keys().any(|keys| keys.contains_key(pair.0));
            self.check(!is_watched || changes.iter().any(is_it), || {
                format!("W1: no row has the put of {}", pair.0.escape_ascii())
            });
        }
    }

    pub(crate) fn on_delivered(
        &mut self,
        keys: &KeyRange,
        after: Option<Position>,
        changes: &[Change],
        upto: Position,
    ) {
        let expected = self.changes(keys, after.unwrap_or(upto), upto);
        self.check(changes == expected, || {
            format!("W1: {keys:?} from {after:?} to {upto} gets {changes:?}, not {expected:?}")
        });
        let mark = self.marks.entry(keys.clone()).or_default();
        *mark = upto.max(*mark);
    }

    pub(crate) fn on_fell_behind(&mut self, after: Position) {
        self.check(self.trimmed > after, || {
            format!("W3: a consumer falls behind, and nothing after {after} was trimmed")
        });
    }

    pub(crate) fn changes(&self, keys: &KeyRange, after: Position, upto: Position) -> Vec<Change> {
        let rows = self.rows.range((Bound::Excluded(after), Bound::Included(upto)));
        rows.flat_map(|(_, row)| row.changes(keys).expect("stores write no malformed row")).collect()
    }

    pub(crate) fn row_count_after(&self, after: Position) -> usize {
        self.rows.range((Bound::Excluded(after), Bound::Unbounded)).count()
    }

    pub(crate) fn newest(&self) -> Position {
        self.rows.keys().next_back().copied().unwrap_or_default()
    }

    pub(crate) fn check(&mut self, holds: bool, text: impl FnOnce() -> String) {
        if !holds {
            self.violation.get_or_insert_with(text);
        }
    }

    /// Returns the changes of a row that no replica has written before.
    fn on_row(&mut self, row: Row) -> Vec<Change> {
        let position = row.position;
        if let Some(known) = self.rows.get(&position) {
            self.check(*known == row, || format!("W3: two replicas have different rows at {position}"));
            return Vec::new();
        }
        let changes = row.changes(&KeyRange::ALL).expect("stores write no malformed row");
        for Change { is_txn, edit, .. } in &changes {
            let is_late = self
                .marks
                .iter()
                .any(|(keys, mark)| position <= *mark && edit.clone().within(keys).is_some());
            self.check(!is_late, || format!("W2: {edit:?} at {position} comes after its mark"));
            if let Edit::Put { key, .. } | Edit::Delete { key } = edit {
                let last = self.last_changes.insert((*is_txn, key.clone()), position);
                self.check(last <= Some(position), || {
                    format!("W1: {edit:?} at {position} follows a change at {last:?}")
                });
            }
        }
        self.rows.insert(position, row);
        changes
    }
}
