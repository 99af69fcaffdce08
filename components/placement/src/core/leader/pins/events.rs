//! The pins that are not met, and the events that say why.

use std::collections::{BTreeMap, BTreeSet};

use types::{PinKind, RegionId};

use crate::core::{
    api::operation::Operation,
    leader::{cluster::reported::Displaced, serving::Serving},
    limits::PINNED_LEADER_WAIT,
    scheduler::breaks,
};

impl Serving {
    /// Names the pins against which an operation of placement changes the copies.
    pub(in crate::core::leader) fn tell_overruled_copies(
        &self,
        Operation { region_id, goal, why, .. }: &Operation,
    ) {
        let Some(region) =
            self.find_region(*region_id).filter(|_| !why.is_empty() && !goal.peers().is_empty())
        else {
            return;
        };
        let broken = self.pins_of(region.id).iter().filter(|pin| breaks(goal, region, pin));
        broken.for_each(|pin| tell(region.id, pin.kind, why));
    }

    /// Names, once, each pinned leader that cannot lead. No operation would show it: a store also hands over by itself.
    pub(in crate::core::leader) fn tell_overruled_leaders(&mut self) {
        let (view, mut displaced) = (self.view_of_stores(), BTreeMap::new());
        for (id, pins) in &self.pins {
            let Some(store_id) = pins.iter().find_map(|pin| pin.store_id) else { continue };
            let leader = self.find_region(*id).and_then(|region| self.soft.leader_store(region));
            if leader != Some(store_id) {
                let (known, why) = (self.soft.displaced.get(id), view.obstacle_to_leader(store_id));
                why.iter()
                    .filter(|_| known.is_none_or(|known| known.why != why))
                    .for_each(|why| tell(*id, PinKind::Leader, why));
                displaced.insert(
                    *id,
                    Displaced { since: known.map_or(self.now.monotonic, |known| known.since), why },
                );
            }
        }
        self.soft.displaced = displaced;
    }

    /// Returns the regions whose leadership may return to its pinned store.
    pub(in crate::core::leader) fn displaced_regions(&self) -> BTreeSet<RegionId> {
        let due = self
            .soft
            .displaced
            .iter()
            .filter(|(_, it)| self.now.monotonic.since(it.since) >= PINNED_LEADER_WAIT);
        due.map(|(id, _)| *id).collect()
    }
}

fn tell(RegionId(region): RegionId, kind: PinKind, why: &str) {
    tracing::info!(name: telemetry::EVENT, region, why, "region {region} cannot keep its pinned {kind}: {why}");
}
