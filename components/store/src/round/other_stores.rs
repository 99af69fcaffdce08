//! The effect of the other stores' health on the peers of a raft worker.

use std::sync::Arc;

use types::{Instant, StoreId};

use super::{RaftWorker, scope};
use crate::{
    health::state::{fitness::Reason, other::OtherHealth, other_stores::AvoidedStores},
    lease,
    peer::Peer,
    replica::{Driven, Replica},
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
            self.support.resume_campaigns(scope!(self), now);
        }
        if before.link.has_backlog && !health.link.has_backlog {
            lease::note_receiving(&self.shared, now, store);
        }
        self.support.follow_refusal(scope!(self), now, store, before);
        self.support.on_support_changed(scope!(self), now, store, before);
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
        self.peers.values_mut().for_each(|peer| peer.avoid(&avoided));
        self.others.avoided = avoided;
    }

    /// Lets the regions elect other leaders whose leaders were on a store that is down or has restarted.
    fn suspect_leaders(&mut self, now: Instant, store: StoreId) {
        scope!(self).for_each_peer(|peer| suspect_leader_on(peer, now, |it| it == store));
    }
}

/// Hastens the election of a peer that waits for a leader on a store that is down, and returns whether it has. A leader that
/// has not spoken yet is known by the peer's vote: the first one of a split's child, or the winner of an election.
pub(super) fn suspect_leader_on(
    peer: &mut Peer,
    now: Instant,
    is_down: impl FnOnce(StoreId) -> bool,
) -> bool {
    let awaited = peer.group().leader().or_else(|| peer.group().hard_state().vote);
    let is_led_there = awaited.and_then(|id| peer.find_store(id)).is_some_and(is_down);
    if is_led_there {
        peer.group_mut().suspect_leader(now);
    }
    is_led_there
}
