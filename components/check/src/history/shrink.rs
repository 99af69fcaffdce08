//! The reduction of a wrong history to the few requests that show the violation.
//!
//! It removes ever shorter runs of requests, and keeps each removal after which no order exists either. A removal must not make
//! a right history wrong: without its write, a read would find a value from nowhere. So the requests that may have found the
//! value of a removed write go with it. A compare-and-swap among them that has written stays, as a put or a delete.

use std::collections::BTreeSet;

use super::{
    Outcome, Record, Request,
    search::{Decision, Register},
};

/// A value of a register. `None` is that of an absent key.
type Value<'a> = Option<&'a [u8]>;

/// Returns a part of the records for which no order exists, and from which no single request can be removed.
pub(super) fn shrink(mut records: Vec<Record>) -> Vec<Record> {
    let mut run_len = records.len().div_ceil(2).max(1);
    loop {
        let (mut at, len_before) = (0, records.len());
        while at < records.len() {
            let rest = without(&records, at..(at + run_len).min(records.len()));
            if is_wrong(&rest) {
                records = rest;
            } else {
                at += run_len;
            }
        }
        if run_len == 1 && records.len() == len_before {
            return records;
        }
        run_len = run_len.min(records.len()).div_ceil(2).max(1);
    }
}

fn is_wrong(records: &[Record]) -> bool {
    matches!(Register::new(&records.iter().collect::<Vec<_>>()).decide().0, Decision::Stuck(_))
}

/// Returns the records without a run of them, and without those that depend on its writes.
pub(super) fn without(records: &[Record], run: std::ops::Range<usize>) -> Vec<Record> {
    let removed = &records[run.clone()];
    let values: BTreeSet<_> = removed.iter().filter_map(written).flatten().collect();
    let absence = absence(records, removed);
    let depends = |record: &Record| match found(record) {
        Some(Some(value)) => values.contains(value),
        Some(None) => absence.is_some_and(|(from, to)| end(record) > from && record.call_place < to),
        None => false,
    };
    let rest = records[..run.start].iter().chain(&records[run.end..]);
    rest.filter_map(|record| if depends(record) { as_plain_write(record) } else { Some(record.clone()) })
        .collect()
}

/// Returns the places between which the removed deletes may have left the key absent: from the call of the first one, to the
/// reply of the first write that was called after the replies of all of them.
fn absence(records: &[Record], removed: &[Record]) -> Option<(u64, u64)> {
    let deletes = || removed.iter().filter(|record| written(record) == Some(None));
    let (from, last_end) = (deletes().next()?.call_place, deletes().map(end).max()?);
    let later = records.iter().filter(|record| record.call_place > last_end && written(record).is_some());
    Some((from, later.map(end).min().unwrap_or(u64::MAX)))
}

/// Returns the last place at which a request may take effect.
fn end(record: &Record) -> u64 {
    record.return_place.filter(|_| record.outcome != Outcome::Undetermined).unwrap_or(u64::MAX)
}

/// Returns the value that a request has found, or needs to find in order to write.
fn found(record: &Record) -> Option<Value<'_>> {
    match (&record.request, &record.outcome) {
        (_, Outcome::Value(value) | Outcome::Swapped { previous: value, .. }) => Some(value.as_deref()),
        (Request::CompareAndSwap { expected, .. }, Outcome::Undetermined) => Some(expected.as_deref()),
        (_, Outcome::Done | Outcome::Failed | Outcome::Undetermined) => None,
    }
}

/// Returns the value that a request has written, or may have written.
fn written(record: &Record) -> Option<Value<'_>> {
    match (&record.request, &record.outcome) {
        (Request::Get, _) | (_, Outcome::Failed | Outcome::Swapped { is_swapped: false, .. }) => None,
        (Request::Put { value }, _) => Some(Some(value)),
        (Request::Delete, _) => Some(None),
        (Request::CompareAndSwap { replacement, .. }, _) => Some(replacement.as_deref()),
    }
}

/// Returns a request that writes the same without looking at the register, or `None` if it writes nothing.
fn as_plain_write(record: &Record) -> Option<Record> {
    let request = written(record)?.map_or(Request::Delete, |value| Request::Put { value: value.to_vec() });
    let outcome = if record.outcome == Outcome::Undetermined { Outcome::Undetermined } else { Outcome::Done };
    Some(Record { request, outcome, ..record.clone() })
}
