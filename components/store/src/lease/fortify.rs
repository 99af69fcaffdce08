//! The beginning and end of fortifications.
//!
//! Fortifying needs no message of its own. A leader's messages name the epoch in which the follower's store supports it. If
//! that epoch still lasts, the follower fortifies the leader, and its answers name the epoch too. A message that names any
//! other epoch fortifies nothing, so a delayed one cannot revive a promise that has ended.

use raft::{Fortification, MessageBody};
use types::{Instant, RegionId, StoreId};

use super::{
    FortifyState, LeasePeer, Support,
    state::{Following, Leading, follower_on, set_fortification},
};
use crate::{
    health::state::{other::OtherHealth, other_stores::OtherStores},
    message::{Follower, RaftEnvelope, SleepDigest, Sleeper},
    replica::Scope,
    shared::Shared,
};

impl Support {
    /// Hands a message to its peer, and takes the epoch in it.
    pub(crate) fn deliver(
        &mut self,
        now: Instant,
        peer: &mut impl LeasePeer,
        envelope: &mut RaftEnvelope,
        others: &OtherStores,
    ) {
        let (from, term, epoch) = (envelope.from, envelope.message.term, envelope.support_epoch);
        let is_pre_vote = envelope.is_pre_vote();
        let is_bound = cfg!(debug_assertions)
            && peer.group().is_fortifying()
            && matches!(envelope.message.body, MessageBody::VoteRequest { is_forced: false, .. });
        let vote = is_bound.then(|| peer.group().hard_state().vote);
        let is_taken = peer.receive(now, envelope);
        if let Some(vote) = vote {
            assert_eq!(
                peer.group().hard_state().vote,
                vote,
                "S3: a peer that fortifies its leader gives no vote"
            );
        }
        if term > peer.group().term() && !is_pre_vote {
            return self.probe_leader(peer);
        }
        if is_pre_vote
            && peer.group().is_quiet()
            && peer.group().fortification(from.id) == Some(Fortification::Wanted)
        {
            // The heartbeats to this peer may have backed off while it could not answer.
            let own_term = peer.group().term();
            peer.group_mut().reassure(from.id, own_term);
        }
        if !is_taken || epoch.is_none() || term != peer.group().term() {
            return;
        }
        let health = others.health_of(from.store_id);
        if peer.is_leader() {
            if epoch == health.received_support {
                set_fortification(peer, now, from.id, Fortification::Given);
            }
        } else if epoch == health.given_support && peer.group_mut().fortify(from.id, term) {
            let following = Following { leader_store: from.store_id, term };
            if !matches!(peer.fortify_state(), FortifyState::Following(known) if *known == following) {
                self.set_state(peer, FortifyState::Following(following));
            }
        }
    }

    /// Makes a peer's state agree with its role, term and configuration.
    pub(super) fn update_state(
        &mut self,
        now: Instant,
        peer: &mut impl LeasePeer,
        others: &OtherStores,
        shared: &Shared,
    ) {
        let is_current = match peer.fortify_state() {
            FortifyState::Free => !peer.is_leader(),
            FortifyState::Following(_) => peer.group().is_fortifying(),
            FortifyState::Leading(leading) => peer.is_leader() && leading.describes(peer),
        };
        if !is_current {
            let leading = if peer.is_leader() {
                Leading::of(now, peer, others, shared, &mut self.supporters)
            } else {
                None
            };
            self.set_state(
                peer,
                leading.map_or(FortifyState::Free, |it| FortifyState::Leading(Box::new(it))),
            );
        }
    }

    /// Replaces a peer's state, and releases the followers that it no longer leads.
    pub(super) fn set_state(&mut self, peer: &mut impl LeasePeer, state: FortifyState) {
        self.count(peer, SleepDigest::remove);
        let before = std::mem::replace(peer.fortify_state_mut(), state);
        self.count(peer, SleepDigest::add);
        let FortifyState::Leading(before) = before else { return };
        for (peer_id, store, _) in before.followers {
            if !matches!(peer.fortify_state(), FortifyState::Leading(leading) if leading.leads(peer_id, before.term))
            {
                let released = Follower { region_id: peer.region_id(), peer_id, term: before.term };
                self.releases.grant(store, released);
            }
        }
    }

    fn count(&mut self, peer: &impl LeasePeer, count: fn(&mut SleepDigest, Sleeper)) {
        let in_term = |term| Sleeper { region_id: peer.region_id(), term };
        match peer.fortify_state() {
            FortifyState::Free => {}
            FortifyState::Following(it) => {
                count(&mut self.digests.of(it.leader_store).following, in_term(it.term))
            }
            FortifyState::Leading(it) => {
                it.fortifying_stores()
                    .for_each(|store| count(&mut self.digests.of(store).leading, in_term(it.term)));
            }
        }
    }

    /// Makes the leaders hold their entries for a store that has begun to refuse them, or send them once it has stopped.
    pub(crate) fn follow_refusal(
        &mut self,
        scope: &mut Scope<'_, impl LeasePeer>,
        now: Instant,
        store: StoreId,
        before: OtherHealth,
    ) {
        let health = scope.others.health_of(store);
        let refusals =
            |it: OtherHealth| [RegionId::PLACEMENT, RegionId::FIRST].map(|id| it.refuses_entries(id));
        if refusals(before) == refusals(health) {
            return;
        }
        for peer in scope.peers.values_mut() {
            let Some(follower) = follower_on(peer, store) else { continue };
            let is_refused = health.refuses_entries(peer.region_id());
            peer.group_mut().hold_entries(now, follower, is_refused);
            if peer.group().match_index(follower) < Some(peer.group().last().index) {
                self.deferred.insert(peer.region_id());
            }
        }
    }

    /// Ends the fortifications of the epochs that have ended between this store and another.
    pub(crate) fn on_support_changed(
        &mut self,
        scope: &mut Scope<'_, impl LeasePeer>,
        now: Instant,
        store: StoreId,
        before: OtherHealth,
    ) {
        let health = scope.others.health_of(store);
        if health.given_support.is_some() {
            assert!(before.given_support <= health.given_support, "S2: an epoch never returns");
        }
        if before.given_support.is_some() && health.given_support != before.given_support {
            scope.for_each_peer(|peer| {
                let is_led_there = peer.fortify_state().follows(store);
                if is_led_there {
                    peer.group_mut().withdraw_support(now);
                }
                is_led_there
            });
        }
        self.throttles.entry(store).or_default().on_health(now, before, health);
        if health.received_support == before.received_support {
            return;
        }
        self.supporters.clear();
        for peer in scope.peers.values_mut() {
            let Some(follower) = follower_on(peer, store) else { continue };
            let was_at_rest = peer.group().is_at_rest();
            let was_given = peer.group().fortification(follower) == Some(Fortification::Given);
            set_fortification(peer, now, follower, Fortification::Unavailable);
            if was_at_rest && !peer.has_quorum_of(scope.others) {
                peer.group_mut().quorum_lost(now);
            }
            if was_given && (health.received_support.is_none() || !peer.group().is_quiet()) {
                peer.touch(scope.touched);
            } else if health.received_support.is_some() {
                self.deferred.insert(peer.region_id());
            }
        }
    }
}
