//! The trash: a copy of each removed peer's data, which the store keeps for an hour.
//!
//! Several faulty stores, or a defect in placement, could end every peer of a region. An operator can then write the
//! pairs of a copy back. Each copy is a staged file, and it is durable before the end of its peer is recorded.
//!
//! The trash takes only spare room, so a move still frees the space of a full disk.
//!
//! # Caveats
//!
//! The hour begins again when the store starts. A wrong wall clock could otherwise empty the trash.

use std::collections::VecDeque;

use engine::KvEngine;
use kv::rows::{RegionRows, Walk};
use types::Instant;

use crate::{
    background::{Background, Job, Priority},
    disk::codec::ApplyState,
    error_handler::{Cause, ErrorHandler, is_kv_corruption},
    limits::{TRASH_DELETIONS_MAX, TRASH_KEPT, TRASH_ROOM_PART, TRASH_SLICE_BYTES},
    mail::{DestroyStage, OperationMail, RemovedPeer},
    router::Router,
    shared::{Shared, parts},
};

parts! {
    background: Background,
    error_handler: ErrorHandler,
    kv: dyn KvEngine,
    router: Router,
}

const FILE_PREFIX: &str = "trash-";

/// The copies of removed peers, and the peers that wait for theirs. Upkeep owns it.
pub(crate) struct Trash {
    parts: Parts,
    waiting: VecDeque<RemovedPeer>,
    copying: Option<Copying>,
    /// The oldest first.
    files: VecDeque<TrashFile>,
    /// The sum over `files`.
    files_bytes: u64,
    next_slice: Instant,
}

struct TrashFile {
    name: String,
    /// Before compression, unless an earlier run wrote the file.
    size_bytes: u64,
    kept_until: Instant,
}

/// A copy that is under way. The data no longer changes, so it holds no engine snapshot between its slices.
struct Copying {
    peer: RemovedPeer,
    name: String,
    walk: Walk,
    /// The least size that the region's estimate allows. A copy that cannot fit must not displace the older ones first.
    least_bytes: u64,
    /// Zero until the file exists.
    size_bytes: u64,
}

/// The state of a copy after a slice.
enum Progress {
    Unfinished,
    Durable,
    /// The region has no pairs, and needs no file.
    Empty,
}

