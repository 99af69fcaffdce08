//! Pauses in work that cannot succeed.
//!
//! A group repeats appends and pre-votes by its own timers. If the cause of the failure is a full disk or a broken link, thousands
//! of groups repeat them for as long as the fault lasts. The caller knows of such a fault once for all its groups, so it pauses
//! them here, and resumes them when the fault ends. A pause only omits messages, as a network may, so safety does not depend on it.

use types::{Instant, PeerId};

use super::{
    RaftGroup,
    state::{Campaign, RoleState},
};
use crate::{limits::FAILED_ROUNDS_BEFORE_POSTPONING, progress::Progress, quorum};

// The leader.
impl RaftGroup {
    /// Stops sending entries to a peer whose store accepts none, or begins again. A hold ends with the leadership.
    pub fn hold_entries(&mut self, now: Instant, peer: PeerId, is_held: bool) {
        let is_quiet = self.is_quiet();
        if let RoleState::Leader(leader) = &mut self.role
            && let Some(progress) = leader.find(peer).filter(|progress| progress.is_held != is_held)
        {
            progress.end_wait(now, is_quiet);
            (progress.is_held, progress.heartbeat_count) = (is_held, 0);
            self.update_rest(now);
        }
    }

    /// Returns whether a peer waits for its snapshot or for the end of a hold, so that its silence means nothing.
    #[must_use]
    pub fn is_waiting(&self, peer: PeerId) -> bool {
        self.progress_of(peer).is_some_and(Progress::is_waiting) && self.has_fortifying_quorum()
    }

    /// Returns whether this leader needs no answer: a quorum fortifies it, and has all that it accepts.
    #[must_use]
    pub fn has_resting_quorum(&self) -> bool {
        matches!(&self.role, RoleState::Leader(leader) if leader.is_quiet && leader.has_resting_quorum(self.quorum_heard_at(leader)))
    }
}

// A peer without a leader.
impl RaftGroup {
    /// Returns a number that grows with each campaign, and is zero once a leader is heard.
    #[must_use]
    pub fn campaign_count(&self) -> u32 {
        self.election.failed_rounds
    }

    /// Returns whether a campaign is due that would fail like the last ones: no quorum is left without the voters that have
    /// refused, and those that are silent and not reachable. A reachable voter that is merely slow never causes this.
    pub fn is_campaign_futile(&self, now: Instant, is_reachable: impl Fn(PeerId) -> bool) -> bool {
        if now < self.election.deadline || !self.has_failed_often() || self.forced.is_some() {
            return false;
        }
        match &self.role {
            RoleState::PreCandidate(ballot) => !quorum::joint(self.configuration(), |voter| {
                ballot.answer(voter).unwrap_or_else(|| is_reachable(voter))
            }),
            RoleState::Follower(follower) => follower.campaign == Campaign::Refused,
            RoleState::Candidate(_) | RoleState::Leader(_) => false,
        }
    }

    /// Moves the next campaign of a peer without a leader to `until`. The peer votes and follows as usual, and resumes by itself
    /// when it has to refuse a candidate with a shorter log.
    pub fn postpone_campaign(&mut self, now: Instant, until: Instant) {
        if self.leader().is_none() {
            self.become_follower(now, self.hard_state.term, None);
            self.set_campaign(Campaign::Postponed);
            self.election.deadline = until;
        }
    }

    /// Returns the time of a postponed campaign.
    #[must_use]
    pub fn postponed_until(&self) -> Option<Instant> {
        let RoleState::Follower(follower) = &self.role else { return None };
        (follower.campaign == Campaign::Postponed && self.has_failed_often())
            .then_some(self.election.deadline)
    }

    /// Makes sure that the next campaign takes place, because it may succeed or a client waits for it. A postponed one begins
    /// within half an election timeout. Returns whether there was one.
    pub fn resume_campaigns(&mut self, now: Instant) -> bool {
        let postponed_until = self.postponed_until();
        if let Some(until) = postponed_until {
            let delay = self.election.random.delay(self.options.behaviour.election_timeout / 2);
            self.election.deadline = until.min(now + delay);
        }
        self.election.failed_rounds = self.election.failed_rounds.min(FAILED_ROUNDS_BEFORE_POSTPONING - 1);
        postponed_until.is_some()
    }

    /// Notes that a majority has refused a pre-vote.
    pub(super) fn note_refusal(&mut self) {
        if self.has_failed_often() {
            self.set_campaign(Campaign::Refused);
        }
    }

    fn has_failed_often(&self) -> bool {
        self.election.failed_rounds >= FAILED_ROUNDS_BEFORE_POSTPONING
    }

    fn set_campaign(&mut self, campaign: Campaign) {
        if let RoleState::Follower(follower) = &mut self.role {
            follower.campaign = campaign;
        }
    }
}
