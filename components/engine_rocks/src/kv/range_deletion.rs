//! The deletion of ranges. RocksDB sorts all range tombstones of its memtable anew after each one, and makes the next read of
//! any key wait for that. So a range with few pairs is deleted key by key, and a tombstone begins at its first pair: those of a
//! job that always deletes from the same key on would else overlap, and cost their number squared.
//!
//! **Invariant:** the narrowed batch has the effect of the original. The caller holds the write lock from the snapshot to the
//! write.

use std::ops::ControlFlow;

use engine::{KvBatch, KvOp, KvSnapshot};

use super::{layers::Ending, snapshot::Snapshot, spans::Span};

/// The most pairs that are deleted key by key.
const PAIRS_MAX: usize = 256;
/// The most bytes that are deleted key by key, because the write reads the pairs that lie in table files.
const BYTES_MAX: usize = 256 << 10;

/// Returns a batch with the same effect on `before`, and with few and narrow ranges. All writes wait for its scans, so
/// `before` should read no blob files.
pub(super) fn narrow(batch: &KvBatch, before: &Snapshot) -> KvBatch {
    let (mut narrowed, mut put_keys) = (KvBatch::new(), Vec::new());
    for op in batch.ops() {
        match op {
            KvOp::Put { key, value } => {
                narrowed.put(&[key], &[value]);
                put_keys.push(key);
            }
            KvOp::Delete { key } => narrowed.delete(&[key]),
            KvOp::DeleteRange { start_key, end_key } => {
                let span = Span::new(start_key, end_key);
                put_keys.extract_if(.., |key| span.contains(key)).for_each(|key| narrowed.delete(&[key]));
                delete_stored(span, before, &mut narrowed);
            }
        }
    }
    narrowed
}

fn delete_stored(span: Span, before: &Snapshot, batch: &mut KvBatch) {
    let (mut keys, mut size_bytes, mut is_large) = (Vec::new(), 0, false);
    // The first value that the scan leaves out stands for the others.
    let mut blob_bytes = None;
    let read_size = |key: &[u8]| before.get(key).map_or(BYTES_MAX, |value| value.unwrap_or_default().len());
    let ending = before.scan_or_report(&mut span.clone(), false, true, &mut |key, value| {
        keys.push(key.to_vec());
        let value_bytes =
            if value.is_empty() { *blob_bytes.get_or_insert_with(|| read_size(key)) } else { value.len() };
        size_bytes += key.len() + value_bytes;
        is_large = keys.len() > PAIRS_MAX || size_bytes > BYTES_MAX;
        if is_large { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    });
    // A tombstone also deletes pairs that cannot be read.
    if is_large || !matches!(ending, Ok(Ending::Done)) {
        batch.delete_range(&[keys.first().unwrap_or(&span.start)], &[&span.end]);
    } else {
        keys.iter().for_each(|key| batch.delete(&[key]));
    }
}
