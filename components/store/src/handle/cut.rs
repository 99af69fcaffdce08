//! The steps of a backup's [cut](crate::cut), and the reads of its snapshot.

use std::time::Duration;

use kv::{
    RegionTime,
    read::{Budget, ReadScope},
};
use telemetry::names;
use types::{BackupPeer, BackupRead, CutReport, CutStep, LogEnd, Page, RegionId};

use crate::{
    background::{Job, Priority},
    cut::snapshots::BackupSnapshot,
    disk::codec::{ApplyState, RegionRow},
    error::{Error, Result},
    handle::Store,
    limits::SNAPSHOT_CHUNK_BYTES,
    mail::RaftMail,
    merge_part::MergePart,
    view::ViewState,
};

impl Store {
    /// Takes a step of the cut that `cut_id` names. Only `Release` may wait for the disk, after it has ended the hold.
    #[must_use]
    pub fn cut(&self, step: CutStep, cut_id: u64) -> CutReport {
        let (inner, now) = (&self.inner, self.inner.clock.monotonic());
        let mut report = CutReport { wall: inner.health.time(now).wall, ..CutReport::default() };
        match step {
            CutStep::Look => {
                report.lagging_count = self
                    .of_client_peers(|view| {
                        (view.applied.index < view.last.index && !view.is_quarantined).then_some(())
                    })
                    .len() as u64;
            }
            CutStep::Hold(time) => {
                inner.hold.begin(now, cut_id, time);
                metrics::counter!(names::BACKUP_HOLDS).increment(1);
                inner.router.broadcast_raft(|| RaftMail::Hold);
            }
            CutStep::Snapshot => inner.backup_snapshots.insert(
                now,
                cut_id,
                BackupSnapshot { kv: inner.kv.snapshot(), wall: report.wall },
            ),
            // A view has the end of the log before an acknowledgement of it leaves the store.
            CutStep::Confirm => {
                if inner.hold.until(now).is_none() {
                    inner.router.broadcast_raft(|| RaftMail::CatchUp);
                }
                report.log_ends = self.of_client_peers(|view| {
                    Some(LogEnd {
                        region_id: view.region_id,
                        peer_id: view.peer.id,
                        last_index: view.last.index,
                    })
                });
            }
            CutStep::Release => {
                if inner.hold.end(cut_id) {
                    inner.router.broadcast_raft(|| RaftMail::Hold);
                }
                if let Some(snapshot) = inner.backup_snapshots.renew(now, cut_id) {
                    let region_ids = self
                        .of_client_peers(|view| (!view.is_quarantined).then_some(view.region_id))
                        .into_iter();
                    report.peers = region_ids
                        .filter_map(|id| Some(self.find_backup_peer(&snapshot, id).ok()??.0))
                        .collect();
                }
            }
            CutStep::Discard => inner.backup_snapshots.remove(cut_id),
        }
        CutReport { has_snapshot: inner.backup_snapshots.renew(now, cut_id).is_some(), ..report }
    }

    /// Returns the time for which the caller of [`Store::read_backup`] should wait, so that backups keep to their share.
    #[must_use]
    pub fn backup_rest(&self) -> Duration {
        self.inner.background.rest(Job::Backup)
    }

    /// Returns a page of a region in a backup snapshot. It blocks.
    pub fn read_backup(&self, read: &BackupRead) -> Result<Page> {
        let (inner, region_id, began) = (&self.inner, read.region_id, self.inner.clock.monotonic());
        let snapshot = inner.backup_snapshots.renew(began, read.cut_id).ok_or_else(|| {
            Error::Refused(
                "the snapshot for this backup or export is gone: the store has restarted, its disk is full, or the snapshot was idle for too long"
                    .to_owned(),
            )
        })?;
        let found = self.find_backup_peer(&snapshot, region_id)?.filter(|_| region_id != RegionId::PLACEMENT);
        let found = found.filter(|(peer, _)| peer.region.range.contains_range(&read.range));
        let (peer, time) = found.ok_or_else(|| {
            Error::Invalid(format!("the snapshot has no region {region_id} with these keys"))
        })?;
        let (scope, snapshot) = (ReadScope { region_id, range: &peer.region.range, time }, &*snapshot.kv);
        let budget = || Budget::new(inner.ledger.slice_bytes(SNAPSHOT_CHUNK_BYTES));
        let page = kv::read::page(&read.range, &scope, snapshot, &mut budget()).and_then(|raw| {
            if read.ts.is_zero() {
                return Ok(raw);
            }
            Ok(raw.merged(kv::txn::page(&read.range, read.ts, &scope, snapshot, &mut budget())?))
        });
        inner.background.charge(Job::Backup, Priority::Normal, began);
        page.map_err(|error| self.failed_read(region_id, &error))
    }

    /// Returns a peer as the snapshot has it, with the time of its values. A value is left out only if it has expired by
    /// both clocks, for either may be ahead.
    fn find_backup_peer(
        &self,
        snapshot: &BackupSnapshot,
        region_id: RegionId,
    ) -> Result<Option<(BackupPeer, RegionTime)>> {
        let get = |key: &[u8]| snapshot.kv.get(key);
        let read = || {
            Ok((
                RegionRow::read(region_id, get)?,
                ApplyState::read(region_id, get)?,
                MergePart::read(region_id, get)?,
            ))
        };
        let (row, state, part) = read().map_err(|error: kv::Error| self.failed_read(region_id, &error))?;
        Ok(row.zip(state).map(
            |(RegionRow { region, .. }, ApplyState { position, region_clock, size, .. })| {
                let (is_frozen, size_bytes) =
                    (part.is_some_and(|part| part.is_frozen()), size.estimate().size_bytes);
                let time = RegionTime { clock: region_clock, present: region_clock.min(snapshot.wall) };
                (BackupPeer { region, applied: position, is_frozen, size_bytes }, time)
            },
        ))
    }

    fn failed_read(&self, region_id: RegionId, error: &kv::Error) -> Error {
        self.inner.error_handler.note(region_id, error);
        Error::Refused(format!("region {region_id} cannot be read: {error}"))
    }

    /// Collects a fact about the peers of all regions with clients' keys.
    fn of_client_peers<T>(&self, fact: impl Fn(&ViewState) -> Option<T>) -> Vec<T> {
        let of_client = |view: &ViewState| fact(view).filter(|_| view.region_id != RegionId::PLACEMENT);
        self.inner.views.all().iter().filter_map(|view| view.read(of_client)).collect()
    }
}
