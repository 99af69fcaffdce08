//! Damaged peers: those that their stores report, and those that the scrub has convicted. Damage lies unseen, so the
//! other copies first prove by a digest that they are whole. Then the placement leader orders the quarantine, and the scheduler
//! removes the peer.

use types::{DamagedPeer, Digest, Feature, PeerRole, Region, RegionId, Soundness, StoreId};

use super::{Serving, Transaction};
use crate::core::api::protocol::Order;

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
            if is_own && run.members.contains(&digest.peer_id) && digest.began == run.command.began {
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
                self.timers.schedule_soon(self.now);
            }
        }
        scrubs.spare =
            scrubs.damaged_peers().map(|it| it.peer_id).filter(|id| scrubs.spare.contains(id)).collect();
    }

    /// Begins to compare the other copies of regions with a damaged peer. Their digests also show that a majority commits their log.
    pub(super) fn prove_other_copies(&mut self, txn: &Transaction) {
        let scrubs = &self.soft.scrubs;
        let members_of = |damaged: &DamagedPeer| {
            let region =
                self.find_region(damaged.region_id).filter(|it| it.find_peer(damaged.peer_id).is_some())?;
            let copies = self.copies(region);
            let members: Vec<_> = region
                .peers
                .iter()
                .filter(|it| it.role == PeerRole::Voter && copies.counts(it))
                .map(|it| it.id)
                .collect();
            let is_known = scrubs.disputes.get(&region.id).is_some_and(|(_, last)| *last == members)
                && !scrubs.suspects.contains_key(&region.id);
            (!is_known && !members.is_empty() && self.soft.leader_store(region).is_some())
                .then_some((region.id, members))
        };
        let is_due = |it: &&DamagedPeer| {
            !scrubs.runs.contains_key(&it.region_id)
                && (!scrubs.spare.contains(&it.peer_id) || scrubs.disputes.contains_key(&it.region_id))
        };
        let room = scrubs.room();
        let due: Vec<_> = scrubs.damaged_peers().filter(is_due).filter_map(members_of).take(room).collect();
        for (region_id, members) in due {
            self.begin_run_of(region_id, members, true, None, txn);
        }
    }

    pub(super) fn on_proven(&mut self, region_id: RegionId) {
        let scrubs = &mut self.soft.scrubs;
        scrubs.spare.extend(scrubs.damaged.get(&region_id).into_iter().flatten().map(|(_, it)| it.peer_id));
        self.order_quarantines();
        self.timers.schedule_soon(self.now);
    }

    pub(super) fn order_quarantines(&mut self) {
        let mut convicted = std::mem::take(&mut self.soft.scrubs.convicted);
        convicted.retain(|id, peer_id| {
            self.find_region(*id).is_some_and(|region| region.find_peer(*peer_id).is_some())
        });
        let scrubs = &self.soft.scrubs;
        let free =
            scrubs.damaged_peers().filter(|it| !it.is_quarantined && scrubs.spare.contains(&it.peer_id));
        let outvoted =
            convicted.clone().into_iter().filter(|(id, peer_id)| !scrubs.is_damaged(*id, *peer_id));
        let named = free.map(|peer| (peer.region_id, peer.peer_id)).chain(outvoted);
        let order = |(region_id, peer_id): (RegionId, _)| {
            let region = self.find_region(region_id)?;
            let store_id = region.find_peer(peer_id)?.store_id;
            self.may_quarantine(region, store_id).then_some((store_id, Order::Quarantine(region_id, peer_id)))
        };
        for (store_id, order) in named.filter_map(order).collect::<Vec<_>>() {
            self.order(store_id, order);
        }
        self.soft.scrubs.convicted = convicted;
    }

    /// Returns whether a region goes on with the peer on a store in quarantine.
    pub(super) fn may_quarantine(&self, region: &Region, store_id: StoreId) -> bool {
        let (copies, version) = (self.copies(region), self.settings.cluster_version);
        if version.has(Feature::Healing) {
            // The peer keeps its vote.
            region
                .peers
                .iter()
                .any(|it| it.store_id != store_id && it.role == PeerRole::Voter && copies.counts(it))
        } else {
            version.has(Feature::Scrub) && copies.can_spare(|id| id == store_id)
        }
    }

    pub(in crate::core::leader) fn soundness_of(&self, region: &Region) -> Soundness {
        let row = self.verified_of(region.id);
        let stores = self.soft.scrubs.damaged_stores(region).into_iter();
        let damaged_peers = stores.filter_map(|id| region.find_peer_on(id)).map(|peer| peer.id).collect();
        Soundness { verified: row.at, is_disputed: row.is_disputed, damaged_peers }
    }
}
