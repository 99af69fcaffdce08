//! The replicas that have just moved.
//!
//! A store reports its free space late, and gets the space of a removed replica back only after a compaction. By the
//! reports alone, the scheduler would overfill one store and keep emptying another. So each arrival and departure counts
//! for a fixed time, beside the reports.

use std::collections::{BTreeMap, VecDeque};

use types::{Instant, PeerRole, Region, StoreId};

use crate::core::{
    limits::{SPACE_BACK_AFTER, SPACE_TAKEN_AFTER},
    scheduler::StoreSummary,
};

/// The time until which each peer counts, its store, and its bytes. The times ascend.
type Peers = VecDeque<(Instant, StoreId, u64)>;

#[derive(Debug, Default)]
pub(crate) struct RecentMoves {
    arrived: Peers,
    left: Peers,
}

impl RecentMoves {
    /// Notes a change of a region's peers.
    pub(crate) fn note(&mut self, now: Instant, old: &Region, new: &Region, size_bytes: u64) {
        let arrived =
            new.peers.iter().filter(|peer| peer.role == PeerRole::Voter && !old.peers.contains(peer));
        self.arrived.extend(arrived.map(|peer| (now + SPACE_TAKEN_AFTER, peer.store_id, size_bytes)));
        let left = old.peers.iter().filter(|peer| new.find_peer(peer.id).is_none());
        self.left.extend(left.map(|peer| (now + SPACE_BACK_AFTER, peer.store_id, size_bytes)));
    }

    pub(crate) fn expire(&mut self, now: Instant) {
        for peers in [&mut self.arrived, &mut self.left] {
            while peers.pop_front_if(|(until, ..)| *until <= now).is_some() {}
        }
    }

    pub(crate) fn count(&self, stores: &mut BTreeMap<StoreId, StoreSummary>) {
        for (_, id, size_bytes) in &self.arrived {
            stores.entry(*id).and_modify(|store| store.disk.count_arrival(*size_bytes));
        }
        for (_, id, size_bytes) in &self.left {
            stores.entry(*id).and_modify(|store| store.disk.count_departure(*size_bytes));
        }
    }
}
