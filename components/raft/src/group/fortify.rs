//! Fortification: a promise to the leader that needs no renewal by the group (decision 0023).
//!
//! The caller renews one promise for all groups of two stores, and reports here when it begins and ends.
//!
//! - A follower that fortifies its leader neither votes nor campaigns, and has no election timer. It enters a later term
//!   only for a leader of that term, or for the forced vote of a transfer.
//! - A leader that a quorum fortifies is *quiet*: it has a timer only for peers that owe it an answer, lack the commit
//!   index, or have yet to fortify it. Any other leader sends heartbeats to all.
//!
//! The caller must release the followers of a leader that steps down or ends. Otherwise they wait for ever.

use types::{Instant, PeerId, Term};

use super::{RaftGroup, state::RoleState};
use crate::{Fortification, LEASE, progress::Progress};

// The follower.
impl RaftGroup {
    /// Fortifies `leader`, if this peer follows it in `term`. Returns whether it does so now.
    pub fn fortify(&mut self, leader: PeerId, term: Term) -> bool {
        // A peer without a log leaves no trace, so a successor with its id would not be bound.
        let is_able = !self.log.is_uninitialised();
        let is_open = term == self.hard_state.term && term > self.election.released_term;
        let RoleState::Follower(follower) = &mut self.role else { return false };
        let fortifies = is_able && is_open && follower.leader() == Some(leader);
        follower.is_fortifying |= fortifies;
        fortifies
    }

    /// Returns whether this peer fortifies the leader of its term.
    #[must_use]
    pub fn is_fortifying(&self) -> bool {
        matches!(&self.role, RoleState::Follower(follower) if follower.is_fortifying)
    }

    /// Ends the fortification, because the promise between the stores has ended. The peer suspects its leader.
    pub fn withdraw_support(&mut self, now: Instant) {
        if let RoleState::Follower(follower) = &mut self.role
            && std::mem::take(&mut follower.is_fortifying)
        {
            follower.is_suspicious = false;
            self.election.rearm(&self.options, now);
            self.suspect_leader(now);
        }
    }

    /// Takes the word of the leader of `term` that no lease rests on this peer any more. A late message of that term does not
    /// bind the peer again.
    pub fn release(&mut self, now: Instant, term: Term) {
        self.election.released_term = self.election.released_term.max(term);
        if term == self.hard_state.term && self.is_fortifying() {
            self.election.promise_until = now;
            self.withdraw_support(now);
        }
    }
}

// The leader.
impl RaftGroup {
    /// Returns this leader's knowledge of a peer, or `None` if it does not lead that peer.
    #[must_use]
    pub fn fortification(&self, peer: PeerId) -> Option<Fortification> {
        self.progress_of(peer).map(|progress| progress.fortification)
    }

    /// Records whether a peer fortifies this leader in the present term.
    pub fn set_fortification(&mut self, now: Instant, peer: PeerId, fortification: Fortification) {
        let last_index = self.log.last().index;
        if let RoleState::Leader(leader) = &mut self.role
            && let Some(progress) = leader.find(peer)
        {
            let before = std::mem::replace(&mut progress.fortification, fortification);
            if before != fortification {
                progress.heartbeat_count = 0;
            }
            // A peer that was asked nothing has not been silent.
            if before == Fortification::Unavailable
                && fortification != before
                && progress.owes_nothing(last_index)
            {
                progress.heard_at = now;
            }
            self.update_rest(now);
        }
    }

    /// Returns whether this leader has a lease for as long as the stores of a quorum of its fortifying voters keep their
    /// promises. A joint configuration lasts for one round trip, and relies on [`RaftGroup::lease`].
    #[must_use]
    pub fn is_fortified(&self) -> bool {
        matches!(&self.role, RoleState::Leader(leader) if self.hard_state.commit >= leader.first_index)
            && self.has_fortifying_quorum()
    }

    /// Returns whether no other peer can be elected. Unlike a lease, this needs no commit in the present term.
    pub(super) fn has_fortifying_quorum(&self) -> bool {
        let RoleState::Leader(leader) = &self.role else { return false };
        let configuration = self.configurations.in_force();
        let is_sole_leader = !leader.has_sent_timeout_now;
        is_sole_leader
            && !configuration.is_joint()
            && leader
                .quorum(configuration, (self.options.id, true), |it| it.fortification == Fortification::Given)
    }

