//! The peers of a raft worker, as it lends them to a mechanism that concerns many regions at once.

use std::collections::HashMap;

use foldhash::fast::FixedState;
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

/// The part of a raft worker that leases and the hand-over use.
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

/// Peers by region. A put looks its peers up twenty times, and walks over all peers are rare, so those sort. Each peer is in a box,
/// because the table may be half empty.
pub(crate) struct PeerMap<P>(HashMap<RegionId, Box<P>, FixedState>);

impl<P: Replica> PeerMap<P> {
    pub(crate) fn new() -> PeerMap<P> {
        PeerMap(HashMap::default())
    }

    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    pub(crate) fn get(&self, region_id: &RegionId) -> Option<&P> {
        self.0.get(region_id).map(Box::as_ref)
    }

    pub(crate) fn get_mut(&mut self, region_id: &RegionId) -> Option<&mut P> {
        self.0.get_mut(region_id).map(Box::as_mut)
    }

    pub(crate) fn values_mut(&mut self) -> impl Iterator<Item = &mut P> {
        self.select(|_| true).map(|(_, peer)| peer)
    }

    /// Returns the peers of some regions, in the order of their ids.
    #[allow(clippy::disallowed_methods, reason = "sorted before anyone sees the order")]
    pub(crate) fn select(
        &mut self,
        is_meant: impl Fn(RegionId) -> bool,
    ) -> impl Iterator<Item = (RegionId, &mut P)> {
        let meant = self.0.iter_mut().filter(|(id, _)| is_meant(**id));
        let mut peers: Vec<_> = meant.map(|(id, peer)| (*id, &mut **peer)).collect();
        peers.sort_unstable_by_key(|(id, _)| *id);
        peers.into_iter()
    }

    pub(crate) fn insert(&mut self, peer: P) {
        self.0.insert(peer.region_id(), Box::new(peer));
    }

    pub(crate) fn remove(&mut self, region_id: &RegionId) -> Option<P> {
        self.0.remove(region_id).map(|peer| *peer)
    }
}
