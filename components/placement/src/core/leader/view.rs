//! The cluster as the scheduler sees it, from the placement leader's rows and reported state.

use std::collections::BTreeMap;

use types::{PeerIdentity, PeerRole, Region, RegionId, StoreId};

use super::serving::Serving;
use crate::core::{
    api::operation::Operation,
    limits::operations_running_max,
    scheduler::{ClusterView, StoreSummary},
};

impl Serving {
    pub(super) fn view(&self) -> ClusterView<'_> {
        let cluster = &self.cluster;
        let is_transfer = |Operation { region_id, goal, .. }: &&Operation| {
            let region = cluster.find_region(*region_id);
            goal.leader().is_some() && region.is_some_and(|region| goal.has_peers_of(region))
        };
        let placement_group = cluster.reported.placement_group.as_ref();
        let group_operation = cluster.operations.find_by_region(RegionId::PLACEMENT);
        let mut view = ClusterView {
            placement_group,
            placement_group_changing: group_operation.map(|operation| operation.age(cluster.now.wall)),
            regions: Vec::with_capacity(cluster.directory.regions().len()),
            busy: cluster.reported.loads.busy(cluster.now.monotonic),
            corrupt: self.scrubs.removable_peers(cluster),
            disputed: cluster.disputed_regions().collect(),
            displaced: self.pins.displaced_regions(cluster),
            compared: self.scrubs.compared_regions(),
            group_troubled_peers: placement_group
                .map(|it| cluster.reported.troubled_peers(it))
                .unwrap_or_default(),
            merged_size_max: cluster.merged_size_max(),
            balancing: cluster.settings.balancing(),
            are_bytes_unconfirmed: cluster.reported.loads.are_bytes_unconfirmed(cluster.now.monotonic),
            budget: operations_running_max(cluster.registry.members().count())
                .saturating_sub(cluster.operations.running().len()),
            transfers_running: cluster.operations.running().filter(is_transfer).count(),
            seed: self.seed,
            ..cluster.view_of_stores()
        };
        cluster.all_regions().for_each(|region| self.add_region(region, &mut view));
        cluster.reported.moves.count(&mut view.stores);
        for (id, busy) in &view.busy {
            let Some((peers, leader)) = cluster.directory.find_by_id(*id).map(|it| cluster.final_seats(it))
            else {
                continue;
            };
            for peer in peers {
                view.stores.entry(peer.store_id).and_modify(|store| store.load += busy.of_peer(peer, leader));
            }
        }
        view
    }

    /// Counts a region for its stores in the state after its operation. The scheduler may change one that has none.
    fn add_region<'a>(&'a self, region: &'a Region, view: &mut ClusterView<'a>) {
        let cluster = &self.cluster;
        if region.peers.iter().any(|peer| peer.role == PeerRole::Learner) {
            view.wanted_learners.extend(cluster.wanted_learners(region).map(|peer| peer.id));
        }
        let summary = cluster.reported.summary_of(
            cluster.now,
            region,
            cluster.settings.merge_after,
            self.pins.of(region.id),
        );
        let (mut peers, mut leader) = (region.peers.as_slice(), summary.leader);
        let is_group = region.id == RegionId::PLACEMENT;
        let size_bytes = summary.size_bytes.filter(|_| !is_group).unwrap_or(0);
        if cluster.operations.find_by_region(region.id).is_some() {
            (peers, leader) = cluster.final_seats(region);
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
