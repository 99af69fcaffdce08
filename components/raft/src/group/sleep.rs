//! Sleep: an idle group keeps no timer (decision 0020).
//!
//! The store sees to it that all peers agree to sleep, and that it notices when a store of a sleeping peer dies. The
//! core reports whether the group is idle, checks this peer's side of the contract, and wakes by itself when it
//! receives an input that needs it awake.

use types::{Index, Instant, PeerId};

use super::{RaftGroup, state::RoleState};
use crate::{Error, Message, MessageBody, Result, SleepContract, progress::Progress};

impl RaftGroup {
    /// Returns the contract that this leader's peers must agree to before the group sleeps, or an error that names the
    /// open work. Peers for which `is_down` is true need not have the whole log; the store remembers to wake the group
    /// for them.
    pub fn sleep_contract(&self, is_down: impl Fn(PeerId) -> bool) -> Result<SleepContract> {
        let RoleState::Leader(leader) = &self.role else { return Err(Error::NotLeader) };
        self.check_idle()?;
        if !self.has_committed_in_term() || self.configurations.in_force().is_joint() {
            return Err(Error::Awake("an election or a change of the configuration is not complete"));
        }
        if leader.transfer.is_some() || leader.reads.count() > 0 {
            return Err(Error::Awake("a transfer of the leadership or a read is under way"));
        }
        let contract = self.contract_here();
        let mut expected = leader.progress.iter().filter(|progress| !is_down(progress.id));
        if expected.any(|progress| progress.match_index < contract.last_index) {
            return Err(Error::Awake("a peer has not acknowledged the whole log"));
        }
        Ok(contract)
    }

    /// Returns the contract that describes this peer's present state.
    fn contract_here(&self) -> SleepContract {
        SleepContract { term: self.hard_state.term, last_index: self.log.last().index }
    }

    /// Records that the store has asked this leader's peers to sleep by `contract`. As long as the log does not grow
    /// and no reads arrive, the leader's heartbeats keep those peers awake that have not agreed yet, but do not wake
    /// those that already sleep. So a slow answer of one peer wakes no other.
    pub fn offer_sleep(&mut self, contract: SleepContract) {
        if let RoleState::Leader(leader) = &mut self.role {
            leader.offered_sleep = Some(Box::new(contract));
        }
    }

    /// Withdraws the offer to sleep: the next heartbeats wake the peers that have agreed.
    pub fn withdraw_sleep(&mut self) {
        if let RoleState::Leader(leader) = &mut self.role {
            leader.offered_sleep = None;
        }
    }

    /// Returns whether this peer leads and its offer to sleep is still valid.
    pub(super) fn offers_sleep(&self) -> bool {
        let RoleState::Leader(leader) = &self.role else { return false };
        let is_unchanged = |offered: &SleepContract| *offered == self.contract_here();
        leader.reads.count() == 0 && leader.offered_sleep.as_deref().is_some_and(is_unchanged)
    }

    /// Sleeps if this peer's state is that of the contract. A sleeping group has no deadline until an input wakes it.
    /// It has no lease; its promises stay valid.
    pub fn sleep(&mut self, contract: SleepContract) -> Result<()> {
        if contract != self.contract_here() {
            return Err(Error::Awake("the term or the log differs from the contract"));
        }
        if self.leader().is_none() {
            return Err(Error::Awake("no leader is known"));
        }
        self.check_idle()?;
        self.election.is_asleep = true;
        self.shrink();
        Ok(())
    }

    #[must_use]
    pub fn is_asleep(&self) -> bool {
        self.election.is_asleep
    }

    /// Wakes the group. No peer was expected to send anything during the sleep, so every timeout begins anew at `now`.
    /// If the store has kept the sleep without [`RaftGroup::sleep`], it must call this before the first tick.
    pub fn wake(&mut self, now: Instant) {
        self.election.is_asleep = false;
        match &mut self.role {
            RoleState::Leader(leader) => {
                leader.offered_sleep = None;
                for progress in &mut leader.progress {
                    progress.on_woken(now);
                }
            }
            RoleState::Follower(follower) => {
                follower.heard_at = now;
                follower.is_suspicious = false;
                self.election.rearm(&self.options, now);
            }
            RoleState::PreCandidate(_) | RoleState::Candidate(_) => {}
        }
    }

    /// Wakes the group for an input that needs it awake.
    pub(super) fn rouse(&mut self, now: Instant) {
        if self.election.is_asleep {
            self.wake(now);
        }
    }

    /// Wakes the group for a message, unless the message is a late answer, belongs to an earlier term, or comes from a
    /// leader that only waits for the other peers to agree to sleep.
    pub(super) fn rouse_for(&mut self, now: Instant, message: &Message) {
        let is_answer = matches!(
            message.body,
            MessageBody::AppendAccepted { .. }
                | MessageBody::AppendRejected { .. }
                | MessageBody::HeartbeatResponse { .. }
                | MessageBody::VoteResponse { .. }
                | MessageBody::ReadIndexResponse { .. }
        );
        let term = self.hard_state.term;
        let is_waiting = matches!(
            message.body,
            MessageBody::Heartbeat { offers_sleep: true, commit, .. }
                if commit == self.hard_state.commit && self.leader() == Some(message.from)
        );
        if message.term > term || (message.term == term && !is_answer && !is_waiting) {
            self.rouse(now);
        }
    }

    /// Releases unused capacity: most groups sleep most of the time.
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

    /// Checks that everything in the log is committed, durable and applied, and that no work is open.
    pub(super) fn check_idle(&self) -> Result<()> {
        let last_index = self.log.last().index;
        let is_settled = |index: Index| index == last_index;
        if !is_settled(self.hard_state.commit) || !is_settled(self.applied) {
            return Err(Error::Awake("an entry is not committed or not applied yet"));
        }
        let has_reads = matches!(&self.role, RoleState::Follower(follower) if follower.has_reads());
        if !self.persistence.in_flight.is_empty() || self.retry.is_waiting() || has_reads || self.has_ready()
        {
            return Err(Error::Awake("some work is not finished yet"));
        }
        Ok(())
    }
}
