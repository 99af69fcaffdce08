//! Feeds, the calls to journals, and the changes that a watch delivers.

use types::{
    KeyRange, WallTime,
    feed::{
        Change, Changes, Edit, Feed, Feeds, FeedsChange, JournalAnswer, JournalCall, JournalStep, Position,
        Row, TrimmedRegion,
    },
    txn::Timestamp,
};

use super::{Error, Result, all, required};
use crate::{
    admin,
    changes::{self as wire, change::Kind},
    placement, vocabulary,
};

messages! {
    Feed => vocabulary::Feed { id, name, range, saved_ts }
    Feeds => vocabulary::Feeds { revision, list }
    Position => vocabulary::ChangePosition { ts, version, region_id, index, part }
    FeedsChange => placement::FeedsChange { created, dropped_ids, saved }
    JournalCall => admin::JournalCall { step, feed_id, keys, part, after, upto, bytes_max, trimmed }
    JournalAnswer => admin::JournalAnswer { covered, upto, newest, lock_ts, floor, origin_key, rows, trimmed, recalled_ids }
    TrimmedRegion => admin::TrimmedRegion { region_id, version, index, store_ids }
    Row => admin::JournalRow { position, bytes as changes }
}

enums! {
    JournalStep => admin::journal_call::Step { Await as Await, Resolve as Resolve, Read as Read, Recall as Recall, Hold as Hold }
}

impl From<Changes> for wire::WatchResponse {
    fn from(changes: Changes) -> wire::WatchResponse {
        wire::WatchResponse {
            resolved_ts: changes.resolved_ts().0,
            cursor: changes.cursor.to_string(),
            changes: changes.changes.into_iter().map(Into::into).collect(),
        }
    }
}

impl TryFrom<wire::WatchResponse> for Changes {
    type Error = Error;

    fn try_from(response: wire::WatchResponse) -> Result<Changes> {
        let cursor = required(response.cursor.parse().ok(), "WatchResponse", "cursor")?;
        Ok(Changes { changes: all(response.changes)?, cursor })
    }
}

impl From<Change> for wire::Change {
    fn from(Change { ts, is_txn, edit }: Change) -> wire::Change {
        let of = |kind: Kind, key| wire::Change {
            kind: kind.into(),
            key,
            ts: ts.0,
            is_txn,
            ..wire::Change::default()
        };
        match edit {
            Edit::Put { key, value, expires } => {
                wire::Change { value, expires_at_millis: expires.unwrap_or_default().0, ..of(Kind::Put, key) }
            }
            Edit::Delete { key } => of(Kind::Delete, key),
            Edit::DeleteRange(range) => {
                wire::Change { end_key: range.end_key, ..of(Kind::DeleteRange, range.start_key) }
            }
        }
    }
}

impl TryFrom<wire::Change> for Change {
    type Error = Error;

    fn try_from(change: wire::Change) -> Result<Change> {
        let expires = (change.expires_at_millis > 0).then_some(WallTime(change.expires_at_millis));
        let edit = match change.kind() {
            Kind::Put => Edit::Put { key: change.key, value: change.value, expires },
            Kind::Delete => Edit::Delete { key: change.key },
            Kind::DeleteRange => Edit::DeleteRange(KeyRange::new(change.key, change.end_key)),
            Kind::Unspecified => {
                return Err(Error::UnknownNumber {
                    message: "Change",
                    field: "kind",
                    number: change.kind.into(),
                });
            }
        };
        Ok(Change { ts: Timestamp(change.ts), is_txn: change.is_txn, edit })
    }
}
