//! The read of many keys in one walk.
//!
//! A get sets up its search in every table that may have the key, which costs about twenty steps of an iterator. The keys of a
//! large write are mostly neighbours, or have no rows between them at all, so one iterator answers them. Where the keys lie far
//! apart, the walk ends after a few steps.
//!
//! **Invariant:** a key counts as absent only if the walk has reached a later row, or its end.

use std::ops::ControlFlow;

use bytes::Bytes;

use super::layers::{Ending, Layer, Limits, Purpose};

/// The other rows that a walk may pass for each key that it has answered.
const PASSED_PER_KEY: usize = 4;
/// The other rows that it may pass before the first key.
const PASSED_FIRST: usize = 8;

/// Returns the values of the first of these ascending keys. A failure only ends the walk: it may lie in a row that nobody wants.
pub(super) fn walk(rows: &dyn Layer, keys: &[Vec<u8>], bytes_max: usize) -> Vec<Option<Bytes>> {
    let Some((first, last)) = keys.first().zip(keys.last()) else { return Vec::new() };
    let (mut values, mut passed_count, mut bytes) = (Vec::with_capacity(keys.len()), 0, 0);
    let mut visit = |key: &[u8], value: &[u8]| {
        let absent_count = keys[values.len()..].iter().take_while(|wanted| wanted.as_slice() < key).count();
        values.resize(values.len() + absent_count, None);
        if keys.get(values.len()).is_some_and(|wanted| wanted == key) {
            values.push(Some(Bytes::copy_from_slice(value)));
        } else {
            passed_count += 1;
        }
        bytes += value.len();
        let goes_on = passed_count <= PASSED_FIRST + PASSED_PER_KEY * values.len() && bytes < bytes_max;
        if goes_on { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    };
    let (skipped_max, mut flow) = ((PASSED_PER_KEY * keys.len()) as u64, ControlFlow::Continue(()));
    let limits = Limits { may_wait: true, skipped_max: Some(skipped_max), purpose: Purpose::Client };
    let ending = rows.scan(first, &[last, &[0][..]].concat(), false, limits, &mut |key, value| {
        flow = visit(key, value);
        flow
    });
    if flow.is_continue() && matches!(ending, Ok(Ending::Done)) {
        values.resize(keys.len(), None);
    }
    values
}
