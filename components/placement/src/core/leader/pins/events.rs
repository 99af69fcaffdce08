//! The events about pins: new ones, and those that are not met.

use std::collections::{BTreeMap, BTreeSet};

use types::{Pin, PinKind, RegionId};

use super::{Displaced, Pins};
use crate::core::{
    api::operation::Operation, leader::cluster::Cluster, limits::PINNED_LEADER_WAIT, scheduler::breaks,
};

impl Pins {
    /// Names the permanent pins that a row adds. A temporary pin comes with every order, whose own event stands for it.
    pub(crate) fn tell_new(&self, id: RegionId, pins: &[Pin]) {
        let is_new =
            |pin: &&Pin| pin.until.is_none() && self.of(id).iter().all(|old| old.terms() != pin.terms());
        for Pin { kind, .. } in pins.iter().filter(is_new) {
            let region = id.0;
            tracing::info!(name: telemetry::EVENT, region, "region {region} gets a permanent pin of its {kind}");
        }
    }

    /// Names the pins against which an operation of placement changes the replicas.
    pub(crate) fn tell_overruled_replicas(
        &self,
        cluster: &Cluster,
        Operation { region_id, goal, why, .. }: &Operation,
    ) {
        let Some(region) =
            cluster.find_region(*region_id).filter(|_| !why.is_empty() && !goal.peers().is_empty())
        else {
            return;
        };
        let broken = self.of(region.id).iter().filter(|pin| breaks(goal, region, pin));
        broken.for_each(|pin| tell(region.id, pin.kind, why));
    }

    /// Names, once, each pinned leader that cannot lead. No operation would show it: a store also hands over by itself.
    pub(crate) fn tell_overruled_leaders(&mut self, cluster: &Cluster) {
        let (view, mut displaced) = (cluster.view_of_stores(), BTreeMap::new());
        for (id, pins) in &self.rows {
            let Some(store_id) = pins.iter().find_map(|pin| pin.store_id) else { continue };
            let leader = cluster.find_region(*id).and_then(|region| cluster.reported.leader_store(region));
            if leader != Some(store_id) {
                let (known, why) = (self.displaced.get(id), view.obstacle_to_leader(store_id));
                why.iter()
                    .filter(|_| known.is_none_or(|known| known.why != why))
                    .for_each(|why| tell(*id, PinKind::Leader, why));
                displaced.insert(
                    *id,
                    Displaced { since: known.map_or(cluster.now.monotonic, |known| known.since), why },
                );
            }
        }
        self.displaced = displaced;
    }

    /// Returns the regions whose leadership may return to its pinned store.
    pub(crate) fn displaced_regions(&self, cluster: &Cluster) -> BTreeSet<RegionId> {
        let due = self
            .displaced
            .iter()
            .filter(|(_, it)| cluster.now.monotonic.since(it.since) >= PINNED_LEADER_WAIT);
        due.map(|(id, _)| *id).collect()
    }
}

fn tell(RegionId(region): RegionId, kind: PinKind, why: &str) {
    tracing::info!(name: telemetry::EVENT, region, why, "region {region} cannot keep its pinned {kind}: {why}");
}
