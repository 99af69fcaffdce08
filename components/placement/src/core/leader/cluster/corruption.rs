//! The known corruption of regions: the replicas that stores report, and the results of comparisons.
//!
//! The scrub finds corruption, but every change of a region has to respect it, so the findings belong to the cluster.
//! Stores repeat their corrupt replicas in each report. A dispute is a row, which regions inherit with their keys: neither
//! a split nor a merge ends it.

use std::collections::BTreeMap;

use types::{CorruptPeer, PeerId, PeerRole, Region, RegionId, Soundness, StoreId};

use super::Cluster;
use crate::core::{
    leader::transaction::Transaction,
    state::{
        directory::Replacement,
        rows::{Row, Verified},
    },
};

/// The corrupt replicas, by the last report of each store.
#[derive(Debug, Default)]
pub(crate) struct CorruptionReports(BTreeMap<RegionId, BTreeMap<StoreId, CorruptPeer>>);

impl CorruptionReports {
    /// Replaces the peers that a store has named.
    pub(crate) fn set(&mut self, from: StoreId, corrupt: Vec<CorruptPeer>) {
        self.0.retain(|_, peers| {
            peers.remove(&from);
            !peers.is_empty()
        });
        for peer in corrupt {
            self.0.entry(peer.region_id).or_default().insert(from, peer);
        }
    }

    pub(crate) fn peers(&self) -> impl Iterator<Item = &CorruptPeer> {
        self.0.values().flat_map(BTreeMap::values)
    }

    pub(crate) fn ids_in(&self, region_id: RegionId) -> impl Iterator<Item = PeerId> {
        self.0.get(&region_id).into_iter().flatten().map(|(_, it)| it.peer_id)
    }

    pub(crate) fn contains(&self, region_id: RegionId, peer_id: PeerId) -> bool {
        self.ids_in(region_id).any(|id| id == peer_id)
    }

    /// Returns the stores on which a region has a corrupt peer.
    pub(crate) fn stores_of(&self, region: &Region) -> Vec<StoreId> {
        let known = self.0.get(&region.id).into_iter().flatten();
        known
            .filter(|(_, it)| region.find_peer(it.peer_id).is_some())
            .map(|(store_id, _)| *store_id)
            .collect()
    }
}

impl Cluster {
    pub(crate) fn verified_of(&self, region_id: RegionId) -> Verified {
        self.verified.get(&region_id).copied().unwrap_or_default()
    }

    pub(crate) fn disputed_regions(&self) -> impl Iterator<Item = RegionId> {
        self.verified.iter().filter(|(_, row)| row.is_disputed).map(|(id, _)| *id)
    }

    pub(crate) fn soundness_of(&self, region: &Region) -> Soundness {
        let row = self.verified_of(region.id);
        let stores = self.reported.corruption.stores_of(region).into_iter();
        let corrupt_peers = stores.filter_map(|id| region.find_peer_on(id)).map(|peer| peer.id).collect();
        Soundness { verified: row.at, is_disputed: row.is_disputed, corrupt_peers }
    }

    /// Returns whether a region goes on with the peer on a store in quarantine, where it keeps its vote.
    pub(crate) fn may_quarantine(&self, region: &Region, store_id: StoreId) -> bool {
        let replicas = self.replicas(region);
        region
            .peers
            .iter()
            .any(|it| it.store_id != store_id && it.role == PeerRole::Voter && replicas.counts(it))
    }

    /// Gives the regions of a split or a merge the worst result of those that had their keys.
    pub(crate) fn inherit_verified(
        &self,
        replacement @ Replacement { removed, added }: &Replacement,
        txn: &mut Transaction,
    ) {
        let gone = replacement.gone();
        let rows = added.iter().map(|new| {
            let parents = removed.iter().filter(|old| old.range.overlaps(&new.range));
            let worse = |one: Verified, other: Verified| Verified {
                at: one.at.min(other.at),
                hashed_at: Some(one.equal_at().min(other.equal_at()))
                    .filter(|at| *at > one.at.min(other.at))
                    .unwrap_or_default(),
                is_disputed: one.is_disputed || other.is_disputed,
                disputed_at: [one, other]
                    .iter()
                    .filter(|it| it.is_disputed)
                    .map(|it| it.disputed_at)
                    .min()
                    .unwrap_or_default(),
            };
            (new.id, parents.map(|old| self.verified_of(old.id)).reduce(worse).unwrap_or_default())
        });
        let rows = rows.chain(gone.map(|old| (old.id, Verified::default())));
        rows.filter(|(id, row)| self.verified_of(*id) != *row)
            .for_each(|(id, row)| txn.add(Row::Verified(id, row)));
    }
}
