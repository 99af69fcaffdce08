//! The state of the cluster and of its stores.

use std::collections::BTreeMap;

use futures::future::join_all;
use placement::{ClusterPicture, GetAllStores, GetCluster, Result};
use store::StoreCondition;
use types::{Epoch, KeyRange, Region, RegionId, RegionRoute, RegionSize, StoreId, StorePicture, StoreRecord};

use super::{
    health::{Conditions, Health, LiveStore},
    own_routes, route_of, visit_regions,
};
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
    pub(crate) copies_wanted: usize,
    /// Problems for the operator, one sentence each.
    pub(crate) warnings: Vec<String>,
}

/// Returns the state of the cluster. `sizes` are newer than those that placement has.
pub(crate) async fn cluster_status(
    state: &State,
    running: &Running,
    placement_group: Option<&Region>,
    sizes: &BTreeMap<RegionId, RegionSize>,
) -> Result<ClusterStatus> {
    let mut cluster = running.ask(GetCluster).await?;
    let kept = state.access.settings.borrow().clone();
    // Until placement answers for the first time, its agent assumes the defaults.
    if cluster.heard_at.0 == 0 && kept.cluster_id == running.ident.cluster_id {
        cluster.settings = kept;
    }
    let stores = Stores::ask(state, running).await?;
    let conditions = stores.conditions(state, running, cluster.settings.voter_count);
    let mut health = Health::default();
    let count = |mut route: RegionRoute| {
        route.size = sizes.get(&route.region.id).copied().unwrap_or(route.size);
        health.add(&route, &conditions);
    };
    let has_only_own_regions = match visit_regions(running, count).await {
        Err(_) if stores.is_from_memory => true,
        visited => visited.map(|()| false)?,
    };
    if has_only_own_regions {
        health = Health::default();
        own_routes(running, &KeyRange::ALL).iter().for_each(|route| health.add(route, &conditions));
    }
    if let Some(group) = placement_group {
        let leader = cluster.placement_leader.and_then(|id| group.find_peer_on(id));
        health.add(&route_of(group.clone(), leader), &conditions);
    }
    let (warnings, copies_wanted) = (stores.warnings(), conditions.copies_wanted);
    Ok(ClusterStatus { cluster, stores, health, has_only_own_regions, copies_wanted, warnings })
}

/// Returns the number of copies that a region should have. `--single` chooses one, until another store joins: after that, a
/// store that is alone is what a disaster has left.
pub(super) fn copies_wanted(state: &State, running: &Running, voter_count: u32) -> usize {
    // The book forgets lost stores, but their peers have changed the epoch of the placement group for good.
    let group = running.store.region(RegionId::PLACEMENT).and_then(|here| here.region);
    let has_been_alone =
        group.is_some_and(|group| group.epoch == Epoch::FIRST) && state.book.records().len() <= 1;
    if state.settings.is_single && has_been_alone { 1 } else { voter_count as usize }
}

/// Describes a live store by its last store heartbeat, which needs no placement.
pub(super) fn live_store(record: &StoreRecord, own: StoreId, condition: &StoreCondition) -> LiveStore {
    let [zone, ..] = record.location();
    let mut unfit = condition.unfit_stores.iter().copied().chain([(own, condition.unfitness)]);
    LiveStore {
        unfitness: unfit.find(|(id, _)| *id == record.id).map(|(_, reasons)| reasons).unwrap_or_default(),
        is_doubted: condition.suspected.contains(&record.id),
        zone: zone.to_owned(),
    }
}

impl Stores {
    /// Asks placement for the stores that are not removed and, where it does not answer, the stores themselves.
    pub(crate) async fn ask(state: &State, running: &Running) -> Result<Stores> {
        let mut pictures = running.ask(GetAllStores { has_removed: false }).await?;
        // The placement leader has at least heard itself.
        let is_from_memory = pictures.iter().all(|picture| picture.load.is_none());
        // Placement calls a store down after ten seconds. Its heartbeats and a hello tell within two.
        let suspected = running.store.condition().suspected;
        let is_doubtful = |picture: &&mut StorePicture| {
            is_from_memory || (picture.is_live && suspected.contains(&picture.record.id))
        };
        greet_all(state, running.ident.store_id, pictures.iter_mut().filter(is_doubtful).collect()).await;
        Ok(Stores { pictures, is_from_memory })
    }

    /// Returns the facts by which the regions of these stores are judged.
    pub(super) fn conditions(&self, state: &State, running: &Running, voter_count: u32) -> Conditions {
        let condition = running.store.condition();
        let live = self.pictures.iter().filter(|picture| picture.is_live).map(|picture| {
            let mut store = live_store(&picture.record, running.ident.store_id, &condition);
            store.is_doubted |= picture.load.is_some_and(|load| load.diverged_region_count > 0);
            (picture.record.id, store)
        });
        Conditions { live: live.collect(), copies_wanted: copies_wanted(state, running, voter_count) }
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
                    "store {} has logs that differ from their leaders' ({count} in all): a disk or memory is faulty; \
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
