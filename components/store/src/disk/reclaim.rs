//! The space that a store takes, and an operator's requests to give that of dead data back at once.

use std::sync::atomic::{AtomicU64, Ordering::SeqCst};

use engine::KvStats;
use parking_lot::Mutex;
use types::{Feature, Region, RegionId, StoreId};

use crate::{Store, disk::upkeep::UpkeepMail, expiry::RemoverMail};

/// The progress that the actors publish.
#[derive(Default)]
pub(crate) struct Reclaiming {
    pub(crate) regions_left: AtomicU64,
    pub(crate) regions_failed: AtomicU64,
    /// The requests for a compaction that upkeep has not passed on to the engine.
    pub(crate) compactions_left: AtomicU64,
    /// Upkeep reads the engines, so that no caller waits for a disk that hangs.
    pub(crate) state: Mutex<DiskState>,
}

/// The state of a store's engines, at most half a second ago.
#[derive(Clone, Copy, Debug, Default)]
pub struct DiskState {
    /// Both engines, with the trash.
    pub used_bytes: u64,
    pub trash_bytes: u64,
    /// The free bytes that flushes and compactions need. The store refuses writes below these and its reserve.
    pub working_bytes: u64,
    pub kv: KvStats,
}

/// The space of a store, and its work to give some back.
#[derive(Clone, Copy, Debug)]
pub struct DiskUse {
    pub state: DiskState,
    /// The reads that have gone to a disk reader because memory could not answer them, in all.
    pub missed_read_count: u64,
    /// The regions that [`Store::remove_expired`] has not finished, and those in which its last call has failed.
    pub regions_left: u64,
    pub regions_failed: u64,
    /// True until [`Store::compact_data`] has ended.
    pub is_compacting: bool,
}

impl Store {
    /// Begins to remove the expired values of the regions that this store leads and that have a peer on `store_id`. It does
    /// nothing below cluster version 2.
    pub fn remove_expired(&self, store_id: StoreId) {
        let inner = &self.inner;
        let is_wanted = |region: &Region| {
            region.id != RegionId::PLACEMENT && region.peers.iter().any(|peer| peer.store_id == store_id)
        };
        let led =
            inner.views.all().into_iter().filter(|view| view.is_leader()).filter_map(|view| view.region());
        if inner.version.get().has(Feature::RemoveExpired) {
            let region_ids: Vec<_> = led.filter(|region| is_wanted(region)).map(|region| region.id).collect();
            inner.reclaiming.regions_failed.store(0, SeqCst);
            inner.reclaiming.regions_left.fetch_add(region_ids.len() as u64, SeqCst);
            inner.router.remover.send(RemoverMail::Asked(region_ids));
        }
    }

    /// Begins to truncate the logs, and to compact all data that may hold deleted or replaced values.
    pub fn compact_data(&self, empties_trash: bool) {
        self.inner.reclaiming.compactions_left.fetch_add(1, SeqCst);
        self.inner.router.upkeep.send(UpkeepMail::Reclaim { empties_trash });
    }

    #[must_use]
    pub fn disk_use(&self) -> DiskUse {
        let (inner, progress) = (&self.inner, &self.inner.reclaiming);
        // In the order in which the work passes on, so that none is missed.
        let (regions_left, is_asked) =
            (progress.regions_left.load(SeqCst), progress.compactions_left.load(SeqCst) > 0);
        let state = *progress.state.lock();
        DiskUse {
            state,
            missed_read_count: inner.router.disk_readers.missed_count.load(SeqCst),
            regions_left,
            regions_failed: progress.regions_failed.load(SeqCst),
            is_compacting: is_asked || state.kv.is_reclaiming,
        }
    }
}
