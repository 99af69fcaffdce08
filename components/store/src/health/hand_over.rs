//! The priority of a raft worker's peers in elections, and the hand-over of an unfit store's leaderships.
//!
//! A store with a stuck or full disk still sends heartbeats, so no follower would depose its leaders. It has to leave by
//! itself: it lowers its priority in elections, and regularly transfers each leadership to the best voter. Unless the store
//! is stopping or the replica is corrupt, that voter must be on a fitter store, so two unfit stores do not pass a region back
//! and forth.

use raft::{PeerStatus, Replication};
use types::{Instant, StoreId};

use crate::{
    disk::space::Space,
    health::state::{
        fitness::{Ability, LeaderPreference, Reason, Unfitness},
        other::OtherHealth,
    },
    limits::{DRAIN_INTERVAL, HAND_OVER_INTERVAL, SILENT_AFTER},
    operation::Context,
    peer::Peer,
    replica::{Driven, Members, Replica, Scope},
};

/// A raft worker's knowledge of whether its store should lead.
#[derive(Default)]
pub(crate) struct HandOver {
    /// The reasons for which this store should lead nothing now.
    unfitness: Unfitness,
    preference: LeaderPreference,
    /// The next time at which an unfit store tries to hand over its leaderships.
    next_hand_over: Option<Instant>,
}

impl HandOver {
    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.next_hand_over
    }

    /// Returns the priority of this store's peers in elections.
    pub(crate) fn priority(&self) -> i32 {
        self.preference.priority(self.unfitness)
    }

    /// Hands over this store's leaderships if it has become unfit to lead.
    pub(crate) fn on_own_fitness(&mut self, scope: &mut Scope<'_, Peer>, now: Instant, unfitness: Unfitness) {
        self.unfitness = unfitness;
        self.next_hand_over = (!unfitness.is_fit()).then_some(now);
        self.set_priorities(scope);
    }

    pub(crate) fn on_preference(&mut self, scope: &mut Scope<'_, Peer>, preference: LeaderPreference) {
        self.preference = preference;
        self.set_priorities(scope);
    }

    fn set_priorities(&mut self, scope: &mut Scope<'_, Peer>) {
        let priority = self.priority();
        scope.peers.values_mut().for_each(|peer| peer.group_mut().set_priority(priority));
    }

    /// Hands over the leaderships, if it is time.
    pub(crate) fn tick(&mut self, scope: &mut Scope<'_, Peer>, now: Instant, space: Space) {
        if self.next_hand_over.is_none_or(|at| now < at) {
            return;
        }
        let is_stopping = self.unfitness.has(Reason::Stopping);
        self.next_hand_over = Some(now + if is_stopping { DRAIN_INTERVAL } else { HAND_OVER_INTERVAL });
        let own = Ability::of(self.unfitness, space == Space::Out);
        let others = scope.others;
        scope.for_each_peer(|peer| hand_over(peer, now, |store| others.health_of(store), own, is_stopping));
    }
}

/// Hands the leadership to the best voter whose store can lead. A store that is about to stop takes any live voter;
/// another unfit store keeps the leadership if all others are silent or no fitter, unless this peer is in
/// quarantine. Returns whether a transfer has begun.
fn hand_over(
    peer: &mut Peer,
    now: Instant,
    health_of: impl Fn(StoreId) -> OtherHealth,
    own: Ability,
    is_stopping: bool,
) -> bool {
    if !peer.is_leader() || peer.group().is_transferring() {
        return false;
    }
    let voters = &peer.group().configuration().voters;
    // A peer that is far behind would block the region's writes until it has caught up.
    let rank = |member: &PeerStatus| {
        let health = health_of(peer.find_store(member.id)?);
        let ability = Ability::of(health.unfitness, health.link.refuses_entries);
        let is_ready = member.replication == Replication::Replicate && now < member.heard_at + SILENT_AFTER;
        let can_lead = !health.is_cut_off()
            && !peer.is_in_quarantine(member.id)
            && (is_stopping || ((ability > own || peer.is_quarantined()) && is_ready));
        can_lead.then_some((ability, is_ready, member.match_index, member.heard_at, member.id))
    };
    let status = peer.group().status();
    let others = status
        .peers
        .iter()
        .filter(|member| member.id != peer.me().id && voters.binary_search(&member.id).is_ok());
    let Some((.., best)) = others.filter_map(rank).max() else { return false };
    if let Err(error) = peer.transfer_leader(now, best) {
        tracing::debug!(region = peer.region_id().0, %error, "the leadership cannot be handed over yet");
        return false;
    }
    true
}
