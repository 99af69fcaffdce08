//! Transfers of the leadership (thesis, 3.10).

use types::{Instant, PeerId};

use super::{
    RaftGroup,
    state::{Leader, RoleState, Transfer},
};
use crate::{Error, MessageBody, Result, limits::DISK_HANG_TIMEOUTS};

impl RaftGroup {
    /// Begins a transfer of the leadership to `to`. This leader drops proposals from now on, sends `to` the rest of the
    /// log, and then tells it to campaign at once. If `to` does not lead within an election timeout, this leader
    /// accepts proposals again. If `to` is this peer itself, the call cancels a transfer whose target has not been told
    /// to campaign yet.
    pub fn transfer_leader(&mut self, now: Instant, to: PeerId) -> Result<()> {
        let deadline = now + self.options.behaviour.election_timeout;
        let RoleState::Leader(leader) = &mut self.role else { return Err(Error::NotLeader) };
        if to == self.options.id {
            leader.transfer = leader.transfer.filter(|transfer| transfer.is_sent);
            self.after_commit(now);
            return Ok(());
        }
        // The next leader should still be a voter after a joint configuration.
        if self.configurations.in_force().voters.binary_search(&to).is_err() {
            return Err(Error::UnknownPeer(to));
        }
        match leader.transfer {
            Some(transfer) if transfer.to == to => return Ok(()),
            Some(_) => return Err(Error::ProposalDropped("another transfer is under way")),
            None => leader.transfer = Some(Transfer { to, deadline, is_sent: false }),
        }
        self.continue_transfer(now);
        self.update_rest(now);
        Ok(())
    }

    /// Tells the target to campaign if it has the whole log.
    pub(super) fn continue_transfer(&mut self, _now: Instant) {
        let last_index = self.log.last().index;
        let RoleState::Leader(leader) = &mut self.role else { return };
        let Some(Transfer { to, is_sent: false, .. }) = leader.transfer else { return };
        if leader.find(to).is_some_and(|progress| progress.match_index == last_index) {
            leader.transfer = leader.transfer.map(|transfer| Transfer { is_sent: true, ..transfer });
            self.send_timeout_now(to);
        }
    }

    /// Sends TimeoutNow. From then on another peer may be elected at any moment despite all promises, so the lease ends
    /// first.
    pub(super) fn send_timeout_now(&mut self, to: PeerId) {
        if let RoleState::Leader(leader) = &mut self.role {
            leader.has_sent_timeout_now = true;
            self.reply(to, MessageBody::TimeoutNow);
        }
    }

    /// Returns the time at which the disk counts as hanging, or [`Instant::MAX`] if nothing is being written.
    pub(super) fn disk_deadline(&self, leader: &Leader) -> Instant {
        let timeout = self.options.behaviour.election_timeout * DISK_HANG_TIMEOUTS;
        let oldest = self.persistence.in_flight.first();
        let hangs_at = oldest.map_or(Instant::MAX, |ready| ready.offered_at + timeout);
        hangs_at.max(leader.disk_check_at)
    }

    /// Transfers the leadership away if this leader's disk hangs. The group could go on committing on the disks of its
    /// followers, but this peer could no longer apply entries. The successor must be a voter whose durable log is
    /// longer.
    pub(super) fn yield_if_disk_hangs(&mut self, now: Instant) {
        let RoleState::Leader(leader) = &self.role else { return };
        if now < self.disk_deadline(leader) {
            return;
        }
        let (own, timeout) = (self.log.persisted(), self.options.behaviour.election_timeout);
        let successor =
            self.find_voter(|progress| progress.match_index > own && now < progress.heard_at + timeout);
        let RoleState::Leader(leader) = &mut self.role else { return };
        leader.disk_check_at = now + timeout * DISK_HANG_TIMEOUTS;
        let Some(successor) = successor.filter(|_| leader.transfer.is_none()) else { return };
        tracing::warn!(peer = %self.options.id, to = %successor, "the disk hangs, so this leader transfers the leadership");
        if let Err(error) = self.transfer_leader(now, successor) {
            tracing::debug!(peer = %self.options.id, %error, "transfer the leadership away from a hanging disk");
        }
    }

    /// Ends a transfer that has timed out.
    pub(super) fn expire_transfer(&mut self, now: Instant) {
        if let RoleState::Leader(leader) = &mut self.role
            && leader.transfer.is_some_and(|transfer| transfer.deadline <= now)
        {
            leader.transfer = None;
            // Work that had to wait for the end of the transfer.
            self.after_commit(now);
        }
    }
}