/// The reason why a peer ends without a copy.
#[derive(Debug, thiserror::Error)]
enum NoCopy {
    #[error("the disk has too little free space")]
    NoRoom,
    #[error(transparent)]
    Read(#[from] kv::Error),
    #[error(transparent)]
    Write(#[from] engine::Error),
}

/// Returns whether a staged file belongs to the trash.
pub(crate) fn is_trash(name: &str) -> bool {
    name.starts_with(FILE_PREFIX)
}

impl Trash {
    /// Takes over the files of earlier runs.
    pub(crate) fn open(shared: &Shared) -> engine::Result<Trash> {
        let found = shared.kv.stage_list()?.into_iter().filter(|file| is_trash(&file.name));
        let kept_until = shared.clock.monotonic() + TRASH_KEPT;
        let files: VecDeque<_> = found
            .map(|file| TrashFile { name: file.name, size_bytes: file.size_bytes, kept_until })
            .collect();
        let files_bytes = files.iter().map(|file| file.size_bytes).sum();
        Ok(Trash {
            parts: Parts::of(shared),
            waiting: VecDeque::new(),
            copying: None,
            files,
            files_bytes,
            next_slice: Instant::ZERO,
        })
    }

    pub(crate) fn push(&mut self, peer: RemovedPeer) {
        self.waiting.push_back(peer);
    }

    /// Returns the time of the next slice, if a peer waits for its copy.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        (self.copying.is_some() || !self.waiting.is_empty()).then_some(self.next_slice)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.files.is_empty() && self.deadline().is_none()
    }

    pub(crate) fn size_bytes(&self) -> u64 {
        self.files_bytes + self.copying.as_ref().map_or(0, |copying| copying.size_bytes)
    }

    /// Deletes the files that are old or lack room, and copies one slice. `spare_bytes` is the free space above the
    /// reserve.
    pub(crate) fn advance(&mut self, now: Instant, spare_bytes: u64) {
        let bytes_max = spare_bytes / TRASH_ROOM_PART;
        self.delete_oldest(now, bytes_max);
        if now < self.next_slice {
            return;
        }
        let Some(mut copying) = self.copying.take().or_else(|| self.begin_next()) else { return };
        let region = copying.peer.region_id;
        let progress = copying.copy_slice(&*self.parts.kv, bytes_max);
        // The replacement of a corrupt replica may have to come to this store.
        let priority = Priority::urgent_if(self.parts.error_handler.has_corruption());
        self.next_slice = self.parts.background.charge(Job::Trash, priority, now);
        match progress {
            Ok(Progress::Unfinished) => return self.copying = Some(copying),
            Ok(Progress::Empty) => {}
            Ok(Progress::Durable) => {
                let Copying { name, size_bytes, .. } = copying;
                tracing::info!(
                    region = region.0,
                    file = name,
                    "the trash keeps this replica's data for an hour"
                );
                self.files_bytes += size_bytes;
                self.files.push_back(TrashFile { name, size_bytes, kept_until: now + TRASH_KEPT });
            }
            Err(NoCopy::Write(error)) if !error.is_limit() => {
                // The peer keeps its data, and the next start copies it again.
                self.parts.error_handler.or_fatal::<()>("copy a replica to the trash", Err(error));
                return;
            }
            Err(reason) => {
                if let NoCopy::Read(error) = &reason
                    && is_kv_corruption(error)
                {
                    self.parts
                        .error_handler
                        .report(region, Cause::Past { doing: "copy a replica to the trash", error });
                }
                tracing::warn!(region = region.0, %reason, "the trash keeps no copy of this replica's data");
                delete(&copying.name, &self.parts);
            }
        }
        self.parts.router.send_operation(region, OperationMail::Destroy(DestroyStage::Copied(copying.peer)));
    }

    /// Deletes the finished copies.
    pub(crate) fn empty(&mut self) {
        self.files.drain(..).for_each(|file| delete(&file.name, &self.parts));
        self.files_bytes = 0;
    }

    fn delete_oldest(&mut self, now: Instant, bytes_max: u64) {
        for _ in 0..TRASH_DELETIONS_MAX {
            let Some(oldest) = self.files.front() else { return };
            if now < oldest.kept_until {
                if self.size_bytes() <= bytes_max {
                    return;
                }
                tracing::warn!(
                    file = oldest.name,
                    "the disk is low on space: deleting a file from the trash early"
                );
            }
            delete(&oldest.name, &self.parts);
            self.forget(0);
        }
    }

    fn begin_next(&mut self) -> Option<Copying> {
        let peer = self.waiting.pop_front()?;
        let state = ApplyState::read(peer.region_id, |key| self.parts.kv.get(key));
        let ApplyState { position, size, .. } = self
            .parts
            .error_handler
            .or_fail_peer(peer.region_id, "read an apply state", state)?
            .unwrap_or_default();
        let least_bytes = if size.is_vague() { 0 } else { size.measured.size_bytes / 2 };
        // The index tells an operator which store has the newest copy.
        let index = position.index;
        let name = format!("{FILE_PREFIX}{}-{index}", peer.region_id);
        // A crash before the record leaves a file with the same name and content. The new one replaces it.
        if let Some(at) = self.files.iter().position(|file| file.name == name) {
            self.forget(at);
        }
        // Nothing has expired at time zero.
        let walk = RegionRows::compared(peer.region_id, &peer.range).walk_live(kv::RegionTime::default());
        Some(Copying { peer, name, walk, size_bytes: 0, least_bytes })
    }

    fn forget(&mut self, at: usize) {
        self.files_bytes -= self.files.remove(at).map_or(0, |file| file.size_bytes);
    }
}

impl Copying {
    /// Copies the next pairs, unless the file would exceed `bytes_max`.
    fn copy_slice(&mut self, kv: &dyn KvEngine, bytes_max: u64) -> Result<Progress, NoCopy> {
        let slice = self.walk.read(&*kv.bulk_snapshot(), TRASH_SLICE_BYTES)?;
        let has_file = self.size_bytes > 0;
        self.size_bytes += slice.size_bytes as u64;
        if self.size_bytes == 0 {
            return Ok(if self.walk.is_done() { Progress::Empty } else { Progress::Unfinished });
        }
        if self.size_bytes.max(self.least_bytes) > bytes_max {
            return Err(NoCopy::NoRoom);
        }
        if !has_file {
            kv.stage_create(&self.name)?;
        }
        kv.stage_append(&self.name, &slice.pairs)?;
        if !self.walk.is_done() {
            return Ok(Progress::Unfinished);
        }
        kv.stage_sync(&self.name)?;
        Ok(Progress::Durable)
    }
}

/// Deletes a file. If a limit of the machine prevents that, the file stays until the next start finds it.
fn delete(name: &str, parts: &Parts) {
    let deleted = parts.kv.stage_delete(name);
    if !deleted.as_ref().is_err_and(engine::Error::is_limit) {
        parts.error_handler.or_fatal("delete a file of the trash", deleted);
    }
}
