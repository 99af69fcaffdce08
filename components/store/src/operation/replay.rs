//! The effects of lifecycle records on the data, and their replay when a store starts. The record is durable already,
//! so a crash may cut every step short: the replay repeats it.

use std::ops::ControlFlow;

use engine::{KvBatch, KvEngine, LifecycleChange, LifecycleRecord, LogEngine};
use kv::{keys, rows::RegionRows};
use types::{ClusterId, Index, KeyRange, PastEnd, Region, RegionId, SplitTrace};

use super::{create, destroy, merge, snapshot, split};
use crate::{
    OpenError,
    apply::catch_up,
    disk::{
        codec::{self, ApplyState},
        version,
    },
    limits::{PAST_ENDS_BYTES_MAX, PAST_ENDS_MAX},
    past,
};

/// Repeats the records whose effects the flushed data lacks, in order. It needs no quorum.
pub(crate) fn replay(
    kv: &dyn KvEngine,
    log: &dyn LogEngine,
    cluster_id: ClusterId,
    records: &[LifecycleRecord],
) -> Result<(), OpenError> {
    for record in records {
        if kv.get(&keys::lifecycle_mark_key(record.sequence))?.is_some() {
            continue;
        }
        tracing::info!(sequence = record.sequence, "replay lifecycle record");
        let apply_up_to = |region_id: RegionId, index: Index| {
            catch_up(kv, log, region_id, index)
                .map_err(|error| OpenError::Corrupt { region_id, message: error.to_string() })
        };
        if let Some((region_id, index)) = record.cause {
            apply_up_to(region_id, index.prev())?;
        }
        if let LifecycleChange::Merge { source, frozen, .. } = &record.change {
            apply_up_to(source.region_id, frozen.index)?;
            past::ranges::keep(kv, version::saved(log)?, source.region_id)?;
        }
        if let LifecycleChange::Snapshot { ended, .. } = &record.change {
            ended
                .iter()
                .try_for_each(|ended| past::ranges::keep(kv, version::saved(log)?, ended.region_id))?;
        }
        snapshot::check_files(kv, &record.change)?;
        write_record(kv, cluster_id, record)?;
    }
    Ok(())
}

/// Writes the effect of a record into the KV engine, with the record's mark.
pub(super) fn write_record(
    kv: &dyn KvEngine,
    cluster_id: ClusterId,
    record: &LifecycleRecord,
) -> engine::Result<()> {
    let mut rows = KvBatch::new();
    match &record.change {
        LifecycleChange::Create { regions } => create::write_effect(cluster_id, regions, &mut rows),
        LifecycleChange::Snapshot { .. } => snapshot::write_effect(kv, &record.change, &mut rows)?,
        LifecycleChange::Split { .. } => split::write_effect(kv, &record.change, &mut rows)?,
        LifecycleChange::Merge { .. } => merge::write_effect(kv, &record.change, &mut rows)?,
        LifecycleChange::Destroy { region_id, peer_id, range } => {
            destroy::write_effect(*region_id, *peer_id, range.as_ref(), &mut rows);
        }
    }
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
    rows.put(&[&keys::apply_state_key(region.id)], &[&codec::encode_apply_state(state)]);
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

/// Returns the highest sequence ever given out. Records go once their effect is flushed, but their marks stay: a
/// sequence that were given out again would find the mark of its predecessor, and its record would never be replayed.
pub(crate) fn last_sequence(kv: &dyn KvEngine, records: &[LifecycleRecord]) -> Result<u64, OpenError> {
    let mut last = records.last().map_or(0, |record| record.sequence);
    let (start_key, end_key) = keys::lifecycle_mark_range();
    kv.snapshot().scan(&start_key, &end_key, true, &mut |key, _| {
        if let Some(keys::Key::LifecycleMark(sequence)) = keys::parse(key) {
            last = last.max(sequence);
        }
        ControlFlow::Break(())
    })?;
    Ok(last)
}

#[cfg(test)]
mod tests {
    use engine::mem::MemDisk;
    use types::{ConfigurationChange, Epoch, LogPosition, PeerId, WallTime};

    use super::*;

    #[test]
    fn a_snapshot_whose_file_is_gone_is_a_loss_and_changes_nothing() {
        let (log, kv) = MemDisk::new().open();
        let region =
            Region { id: RegionId::FIRST, range: KeyRange::ALL, epoch: Epoch::FIRST, peers: Vec::new() };
        let change = LifecycleChange::Snapshot {
            region,
            peer_id: PeerId(1_000),
            position: LogPosition { index: Index(7), ..LogPosition::default() },
            configuration: (Index(2), ConfigurationChange { peers: Vec::new(), change_id: 0 }),
            region_clock: WallTime(0),
            files: vec!["there".to_owned(), "gone".to_owned()],
            replaced_range: None,
            last_split: None,
            ended: Vec::new(),
        };
        kv.stage_create("there").unwrap();
        kv.stage_sync("there").unwrap();
        let record = LifecycleRecord { sequence: 3, cause: None, change };
        let text = replay(&*kv, &*log, ClusterId(1), &[record]).unwrap_err().to_string();
        assert!(text.contains("region 2: the file gone"), "{text}");
        assert!(text.contains("writes that this store acknowledged may be lost"), "{text}");
        assert_eq!(kv.get(&keys::lifecycle_mark_key(3)).unwrap(), None);
        assert_eq!(kv.stage_list().unwrap().len(), 1);
    }
}
