//! The limits on heartbeats and pre-votes to a store whose link is in trouble.
//!
//! Without support, all regions repeat these messages by their timers. They would fill a narrow link and crowd out the store
//! heartbeats, and so end the support again as soon as it returns. So a lapse of support lowers the limit, and from there it follows
//! the link like a congestion window: it falls while round trips show a queue, and rises quickly while they do not.

use raft::{Fortification, MessageBody, RaftGroup};
use types::{Incarnation, Instant, RegionId};

use super::{LeasePeer, Support};
use crate::{
    health::state::other::OtherHealth,
    limits::{
        CAMPAIGNS_WITHOUT_STUCK_LINKS, STUCK_RETRIES_MAX, THROTTLE_GROWTH_PART, THROTTLE_INTERVAL,
        THROTTLE_LAPSE_FACTOR, THROTTLE_MESSAGES_MAX, THROTTLE_MESSAGES_MIN, UNSUPPORTED_MESSAGES_MAX,
    },
    message::{Lane, RaftEnvelope, StoreMessage},
    replica::Scope,
};

/// A raft worker's limit for one store.
#[derive(Default)]
pub(super) struct Throttle {
    /// The run of the store that has last given support.
    supporter: Option<Incarnation>,
    /// The messages of one interval. `None` if the link has shown that it needs no limit.
    limit: Option<usize>,
    interval_end: Instant,
    sent: SentCounts,
}

/// The messages of the present interval. Each kind has a quota of its own, so idle regions delay none for which a client waits.
#[derive(Default)]
struct SentCounts {
    idle: usize,
    awaited: usize,
    retries: usize,
}

impl Throttle {
    /// Takes a change in the other store's health. A new epoch after a restart says nothing about the link.
    pub(super) fn on_health(&mut self, now: Instant, before: OtherHealth, health: OtherHealth) {
        self.advance(now, before);
        let is_new_epoch =
            health.received_support.is_some() && health.received_support != before.received_support;
        if is_new_epoch && self.supporter.replace(health.incarnation) == Some(health.incarnation) {
            self.set_limit(self.limit.unwrap_or(THROTTLE_MESSAGES_MAX) / THROTTLE_LAPSE_FACTOR);
        }
    }

    /// Ends the intervals up to `now`, in which the store had this health.
    fn advance(&mut self, now: Instant, health: OtherHealth) {
        while self.interval_end <= now {
            let before = self.limit;
            if let (Some(limit), Some(_)) = (self.limit, health.received_support) {
                self.set_limit(if health.link.is_congested {
                    limit / 2
                } else {
                    limit + limit / THROTTLE_GROWTH_PART
                });
            }
            let start = if self.limit == before { now } else { self.interval_end };
            (self.interval_end, self.sent) = (start + THROTTLE_INTERVAL, SentCounts::default());
        }
    }

    fn set_limit(&mut self, limit: usize) {
        self.limit = (limit < THROTTLE_MESSAGES_MAX).then_some(limit.max(THROTTLE_MESSAGES_MIN));
    }

    fn limit(&self, health: OtherHealth) -> usize {
        let limit = self.limit.unwrap_or(usize::MAX);
        if health.received_support.is_some() { limit } else { limit.min(UNSUPPORTED_MESSAGES_MAX) }
    }

    fn admits(
        &mut self,
        group: &RaftGroup,
        envelope: &RaftEnvelope,
        health: OtherHealth,
        is_awaited: bool,
    ) -> bool {
        if matches!(envelope.message.body, MessageBody::Heartbeat { .. }) {
            if group.has_resting_quorum() && health.link.is_stuck {
                return take(&mut self.sent.retries, STUCK_RETRIES_MAX);
            }
            // The heartbeats within a fortified group serve requests. Those that keep a leader cost less than an election.
            let is_fortified =
                group.is_fortified() && group.fortification(envelope.to.id) == Some(Fortification::Given);
            let is_clear = health.received_support.is_some() && !health.link.is_congested;
            if is_fortified || (is_clear && !group.has_resting_quorum()) {
                return true;
            }
        } else if !envelope.is_pre_vote() {
            return true;
        } else if health.link.is_stuck && group.campaign_count() <= CAMPAIGNS_WITHOUT_STUCK_LINKS {
            return false;
        }
        let limit = self.limit(health);
        // All clients need the placement group.
        envelope.region_id == RegionId::PLACEMENT
            || take(if is_awaited { &mut self.sent.awaited } else { &mut self.sent.idle }, limit)
    }
}

/// Counts a message, and returns whether it is within its quota.
fn take(count: &mut usize, quota: usize) -> bool {
    *count += 1;
    *count <= quota
}

impl Support {
    /// Drops the round's messages beyond the limits.
    pub(super) fn throttle_messages(&mut self, scope: &mut Scope<'_, impl LeasePeer>, now: Instant) {
        for (to, messages) in scope.out.messages.batches_in(Lane::Liveness) {
            let (throttle, health) = (self.throttles.entry(to).or_default(), scope.others.health_of(to));
            throttle.advance(now, health);
            if throttle.limit(health) == usize::MAX && !health.link.is_stuck {
                continue;
            }
            messages.retain(|message| {
                let StoreMessage::Raft(envelope) = message else { return true };
                scope.peers.get(&envelope.region_id).is_none_or(|peer| {
                    throttle.admits(
                        peer.group(),
                        envelope,
                        health,
                        self.campaigns.has_waiting_client(now, peer),
                    )
                })
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message::SupportEpoch;

    fn supporting(run: u64) -> OtherHealth {
        let received_support = Some(SupportEpoch::new(run, 1));
        OtherHealth { incarnation: Incarnation(run), received_support, ..OtherHealth::default() }
    }

    #[test]
    fn the_limit_falls_with_lapses_and_congestion_and_ends_within_six_seconds_without_them() {
        let mut throttle = Throttle::default();
        let limits = [1, 2, 2, 2, 2, 2].map(|run| {
            throttle.on_health(Instant::ZERO, OtherHealth::default(), supporting(run));
            throttle.limit
        });
        assert_eq!(limits, [None, None, Some(1_024), Some(128), Some(16), Some(16)]);
        let mut limit_at = |millis, is_congested| {
            let mut health = supporting(2);
            health.link.is_congested = is_congested;
            throttle.advance(Instant::from_millis(millis), health);
            throttle.limit
        };
        assert_eq!(
            [limit_at(700, false), limit_at(60_000, true), limit_at(66_000, false)],
            [Some(33), Some(16), None]
        );
        assert_eq!(throttle.limit(OtherHealth::default()), UNSUPPORTED_MESSAGES_MAX);
    }
}
