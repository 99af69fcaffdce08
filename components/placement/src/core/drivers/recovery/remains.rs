//! The regions of a cluster, as the surveys of its surviving stores show them.

use std::{cmp::Reverse, collections::BTreeMap};

use bytes::Bytes;
use types::{
    KeyRange, PeerId, PeerIdentity, PeerSurvey, RangeMap, Region, RegionId, StoreId, StoreSurvey,
    StrandedRegion,
};

use crate::core::api::need::has_live_majority;

/// The regions that the surviving stores hold.
pub(super) struct Remains<'a> {
    /// The newest region for each key: the placement group first, then in the order of keys.
    pub(super) current: Vec<Remnant<'a>>,
    /// Regions whose survivors have all missed a split or a merge: a newer region holds some of their keys, or keys that
    /// their log would absorb.
    pub(super) outdated: Vec<Remnant<'a>>,
    /// Keys of no current region.
    pub(super) holes: Vec<KeyRange>,
}

/// The surviving peers of one region.
pub(super) struct Remnant<'a> {
    /// The newest descriptor that any of them has applied.
    pub(super) region: &'a Region,
    pub(super) peers: BTreeMap<StoreId, &'a PeerSurvey>,
    /// The store of the peer with the longest log.
    pub(super) winner: StoreId,
}

impl<'a> Remains<'a> {
    pub(super) fn of(surveys: &'a [StoreSurvey]) -> Remains<'a> {
        let mut by_region: BTreeMap<RegionId, BTreeMap<StoreId, &PeerSurvey>> = BTreeMap::new();
        for survey in surveys {
            for peer in &survey.peers {
                by_region.entry(peer.region_id).or_default().insert(survey.store_id, peer);
            }
        }
        let group = by_region.remove(&RegionId::PLACEMENT).and_then(Remnant::of);
        let mut remnants: Vec<_> = by_region.into_values().filter_map(Remnant::of).collect();
        remnants.sort_by_key(|remnant| Reverse(remnant.region.epoch.version));
        let mut taken: RangeMap<Region> = RangeMap::default();
        let (mut current, outdated): (Vec<_>, Vec<_>) = remnants.into_iter().partition(|remnant| {
            let is_free = taken.overlapping(&remnant.region.range).next().is_none()
                && remnant.after_merges().all(|merged| {
                    taken.overlapping(&merged.range).all(|other| other.epoch.version < merged.epoch.version)
                });
            if is_free {
                taken.insert(remnant.region.clone());
            }
            is_free
        });
        current.sort_by_key(|remnant| &remnant.region.range.start_key);
        let holes = holes_between(&current);
        Remains { current: group.into_iter().chain(current).collect(), outdated, holes }
    }

    pub(super) fn placement_group(&self) -> Option<&Remnant<'a>> {
        self.current.first().filter(|remnant| remnant.region.id == RegionId::PLACEMENT)
    }
}

fn holes_between(ascending: &[Remnant<'_>]) -> Vec<KeyRange> {
    let (mut holes, mut next_key) = (Vec::new(), Bytes::new());
    for KeyRange { start_key, end_key } in ascending.iter().map(|remnant| &remnant.region.range) {
        if next_key < *start_key {
            holes.push(KeyRange::new(next_key, start_key.clone()));
        }
        if end_key.is_empty() {
            return holes;
        }
        next_key = end_key.clone();
    }
    holes.push(KeyRange::new(next_key, Bytes::new()));
    holes
}

impl<'a> Remnant<'a> {
    /// Returns `None` if no peer has data.
    fn of(peers: BTreeMap<StoreId, &'a PeerSurvey>) -> Option<Remnant<'a>> {
        let regions = peers.values().filter_map(|peer| peer.region.as_ref());
        let region = regions.max_by_key(|region| (region.epoch.version, region.epoch.conf_version))?;
        let with_data = peers.iter().filter(|(_, peer)| peer.region.is_some());
        let (winner, _) = with_data.max_by_key(|(store_id, peer)| {
            let is_member = peer.peers.iter().any(|member| member.id == peer.peer_id);
            (peer.last, is_member, Reverse(**store_id))
        })?;
        Some(Remnant { region, winner: *winner, peers })
    }

    /// Returns the last configuration in the longest log.
    pub(super) fn members(&self) -> &'a [PeerIdentity] {
        &self.peers[&self.winner].peers
    }

    /// Returns the descriptors that the longest log leads to, by merges that no survivor has applied.
    fn after_merges(&self) -> impl Iterator<Item = &'a Region> {
        let version = self.region.epoch.version;
        self.peers[&self.winner].after_merges.iter().filter(move |merged| merged.epoch.version > version)
    }

    /// Returns the members that no surviving store has.
    pub(super) fn absent_peers(&self) -> Vec<PeerId> {
        self.members().iter().filter(|member| !self.has(member)).map(|member| member.id).collect()
    }

    fn has(&self, member: &PeerIdentity) -> bool {
        self.peers.get(&member.store_id).is_some_and(|peer| peer.peer_id == member.id)
    }

    pub(super) fn has_majority(&self) -> bool {
        let region = Region { peers: self.members().to_vec(), ..self.region.clone() };
        has_live_majority(&region, |id| region.find_peer_on(id).is_some_and(|member| self.has(&member)))
    }

    /// Returns whether clients can use the region. A sleeping leader may not know yet that its majority is gone.
    pub(super) fn is_serving(&self) -> bool {
        self.peers.values().any(|peer| peer.is_serving) && self.has_majority()
    }

    pub(super) fn is_merging(&self) -> bool {
        self.peers.values().any(|peer| peer.is_merging)
    }

    /// Returns the region's line in a plan.
    pub(super) fn stranded(&self) -> StrandedRegion {
        let PeerSurvey { last, written_at, .. } = *self.peers[&self.winner];
        StrandedRegion {
            region_id: self.region.id,
            range: self.region.range.clone(),
            winner: self.winner,
            last,
            written_at,
        }
    }
}
