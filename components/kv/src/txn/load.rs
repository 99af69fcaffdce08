//! A commit in one phase whose new keys come as files (see [`crate::command::load`]).

use std::ops::ControlFlow;

use bytes::Bytes;
use engine::{KvEngine, KvSnapshot};
use types::{
    KeyRange, Load, Pair,
    txn::{Assertion, Guard, Mutation, MutationKind, Prewrite, Timestamp},
};

use super::{
    codec::{Value, Version},
    rows::Rows,
};
use crate::{
    Result, Round,
    command::Scope,
    keys::TxnRow,
    limits::{INLINE_VALUE_BYTES_MAX, LOAD_RECORDS_MAX},
};

/// Returns the pairs of a prewrite that, among keys without rows, commits them and does nothing else.
#[must_use]
pub fn pairs_of(request: &Prewrite) -> Option<Vec<Pair>> {
    let pair = |it: &Mutation| {
        ((it.kind, it.assertion, it.guard) == (MutationKind::Put, Assertion::None, Guard::Optimistic))
            .then(|| Pair { key: it.key.clone(), value: it.value.clone(), ttl_seconds: 0 })
    };
    (request.is_one_phase && request.for_update_ts.is_zero())
        .then(|| request.mutations.iter().map(pair).collect())?
}

/// Returns whether the range of a load has no version, no lock, and no status record of this transaction.
#[must_use]
pub fn is_free(range: &KeyRange, start_ts: Timestamp, snapshot: &dyn KvSnapshot) -> bool {
    // The range ends with a zero behind its last key, where that key's rows have their timestamps.
    let last_key = &range.end_key[..range.end_key.len() - 1];
    let range = KeyRange::new(range.start_key.clone(), [last_key, &[0xff; 9]].concat());
    TxnRow::ALL.into_iter().all(|kind| {
        let (rows, mut left_count, mut is_free) = (kind.range(&range), LOAD_RECORDS_MAX, true);
        let scanned = snapshot.scan_keys(&rows.start_key, &rows.end_key, false, &mut |key, _| {
            // A deletion of the range has left the status records.
            left_count -= 1;
            is_free = kind == TxnRow::Mark && kind.split(key).1 != start_ts && left_count > 0;
            if is_free { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        });
        scanned.is_ok() && is_free
    })
}

/// Returns whether a value has a row of its own.
#[must_use]
pub fn is_apart(pair: &Pair) -> bool {
    pair.value.len() > INLINE_VALUE_BYTES_MAX
}

pub(crate) fn version_row(pair: &Pair, start_ts: Timestamp, commit_ts: Timestamp) -> (Bytes, Bytes) {
    let size_bytes = u32::try_from(pair.value.len()).expect("a command is smaller than 4 GiB");
    let value = if is_apart(pair) {
        Value::Apart { start_ts, size_bytes }
    } else {
        Value::Inline(pair.value.clone())
    };
    let (version, mut row) =
        (Version { commit_ts, start_ts, written_ts: commit_ts, value: Some(value) }, Vec::new());
    version.put_head(&mut row);
    row.extend_from_slice(&version.value.map(Value::encode).unwrap_or_default());
    (TxnRow::Newest.key(&pair.key).into(), row.into())
}

pub(crate) fn value_row(pair: &Pair, start_ts: Timestamp) -> (Bytes, Bytes) {
    (TxnRow::Value.key_at(&pair.key, start_ts).into(), pair.value.clone())
}

/// Refuses the load of a transaction whose prewrite the region would refuse for its age.
pub(crate) fn check_age(
    load: &Load,
    scope: &Scope<'_>,
    engine: &dyn KvEngine,
    round: &mut Round,
) -> Result<()> {
    Rows::new(scope, engine, round).check_above_safe_point(load.start_ts, |range| range.overlaps(&load.range))
}
