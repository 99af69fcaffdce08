//! The peers of a raft worker, as it lends them to a mechanism that concerns many regions at once.

use std::collections::BTreeMap;

use raft::RaftGroup;
use types::RegionId;

use super::{Replica, RoundOutput};
use crate::{health::state::other_stores::OtherStores, shared::Shared};

/// A peer whose Raft group the caller may drive. Operations do not get this.
pub(crate) trait Driven: Replica {
    fn group_mut(&mut self) -> &mut RaftGroup;
    /// Puts this peer into the round's list, once.
    fn touch(&mut self, touched: &mut Vec<RegionId>);
}

/// The part of a raft worker that leases, the hand-over and the old sleep protocol use.
pub(crate) struct Scope<'a, P> {
    pub(crate) shared: &'a Shared,
    pub(crate) others: &'a OtherStores,
    pub(crate) peers: &'a mut PeerMap<P>,
    /// Regions with something to do in this round.
    pub(crate) touched: &'a mut Vec<RegionId>,
    pub(crate) out: &'a mut RoundOutput,
}

impl<P: Driven> Scope<'_, P> {
    pub(crate) fn touch(&mut self, region_id: RegionId) {
        if let Some(peer) = self.peers.get_mut(&region_id) {
            peer.touch(self.touched);
        }
    }

    pub(crate) fn with_peer(&mut self, region_id: RegionId, act: impl FnOnce(&mut P)) {
        if let Some(peer) = self.peers.get_mut(&region_id) {
            act(peer);
            peer.touch(self.touched);
        }
    }

    /// Touches the peers for which `act` returns `true`.
    pub(crate) fn for_each_peer(&mut self, mut act: impl FnMut(&mut P) -> bool) {
        for peer in self.peers.values_mut() {
            if act(peer) {
                peer.touch(self.touched);
            }
        }
    }
}

/// Peers by region. Each is in a box, because the nodes of a B-tree are often half empty.
pub(crate) struct PeerMap<P>(BTreeMap<RegionId, Box<P>>);

impl<P: Replica> PeerMap<P> {
    pub(crate) fn new() -> PeerMap<P> {
        PeerMap(BTreeMap::new())
    }

    pub(crate) fn get(&self, region_id: &RegionId) -> Option<&P> {
        self.0.get(region_id).map(Box::as_ref)
    }

    pub(crate) fn get_mut(&mut self, region_id: &RegionId) -> Option<&mut P> {
        self.0.get_mut(region_id).map(Box::as_mut)
    }

    pub(crate) fn values(&self) -> impl Iterator<Item = &P> {
        self.0.values().map(Box::as_ref)
    }

    pub(crate) fn values_mut(&mut self) -> impl Iterator<Item = &mut P> {
        self.0.values_mut().map(Box::as_mut)
    }

    pub(crate) fn starting_at(&mut self, first: RegionId) -> impl Iterator<Item = (&RegionId, &mut P)> {
        self.0.range_mut(first..).map(|(id, peer)| (id, &mut **peer))
    }

    pub(crate) fn insert(&mut self, peer: P) {
        self.0.insert(peer.region_id(), Box::new(peer));
    }

    pub(crate) fn remove(&mut self, region_id: &RegionId) -> Option<P> {
        self.0.remove(region_id).map(|peer| *peer)
    }
}
