//! The snapshots for which a store has no room.
//!
//! A transfer that fills the disk is cancelled, which frees the disk for the next attempt. So a store refuses a snapshot by the
//! sender's estimate, or by the bytes at which an attempt has failed. The estimate knows nothing of compression, and the region may
//! need this replica. So a store still allows an attempt from time to time.

use std::{collections::BTreeMap, time::Duration};

use types::{Instant, RegionId};

use crate::{
    disk::reclaim::SnapshotLack,
    limits::{SNAPSHOT_LACK_LIFE, SNAPSHOT_TRIAL_PAUSE},
};

#[derive(Default)]
pub(super) struct Lacks(BTreeMap<RegionId, Lack>);

struct Lack {
    shown: SnapshotLack,
    /// The bytes that an attempt has shown to be needed.
    proven_bytes: u64,
    offered_at: Instant,
    tries_at: Instant,
    pause: Duration,
}

impl Lacks {
    /// Checks that a snapshot is worth an attempt. The error is for its sender.
    pub(super) fn check(
        &mut self,
        now: Instant,
        region_id: RegionId,
        size_bytes: u64,
        room_bytes: u64,
    ) -> Result<(), String> {
        let needed_bytes = size_bytes.max(self.0.get(&region_id).map_or(0, |lack| lack.proven_bytes));
        if needed_bytes <= room_bytes {
            self.0.remove(&region_id);
            return Ok(());
        }
        let lack = self.note(now, SnapshotLack { region_id, needed_bytes, room_bytes });
        if now < lack.tries_at {
            return Err(format!(
                "it needs about {needed_bytes} bytes, and the disk has {room_bytes} of headroom"
            ));
        }
        lack.pause = (2 * lack.pause).min(SNAPSHOT_TRIAL_PAUSE.1);
        lack.tries_at = now + lack.pause;
        Ok(())
    }

    /// Notes that a transfer has met a full disk after these bytes.
    pub(super) fn on_full(&mut self, now: Instant, region_id: RegionId, size_bytes: u64, staged_bytes: u64) {
        let needed_bytes = size_bytes.max(staged_bytes.saturating_mul(2));
        self.note(now, SnapshotLack { region_id, needed_bytes, room_bytes: staged_bytes }).proven_bytes =
            needed_bytes;
    }

    pub(super) fn on_received(&mut self, region_id: RegionId) {
        self.0.remove(&region_id);
    }

    /// Forgets the regions that nobody offers or sends any more, and returns the largest of the others.
    pub(super) fn refresh(
        &mut self,
        now: Instant,
        is_arriving: impl Fn(RegionId) -> bool,
    ) -> Option<SnapshotLack> {
        self.0.retain(|region_id, lack| {
            if is_arriving(*region_id) {
                lack.offered_at = now;
            }
            now < lack.offered_at + SNAPSHOT_LACK_LIFE
        });
        self.0.values().map(|lack| lack.shown).max_by_key(|shown| shown.needed_bytes)
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.0.values().map(|lack| lack.offered_at + SNAPSHOT_LACK_LIFE).min()
    }

    fn note(&mut self, now: Instant, shown: SnapshotLack) -> &mut Lack {
        let pause = SNAPSHOT_TRIAL_PAUSE.0;
        let new = Lack { shown, proven_bytes: 0, offered_at: now, tries_at: now + pause, pause };
        let lack = self.0.entry(shown.region_id).or_insert(new);
        (lack.shown, lack.offered_at) = (shown, now);
        lack
    }
}
