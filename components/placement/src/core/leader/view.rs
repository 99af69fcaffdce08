//! The cluster as the scheduler sees it, from the placement leader's rows and soft state.

use std::collections::BTreeMap;

use types::{Goal, PeerIdentity, PeerRole, Region, RegionId, StoreId, StoreLoad, StoreRecord};

use super::serving::Serving;
use crate::core::{
    api::operation::Operation,
    limits::{STORE_FULL_BELOW_PERCENT, operations_running_max},
    scheduler::{ClusterView, Disk, Location, StoreSummary},
    state::registry::is_displaced,
};

impl Serving {
    pub(super) fn is_full(&self, id: StoreId) -> bool {
        let load @ StoreLoad { capacity_bytes, .. } = self.soft.load(id);
        u128::from(load.room_bytes()) * 100
            < u128::from(capacity_bytes) * u128::from(STORE_FULL_BELOW_PERCENT)
    }

    /// Returns the peers and the leader that a region has after its operation. Without an operation it stays as it is.
    pub(super) fn final_seats<'a>(&'a self, region: &'a Region) -> (&'a [PeerIdentity], Option<StoreId>) {
        let goal = self
            .operations
            .find_by_region(region.id)
            .filter(|it| it.region_id == region.id)
            .map(|it| &it.goal);
        let peers = goal.map(Goal::peers).filter(|peers| !peers.is_empty());
        let leader = goal.and_then(Goal::leader).or_else(|| self.soft.leader_store(region));
        (peers.unwrap_or(&region.peers), leader)
    }

    /// Returns the stores and their rules, without any region or operation.
    pub(super) fn view_of_stores(&self) -> ClusterView<'_> {
        let locations: Vec<_> = self.registry.records().map(StoreRecord::location).collect();
        let stores = self.registry.records().map(|it| (it.id, self.summary_of(it, &locations))).collect();
        ClusterView {
            stores,
            link_reports: self.soft.link_reports.clone(),
            voter_count: self.voter_count(),
            is_trimming: self.settings.is_trimming,
            ..ClusterView::default()
        }
    }

    pub(super) fn view(&self) -> ClusterView<'_> {
        let is_transfer = |Operation { region_id, goal, .. }: &&Operation| {
            let region = self.find_region(*region_id);
            goal.leader().is_some() && region.is_some_and(|region| goal.has_peers_of(region))
        };
        let group_operation = self.operations.find_by_region(RegionId::PLACEMENT);
        let mut view = ClusterView {
            placement_group: self.soft.placement_group.as_ref(),
            placement_group_changing: group_operation.map(|operation| operation.age(self.now.wall)),
            regions: Vec::with_capacity(self.directory.regions().len()),
            busy: self.soft.loads.busy(self.now.monotonic),
            damaged: self.soft.scrubs.removable_peers(),
            disputed: self.verified.iter().filter(|(_, row)| row.is_disputed).map(|(id, _)| *id).collect(),
            displaced: self.displaced_regions(),
            compared: self.soft.scrubs.compared_regions(),
            group_troubled_peers: self
                .soft
                .placement_group
                .as_ref()
                .map(|it| self.soft.troubled_peers(it))
                .unwrap_or_default(),
            merged_size_max: self.merged_size_max(),
            balancing: self.settings.balancing(),
            budget: operations_running_max(self.registry.members().count())
                .saturating_sub(self.operations.running().len()),
            transfers_running: self.operations.running().filter(is_transfer).count(),
            seed: self.seed,
            ..self.view_of_stores()
        };
        self.all_regions().for_each(|region| self.add_region(region, &mut view));
        self.soft.moves.count(&mut view.stores);
        for (id, busy) in &view.busy {
            let Some((peers, leader)) = self.directory.find_by_id(*id).map(|it| self.final_seats(it)) else {
                continue;
            };
            for peer in peers {
                view.stores.entry(peer.store_id).and_modify(|store| store.load += busy.of_peer(peer, leader));
            }
        }
        view
    }

    fn summary_of(&self, record: &StoreRecord, locations: &[[&str; 3]]) -> StoreSummary {
        let load = self.soft.load(record.id);
        StoreSummary {
            location: Location::of(record, locations, &self.settings),
            is_live: self.soft.is_live(self.now, record.id),
            is_suspected: self.soft.is_suspected(record.id),
            is_full: self.is_full(record.id),
            is_unfit: load.is_unfit,
            state: record.state,
            is_lost: self.is_lost(record),
            is_provisional: self.registry.is_provisional(record.id),
            is_displaced: is_displaced(record),
            disk: Disk::new(load.capacity_bytes.saturating_sub(load.reserve_bytes), load.room_bytes()),
            load: self.soft.loads.other_rate(record.id),
            is_overloaded: self.soft.loads.is_overloaded(self.now.monotonic, record.id),
            ..StoreSummary::default()
        }
    }

    /// Counts a region for its stores in the state after its operation. The scheduler may change one that has none.
    fn add_region<'a>(&'a self, region: &'a Region, view: &mut ClusterView<'a>) {
        if region.peers.iter().any(|peer| peer.role == PeerRole::Learner) {
            view.wanted_learners.extend(self.wanted_learners(region).map(|peer| peer.id));
        }
        let summary =
            self.soft.summary_of(self.now, region, self.settings.merge_after, self.pins_of(region.id));
        let (mut peers, mut leader) = (region.peers.as_slice(), summary.leader);
        let is_group = region.id == RegionId::PLACEMENT;
        let size_bytes = summary.size_bytes.filter(|_| !is_group).unwrap_or(0);
        if self.operations.find_by_region(region.id).is_some() {
            (peers, leader) = self.final_seats(region);
            count_moves(region, peers, size_bytes, &mut view.stores);
        } else if !is_group {
            view.regions.push(summary);
        }
        for peer in peers {
            if let Some(store) = view.stores.get_mut(&peer.store_id) {
                store.peer_count += 1;
                store.size_bytes = store.size_bytes.saturating_add(size_bytes);
                store.leader_count += usize::from(!is_group && leader == Some(peer.store_id));
            }
        }
    }
}

/// Counts the peers that arrive and leave while a region goes to `peers`.
fn count_moves(
    region: &Region,
    peers: &[PeerIdentity],
    size_bytes: u64,
    stores: &mut BTreeMap<StoreId, StoreSummary>,
) {
    for peer in peers.iter().filter(|peer| !region.peers.contains(peer)) {
        stores.entry(peer.store_id).and_modify(|store| {
            store.arriving_count += 1;
            store.disk.count_arrival(size_bytes);
        });
    }
    for peer in region.peers.iter().filter(|peer| peers.iter().all(|other| other.id != peer.id)) {
        stores.entry(peer.store_id).and_modify(|store| {
            store.leaving_count += 1;
            store.disk.count_departure(size_bytes);
        });
    }
}
