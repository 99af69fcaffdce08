//! The raft worker as the host of operations.
//!
//! A split, a merge and the end of a peer change which peers exist, so their steps need more than one peer. A [`Host`] lets them find,
//! add and remove peers, write records and send mail. It shows each peer only as a [`Context`], and hides the worker's timers,
//! leases and health. A region has at most one peer here, and none begins while [`Lifecycle`] has another one beginning or ending.

use std::collections::{BTreeMap, BTreeSet};

use engine::{LifecycleChange, LifecycleRecord};
use kv::keys;
use types::{Index, Instant, PeerId, RegionId};

use super::Context;
use crate::{
    mail::{ApplyMail, Effect},
    replica::{PeerStart, Replica, RoundOutput},
    shared::Shared,
};

/// The part of a raft worker that it lends to one step of an operation.
pub(crate) struct Host<'a, P> {
    /// The place of the worker among the raft workers.
    pub(crate) at: usize,
    pub(crate) shared: &'a Shared,
    pub(crate) peers: P,
    pub(crate) lifecycle: &'a mut Lifecycle,
    pub(crate) out: &'a mut RoundOutput,
}

/// The peers of a raft worker.
pub(crate) trait Peers {
    type Peer: Context;
    /// Makes a peer, which does nothing until it is inserted.
    fn create(&self, now: Instant, start: PeerStart) -> Self::Peer;
    fn insert(&mut self, peer: Self::Peer);
    fn get(&self, region_id: &RegionId) -> Option<&Self::Peer>;
    fn get_mut(&mut self, region_id: &RegionId) -> Option<&mut Self::Peer>;
    /// Lets this round visit a peer.
    fn touch(&mut self, region_id: RegionId);
    fn remove(&mut self, region_id: &RegionId) -> Option<Self::Peer>;
    /// Ends the leadership and the lease of a peer that was taken out.
    fn retire(&mut self, peer: &mut Self::Peer);
    /// Notes that the replicas of a region differ.
    fn note_dispute(&mut self, region_id: RegionId, out: &mut RoundOutput);
    /// Reports that this store knows no leader of the placement group.
    fn forget_placement_leader(&mut self);
}

/// The beginnings and ends of the peers of one raft worker.
#[derive(Default)]
pub(crate) struct Lifecycle {
    /// Regions whose peers here have no data yet.
    pub(super) without_data: BTreeSet<RegionId>,
    /// Children of splits whose peers are about to begin: nothing else may create them.
    pub(super) expected: BTreeSet<RegionId>,
    /// Peers that are ending. Their regions have no other peer here until they are gone.
    pub(super) endings: BTreeMap<RegionId, PeerId>,
    /// Claims of splits that wait for the end of another peer: the parent, the child and its peer.
    pub(super) waiting_claims: Vec<(RegionId, RegionId, PeerId)>,
    /// Effects that follow once their records are durable, by the records' sequences.
    pub(super) effects: BTreeMap<u64, (RegionId, Effect)>,
}

impl Lifecycle {
    /// Notes that the peer of a region has data now.
    pub(crate) fn on_data(&mut self, region_id: RegionId) {
        self.without_data.remove(&region_id);
    }

    /// Takes over the end of a peer that an earlier run has recorded; upkeep finishes it.
    pub(crate) fn resume_end(&mut self, region_id: RegionId, peer_id: PeerId) {
        self.endings.insert(region_id, peer_id);
    }
}

impl<P: Peers> Host<'_, P> {
    pub(crate) fn add_peer(&mut self, peer: P::Peer) {
        if peer.region().is_none() {
            self.lifecycle.without_data.insert(peer.region_id());
        }
        self.peers.insert(peer);
    }

    pub(super) fn start_peer(&mut self, now: Instant, start: PeerStart) {
        self.add_peer(self.peers.create(now, start));
    }

    pub(super) fn with_peer(
        &mut self,
        region_id: RegionId,
        act: impl FnOnce(&mut P::Peer, &mut RoundOutput),
    ) {
        if let Some(peer) = self.peers.get_mut(&region_id) {
            act(peer, self.out);
            self.peers.touch(region_id);
        }
    }

    /// Returns whether a peer of this id must not begin here: it has ended here, or another peer's data is still being
    /// deleted.
    pub(super) fn is_barred(&self, region_id: RegionId, peer_id: PeerId) -> bool {
        if self.lifecycle.endings.contains_key(&region_id) || self.lifecycle.expected.contains(&region_id) {
            return true;
        }
        let tombstone = self.shared.kv.get(&keys::tombstone_key(region_id, peer_id));
        self.shared
            .error_handler
            .or_fail_peer(region_id, "read a tombstone", tombstone)
            .is_none_or(|row| row.is_some())
    }

    /// Adds a record to the round's log batch. Its effect follows once the record is durable.
    pub(super) fn record(
        &mut self,
        region_id: RegionId,
        cause: Option<(RegionId, Index)>,
        change: LifecycleChange,
        effect: impl FnOnce(LifecycleRecord) -> Effect,
    ) {
        let record = LifecycleRecord { sequence: self.shared.next_record(), cause, change };
        self.out.recorded.push(record.sequence);
        self.out.batch.records.push(record.clone());
        self.out.is_synced = true;
        self.lifecycle.effects.insert(record.sequence, (region_id, effect(record)));
    }

    /// Hands the effects of durable records to the appliers.
    pub(crate) fn on_recorded(&mut self, sequences: &[u64]) {
        for sequence in sequences {
            if let Some((region_id, effect)) = self.lifecycle.effects.remove(sequence) {
                self.out.applies.push((region_id, ApplyMail::Effect(Box::new(effect))));
            }
        }
    }
}
