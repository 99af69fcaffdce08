//! The start of a digest, which the scrubber finishes.

use kv::{RegionTime, rows::RegionRows};
use types::{Digest, DigestCommand, Instant, WallTime};
use xxhash_rust::xxh3::Xxh3;

use super::{Applier, Parts};
use crate::{limits::ENGINE_SNAPSHOT_OVERDUE, mail::Hashing};

impl Applier {
    /// Hands the region's rows to the scrubber. The engine has all that is applied, which ends with the command.
    pub(crate) fn begin_digest(&self, command: DigestCommand, parts: &Parts) {
        let DigestCommand { began, is_urgent, skips_files } = command;
        assert!(!self.is_halted && !self.is_paused(), "a digest covers every entry up to its command");
        let (region_id, peer_id) = (self.region.id, self.view.read(|view| view.peer.id));
        let (index, own_since) = (self.state.position.index, self.state.own_since);
        // A snapshot leaves out no row that is live at this time, so all peers have the same ones.
        let time = RegionTime { clock: self.state.region_clock, present: WallTime(0) };
        let rows = RegionRows::new(region_id, &self.region.range);
        parts.router.scrubber.send(Box::new(Hashing {
            digest: Digest {
                region_id,
                peer_id,
                began,
                index,
                hash: 0,
                own_since,
                copied_from: Some(self.state.copied_from).filter(|id| id.0 != 0),
            },
            is_urgent,
            snapshot: Some(parts.kv.bulk_snapshot()),
            overdue_at: parts.clock.monotonic() + ENGINE_SNAPSHOT_OVERDUE,
            files: parts.kv.file_reader().filter(|_| !skips_files),
            due_at: Instant::ZERO,
            unread: rows.ranges().cloned().collect(),
            walk: RegionRows::compared(region_id, &self.region.range).walk_live(time),
            hasher: Xxh3::new(),
        }));
    }
}