    /// Returns whether this peer leads, and a quorum has answered within a lease or owes no answer.
    #[must_use]
    pub fn hears_quorum(&self, now: Instant) -> bool {
        let RoleState::Leader(leader) = &self.role else { return false };
        self.lease(now).is_some()
            || (leader.is_quiet && self.is_fortified() && now < self.quorum_heard_at(leader) + LEASE)
    }

    /// Makes this leader send heartbeats to all peers until `until`, so that it knows which of them answer.
    pub fn probe(&mut self, now: Instant, until: Instant) {
        if let RoleState::Leader(leader) = &mut self.role {
            leader.probes_until = until;
            self.update_rest(now);
        }
    }

    /// Returns the time of a peer's last answer to this leader. Only a leader that probes has recent ones.
    #[must_use]
    pub fn answered_at(&self, peer: PeerId) -> Option<Instant> {
        self.progress_of(peer).map(|progress| progress.answered_at)
    }

    /// Sends a heartbeat to a peer that asks whether this one still leads it. Returns false if it does not.
    pub fn reassure(&mut self, peer: PeerId, term: Term) -> bool {
        let RoleState::Leader(leader) = &mut self.role else { return false };
        let progress = leader.find(peer).filter(|_| term == self.hard_state.term);
        progress.map(|progress| progress.wants_heartbeat = true).is_some()
    }

    /// Returns whether this leader sends no heartbeats to peers that owe it nothing.
    #[must_use]
    pub fn is_quiet(&self) -> bool {
        matches!(&self.role, RoleState::Leader(leader) if leader.is_quiet)
    }

    /// Returns whether this peer has applied its whole log, and needs no timer because of fortification.
    #[must_use]
    pub fn is_at_rest(&self) -> bool {
        (self.is_fortifying() || self.is_quiet()) && self.is_idle() && self.deadline() == Instant::MAX
    }

    /// Returns whether everything in the log is committed, durable and applied, and no work is open.
    fn is_idle(&self) -> bool {
        let last_index = self.log.last().index;
        let has_reads = matches!(&self.role, RoleState::Follower(follower) if follower.has_reads());
        self.hard_state.commit == last_index
            && self.applied == last_index
            && self.persistence.in_flight.is_empty()
            && !self.retry.is_waiting()
            && !has_reads
            && !self.has_ready()
    }

    /// Releases unused capacity: most groups are at rest most of the time.
    pub fn shrink(&mut self) {
        self.log.shrink();
        self.persistence.in_flight.shrink_to_fit();
        self.configurations.shrink();
        if let RoleState::Leader(leader) = &mut self.role {
            leader.progress.iter_mut().for_each(Progress::shrink);
            leader.progress.shrink_to_fit();
            leader.reads.shrink();
        }
    }

    /// Decides from which peers this leader expects an answer. Every input that can change that ends here, or in a Ready.
    pub(super) fn update_rest(&mut self, now: Instant) {
        let (is_fortified, last_index) = (self.has_fortifying_quorum(), self.log.last().index);
        let RoleState::Leader(leader) = &mut self.role else { return };
        let is_probing = now < leader.probes_until && !leader.progress.is_empty();
        leader.is_quiet = is_fortified && leader.transfer.is_none() && !is_probing;
        let may_rest = leader.is_quiet && leader.reads.count() == 0;
        for progress in &mut leader.progress {
            let is_given = progress.fortification == Fortification::Given;
            let is_idle =
                progress.owes_nothing(last_index) || progress.is_idle_in_hold(self.hard_state.commit);
            progress.set_resting(now, may_rest && is_given && is_idle);
        }
    }

    /// Ends a term that a failed transfer has left without a lease, and campaigns. It would need heartbeats for ever.
    pub(super) fn leave_term_without_lease(&mut self, now: Instant) {
        let RoleState::Leader(leader) = &self.role else { return };
        let could_rest =
            leader.progress.iter().any(|progress| progress.fortification == Fortification::Given);
        if could_rest && leader.has_sent_timeout_now && leader.transfer.is_none() {
            self.become_follower(now, self.hard_state.term, None);
            self.suspect_leader(now);
        }
    }
}
