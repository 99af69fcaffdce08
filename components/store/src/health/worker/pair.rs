//! The state of another store, as the heartbeats of the pair show it.
//!
//! A link may fail in one direction, and a store may restart between two heartbeats. So a heartbeat names the run of its
//! sender, and says what the sender has received. Raft workers get the result only when it changes, because a change may make
//! them visit all their peers.

use std::time::Duration;

use actor::Now;
use types::{Incarnation, Instant, WallTime};

use super::{clock::HeardClock, link::Link, pace::Pace, pause::Failures};
use crate::{
    health::state::{
        fitness::{Reason, Unfitness},
        other::OtherHealth,
        own,
    },
    lease::GivenSupport,
    limits::{STORE_HEARTBEATS_TO_TRUST_MAX, STORE_HEARTBEATS_TO_TRUST_MIN, SUSPECT_AFTER, TRUSTED_AFTER},
    message::{SleepDigest, StoreHeartbeat, SupportEpoch, SupportMessage},
};

/// The other side of a pair of stores.
#[derive(Debug)]
pub(super) struct OtherStore {
    sent_number: u64,
    heard_number: u64,
    heard_incarnation: Incarnation,
    /// The start of the present silence.
    heard_at: Instant,
    /// The newest heartbeat of this store's run that it has confirmed.
    confirmed_number: u64,
    confirmed_at: Instant,
    /// The part of the present silence for which this store itself was stalled.
    forgiven: Duration,
    state: Trust,
    /// Heartbeats in a row that a suspected store must send to be trusted again.
    heartbeats_to_trust: u32,
    /// The last report to the raft workers.
    reported: Option<OtherHealth>,
    /// A digest of the regions that are led here, and whose followers there fortify them.
    pub(super) leading: SleepDigest,
    /// A digest of the regions that are led there, and whose followers here fortify them.
    pub(super) following: SleepDigest,
    pub(super) next_digest: Instant,
    pub(super) clock: HeardClock,
    pub(super) unfitness: Unfitness,
    pub(super) sync_micros: u32,
    pub(super) given_support: GivenSupport,
    /// The time of the newest request for support that it has answered, and the answer.
    pub(super) received_support: (Instant, Option<SupportEpoch>),
    /// False once it has left the cluster. It stays here until its support is withdrawn.
    pub(super) is_member: bool,
    pub(super) link: Link,
    pub(super) pace: Pace,
    /// False if this store's regions do not depend on it.
    pub(super) is_related: bool,
    /// The answer to its last request for support, if that waits for the next heartbeat, and the time of the request's arrival.
    pub(super) held_answer: Option<(SupportMessage, Instant)>,
    /// The times that it has dropped out and come back.
    pub(super) outages: Failures,
    /// True if its present silence is no failure: it has said that it stops, or this store is the one that is cut off.
    pub(super) is_excused: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Trust {
    /// No evidence yet, for or against it.
    Unknown,
    Live {
        since: Instant,
    },
    Suspected {
        /// Heartbeats in a row since then.
        heartbeats: u32,
    },
}

impl OtherStore {
    pub(super) fn new(now: Instant, next_digest: Instant) -> OtherStore {
        OtherStore {
            sent_number: 0,
            heard_number: 0,
            heard_incarnation: Incarnation(0),
            heard_at: now,
            confirmed_number: 0,
            confirmed_at: now,
            forgiven: Duration::ZERO,
            state: Trust::Unknown,
            heartbeats_to_trust: STORE_HEARTBEATS_TO_TRUST_MIN,
            reported: None,
            leading: SleepDigest::default(),
            following: SleepDigest::default(),
            next_digest,
            clock: HeardClock::default(),
            sync_micros: 0,
            given_support: GivenSupport::default(),
            received_support: (Instant::ZERO, None),
            is_member: true,
            link: Link::default(),
            pace: Pace::default(),
            is_related: true,
            held_answer: None,
            outages: Failures::default(),
            is_excused: true,
            unfitness: Unfitness::default(),
        }
    }

    /// Returns whether it gets a heartbeat in this round. All get one while this store `has_news`.
    pub(super) fn is_heartbeat_due(&mut self, now: Instant, has_news: bool) -> bool {
        let offers = !self.is_related && !has_news && self.is_connected(now) && self.link.is_proven();
        self.pace.is_due(now, offers, self.sent_number + 1, self.confirmed_number)
    }

    pub(super) fn take_held_answer(&mut self, now: Instant) -> Option<SupportMessage> {
        let (SupportMessage::Answer { request, epoch, .. }, since) = self.held_answer.take()? else {
            return None;
        };
        let held_micros = u32::try_from(now.since(since).as_micros()).unwrap_or(u32::MAX);
        Some(SupportMessage::Answer { request, epoch, held_micros })
    }

