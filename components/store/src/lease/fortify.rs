//! Fortifying needs no message of its own. A leader's messages name the epoch in which the follower's store supports it. If
//! that epoch still lasts, the follower fortifies the leader, and its answers name the epoch too.

use raft::{Fortification, MessageBody};
use types::{Feature, Instant, RegionId, StoreId};

use super::Support;
use crate::{
    health::other::OtherHealth,
    message::{Follower, RaftEnvelope, SleepDigest, Sleeper},
    peer::{
        Peer,
        other_stores::OtherStores,
        standing::{Following, Leading, Standing},
    },
    round::RaftWorker,
    shared::Shared,
};

impl Support {
    /// Hands a message to its peer, and takes the epoch in it.
    pub(crate) fn deliver(
        &mut self,
        now: Instant,
        peer: &mut Peer,
        envelope: RaftEnvelope,
        others: &OtherStores,
    ) {
        let (from, term, epoch) = (envelope.from, envelope.message.term, envelope.support_epoch);
        let is_pre_vote = matches!(envelope.message.body, MessageBody::VoteRequest { is_pre_vote: true, .. });
        let is_taken = peer.on_message(now, envelope);
        if term > peer.group.term() && !is_pre_vote {
            return self.probe_leader(peer);
        }
        if is_pre_vote
            && peer.group.is_quiet()
            && peer.group.fortification(from.id) == Some(Fortification::Wanted)
        {
            // The heartbeats to this peer may have backed off while it could not answer.
            peer.group.reassure(from.id, peer.group.term());
        }
        if !is_taken || epoch.is_none() || term != peer.group.term() {
            return;
        }
        let health = others.health_of(from.store_id);
        if peer.is_leader() {
            if epoch == health.received_support {
                peer.set_fortification(now, from.id, Fortification::Given);
            }
        } else if epoch == health.given_support && peer.group.fortify(from.id, term) {
            let following = Following { leader_store: from.store_id, term };
            if !matches!(&peer.standing, Standing::Following(known) if *known == following) {
                self.set_standing(peer, Standing::Following(following));
            }
        }
    }

    /// Makes a peer's standing agree with its role, term and configuration.
    pub(super) fn update_standing(
        &mut self,
        now: Instant,
        peer: &mut Peer,
        others: &OtherStores,
        shared: &Shared,
    ) {
        let is_current = match &peer.standing {
            Standing::Free => !peer.is_leader(),
            Standing::Following(_) => peer.group.is_fortifying(),
            Standing::Leading(leading) => peer.is_leader() && leading.describes(peer),
        };
        if !is_current {
            let leading = if peer.is_leader() {
                Leading::of(now, peer, others, shared, &mut self.supporters)
            } else {
                None
            };
            self.set_standing(peer, leading.map_or(Standing::Free, |it| Standing::Leading(Box::new(it))));
        }
    }

    /// Replaces a peer's standing, and releases the followers that it no longer leads.
    pub(super) fn set_standing(&mut self, peer: &mut Peer, standing: Standing) {
        self.count(peer, SleepDigest::remove);
        let before = std::mem::replace(&mut peer.standing, standing);
        self.count(peer, SleepDigest::add);
        let Standing::Leading(before) = before else { return };
        for (peer_id, store, _) in before.followers {
            if !matches!(&peer.standing, Standing::Leading(leading) if leading.leads(peer_id, before.term)) {
                let released = Follower { region_id: peer.region_id, peer_id, term: before.term };
                self.releases.grant(store, released);
            }
        }
    }

    fn count(&mut self, peer: &Peer, count: fn(&mut SleepDigest, Sleeper)) {
        let in_term = |term| Sleeper { region_id: peer.region_id, term };
        match &peer.standing {
            Standing::Free => {}
            Standing::Following(it) => {
                count(&mut self.digests.of(it.leader_store).following, in_term(it.term))
            }
            Standing::Leading(it) => {
                it.fortifying_stores()
                    .for_each(|store| count(&mut self.digests.of(store).leading, in_term(it.term)));
            }
        }
    }
}

impl RaftWorker {
    /// Makes the leaders hold their entries for a store that has begun to refuse them, or send them once it has stopped.
    pub(crate) fn follow_refusal(&mut self, now: Instant, store: StoreId, before: OtherHealth) {
        let health = self.others.health_of(store);
        let refusals =
            |it: OtherHealth| [RegionId::PLACEMENT, RegionId::FIRST].map(|id| it.refuses_entries(id));
        if refusals(before) == refusals(health) || !self.shared.version.get().has(Feature::Support) {
            return;
        }
        for peer in self.peers.values_mut() {
            let Some(follower) = peer.follower_on(store) else { continue };
            peer.group.hold_entries(now, follower, health.refuses_entries(peer.region_id));
            if peer.group.match_index(follower) < Some(peer.group.last().index) {
                self.support.unfortified.insert(peer.region_id);
            }
        }
    }

    /// Ends the fortifications of the epochs that have ended between this store and another.
    pub(crate) fn on_support_changed(&mut self, now: Instant, store: StoreId, before: OtherHealth) {
        let health = self.others.health_of(store);
        if before.given_support.is_some() && health.given_support != before.given_support {
            self.for_each_peer(|peer| {
                let is_led_there =
                    matches!(&peer.standing, Standing::Following(it) if it.leader_store == store);
                if is_led_there {
                    peer.group.withdraw_support(now);
                }
                is_led_there
            });
        }
        self.support.throttles.entry(store).or_default().on_health(now, before, health);
        if health.received_support == before.received_support {
            return;
        }
        self.support.supporters.clear();
        for peer in self.peers.values_mut() {
            let Some(follower) = peer.follower_on(store) else { continue };
            let was_at_rest = peer.group.is_at_rest();
            let was_given = peer.group.fortification(follower) == Some(Fortification::Given);
            peer.set_fortification(now, follower, Fortification::Unavailable);
            if was_at_rest && !peer.has_quorum_of(&self.others) {
                peer.group.quorum_lost(now);
            }
            if was_given && (health.received_support.is_none() || !peer.group.is_quiet()) {
                peer.touch(&mut self.touched);
            } else if health.received_support.is_some() {
                self.support.unfortified.insert(peer.region_id);
            }
        }
    }
}
