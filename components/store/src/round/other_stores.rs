//! The health of the other stores, as the liveness worker has told it to a raft worker, and its effect on the peers.

use std::{collections::BTreeMap, sync::Arc};

use raft::MessageBody;
use types::{Instant, StoreId};

use super::RaftWorker;
use crate::{
    health::{fitness::Reason, liveness::OtherHealth},
    message::RaftEnvelope,
    peer::{AvoidedStores, Peer},
};

#[derive(Default)]
pub(crate) struct OtherStores {
    health_by_store: BTreeMap<StoreId, OtherHealth>,
    /// True if the disk of another store is full.
    pub(super) has_full_store: bool,
    pub(crate) avoided: Arc<AvoidedStores>,
}

impl OtherStores {
    pub(crate) fn health_of(&self, store: StoreId) -> OtherHealth {
        self.health_by_store.get(&store).copied().unwrap_or_default()
    }

    /// Returns whether a message asks a sleeping peer for an election that the region does not need: the sender was cut
    /// off, and its store is not yet trusted to be back. Once it is, the leader wakes for it. Until then a flapping
    /// link would wake every region again and again.
    pub(crate) fn is_premature(&self, peer: &Peer, envelope: &RaftEnvelope) -> bool {
        let is_pre_vote = matches!(envelope.message.body, MessageBody::VoteRequest { is_pre_vote: true, .. });
        is_pre_vote
            && (peer.sleep.is_asleep() || peer.group.is_fortifying() || peer.group.is_quiet())
            && !self.health_of(envelope.from.store_id).is_live
    }
}

impl RaftWorker {
    /// Takes the new health of another store.
    pub(super) fn on_store_health(&mut self, now: Instant, store: StoreId, health: OtherHealth) {
        let before = self.others.health_by_store.insert(store, health).unwrap_or_default();
        self.others.has_full_store =
            self.others.health_by_store.values().any(|other| other.unfitness.has(Reason::DiskFull));
        if before.is_unreachable() != health.is_unreachable()
            || before.unfitness.is_fit() != health.unfitness.is_fit()
        {
            self.share_avoided();
        }
        let is_restarted = before.incarnation.0 > 0 && before.incarnation != health.incarnation;
        if is_restarted || (health.is_suspected && !before.is_suspected) {
            self.suspect_leaders(now, store);
        }
        self.on_sleepers_store(now, store, before, is_restarted);
        self.on_support_changed(now, store, before);
    }

    /// Tells every peer which stores get no leadership now.
    fn share_avoided(&mut self) {
        let stores = |is_meant: fn(OtherHealth) -> bool| {
            self.others.health_by_store.iter().filter(|(_, it)| is_meant(**it)).map(|(id, _)| *id).collect()
        };
        let avoided = Arc::new(AvoidedStores {
            unreachable: stores(OtherHealth::is_unreachable),
            unfit: stores(|it| !it.unfitness.is_fit()),
        });
        self.peers.values_mut().for_each(|peer| peer.avoided = Arc::clone(&avoided));
        self.others.avoided = avoided;
    }

    /// Lets the regions elect other leaders whose leaders were on a store that is down or has restarted.
    fn suspect_leaders(&mut self, now: Instant, store: StoreId) {
        self.for_each_peer(|peer| {
            let is_led_there =
                !peer.is_leader() && peer.leader_identity().is_some_and(|leader| leader.store_id == store);
            if is_led_there {
                peer.group.suspect_leader(now);
            }
            is_led_there
        });
    }
}

impl Peer {
    /// Returns whether a quorum of the region's stores confirms that it hears this one.
    pub(crate) fn has_quorum_of(&self, others: &OtherStores) -> bool {
        raft::quorum::joint(self.group.configuration(), |id| {
            id == self.me.id || self.find_store(id).is_some_and(|store| others.health_of(store).confirms())
        })
    }
}