    /// Returns the next heartbeat to it.
    pub(super) fn next_heartbeat(
        &mut self,
        own: Incarnation,
        wall: WallTime,
        unfitness: Unfitness,
    ) -> StoreHeartbeat {
        self.sent_number += 1;
        StoreHeartbeat {
            incarnation: own,
            number: self.sent_number,
            heard_number: self.heard_number,
            heard_incarnation: self.heard_incarnation,
            wall,
            unfitness,
            ..StoreHeartbeat::default()
        }
    }

    /// Takes a heartbeat from it, unless a newer one came before. Returns whether the clocks of this store may have missed
    /// time: the other store's wall clock has gained on them.
    pub(super) fn on_heartbeat(&mut self, now: Instant, own: Incarnation, heartbeat: StoreHeartbeat) -> bool {
        if !self.is_news(&heartbeat) {
            return false;
        }
        (self.unfitness, self.sync_micros) = (heartbeat.unfitness, heartbeat.sync_micros);
        let lead_ms = own::wall_lead_ms(Now { monotonic: now, wall: heartbeat.wall });
        let has_gained = self.clock.on_heartbeat(now, lead_ms);
        self.clock.error_ms = heartbeat.clock_error_ms;
        let is_in_a_row = now.since(self.heard_at) <= SUSPECT_AFTER;
        self.heard_incarnation = heartbeat.incarnation;
        self.heard_number = heartbeat.number;
        self.heard_at = now;
        self.pace.on_heartbeat(now, heartbeat.link.may_slow);
        self.forgiven = Duration::ZERO;
        self.state = match self.state {
            Trust::Unknown => Trust::Live { since: now },
            Trust::Live { since } => Trust::Live { since },
            Trust::Suspected { heartbeats } => {
                let heartbeats = if is_in_a_row { heartbeats + 1 } else { 1 };
                if heartbeats >= self.heartbeats_to_trust {
                    self.outages.add(now, u16::from(!self.is_excused));
                    Trust::Live { since: now }
                } else {
                    Trust::Suspected { heartbeats }
                }
            }
        };
        // A heartbeat that names an earlier run of this store confirms nothing.
        if heartbeat.heard_incarnation == own && heartbeat.heard_number > self.confirmed_number {
            self.confirmed_number = heartbeat.heard_number;
            self.confirmed_at = now;
            self.link.on_report(now, heartbeat.link);
        }
        has_gained
    }

    pub(super) fn is_news(&self, heartbeat: &StoreHeartbeat) -> bool {
        (heartbeat.incarnation, heartbeat.number) > (self.heard_incarnation, self.heard_number)
    }

    /// Takes evidence that it is down.
    pub(super) fn suspect(&mut self, now: Instant) {
        if let Trust::Live { since } = self.state {
            self.is_excused = self.unfitness.has(Reason::Stopping);
            self.heartbeats_to_trust = if now.since(since) >= TRUSTED_AFTER {
                STORE_HEARTBEATS_TO_TRUST_MIN
            } else {
                (self.heartbeats_to_trust * 2).min(STORE_HEARTBEATS_TO_TRUST_MAX)
            };
        }
        self.state = Trust::Suspected { heartbeats: 0 };
        self.given_support.stop();
        self.held_answer = None;
        self.received_support.1 = None;
    }

    pub(super) fn is_live(&self) -> bool {
        matches!(self.state, Trust::Live { .. })
    }

    /// Returns whether heartbeats pass in both directions.
    pub(super) fn is_connected(&self, now: Instant) -> bool {
        self.is_live() && self.is_confirming(now)
    }

    fn is_confirming(&self, now: Instant) -> bool {
        self.confirmed_number > 0
            && now.since(self.confirmed_at) <= self.pace.silence_max(self.confirmed_at) + self.forgiven
    }

    pub(super) fn is_suspected(&self) -> bool {
        matches!(self.state, Trust::Suspected { .. })
    }

    pub(super) fn is_silent(&self, now: Instant) -> bool {
        now.since(self.heard_at) > self.pace.silence_max(self.heard_at) + self.forgiven
    }

    /// Excuses a part of the silence: this store itself was stalled. The sum is bounded, so that a dead store is found
    /// in the end.
    pub(super) fn forgive(&mut self, lateness: Duration) {
        self.forgiven = (self.forgiven + lateness).min(SUSPECT_AFTER);
        self.link.forgive(lateness);
    }

