//! The peers of a raft worker, as it lends them to a mechanism that concerns many regions at once.

use raft::RaftGroup;
use types::RegionId;

use super::{Replica, RoundOutput};
use crate::{health::state::other_stores::OtherStores, region_map::RegionMap, shared::Shared};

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
    pub(crate) peers: &'a mut RegionMap<P>,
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
