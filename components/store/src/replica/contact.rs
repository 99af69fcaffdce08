//! A peer's last contact with its group. After a long silence the peer asks whether it is still a member.

use types::Instant;

use crate::limits::MEMBERSHIP_ASK_INTERVAL;

/// The last sign that the region still has this peer.
pub(crate) struct LastHeard {
    /// The time at which a leader was heard, or the other peers were asked.
    pub(crate) at: Instant,
    /// The last time at which a leader was heard, or none was expected.
    pub(crate) led_at: Instant,
    /// True after the peer had to ask: no leader has been heard since.
    pub(crate) is_leaderless: bool,
}

impl LastHeard {
    pub(crate) fn new(now: Instant) -> LastHeard {
        LastHeard { at: now, led_at: now, is_leaderless: false }
    }

    pub(crate) fn renew(&mut self, now: Instant) {
        *self = LastHeard::new(now);
    }

    /// Lets the peer ask in the next round, unless the answers to the last question may still be on their way.
    pub(crate) fn hasten_question(&mut self, now: Instant) {
        self.at = self.at.min(now - MEMBERSHIP_ASK_INTERVAL * 9 / 10);
    }
}
