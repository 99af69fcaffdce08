//! Damaged peers: those that their stores report, and those that the scrub has convicted. The placement leader orders their
//! quarantine while the region can do without them, and the scheduler removes them then.

use std::collections::BTreeMap;

use types::{DamagedPeer, Digest, Feature, Region, RegionId, Soundness, StoreId};

use super::{Scrubs, Serving};
use crate::core::{need::has_live_majority, protocol::Order};

impl Scrubs {
    pub(in crate::core::leader) fn damaged_peers(&self) -> impl Iterator<Item = &DamagedPeer> {
        self.damaged.values().flat_map(BTreeMap::values)
    }

    /// Returns the stores on which a region has a damaged peer.
    pub(super) fn damaged_stores(&self, region: &Region) -> Vec<StoreId> {
        let known = self.damaged.get(&region.id).into_iter().flatten();
        known
            .filter(|(_, it)| region.find_peer(it.peer_id).is_some())
            .map(|(store_id, _)| *store_id)
            .collect()
    }
}

impl Serving {
    /// Takes the digests of a store's report, and its damaged peers in place of those that it has named before.
    pub(in crate::core::leader) fn take_findings(
        &mut self,
        from: StoreId,
        damaged: Vec<DamagedPeer>,
        digests: &[Digest],
    ) {
        for digest in digests {
            let Some(run) = self.soft.scrubs.runs.get_mut(&digest.region_id) else { continue };
            let is_own = run.region.find_peer(digest.peer_id).is_some_and(|peer| peer.store_id == from);
            if is_own && digest.began == run.command.began {
                run.digests.insert((digest.index, digest.peer_id), *digest);
            }
        }
        if damaged.is_empty() && self.soft.scrubs.damaged.is_empty() {
            return;
        }
        let is_member = |it: &DamagedPeer| {
            self.find_region(it.region_id)
                .and_then(|region| region.find_peer(it.peer_id))
                .is_some_and(|peer| peer.store_id == from)
        };
        let damaged: Vec<_> = damaged.into_iter().filter(is_member).collect();
        let scrubs = &mut self.soft.scrubs;
        scrubs.damaged.retain(|_, peers| {
            peers.remove(&from);
            !peers.is_empty()
        });
        for peer in damaged {
            scrubs.damaged.entry(peer.region_id).or_default().insert(from, peer);
            // The copy that takes its place is compared too.
            scrubs.wanted.insert(peer.region_id);
            if peer.is_quarantined {
                scrubs.convicted.remove(&peer.region_id);
                self.timers.schedule_soon(self.now);
            }
        }
    }

    pub(super) fn order_quarantines(&mut self) {
        let mut convicted = std::mem::take(&mut self.soft.scrubs.convicted);
        convicted.retain(|id, peer_id| {
            self.find_region(*id).is_some_and(|region| region.find_peer(*peer_id).is_some())
        });
        let free = self.soft.scrubs.damaged_peers().filter(|peer| !peer.is_quarantined);
        let named = free.map(|peer| (peer.region_id, peer.peer_id)).chain(convicted.clone());
        let order = |(region_id, peer_id): (RegionId, _)| {
            let region = self.find_region(region_id)?;
            let store_id = region.find_peer(peer_id)?.store_id;
            self.can_spare(region, store_id).then_some((store_id, Order::Quarantine(region_id, peer_id)))
        };
        for (store_id, order) in named.filter_map(order).collect::<Vec<_>>() {
            self.order(store_id, order);
        }
        self.soft.scrubs.convicted = convicted;
    }

    /// Returns whether a region has a sound and live majority without the peer on a store.
    pub(super) fn can_spare(&self, region: &Region, store_id: StoreId) -> bool {
        let damaged = self.soft.scrubs.damaged_stores(region);
        let is_sound = |id| {
            id != store_id
                && !damaged.contains(&id)
                && self.soft.is_live(self.now, id)
                && !self.soft.is_suspected(id)
        };
        self.settings.cluster_version.has(Feature::Scrub) && has_live_majority(region, is_sound)
    }

    pub(in crate::core::leader) fn soundness_of(&self, region: &Region) -> Soundness {
        let row = self.verified_of(region.id);
        let stores = self.soft.scrubs.damaged_stores(region).into_iter();
        let damaged_peers = stores.filter_map(|id| region.find_peer_on(id)).map(|peer| peer.id).collect();
        Soundness { verified: row.at, is_disputed: row.is_disputed, damaged_peers }
    }
}
