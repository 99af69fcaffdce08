//! The state of the cluster and of its stores.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::join_all;
use placement::{ClusterPicture, GetAllStores, GetCluster, Health, Result};
use types::{KeyRange, RegionRoute, StoreId, StorePicture};

use super::{own_routes, visit_regions};
use crate::state::{Running, State};

/// The stores of a cluster.
pub(crate) struct Stores {
    pub(crate) pictures: Vec<StorePicture>,
    /// True if placement does not answer. Then this store remembers the others, and has just greeted them.
    pub(crate) is_from_memory: bool,
}

/// The state of a cluster.
pub(crate) struct ClusterStatus {
    pub(crate) cluster: ClusterPicture,
    pub(crate) stores: Stores,
    pub(crate) health: Health,
    /// True if this store does not remember all regions, and has counted those of which it has a copy.
    pub(crate) has_only_own_regions: bool,
    /// Bytes of the regions that have a copy on a store.
    pub(crate) used_bytes: BTreeMap<StoreId, u64>,
    /// Problems for the operator, one sentence each.
    pub(crate) warnings: Vec<String>,
}

/// Returns the state of the cluster.
pub(crate) async fn cluster_status(state: &State, running: &Running) -> Result<ClusterStatus> {
    let mut cluster = running.ask(GetCluster).await?;
    let kept = state.access.settings.borrow().clone();
    // Until placement answers for the first time, its agent assumes the defaults.
    if cluster.heard_at.0 == 0 && kept.cluster_id == running.ident.cluster_id {
        cluster.settings = kept;
    }
    let stores = Stores::ask(state, running).await?;
    let (live, wanted_count) = (stores.live(), stores.wanted_copy_count(cluster.settings.voter_count));
    let (mut health, mut used_bytes) = (Health::default(), BTreeMap::new());
    let count = |route: &RegionRoute| {
        health.add(route, wanted_count, |id| live.contains(&id));
        for peer in &route.region.peers {
            *used_bytes.entry(peer.store_id).or_default() += route.size.size_bytes;
        }
    };
    let has_only_own_regions = match visit_regions(running, count).await {
        Err(_) if stores.is_from_memory => true,
        visited => visited.map(|()| false)?,
    };
    if has_only_own_regions {
        health = Health::default();
        for route in own_routes(running, &KeyRange::ALL) {
            health.add(&route, wanted_count, |id| live.contains(&id));
        }
    }
    let warnings = stores.warnings();
    Ok(ClusterStatus { cluster, stores, health, has_only_own_regions, used_bytes, warnings })
}

impl Stores {
    /// Asks placement for the stores that are not removed and, where it does not answer, the stores themselves.
    pub(crate) async fn ask(state: &State, running: &Running) -> Result<Stores> {
        let mut pictures = running.ask(GetAllStores { has_removed: false }).await?;
        // The placement leader has at least heard itself.
        let is_from_memory = pictures.iter().all(|picture| picture.load.is_none());
        // Placement calls a store down after ten seconds. Its beats and a hello tell within two.
        let suspected = running.store.condition().suspected;
        let is_doubtful = |picture: &&mut StorePicture| {
            is_from_memory || (picture.is_live && suspected.contains(&picture.record.id))
        };
        greet_all(state, running.ident.store_id, pictures.iter_mut().filter(is_doubtful).collect()).await;
        Ok(Stores { pictures, is_from_memory })
    }

    /// Returns the live stores.
    pub(crate) fn live(&self) -> BTreeSet<StoreId> {
        self.pictures.iter().filter(|picture| picture.is_live).map(|picture| picture.record.id).collect()
    }

    /// Returns the number of copies that a region can have in this cluster.
    pub(crate) fn wanted_copy_count(&self, voter_count: u32) -> usize {
        self.pictures.len().min(voter_count as usize)
    }

    fn warnings(&self) -> Vec<String> {
        let silent = self.pictures.iter().filter(|picture| !picture.is_live).map(|picture| {
            let address = match picture.record.address.as_str() {
                "" => "whose address another store has taken,",
                address => &format!("at {address}"),
            };
            format!("store {} {address} does not answer", picture.record.id)
        });
        let stuck = self.pictures.iter().filter(|picture| !picture.obstacle.is_empty());
        let stuck = stuck
            .map(|picture| format!("store {} cannot be emptied: {}", picture.record.id, picture.obstacle));
        let diverged = self.pictures.iter().filter_map(|picture| {
            let count = picture.load.map_or(0, |load| load.diverged_region_count);
            (count > 0).then(|| {
                format!(
                    "{count} regions on store {} have logs that differ from their leaders': a disk or memory is faulty; \
                     the store's own log names the regions",
                    picture.record.id
                )
            })
        });
        silent.chain(stuck).chain(diverged).collect()
    }
}

/// Finds out which stores are live by greeting them.
async fn greet_all(state: &State, own: StoreId, stores: Vec<&mut StorePicture>) {
    let hellos = stores.into_iter().map(|picture| async move {
        picture.is_live = picture.record.id == own || state.greet(&picture.record.address).await.is_ok();
    });
    join_all(hellos).await;
}
