//! The writes that the effects of all lifecycle records share.

use engine::{KvBatch, KvEngine, LifecycleRecord, LogWrite};
use kv::{keys, rows::RegionRows};
use types::{KeyRange, PastEnd, Region, RegionId, SplitTrace};

use crate::{
    disk::codec::{self, ApplyState},
    limits::{PAST_ENDS_BYTES_MAX, PAST_ENDS_MAX},
};

/// Writes the effect of a record into the KV engine, with the record's mark.
pub(super) fn write_record(
    kv: &dyn KvEngine,
    record: &LifecycleRecord,
    effect: impl FnOnce(&mut KvBatch) -> engine::Result<()>,
) -> engine::Result<()> {
    let mut rows = KvBatch::new();
    effect(&mut rows)?;
    rows.put(&[&keys::lifecycle_mark_key(record.sequence)], &[&[1]]);
    kv.write(&rows)
}

/// Adds the rows of a region: its descriptor with the result of its last split, and how far it is applied.
pub(super) fn put_rows(
    rows: &mut KvBatch,
    region: &Region,
    last_split: Option<&SplitTrace>,
    state: &ApplyState,
) {
    rows.put(&[&keys::region_state_key(region.id)], &[&codec::encode_region(region, last_split)]);
    let mut state_row = Vec::new();
    codec::encode_apply_state(state, &mut state_row);
    rows.put(&[&keys::apply_state_key(region.id)], &[&state_row]);
}

/// Drops the oldest of a region's past ends where there are too many.
pub(super) fn keep_past_ends(ends: &mut Vec<PastEnd>) {
    let is_small = |ends: &[PastEnd]| {
        let bytes: usize = ends.iter().map(|past| past.end_key.len()).sum();
        ends.len() <= PAST_ENDS_MAX && bytes <= PAST_ENDS_BYTES_MAX
    };
    while !is_small(ends) {
        ends.remove(0);
    }
}

/// Deletes the rows of a region.
pub(super) fn delete_rows(rows: &mut KvBatch, region_id: RegionId) {
    rows.delete(&[&keys::region_state_key(region_id)]);
    rows.delete(&[&keys::apply_state_key(region_id)]);
}

/// Deletes everything that a region replicates in a range.
pub(super) fn delete_data(rows: &mut KvBatch, region_id: RegionId, range: &KeyRange) {
    for replicated in RegionRows::new(region_id, range).ranges() {
        rows.delete_range(&[&replicated.start_key], &[&replicated.end_key]);
    }
}

/// Returns the write that deletes the log of a peer that has ended.
pub(super) fn clearing(region_id: RegionId) -> LogWrite {
    LogWrite { region_id, is_cleared: true, ..LogWrite::default() }
}
