//! The state of the cluster and of its stores.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use futures::future::join_all;
use placement::{ClusterStatus, GetAllStores, GetCluster, Result};
use store::StoreCondition;
use types::{Epoch, KeyRange, Region, RegionId, RegionRoute, RegionSize, StoreId, StoreRecord, StoreStatus};

use super::{
    Map,
    health::{Conditions, Health, LiveStore},
    own_routes, route_of, visit_regions,
};
use crate::state::{Running, State};

/// The stores of a cluster.
pub(crate) struct Stores {
    pub(crate) statuses: Vec<StoreStatus>,
    /// True if placement does not answer. Then this store remembers the others, and has just greeted them.
    pub(crate) is_from_memory: bool,
}

/// The state of a cluster.
pub(crate) struct ClusterSummary {
    pub(crate) cluster: ClusterStatus,
    pub(crate) stores: Stores,
    pub(crate) health: Health,
    /// True if this store does not remember all regions, and has counted those of which it has a replica.
    pub(crate) has_only_own_regions: bool,
    pub(crate) replicas_wanted: usize,
    /// Problems for the operator, one sentence each.
    pub(crate) warnings: Vec<String>,
}

/// Returns the state of the cluster. `sizes` are newer than those that placement has. The one pass over the regions
/// also fills the map, if there is one.
pub(crate) async fn cluster_status(
    state: &State,
    running: &Running,
    placement_group: Option<&Region>,
    sizes: &BTreeMap<RegionId, RegionSize>,
    mut map: Option<&mut Map>,
) -> Result<ClusterSummary> {
    let mut cluster = running.call(GetCluster).await?;
    let kept = state.access.settings.borrow().clone();
    // Until placement answers for the first time, its agent assumes the defaults.
    if cluster.heard_at.0 == 0 && kept.cluster_id == running.ident.cluster_id {
        cluster.settings = kept;
    }
    let stores = Stores::fetch(state, running).await?;
    let conditions = stores.conditions(state, running, cluster.settings.voter_count);
    let (mut health, now) = (Health::default(), running.store.now().wall);
    let (scrub_due, scrub_every) = (cluster.settings.scrub_due(now), cluster.settings.scrub_every());
    let count = |mut route: RegionRoute| {
        route.size = sizes.get(&route.region.id).copied().unwrap_or(route.size);
        let problems = health.add(&route, &conditions);
        map.iter_mut().for_each(|map| map.add(&route, &problems, &conditions));
        let verified = route.soundness.verified;
        health.unverified_count += u64::from(verified < scrub_due && !stores.is_from_memory);
        let age = Duration::from_millis(now.0.saturating_sub(verified.0));
        health.verified_count += u64::from(scrub_every.is_some_and(|every| age <= every));
    };
    let has_only_own_regions = match visit_regions(running, count).await {
        Err(_) if stores.is_from_memory => true,
        visited => visited.map(|()| false)?,
    };
    if has_only_own_regions {
        health = Health::default();
        map.iter_mut().for_each(|map| map.clear());
        for route in own_routes(running, &KeyRange::ALL) {
            let problems = health.add(&route, &conditions);
            map.iter_mut().for_each(|map| map.add(&route, &problems, &conditions));
        }
    }
    if let Some(group) = placement_group {
        let leader = cluster.placement_leader.and_then(|id| group.find_peer_on(id));
        health.add(&route_of(group.clone(), leader), &conditions);
    }
    let (warnings, replicas_wanted) = (stores.warnings(), conditions.replicas_wanted);
    Ok(ClusterSummary { cluster, stores, health, has_only_own_regions, replicas_wanted, warnings })
}

/// Returns the number of replicas that a region should have. `--single` chooses one, until another store joins: after that, a
/// store that is alone is what a disaster has left.
pub(super) fn replicas_wanted(state: &State, running: &Running, voter_count: u32) -> usize {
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
        unreachable: if record.id == own { condition.unreachable.clone() } else { Vec::new() },
        zone: zone.to_owned(),
        machine: machine_of(record),
    }
}

/// Returns the name of a store's machine. As for placement, hosts in different zones or racks differ whatever their names.
fn machine_of(record: &StoreRecord) -> String {
    Vec::from_iter(record.location().into_iter().filter(|part| !part.is_empty())).join("/")
}

impl Stores {
    pub(crate) fn machine_count(&self) -> usize {
        BTreeSet::from_iter(self.statuses.iter().map(|status| machine_of(&status.record))).len()
    }

    /// Asks placement for the stores that are not removed and, where it does not answer, the stores themselves.
    pub(crate) async fn fetch(state: &State, running: &Running) -> Result<Stores> {
        let mut statuses = running.call(GetAllStores { has_removed: false }).await?;
        // The placement leader has at least heard itself.
        let is_from_memory = statuses.iter().all(|status| status.load.is_none());
        // Placement calls a store down after ten seconds. Its heartbeats and a hello tell within two.
        let suspected = running.store.condition().suspected;
        let is_doubtful = |status: &&mut StoreStatus| {
            is_from_memory || (status.is_live && suspected.contains(&status.record.id))
        };
        greet_all(state, running.ident.store_id, statuses.iter_mut().filter(is_doubtful).collect()).await;
        Ok(Stores { statuses, is_from_memory })
    }

    /// Returns the facts by which the regions of these stores are judged.
    pub(super) fn conditions(&self, state: &State, running: &Running, voter_count: u32) -> Conditions {
        let condition = running.store.condition();
        let live = self.statuses.iter().filter(|status| status.is_live).map(|status| {
            let mut store = live_store(&status.record, running.ident.store_id, &condition);
            store.is_doubted |= status.load.is_some_and(|load| load.diverged_region_count > 0);
            if status.record.id != running.ident.store_id {
                store.unreachable.clone_from(&status.unreachable);
            }
            (status.record.id, store)
        });
        Conditions { live: live.collect(), replicas_wanted: replicas_wanted(state, running, voter_count) }
    }

    fn warnings(&self) -> Vec<String> {
        let silent = self.statuses.iter().filter(|status| !status.is_live).map(|status| {
            let address = match status.record.address.as_str() {
                "" => "whose address another store has taken,",
                address => &format!("at {address}"),
            };
            format!("store {} {address} does not answer", status.record.id)
        });
        let stuck = self.statuses.iter().filter(|status| !status.obstacle.is_empty());
        let stuck =
            stuck.map(|status| format!("store {} cannot be drained: {}", status.record.id, status.obstacle));
        let diverged = self.statuses.iter().filter_map(|status| {
            let count = status.load.map_or(0, |load| load.diverged_region_count);
            (count > 0).then(|| {
                format!(
                    "store {} has logs that differ from their leaders' ({count} in all): a disk or memory is faulty; \
                     the store's own log names the regions",
                    status.record.id
                )
            })
        });
        silent.chain(stuck).chain(diverged).collect()
    }
}

/// Finds out which stores are live by greeting them.
async fn greet_all(state: &State, own: StoreId, stores: Vec<&mut StoreStatus>) {
    let hellos = stores.into_iter().map(|status| async move {
        status.is_live = status.record.id == own || state.greet(&status.record.address).await.is_ok();
    });
    join_all(hellos).await;
}
