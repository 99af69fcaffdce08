//! The effect of the other stores' health on the peers of a raft worker.

use std::sync::Arc;

use types::{Instant, StoreId};

use super::RaftWorker;
use crate::{
    health::{fitness::Reason, other::OtherHealth},
    peer::{AvoidedStores, Peer, other_stores::OtherStores},
};

impl RaftWorker {
    /// Takes the new health of another store.
    pub(super) fn on_store_health(&mut self, now: Instant, store: StoreId, health: OtherHealth) {
        let before = self.others.health_by_store.insert(store, health).unwrap_or_default();
        self.others.has_full_store =
            self.others.health_by_store.values().any(|other| other.unfitness.has(Reason::DiskFull));
        if before.is_cut_off() != health.is_cut_off()
            || before.unfitness.is_fit() != health.unfitness.is_fit()
        {
            self.share_avoided();
        }
        let is_restarted = before.incarnation.0 > 0 && before.incarnation != health.incarnation;
        if is_restarted || (health.is_suspected && !before.is_suspected) {
            self.suspect_leaders(now, store);
        }
        if health.confirms() && (is_restarted || !before.confirms()) {
            self.resume_campaigns(now);
        }
        if before.link.has_backlog && !health.link.has_backlog {
            self.note_receiving(now, store);
        }
        self.follow_refusal(now, store, before);
        self.on_sleepers_store(now, store, before, is_restarted);
        self.on_support_changed(now, store, before);
    }

    /// Tells every peer which stores get no leadership now.
    fn share_avoided(&mut self) {
        let stores = |is_meant: fn(OtherHealth) -> bool| {
            self.others.health_by_store.iter().filter(|(_, it)| is_meant(**it)).map(|(id, _)| *id).collect()
        };
        let avoided = Arc::new(AvoidedStores {
            unreachable: stores(OtherHealth::is_cut_off),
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
