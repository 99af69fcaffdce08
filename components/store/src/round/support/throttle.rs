//! The limit on heartbeats and pre-votes to a store whose support is missing or flaps.
//!
//! Without support, all regions repeat these messages by their timers. They would fill a narrow link and crowd out the store
//! heartbeats, and so end the support again as soon as it returns. The limit therefore falls with each lapse, and rises with time.

use raft::{Fortification, MessageBody};
use types::{Feature, Incarnation, Instant, RegionId};

use crate::{
    limits::{
        THROTTLE_DOUBLES_AFTER, THROTTLE_HALVINGS, THROTTLE_INTERVAL, THROTTLE_MESSAGES_MAX,
        UNSUPPORTED_MESSAGES_MAX,
    },
    message::{Lane, RaftEnvelope, StoreMessage},
    peer::Peer,
    round::RaftWorker,
};

/// A raft worker's limit for one store.
#[derive(Default)]
pub(super) struct Throttle {
    /// The run of the store that has last given support.
    supporter: Option<Incarnation>,
    ends_at: Instant,
    /// The end of the present interval, and its messages.
    interval: (Instant, usize),
}

impl Throttle {
    /// Notes a new epoch of support. A restart says nothing about the link.
    pub(super) fn on_support(&mut self, now: Instant, supporter: Incarnation) {
        if self.supporter.replace(supporter) == Some(supporter) {
            let [each, most] = THROTTLE_HALVINGS.map(|count| count * THROTTLE_DOUBLES_AFTER);
            self.ends_at = now + (self.ends_at.since(now) + each).min(most);
        }
    }

    fn limit(&self, now: Instant, has_support: bool) -> Option<usize> {
        let halvings = self.ends_at.since(now).as_secs().div_ceil(THROTTLE_DOUBLES_AFTER.as_secs());
        let limit = THROTTLE_MESSAGES_MAX >> halvings;
        if has_support { (halvings > 0).then_some(limit) } else { Some(limit.min(UNSUPPORTED_MESSAGES_MAX)) }
    }

    fn admits(&mut self, now: Instant, limit: usize) -> bool {
        let (end, count) = self.interval;
        self.interval = if now < end { (end, count + 1) } else { (now + THROTTLE_INTERVAL, 1) };
        self.interval.1 <= limit
    }
}

impl RaftWorker {
    /// Drops the round's messages beyond the limits.
    pub(super) fn throttle_messages(&mut self, now: Instant) {
        if !self.shared.version.get().has(Feature::Support) {
            return;
        }
        for (to, messages) in self.out.messages.batches_in(Lane::Liveness) {
            let throttle = self.support.throttles.entry(to).or_default();
            let Some(limit) = throttle.limit(now, self.others.health_of(to).received_support.is_some())
            else {
                continue;
            };
            messages.retain(|message| {
                let StoreMessage::Raft(envelope) = message else { return true };
                let is_limited =
                    self.peers.get(&envelope.region_id).is_some_and(|peer| is_limited(peer, envelope));
                !is_limited || throttle.admits(now, limit)
            });
        }
    }
}

/// Exempts the placement group, which all clients need, and the heartbeats within a fortified group, which serve requests.
fn is_limited(Peer { group, .. }: &Peer, envelope: &RaftEnvelope) -> bool {
    let is_fortified =
        group.is_fortified() && group.fortification(envelope.to.id) == Some(Fortification::Given);
    envelope.region_id != RegionId::PLACEMENT
        && !is_fortified
        && matches!(
            envelope.message.body,
            MessageBody::Heartbeat { .. } | MessageBody::VoteRequest { is_pre_vote: true, .. }
        )
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn the_limit_falls_with_each_lapse_within_a_run_and_rises_with_time() {
        let (mut throttle, now) = (Throttle::default(), Instant::ZERO);
        let limits = [1, 2, 2, 2, 2, 2].map(|run| {
            throttle.on_support(now, Incarnation(run));
            throttle.limit(now, true)
        });
        assert_eq!(limits, [None, None, Some(1_024), Some(128), Some(16), Some(16)]);
        let later = |seconds, has_support| throttle.limit(now + Duration::from_secs(seconds), has_support);
        assert_eq!([later(10, true), later(90, true), later(90, false)], [Some(32), None, Some(50)]);
    }
}
