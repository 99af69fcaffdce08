//! The state of another store, as the beats of the pair show it.

use std::time::Duration;

use actor::Now;
use types::{Incarnation, Instant, WallTime};

use super::{SleepDigest, clock::HeardClock};
use crate::{
    health::{fitness::Unfitness, own},
    limits::{BEATS_TO_TRUST_MAX, BEATS_TO_TRUST_MIN, SUSPECT_AFTER, TRUSTED_AFTER},
    message::Beat,
};

/// The health of another store: everything that regions need to know about it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct StoreHealth {
    /// Its newest run; zero: this store has never heard it.
    pub(crate) incarnation: Incarnation,
    /// True while this store hears it.
    pub(crate) is_live: bool,
    /// True if there is evidence that it is down. (A store that was never heard is neither live nor suspected.)
    pub(crate) is_suspected: bool,
    /// True while its beats confirm that it hears this store.
    pub(crate) is_confirming: bool,
    /// The reasons for which it should lead nothing, as it reports them.
    pub(crate) unfitness: Unfitness,
}

/// The other side of a pair of stores.
#[derive(Debug)]
pub(super) struct OtherStore {
    sent_number: u64,
    heard_number: u64,
    heard_incarnation: Incarnation,
    /// The start of the present silence.
    heard_at: Instant,
    /// The newest beat of this store's run that it has confirmed.
    confirmed_number: u64,
    confirmed_at: Instant,
    /// The part of the present silence for which this store itself was stalled.
    forgiven: Duration,
    state: Standing,
    /// Beats in a row that a suspected store must send to be trusted again.
    beats_to_trust: u32,
    /// The last report to the raft workers.
    reported: Option<StoreHealth>,
    /// A digest of the regions that sleep and are led here, by its agreement.
    pub(super) leading: SleepDigest,
    /// A digest of the regions that sleep here and are led there.
    pub(super) following: SleepDigest,
    pub(super) next_digest: Instant,
    pub(super) clock: HeardClock,
    pub(super) unfitness: Unfitness,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Standing {
    /// No evidence yet, for or against it.
    Unknown,
    Live {
        since: Instant,
    },
    Suspected {
        /// Beats in a row since then.
        beats: u32,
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
            state: Standing::Unknown,
            beats_to_trust: BEATS_TO_TRUST_MIN,
            reported: None,
            leading: SleepDigest::default(),
            following: SleepDigest::default(),
            next_digest,
            clock: HeardClock::default(),
            unfitness: Unfitness::default(),
        }
    }

    /// Returns the next beat to it.
    pub(super) fn next_beat(&mut self, own: Incarnation, wall: WallTime, unfitness: Unfitness) -> Beat {
        self.sent_number += 1;
        Beat {
            incarnation: own,
            number: self.sent_number,
            heard_number: self.heard_number,
            heard_incarnation: self.heard_incarnation,
            wall,
            unfitness,
        }
    }

    /// Takes a beat from it, unless a newer one came before. Returns whether the clocks of this store may have missed
    /// time: the other store's wall clock has gained on them.
    pub(super) fn on_beat(&mut self, now: Instant, own: Incarnation, beat: Beat) -> bool {
        if (beat.incarnation, beat.number) <= (self.heard_incarnation, self.heard_number) {
            return false;
        }
        self.unfitness = beat.unfitness;
        let lead_ms = own::wall_lead_ms(Now { monotonic: now, wall: beat.wall });
        // Beats of earlier versions carry no wall time.
        let has_gained = beat.wall > WallTime(0) && self.clock.on_beat(now, lead_ms);
        let is_in_a_row = now.since(self.heard_at) <= SUSPECT_AFTER;
        self.heard_incarnation = beat.incarnation;
        self.heard_number = beat.number;
        self.heard_at = now;
        self.forgiven = Duration::ZERO;
        self.state = match self.state {
            Standing::Unknown => Standing::Live { since: now },
            Standing::Live { since } => Standing::Live { since },
            Standing::Suspected { beats } => {
                let beats = if is_in_a_row { beats + 1 } else { 1 };
                if beats >= self.beats_to_trust {
                    Standing::Live { since: now }
                } else {
                    Standing::Suspected { beats }
                }
            }
        };
        // A beat that names an earlier run of this store confirms nothing.
        if beat.heard_incarnation == own && beat.heard_number > self.confirmed_number {
            self.confirmed_number = beat.heard_number;
            self.confirmed_at = now;
        }
        has_gained
    }

    /// Takes evidence that it is down.
    pub(super) fn suspect(&mut self, now: Instant) {
        if let Standing::Live { since } = self.state {
            self.beats_to_trust = if now.since(since) >= TRUSTED_AFTER {
                BEATS_TO_TRUST_MIN
            } else {
                (self.beats_to_trust * 2).min(BEATS_TO_TRUST_MAX)
            };
        }
        self.state = Standing::Suspected { beats: 0 };
    }

