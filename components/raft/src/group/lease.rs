//! The lease, with which a leader answers reads without asking other peers, because no other peer can have been elected
//! yet (thesis, 6.4.1).
//!
//! A peer that answers a message of this leader votes for no other peer for the length of a [`crate::PROMISE`]. Take
//! the time at which the leader *made* the messages that a quorum has answered: until one promise after it, no quorum
//! can vote for another peer. The lease is shorter than the promise by more than clocks can drift apart in that time.

use types::Instant;

use super::{RaftGroup, state::RoleState};
use crate::{LEASE, Lease};

impl RaftGroup {
    /// Returns the lease. A leader has one if it has committed an entry of its term, has not sent TimeoutNow in this
    /// term, and has recent answers from a quorum.
    #[must_use]
    pub fn lease(&self, now: Instant) -> Option<Lease> {
        let RoleState::Leader(leader) = &self.role else { return None };
        if leader.has_sent_timeout_now || !self.has_committed_in_term() {
            return None;
        }
        let own = (self.options.id, now);
        let sent_at = leader.quorum(self.configurations.in_force(), own, |progress| progress.echo.sent_at);
        let until = sent_at + LEASE;
        // Zero is the echo of a peer that has never answered.
        let is_valid = sent_at > Instant::ZERO && now < until;
        is_valid.then_some(Lease { term: self.hard_state.term, sent_at, until })
    }
}
