//! The priority of a raft worker's peers in elections, and the hand-over of an unfit store's leaderships.

use types::Instant;

use crate::{
    health::fitness::{Ability, LeaderPreference, Reason, Unfitness},
    limits::{DRAIN_INTERVAL, HAND_OVER_INTERVAL},
    round::RaftWorker,
};

impl RaftWorker {
    /// Hands over this store's leaderships if it has become unfit to lead.
    pub(super) fn on_own_fitness(&mut self, now: Instant, unfitness: Unfitness) {
        self.unfitness = unfitness;
        self.next_hand_over = (!unfitness.is_fit()).then_some(now);
        self.set_priorities();
    }

    pub(super) fn on_preference(&mut self, preference: LeaderPreference) {
        self.preference = preference;
        self.set_priorities();
    }

    /// Returns the priority of this store's peers in elections.
    pub(crate) fn priority(&self) -> i32 {
        self.preference.priority(self.unfitness)
    }

    fn set_priorities(&mut self) {
        let priority = self.priority();
        self.peers.values_mut().for_each(|peer| peer.group.set_priority(priority));
    }

    pub(super) fn hand_over(&mut self, now: Instant) {
        let is_stopping = self.unfitness.has(Reason::Stopping);
        self.next_hand_over = Some(now + if is_stopping { DRAIN_INTERVAL } else { HAND_OVER_INTERVAL });
        let own = Ability::of(self.unfitness, self.space.is_refusal_reported(self.shared.version.get()));
        let others = std::mem::take(&mut self.others);
        self.for_each_peer(|peer| peer.hand_over(now, |store| others.health_of(store), own, is_stopping));
        self.others = others;
    }
}