    /// Returns its health, if it has changed since the last call.
    pub(super) fn judge(&mut self, now: Instant) -> Option<OtherHealth> {
        self.given_support.withdraw_if_due(now);
        let is_confirming = self.is_confirming(now);
        let health = OtherHealth {
            incarnation: self.heard_incarnation,
            is_live: self.is_live(),
            is_suspected: self.is_suspected(),
            is_confirming,
            unfitness: self.unfitness,
            given_support: self.given_support.epoch(),
            received_support: self.received_support.1.filter(|_| self.is_live() && is_confirming),
            link: self.link.health(now),
        };
        (self.reported.replace(health) != Some(health)).then_some(health)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OWN: Incarnation = Incarnation(5);

    fn at(millis: u64) -> Instant {
        Instant::from_millis(millis)
    }

    fn heartbeat(number: u64, heard_number: u64) -> StoreHeartbeat {
        StoreHeartbeat {
            incarnation: Incarnation(1),
            number,
            heard_number,
            heard_incarnation: OWN,
            ..StoreHeartbeat::default()
        }
    }

    fn other() -> OtherStore {
        OtherStore::new(at(0), Instant::MAX)
    }

    #[test]
    fn a_store_is_live_once_it_is_heard_and_confirms_once_it_says_so() {
        let mut other = other();
        assert_eq!(other.judge(at(0)), Some(OtherHealth::default()));
        other.on_heartbeat(
            at(10),
            OWN,
            StoreHeartbeat { heard_incarnation: Incarnation(4), ..heartbeat(1, 7) },
        );
        let heard = OtherHealth { incarnation: Incarnation(1), is_live: true, ..OtherHealth::default() };
        assert_eq!(other.judge(at(10)), Some(heard), "it has heard an earlier run of this store");
        other.on_heartbeat(at(20), OWN, heartbeat(2, 1));
        assert_eq!(other.judge(at(20)), Some(OtherHealth { is_confirming: true, ..heard }));
        assert_eq!(other.judge(at(21)), None, "the change is reported once");
        // It goes on to send heartbeats, and hears nothing any more.
        for number in 3..10 {
            other.on_heartbeat(at(number * 100), OWN, heartbeat(number, 1));
        }
        assert_eq!(other.judge(at(900)), Some(heard));
    }

    #[test]
    fn old_heartbeats_say_nothing() {
        let mut other = other();
        other.on_heartbeat(at(10), OWN, heartbeat(7, 1));
        other.on_heartbeat(at(600), OWN, heartbeat(7, 2));
        other.on_heartbeat(at(610), OWN, StoreHeartbeat { incarnation: Incarnation(0), ..heartbeat(9, 3) });
        assert!(other.is_silent(at(611)));
    }

    #[test]
    fn a_flapping_store_must_send_heartbeats_twice_as_long_each_time() {
        let mut other = other();
        other.on_heartbeat(at(0), OWN, heartbeat(1, 1));
        let (mut now, mut number) = (0, 1);
        for expected in [4, 8, 16, 32, 32] {
            now += 1_000;
            other.suspect(at(now));
            let mut heartbeats = 0;
            while other.is_suspected() {
                (now, number, heartbeats) = (now + 100, number + 1, heartbeats + 1);
                other.on_heartbeat(at(now), OWN, heartbeat(number, 1));
            }
            assert_eq!(heartbeats, expected);
        }
        // A store that was live for long enough is trusted as at first.
        now += 60_000;
        other.suspect(at(now));
        other.on_heartbeat(at(now + 100), OWN, heartbeat(number + 1, 1));
        assert!(other.is_suspected());
        other.on_heartbeat(at(now + 200), OWN, heartbeat(number + 2, 1));
        assert!(!other.is_suspected());
    }

    #[test]
    fn heartbeats_with_gaps_between_them_do_not_add_up() {
        let mut other = other();
        other.on_heartbeat(at(0), OWN, heartbeat(1, 1));
        other.suspect(at(1_000));
        for number in 2..12 {
            other.on_heartbeat(at(number * 1_000), OWN, heartbeat(number, 1));
        }
        assert!(other.is_suspected());
    }

    #[test]
    fn lateness_is_forgiven_up_to_a_bound_for_each_silence() {
        let mut other = other();
        other.on_heartbeat(at(0), OWN, heartbeat(1, 1));
        (0..5).for_each(|_| other.forgive(Duration::from_millis(400)));
        assert!(!other.is_silent(at(1_200)));
        assert!(other.is_silent(at(1_201)), "a silence is forgiven 600 ms in all");
        other.on_heartbeat(at(1_300), OWN, heartbeat(2, 1));
        assert!(other.is_silent(at(1_901)), "and the next one begins without any");
    }
}
