//! The replay of lifecycle records when a store starts. A crash may cut the effect of a durable record short, so the replay
//! repeats it.

use std::ops::ControlFlow;

use engine::{KvBatch, KvEngine, LifecycleChange, LifecycleRecord, LogEngine};
use kv::keys;
use types::{ClusterId, Index, RegionId};

use super::{create, destroy, merge, rows::write_record, snapshot, split};
use crate::{apply::catch_up, error::OpenError, past};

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
            past::ranges::keep(kv, source.region_id)?;
        }
        if let LifecycleChange::Snapshot { ended, .. } = &record.change {
            ended.iter().try_for_each(|ended| past::ranges::keep(kv, ended.region_id))?;
        }
        snapshot::check_files(kv, &record.change)?;
        write_record(kv, record, |rows| write_effect(kv, cluster_id, &record.change, rows))?;
    }
    Ok(())
}

fn write_effect(
    kv: &dyn KvEngine,
    cluster_id: ClusterId,
    change: &LifecycleChange,
    rows: &mut KvBatch,
) -> engine::Result<()> {
    match change {
        LifecycleChange::Create { .. } => create::write_effect(cluster_id, change, rows),
        LifecycleChange::Snapshot { .. } => snapshot::write_effect(kv, change, rows)?,
        LifecycleChange::Split { .. } => split::write_effect(kv, change, rows)?,
        LifecycleChange::Merge { .. } => merge::write_effect(kv, change, rows)?,
        LifecycleChange::Destroy { .. } => destroy::write_effect(change, rows),
    }
    Ok(())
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
    use types::{KeyRange, Region};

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
