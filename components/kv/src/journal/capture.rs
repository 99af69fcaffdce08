//! The way from an entry's writes to its journal rows. The rows follow the effects, so a request without effect leaves none.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use engine::{KvEngine, KvOp};
use types::{
    Command, Index, KeyRange, Region,
    feed::{Change, Edit, Feeds, Position},
    txn::{Timestamp, TxnCommand},
};

use super::Head;
use crate::{
    Error, Result, Round,
    command::{Bounds, Scope, bounds},
    keys::{self, TxnRow},
    limits::JOURNAL_ROW_BYTES,
    txn::codec::{NO_VALUE, Value},
    value::{self, Expiry},
};

/// The changes of one entry.
pub struct Capture {
    feeds: Arc<Feeds>,
    rows: BTreeMap<Timestamp, Vec<Vec<u8>>>,
    /// The place in the batch at which the writes of the next request begin.
    next_place: usize,
}

impl Capture {
    /// Begins behind [`Round::begin_entry`].
    pub fn begin(feeds: &Arc<Feeds>, round: &mut Round) -> Capture {
        round.feeds = Some(Arc::clone(feeds));
        Capture { feeds: Arc::clone(feeds), rows: BTreeMap::new(), next_place: round.batch().len() }
    }

    /// Returns whether a command was proposed before its leader knew of a feed. It must be refused.
    #[must_use]
    pub fn lacks_timestamp(&self, command: &Command, scope: &Scope<'_>) -> bool {
        if matches!(command, Command::RemoveExpired { .. }) && !scope.rules.journals_expiries {
            return false;
        }
        scope.min_commit_ts.is_zero() && needs_timestamp(command, &self.feeds)
    }

    /// Takes the changes of the command that was applied last.
    pub fn note(
        &mut self,
        command: &Command,
        scope: &Scope<'_>,
        engine: &dyn KvEngine,
        round: &mut Round,
    ) -> Result<()> {
        for (key, commit_ts, value) in std::mem::take(&mut round.commits) {
            let value = value.map(|value| read_value(&key, value, scope, engine, round)).transpose()?;
            Change::put_write(true, &key, value.as_deref(), None, self.row(commit_ts));
        }
        for key in std::mem::take(&mut round.expired) {
            Change::put_write(false, &key, None, None, self.row(scope.min_commit_ts));
        }
        let (batch, ts) = (round.batch(), scope.min_commit_ts);
        let places = std::mem::replace(&mut self.next_place, batch.len())..batch.len();
        if matches!(command, Command::RemoveExpired { .. }) || !needs_timestamp(command, &self.feeds) {
            return Ok(());
        }
        let mut deleted = deletes_range(command);
        for op in places.filter_map(|place| batch.op(place)) {
            let (key, stored) = match op {
                KvOp::Put { key, value } => (key, Some(value)),
                KvOp::Delete { key } => (key, None),
                KvOp::DeleteRange { start_key, .. } => {
                    // A session deletes ranges of its own rows.
                    let is_txn = command.txn().is_some();
                    if let Some(range) = deleted.take_if(|_| is_txn || keys::parse_user(start_key).is_some())
                    {
                        Change { ts, is_txn, edit: Edit::DeleteRange(range.clone()) }.put(self.row(ts));
                    }
                    continue;
                }
            };
            if let Some(key) = keys::parse_user(key).filter(|key| self.feeds.has_key(key)) {
                let stored =
                    stored.map(|bytes| value::decode(bytes).expect("the command has just encoded it"));
                let expires = stored.and_then(|it| it.expiry).map(Expiry::end);
                Change::put_write(false, key, stored.map(|it| it.user_value), expires, self.row(ts));
            }
        }
        Ok(())
    }

    /// Adds the rows to the round, and returns the last position among them. `head` caches the head of the region's own anchor.
    pub fn write(
        self,
        region: &Region,
        index: Index,
        head: &mut Option<Head>,
        engine: &dyn KvEngine,
        round: &mut Round,
    ) -> Result<Option<Position>> {
        let (anchor, mut last) = (&region.range.start_key, None);
        if head.is_none() && !self.rows.is_empty() {
            *head = Head::read(anchor, |key| round.get(engine, key))?;
        }
        for (ts, rows) in self.rows {
            for (part, row) in (0..).zip(rows) {
                let position = Position {
                    ts,
                    version: region.epoch.version,
                    region_id: region.id.0,
                    index: index.0,
                    part,
                };
                let empty =
                    || Head { anchor: anchor.clone(), oldest: position, newest: position, size_bytes: 0 };
                head.get_or_insert_with(empty).add_row(position, &row, round.batch_mut());
                last = Some(position);
            }
        }
        head.iter().filter(|_| last.is_some()).for_each(|head| head.write(round.batch_mut()));
        Ok(last)
    }

    /// Returns the row to which the next change with this timestamp is appended.
    fn row(&mut self, ts: Timestamp) -> &mut Vec<u8> {
        let rows = self.rows.entry(ts).or_default();
        if rows.last().is_none_or(|row| row.len() >= JOURNAL_ROW_BYTES) {
            rows.push(Vec::with_capacity(512));
        }
        rows.last_mut().expect("there is a row")
    }
}

/// Returns whether a command may change keys of a feed, and has no commit timestamp for that change.
#[must_use]
pub fn needs_timestamp(command: &Command, feeds: &Feeds) -> bool {
    let is_stamped = match command {
        Command::Put(_)
        | Command::BatchPut { .. }
        | Command::Delete { .. }
        | Command::BatchDelete { .. }
        | Command::DeleteRange { .. }
        | Command::RemoveExpired { .. }
        | Command::CompareAndSwap(_) => true,
        Command::Txn(_) => deletes_range(command).is_some(),
        Command::Placement(_) | Command::Fence { .. } | Command::Feeds(_) | Command::Load(_) => false,
    };
    is_stamped
        && match bounds(command) {
            Bounds::Keys { first_key, last_key } => feeds.list.iter().any(|feed| {
                feed.range.contains_key(first_key) || (first_key..=last_key).contains(&&feed.range.start_key)
            }),
            Bounds::Range(range) => feeds.overlapping(range).next().is_some(),
            Bounds::Nothing | Bounds::Placement => false,
        }
}

/// Returns the range whose raw keys, or whose keys of transactions, a command deletes.
#[must_use]
fn deletes_range(command: &Command) -> Option<&KeyRange> {
    match (command, command.txn()) {
        (Command::DeleteRange { range }, _) | (_, Some(TxnCommand::DeleteRange(range))) => Some(range),
        _ => None,
    }
}

/// Returns a committed value. The journal needs its own copy, because garbage collection may remove the value's row first.
fn read_value(
    key: &[u8],
    value: Value,
    scope: &Scope<'_>,
    engine: &dyn KvEngine,
    round: &mut Round,
) -> Result<Bytes> {
    match value {
        Value::Inline(bytes) => Ok(bytes),
        Value::Apart { start_ts, .. } => round
            .get(engine, &TxnRow::Value.key_at(key, start_ts))?
            .ok_or_else(|| Error::corruption(scope.region_id, key, NO_VALUE)),
    }
}
