//! Corrupt peers: those that their stores report, and those that the scrub has convicted. Corruption lies unseen, so the
//! other replicas first prove by a digest that they are whole. Then the placement leader orders the quarantine, and the scheduler
//! removes the peer.

use types::{CorruptPeer, Digest, PeerRole, RegionId, StoreId};

use super::Scrubber;
use crate::core::{api::protocol::Order, leader::transaction::Transaction};

impl Scrubber<'_> {
    /// Takes the digests of a store's report, and its corrupt peers in place of those that it has named before.
    pub(crate) fn take_findings(&mut self, from: StoreId, corrupt: Vec<CorruptPeer>, digests: &[Digest]) {
        for digest in digests {
            let Some(run) = self.scrubs.runs.get_mut(&digest.region_id) else { continue };
            let is_own = run.region.find_peer(digest.peer_id).is_some_and(|peer| peer.store_id == from);
            if is_own && run.members.contains(&digest.peer_id) && digest.began == run.command.began {
                run.digests.insert((digest.index, digest.peer_id), *digest);
            }
        }
        if corrupt.is_empty() && self.cluster.reported.corruption.peers().next().is_none() {
            return;
        }
        let is_member = |it: &CorruptPeer| {
            self.cluster
                .find_region(it.region_id)
                .and_then(|region| region.find_peer(it.peer_id))
                .is_some_and(|peer| peer.store_id == from)
        };
        let corrupt: Vec<_> = corrupt.into_iter().filter(is_member).collect();
        for peer in &corrupt {
            // The replica that takes its place is compared too.
            self.scrubs.want(peer.region_id);
            if peer.is_quarantined {
                self.timers.schedule_soon(self.cluster.now);
            }
        }
        let is_news =
            |it: &&CorruptPeer| !self.cluster.reported.corruption.contains(it.region_id, it.peer_id);
        let struck: Vec<_> = corrupt.iter().filter(is_news).map(|it| it.region_id).collect();
        self.cluster.reported.corruption.set(from, corrupt);
        // Their leaders may be about to drop the last correct replica.
        self.cluster.push_goals(&struck, self.outbox);
        let ids = self.cluster.reported.corruption.peers().map(|it| it.peer_id);
        self.scrubs.spare = ids.filter(|id| self.scrubs.spare.contains(id)).collect();
    }

    /// Begins to compare the other replicas of regions with a corrupt peer. Their digests also show that a majority commits their log.
    pub(super) fn prove_other_replicas(&mut self, txn: &Transaction) {
        let scrubs = &self.scrubs;
        let members_of = |corrupt: &CorruptPeer| {
            let region = self.cluster.find_region(corrupt.region_id)?;
            region.find_peer(corrupt.peer_id)?;
            let replicas = self.cluster.replicas(region);
            let members: Vec<_> = region
                .peers
                .iter()
                .filter(|it| it.role == PeerRole::Voter && replicas.counts(it))
                .map(|it| it.id)
                .collect();
            let is_known = scrubs.disputes.get(&region.id).is_some_and(|(_, last)| *last == members)
                && !scrubs.suspects.contains_key(&region.id);
            (!is_known && !members.is_empty() && self.cluster.reported.leader_store(region).is_some())
                .then_some((region.id, members))
        };
        let is_due = |it: &&CorruptPeer| {
            !scrubs.runs.contains_key(&it.region_id)
                && (!scrubs.spare.contains(&it.peer_id) || scrubs.disputes.contains_key(&it.region_id))
        };
        let room = scrubs.room();
        let due: Vec<_> = self
            .cluster
            .reported
            .corruption
            .peers()
            .filter(is_due)
            .filter_map(members_of)
            .take(room)
            .collect();
        for (region_id, members) in due {
            self.begin_run_of(region_id, members, true, None, txn);
        }
    }

    pub(super) fn on_proven(&mut self, region_id: RegionId) {
        self.scrubs.spare.extend(self.cluster.reported.corruption.ids_in(region_id));
        self.order_quarantines();
        self.timers.schedule_soon(self.cluster.now);
    }

    pub(super) fn order_quarantines(&mut self) {
        self.scrubs.convicted.retain(|id, peer_id| {
            self.cluster.find_region(*id).is_some_and(|region| region.find_peer(*peer_id).is_some())
        });
        let (scrubs, corruption) = (&self.scrubs, &self.cluster.reported.corruption);
        let free = corruption.peers().filter(|it| !it.is_quarantined && scrubs.spare.contains(&it.peer_id));
        let outvoted =
            scrubs.convicted.clone().into_iter().filter(|(id, peer)| !corruption.contains(*id, *peer));
        let named = free.map(|peer| (peer.region_id, peer.peer_id)).chain(outvoted);
        let order = |(region_id, peer_id): (RegionId, _)| {
            let region = self.cluster.find_region(region_id)?;
            let store_id = region.find_peer(peer_id)?.store_id;
            self.cluster
                .may_quarantine(region, store_id)
                .then_some((store_id, Order::Quarantine(region_id, peer_id)))
        };
        for (store_id, order) in named.filter_map(order) {
            self.outbox.order(store_id, order);
        }
    }
}
