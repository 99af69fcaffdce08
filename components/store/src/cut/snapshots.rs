//! The engine snapshots that backups read. Each keeps replaced and deleted values on the disk, so it has a lease.

use std::{collections::BTreeMap, sync::Arc};

use engine::KvSnapshot;
use parking_lot::Mutex;
use types::{Instant, WallTime};

use crate::limits::{BACKUP_SNAPSHOT_LEASE, BACKUP_SNAPSHOTS_MAX};

pub(crate) struct BackupSnapshot {
    pub(crate) kv: Box<dyn KvSnapshot>,
    /// The store's time at the snapshot.
    pub(crate) wall: WallTime,
}

/// The snapshots by their ids, each with the time of its last use. Dropping one calls the engine, and so happens after the lock.
#[derive(Default)]
pub(crate) struct BackupSnapshots(Mutex<BTreeMap<u64, (Arc<BackupSnapshot>, Instant)>>);

impl BackupSnapshots {
    /// Keeps a snapshot, if need be in place of the one that was unused for longest. An id keeps its first snapshot.
    pub(crate) fn insert(&self, now: Instant, cut_id: u64, snapshot: BackupSnapshot) {
        let (snapshot, mut snapshots) = (Arc::new(snapshot), self.0.lock());
        let oldest = snapshots.iter().min_by_key(|(_, (_, used_at))| *used_at).map(|(id, _)| *id);
        snapshots.entry(cut_id).or_insert_with(|| (Arc::clone(&snapshot), now));
        let _evicted =
            oldest.filter(|_| snapshots.len() > BACKUP_SNAPSHOTS_MAX).and_then(|id| snapshots.remove(&id));
        assert!(snapshots.len() <= BACKUP_SNAPSHOTS_MAX, "backups hold few engine snapshots");
        assert!(snapshots.contains_key(&cut_id), "a new snapshot evicts only an older one");
        drop(snapshots);
    }

    pub(crate) fn renew(&self, now: Instant, cut_id: u64) -> Option<Arc<BackupSnapshot>> {
        self.0.lock().get_mut(&cut_id).map(|(snapshot, used_at)| {
            *used_at = now;
            Arc::clone(snapshot)
        })
    }

    pub(crate) fn remove(&self, cut_id: u64) {
        let _removed = self.0.lock().remove(&cut_id);
    }

    /// Drops the snapshots whose lease has ended, or all of them if the disk needs their room. Returns the number that is left.
    pub(crate) fn expire(&self, now: Instant, needs_room: bool) -> usize {
        let is_over = |_: &u64, (_, used_at): &mut (Arc<BackupSnapshot>, Instant)| {
            needs_room || now.since(*used_at) >= BACKUP_SNAPSHOT_LEASE
        };
        let _expired: Vec<_> = self.0.lock().extract_if(.., is_over).collect();
        self.0.lock().len()
    }
}
