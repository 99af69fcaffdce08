//! The effect of a snapshot: its staged files replace the data of the region.

use std::collections::BTreeSet;

use engine::{EndedPeer, KvBatch, KvEngine, LifecycleChange, LifecycleRecord};

use crate::{
    apply::ApplyWorker,
    disk::{codec::ApplyState, load_file::LoadFile},
    error::OpenError,
    mail::{SnapshotInstall, UpkeepMail},
    operation::{
        close::bury,
        destroy::is_trash,
        rows::{delete_data, delete_rows, put_rows, write_record},
    },
    size::SizeEstimate,
};

/// The end of the name of a file that a record names only if it has pairs. Such a file is corrupt if it is empty.
pub(super) const WITH_PAIRS: &str = "-pairs";

impl ApplyWorker {
    /// Puts the snapshot of a durable record in place.
    pub(in crate::operation) fn install_snapshot(&mut self, install: SnapshotInstall) {
        let SnapshotInstall { record, source, size } = install;
        let LifecycleChange::Snapshot { region, position, ended, .. } = &record.change else { return };
        let region_id = region.id;
        tracing::info!(region = region_id.0, index = position.index.0, "install snapshot");
        for EndedPeer { region_id, .. } in ended {
            // A read that has found the data checks the view again behind its engine snapshot.
            if let Some(view) = self.parts.views.find(*region_id) {
                view.update(|state| state.region = None);
            }
            self.parts.views.remove(*region_id);
        }
        let kv = &*self.parts.kv;
        let written = write_record(kv, &record, |rows| write_effect(kv, &record.change, rows));
        if self.parts.error_handler.or_fail_peer(region_id, "install a snapshot", written).is_none() {
            return;
        }
        for EndedPeer { region_id, .. } in ended {
            self.parts.directory.remove(*region_id);
            self.parts.directory.end_change(*region_id);
        }
        // Reads that waited for an index may find it reached now.
        let waiting = self.regions.remove(&region_id).map(|mut applier| applier.take_waiting());
        self.open(region_id);
        if let Some(applier) = self.regions.get_mut(&region_id) {
            applier.set_waiting(waiting.unwrap_or_default());
            applier.set_measured(size);
            applier.state.copied_from = source;
            self.effects.dirty.insert(region_id);
        }
        // The keys are the region's now: from here on the directory, and not the reservation, keeps other regions away.
        self.commit();
        self.parts.directory.release(region_id);
        self.parts.router.upkeep.send(UpkeepMail::RecordApplied(Box::new(record)));
    }
}

/// Replaces the data of a region, and adds its rows to `rows`.
pub(in crate::operation) fn write_effect(
    kv: &dyn KvEngine,
    change: &LifecycleChange,
    rows: &mut KvBatch,
) -> engine::Result<()> {
    let LifecycleChange::Snapshot {
        region,
        position,
        region_clock,
        files,
        replaced_range,
        last_split,
        ended,
        ..
    } = change
    else {
        return Ok(());
    };
    let mut clear = KvBatch::new();
    for range in replaced_range.iter().chain([&region.range]) {
        delete_data(&mut clear, region.id, range);
    }
    // Between the two batches the region is in no state at all. Without its rows, a snapshot transfer that begins
    // right now does not take the data for complete.
    delete_rows(&mut clear, region.id);
    for ended in ended {
        delete_data(&mut clear, ended.region_id, &ended.range);
        bury(ended, region, &mut clear);
    }
    kv.write(&clear)?;
    kv.ingest(files)?;
    // A start that repeats this does not know the size that was counted while the snapshot came.
    let size = SizeEstimate::UNKNOWN;
    let state =
        ApplyState { position: *position, region_clock: *region_clock, size, ..ApplyState::default() };
    put_rows(rows, region, last_split.as_ref(), &state);
    Ok(())
}

/// Checks that the files of a snapshot are there. They are synced before its record is, and go after the flush of its
/// effect: if one is missing, the disk has lost synced data.
pub(in crate::operation) fn check_files(
    kv: &dyn KvEngine,
    change: &LifecycleChange,
) -> Result<(), OpenError> {
    let LifecycleChange::Snapshot { region, files, .. } = change else { return Ok(()) };
    let mut staged = kv.stage_list()?;
    staged.retain(|file| file.size_bytes > 0 || !file.name.ends_with(WITH_PAIRS));
    let Some(missing) = files.iter().find(|name| staged.iter().all(|file| file.name != **name)) else {
        return Ok(());
    };
    let message = format!("the file {missing} of a snapshot that was begun is missing or empty");
    Err(OpenError::Corrupt { region_id: region.id, message })
}

/// Deletes the staged files of transfers that a crash interrupted: no record needs them.
pub(crate) fn delete_stray_files(kv: &dyn KvEngine, records: &[LifecycleRecord]) -> Result<(), OpenError> {
    let needed: BTreeSet<&str> = records
        .iter()
        .flat_map(|record| match &record.change {
            LifecycleChange::Snapshot { files, .. } => files.as_slice(),
            LifecycleChange::Create { .. }
            | LifecycleChange::Split { .. }
            | LifecycleChange::Merge { .. }
            | LifecycleChange::Destroy { .. } => &[],
        })
        .map(String::as_str)
        .collect();
    for file in kv.stage_list()? {
        if !needed.contains(file.name.as_str())
            && !is_trash(&file.name)
            && LoadFile::parse(&file.name).is_none()
        {
            kv.stage_delete(&file.name)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use engine::mem::MemDisk;
    use types::{
        ConfigurationChange, Epoch, Index, KeyRange, LogPosition, PeerId, Region, RegionId, WallTime,
    };

    use super::*;

    #[test]
    fn a_file_that_had_pairs_and_is_empty_is_a_loss() {
        let (_, kv) = MemDisk::new().open();
        let check = |file: &str| {
            kv.stage_create(file).and_then(|()| kv.stage_sync(file)).unwrap();
            let change = LifecycleChange::Snapshot {
                region: Region {
                    id: RegionId::FIRST,
                    range: KeyRange::ALL,
                    epoch: Epoch::FIRST,
                    peers: Vec::new(),
                },
                peer_id: PeerId(1_000),
                position: LogPosition::default(),
                configuration: (Index(2), ConfigurationChange { peers: Vec::new(), change_id: 0 }),
                region_clock: WallTime(0),
                files: vec![file.to_owned()],
                replaced_range: None,
                last_split: None,
                ended: Vec::new(),
            };
            check_files(&*kv, &change).map_err(|error| error.to_string())
        };
        assert_eq!(check("snapshot-2-1-1"), Ok(()), "format 1 has empty files for empty regions");
        assert!(check("snapshot-2-1-2-pairs").is_err_and(|text| text.contains("snapshot-2-1-2-pairs")));
    }
}
