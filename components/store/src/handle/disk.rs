//! An operator's requests to give the space of dead data back at once, and their progress.

use std::sync::atomic::Ordering::SeqCst;

use types::{Region, RegionId, StoreId};

use crate::{
    disk::reclaim::DiskUse,
    handle::Store,
    mail::{RemoverMail, UpkeepMail},
};

impl Store {
    /// Begins to remove the expired values of the regions that this store leads and that have a peer on `store_id`.
    pub fn remove_expired(&self, store_id: StoreId) {
        let inner = &self.inner;
        let is_wanted = |region: &Region| {
            region.id != RegionId::PLACEMENT && region.peers.iter().any(|peer| peer.store_id == store_id)
        };
        let led =
            inner.views.all().into_iter().filter(|view| view.is_leader()).filter_map(|view| view.region());
        let region_ids: Vec<_> = led.filter(|region| is_wanted(region)).map(|region| region.id).collect();
        inner.reclaiming.regions_failed.store(0, SeqCst);
        inner.reclaiming.regions_left.fetch_add(region_ids.len() as u64, SeqCst);
        inner.router.remover.send(RemoverMail::Asked(region_ids));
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
            snapshot_lack: *progress.snapshot_lack.lock(),
        }
    }
}
