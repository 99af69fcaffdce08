//! A group without a sense of time, for the model check: states that differ only in their instants become one state.
//!
//! After each input every instant moves to one of two places, so that no wait hides a behaviour. Promises have ended,
//! elections are due, and leaders have been silent for long; heartbeats and check-quorum are not due until the model
//! says so. The model explores the effect of a promise as the loss of the message that it would refuse.

use types::{Index, Instant, LogPosition, Random};

use super::{RaftGroup, state::RoleState};
use crate::{InitialState, Options, progress::Progress};

/// The time of every event.
pub(crate) const MOMENT: Instant = Instant::from_millis(10_000);

impl RaftGroup {
    pub(crate) fn timeless(options: Options, state: InitialState) -> RaftGroup {
        let mut group = RaftGroup::new(options, state, MOMENT);
        group.forget_time();
        group
    }

    /// Moves every instant, resets the counters, and numbers the Readies in flight from 1.
    pub(crate) fn forget_time(&mut self) {
        self.rejected_count = 0;
        self.election.deadline = MOMENT;
        self.election.promise_until = Instant::ZERO;
        self.election.vote_not_before = Instant::ZERO;
        self.election.failed_rounds = 0;
        self.election.random = Random::new(0);
        for (at, ready) in self.persistence.in_flight.iter_mut().enumerate() {
            ready.number = at as u64 + 1;
            ready.offered_at = MOMENT;
        }
        self.persistence.number = self.persistence.in_flight.len() as u64;
        match &mut self.role {
            RoleState::Follower(follower) => follower.heard_at = Instant::ZERO,
            RoleState::PreCandidate(ballot) | RoleState::Candidate(ballot) => ballot.sort(),
            RoleState::Leader(leader) => {
                leader.led_since = Instant::ZERO;
                leader.quorum_grace_until = Instant::ZERO;
                leader.reads.shrink();
                leader.progress.iter_mut().for_each(Progress::forget_time);
            }
        }
    }

    /// Starts an election without a pre-vote, which could only delay it.
    pub(crate) fn elect_without_asking(&mut self) {
        if self.may_campaign() {
            self.start_election(MOMENT, false);
        }
    }

    pub(crate) fn is_eligible(&self) -> bool {
        self.may_campaign()
    }

    /// Returns the number of the oldest Ready that is not durable.
    pub(crate) fn oldest_ready(&self) -> Option<u64> {
        self.persistence.in_flight.first().map(|ready| ready.number)
    }

    /// Returns the position at `index` if it is known without a read of the disk.
    pub(crate) fn position_in_memory(&self, index: Index) -> Option<LogPosition> {
        self.log.position(index)
    }
}
