//! Timers: actions that depend on time alone.

use types::Instant;

use super::{
    RaftGroup,
    state::{Leader, Retry, RoleState},
};

impl RaftGroup {
    /// Does all work that is due at `now`. The caller may call it at any time.
    pub fn tick(&mut self, now: Instant) {
        if self.retry.is_due(now) {
            self.retry = Retry::default();
        }
        self.expire_reads(now);
        match &self.role {
            RoleState::Leader(_) => self.tick_leader(now),
            RoleState::Follower(_) | RoleState::PreCandidate(_) | RoleState::Candidate(_) => {
                if self.election.deadline <= now {
                    self.campaign(now);
                }
            }
        }
    }

    /// Returns the time at which [`RaftGroup::tick`] next has work to do, or [`Instant::MAX`] if there is none.
    #[must_use]
    pub fn deadline(&self) -> Instant {
        let role_deadline = match &self.role {
            RoleState::Leader(leader) => self.leader_deadline(leader),
            RoleState::Follower(_) | RoleState::PreCandidate(_) | RoleState::Candidate(_) => {
                if !self.is_fortifying() && self.may_campaign() {
                    self.election.deadline
                } else {
                    Instant::MAX
                }
            }
        };
        role_deadline.min(self.reads_deadline()).min(self.retry.deadline())
    }

    fn tick_leader(&mut self, now: Instant) {
        self.expire_transfer(now);
        self.leave_term_without_lease(now);
        self.update_rest(now);
        self.check_quorum(now);
        self.yield_if_disk_hangs(now);
        let (behaviour, commit) = (&self.options.behaviour, self.hard_state.commit);
        let RoleState::Leader(leader) = &self.role else { return };
        let quorum_rests = leader.has_resting_quorum(self.quorum_deadline(leader));
        let RoleState::Leader(leader) = &mut self.role else { return };
        for progress in &mut leader.progress {
            progress.wants_heartbeat |=
                progress.heartbeat_due(behaviour, leader.is_quiet, quorum_rests) <= now;
            if progress.commit_due(behaviour, commit) <= now {
                leader.last_urgent = leader.last_urgent.max(commit);
            }
        }
    }

    fn leader_deadline(&self, leader: &Leader) -> Instant {
        let (behaviour, commit) = (&self.options.behaviour, self.hard_state.commit);
        let idle = leader.progress.iter().filter(|progress| !progress.wants_heartbeat);
        let quorum = self.quorum_deadline(leader);
        let quorum_rests = leader.has_resting_quorum(quorum);
        let due = idle.map(|it| {
            it.heartbeat_due(behaviour, leader.is_quiet, quorum_rests).min(it.commit_due(behaviour, commit))
        });
        let heartbeat = due.min().unwrap_or(Instant::MAX);
        let transfer = leader.transfer.map_or(Instant::MAX, |transfer| transfer.deadline);
        heartbeat.min(transfer).min(quorum).min(self.disk_deadline(leader))
    }

    /// Makes a leader step down if a quorum has not answered for an election timeout, so that its clients look for
    /// another one. If this peer itself was late, it may only have missed the answers, so it asks once more first.
    fn check_quorum(&mut self, now: Instant) {
        let RoleState::Leader(leader) = &self.role else { return };
        let due = self.quorum_deadline(leader);
        if now < due {
            return;
        }
        let interval = self.options.behaviour.heartbeat_interval;
        let silent_at = self.quorum_heard_at(leader) + self.options.behaviour.election_timeout;
        let RoleState::Leader(leader) = &mut self.role else { return };
        if now < due + interval || leader.quorum_grace_until > silent_at {
            if self.abort_if_incoming_is_silent(now) {
                return;
            }
            self.become_follower(now, self.hard_state.term, None);
            return;
        }
        leader.quorum_grace_until = now + 2 * interval;
        for progress in &mut leader.progress {
            progress.wants_heartbeat = true;
        }
    }

    fn quorum_deadline(&self, leader: &Leader) -> Instant {
        (self.quorum_heard_at(leader) + self.options.behaviour.election_timeout)
            .max(leader.quorum_grace_until)
    }

    /// Returns the last time at which a quorum had answered.
    pub(super) fn quorum_heard_at(&self, leader: &Leader) -> Instant {
        let own = (self.options.id, Instant::MAX);
        leader.quorum(self.configurations.in_force(), own, |progress| progress.heard_at)
    }
}
