//! Changes of the configuration (thesis, chapter 4).
//!
//! Every change of voters goes through a joint configuration; learners change in one step. A change may begin only when
//! the leader has committed an entry of its own term and the previous change is committed. Without the first rule, two
//! leaders can build on different configurations. Only the leader appends C_new, as soon as both halves have committed
//! an entry of its own term.

use types::{ConfigurationChange, EntryKind, Index, Instant, PeerId};

use super::{RaftGroup, state::RoleState};
use crate::{Error, Result, Role, confchange::Changer, progress::Progress};

impl RaftGroup {
    /// Appends a configuration, which is in force at once. If it changes voters, it must be joint, with all present
    /// voters as its outgoing half; the leader then leaves the joint configuration by itself.
    pub fn propose_conf_change(&mut self, now: Instant, change: ConfigurationChange) -> Result<Index> {
        let RoleState::Leader(leader) = &self.role else { return Err(Error::NotLeader) };
        if leader.transfer.is_some() {
            return Err(Error::ProposalDropped("a transfer of the leadership is under way"));
        }
        if !self.has_committed_in_term() {
            return Err(Error::ChangeRefused("no entry of this term is committed yet"));
        }
        if self.configurations.index() > self.hard_state.commit || self.configurations.in_force().is_joint() {
            return Err(Error::ChangeRefused("another change is under way"));
        }
        if let Some(present) = self.configurations.change() {
            Changer::new(present).check(&change)?;
        }
        Ok(self.append_configuration(now, change))
    }

    /// Undoes the joint configuration in force: its outgoing half becomes the configuration, with the incoming voters
    /// as learners.
    ///
    /// This is safe because no C_new that follows from this C_old,new can ever decide anything alone. Only a leader
    /// with an own-term entry that both halves have committed appends C_new.
    ///
    /// - This leader has not appended one.
    /// - If a leader of an earlier term has, that C_new is either committed or not. If it were, this leader, elected by
    ///   both halves, would have it. If it is not, a peer whose log ends with it cannot be elected any more: this
    ///   leader's committed own-term entry, on a majority of both halves, is newer.
    /// - A later leader needs a majority of the outgoing half, whichever of the two configurations ends its log, and
    ///   finds C_old there once that is committed.
    pub fn abort_change(&mut self, now: Instant) -> Result<Index> {
        if self.role() != Role::Leader {
            return Err(Error::NotLeader);
        }
        if !self.has_committed_in_term() {
            return Err(Error::ChangeRefused("no entry of this term is committed yet"));
        }
        let Some(present) = self.configurations.change() else { return Err(Error::NotLeader) };
        let back = Changer::new(present).abort_joint()?;
        Ok(self.append_configuration(now, back))
    }

    /// Undoes the joint configuration if its silent incoming half is the only reason why this leader has no quorum.
    /// Otherwise the group would have no leader until the new voters return. Returns whether it did.
    pub(super) fn abort_if_incoming_is_silent(&mut self, now: Instant) -> bool {
        let RoleState::Leader(leader) = &self.role else { return false };
        let own = (self.options.id, now);
        let configuration = self.configurations.in_force();
        let heard_at = leader.majority(&configuration.outgoing, own, |progress| progress.heard_at);
        if now >= heard_at + self.options.behaviour.election_timeout {
            return false;
        }
        self.abort_change(now).is_ok()
    }

    /// Acts on a higher commit index: leaves a joint configuration, and steps down if this peer no longer votes.
    pub(super) fn after_commit(&mut self, now: Instant) {
        let RoleState::Leader(leader) = &self.role else { return };
        let is_settled =
            self.has_committed_in_term() && self.configurations.index() <= self.hard_state.commit;
        if !is_settled || leader.transfer.is_some() {
            return;
        }
        let configuration = self.configurations.in_force();
        if configuration.is_joint() {
            if let Some(change) = self.configurations.change() {
                let change = change.leave_joint();
                self.append_configuration(now, change);
            }
        } else if !configuration.is_voter(self.options.id) {
            if let Some(to) = self.find_successor() {
                self.send_timeout_now(to);
            }
            self.become_follower(now, self.hard_state.term, None);
        }
    }

    pub(super) fn append_configuration(&mut self, now: Instant, change: ConfigurationChange) -> Index {
        let position = self.append_own(EntryKind::Configuration, change.encode());
        self.configurations.append(position.index, change);
        self.sync_progress(now, position.index);
        // The new configuration may need a smaller quorum, which may have acknowledged more entries.
        self.advance_commit(now);
        position.index
    }

    /// Returns the most up-to-date voter.
    pub(super) fn find_successor(&self) -> Option<PeerId> {
        self.find_voter(|_| true)
    }

    /// Returns the most up-to-date voter among those that are eligible.
    pub(super) fn find_voter(&self, is_eligible: impl Fn(&Progress) -> bool) -> Option<PeerId> {
        let RoleState::Leader(leader) = &self.role else { return None };
        let voters = &self.configurations.in_force().voters;
        let candidates = leader.progress.iter().filter(|progress| voters.binary_search(&progress.id).is_ok());
        candidates
            .filter(|progress| is_eligible(progress))
            .max_by_key(|progress| (progress.match_index, progress.heard_at))
            .map(|progress| progress.id)
    }
}