    pub(super) fn is_live(&self) -> bool {
        matches!(self.state, Standing::Live { .. })
    }

    pub(super) fn is_suspected(&self) -> bool {
        matches!(self.state, Standing::Suspected { .. })
    }

    pub(super) fn is_silent(&self, now: Instant) -> bool {
        now.since(self.heard_at) > SUSPECT_AFTER + self.forgiven
    }

    /// Excuses a part of the silence: this store itself was stalled. The sum is bounded, so that a dead store is found
    /// in the end.
    pub(super) fn forgive(&mut self, lateness: Duration) {
        self.forgiven = (self.forgiven + lateness).min(SUSPECT_AFTER);
    }

    /// Returns its health, if it has changed since the last call.
    pub(super) fn judge(&mut self, now: Instant) -> Option<StoreHealth> {
        let health = StoreHealth {
            incarnation: self.heard_incarnation,
            is_live: self.is_live(),
            is_suspected: self.is_suspected(),
            is_confirming: self.confirmed_number > 0
                && now.since(self.confirmed_at) <= SUSPECT_AFTER + self.forgiven,
            unfitness: self.unfitness,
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

    fn beat(number: u64, heard_number: u64) -> Beat {
        Beat { incarnation: Incarnation(1), number, heard_number, heard_incarnation: OWN, ..Beat::default() }
    }

    fn other() -> OtherStore {
        OtherStore::new(at(0), Instant::MAX)
    }

    #[test]
    fn a_store_is_live_once_it_is_heard_and_confirms_once_it_says_so() {
        let mut other = other();
        assert_eq!(other.judge(at(0)), Some(StoreHealth::default()));
        other.on_beat(at(10), OWN, Beat { heard_incarnation: Incarnation(4), ..beat(1, 7) });
        let heard = StoreHealth { incarnation: Incarnation(1), is_live: true, ..StoreHealth::default() };
        assert_eq!(other.judge(at(10)), Some(heard), "it has heard an earlier run of this store");
        other.on_beat(at(20), OWN, beat(2, 1));
        assert_eq!(other.judge(at(20)), Some(StoreHealth { is_confirming: true, ..heard }));
        assert_eq!(other.judge(at(21)), None, "the change is reported once");
        // It goes on to beat, and hears nothing any more.
        for number in 3..10 {
            other.on_beat(at(number * 100), OWN, beat(number, 1));
        }
        assert_eq!(other.judge(at(900)), Some(heard));
    }

    #[test]
    fn old_beats_say_nothing() {
        let mut other = other();
        other.on_beat(at(10), OWN, beat(7, 1));
        other.on_beat(at(600), OWN, beat(7, 2));
        other.on_beat(at(610), OWN, Beat { incarnation: Incarnation(0), ..beat(9, 3) });
        assert!(other.is_silent(at(611)));
    }

    #[test]
    fn a_flapping_store_must_beat_twice_as_long_each_time() {
        let mut other = other();
        other.on_beat(at(0), OWN, beat(1, 1));
        let (mut now, mut number) = (0, 1);
        for expected in [4, 8, 16, 32, 32] {
            now += 1_000;
            other.suspect(at(now));
            let mut beats = 0;
            while other.is_suspected() {
                (now, number, beats) = (now + 100, number + 1, beats + 1);
                other.on_beat(at(now), OWN, beat(number, 1));
            }
            assert_eq!(beats, expected);
        }
        // A store that was live for long enough is trusted as at first.
        now += 60_000;
        other.suspect(at(now));
        other.on_beat(at(now + 100), OWN, beat(number + 1, 1));
        assert!(other.is_suspected());
        other.on_beat(at(now + 200), OWN, beat(number + 2, 1));
        assert!(!other.is_suspected());
    }

    #[test]
    fn beats_with_gaps_between_them_do_not_add_up() {
        let mut other = other();
        other.on_beat(at(0), OWN, beat(1, 1));
        other.suspect(at(1_000));
        for number in 2..12 {
            other.on_beat(at(number * 1_000), OWN, beat(number, 1));
        }
        assert!(other.is_suspected());
    }

    #[test]
    fn lateness_is_forgiven_up_to_a_bound_for_each_silence() {
        let mut other = other();
        other.on_beat(at(0), OWN, beat(1, 1));
        (0..5).for_each(|_| other.forgive(Duration::from_millis(400)));
        assert!(!other.is_silent(at(1_200)));
        assert!(other.is_silent(at(1_201)), "a silence is forgiven 600 ms in all");
        other.on_beat(at(1_300), OWN, beat(2, 1));
        assert!(other.is_silent(at(1_901)), "and the next one begins without any");
    }
}
