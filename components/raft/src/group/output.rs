//! The output of a group: the making of a [`Ready`].

use types::{Entry, Index, Instant};

use super::{
    RaftGroup,
    state::{InFlightReady, Queues, Retry, RoleState},
};
use crate::{LogReader, Ready, RoleChange, limits::READ_RETRY, progress::ProgressState};

impl RaftGroup {
    /// Returns whether [`RaftGroup::ready`] has any output.
    ///
    /// Work that waits for the [`LogReader`] does not count until [`RaftGroup::deadline`] has come, a few milliseconds
    /// after the reader had no answer, and [`RaftGroup::tick`] was called. The caller may also call `ready` earlier to
    /// retry, for instance when the reader has the entries.
    #[must_use]
    pub fn has_ready(&self) -> bool {
        self.outbox.peek().is_some_and(Queues::has_output)
            || self.log.has_unoffered()
            || self.is_hard_state_urgent()
            || self.has_role_changed()
            || (self.has_parked() && !self.retry.is_waiting())
            || self.has_committed_page()
            || self.wants_read_attempt()
            || self.wants_to_send()
    }

    /// Returns all work that follows from the inputs since the last call. See [`Ready`] for the order in which to do
    /// it.
    pub fn ready(&mut self, now: Instant, log: &mut dyn LogReader) -> Ready {
        let mut ready = Ready::default();
        self.ready_into(now, log, &mut ready);
        ready
    }

    /// Overwrites `ready` with the result of [`RaftGroup::ready`], and reuses the memory of its `messages`. One `Ready` can
    /// serve all groups of a caller.
    pub fn ready_into(&mut self, now: Instant, log: &mut dyn LogReader, ready: &mut Ready) {
        self.retry = Retry::default();
        self.resume_parked(now, log);
        let mut messages = std::mem::take(&mut ready.messages);
        messages.clear();
        self.replicate(now, log, &mut messages);
        *ready = Ready { entries: self.log.take_unoffered(), messages, ..Ready::default() };
        self.outbox.move_into(ready);
        let has_role_changed = self.has_role_changed();
        self.fill_hard_state(ready);
        self.fill_number(now, ready);
        ready.committed = self.take_committed(now, log);
        if has_role_changed {
            let change = self.role_change();
            self.persistence.reported = (change.role, change.leader);
            ready.role_change = Some(change);
        }
        self.drop_entries();
    }

    /// Adds the hard state if the term or the vote has changed. A new commit index alone causes no write, since it is
    /// only a lower bound after a restart; it is added to the next write.
    fn fill_hard_state(&mut self, ready: &mut Ready) {
        ready.is_hard_state_urgent = self.is_hard_state_urgent();
        let is_lazy = self.hard_state.commit != self.persistence.offered.commit
            && (ready.snapshot.is_some() || !ready.entries.is_empty());
        if ready.is_hard_state_urgent || is_lazy {
            ready.hard_state = Some(self.hard_state);
            self.persistence.offered = self.hard_state;
        }
    }

    /// Numbers the Ready if it holds something to persist, or messages that wait for an earlier Ready to be durable.
    fn fill_number(&mut self, now: Instant, ready: &mut Ready) {
        let is_written = ready.snapshot.is_some() || !ready.entries.is_empty() || ready.hard_state.is_some();
        if !is_written && self.persistence.in_flight.is_empty() {
            ready.messages.append(&mut ready.messages_after_persist);
            return;
        }
        if !is_written && ready.messages_after_persist.is_empty() {
            return;
        }
        self.persistence.number += 1;
        ready.number = self.persistence.number;
        self.persistence.in_flight.push(InFlightReady {
            number: ready.number,
            offered_at: now,
            last: ready.entries.last().map(|entry| entry.index),
            snapshot: ready.snapshot.as_ref().map(|meta| meta.position.index),
            term: self.persistence.offered.term,
        });
    }

    /// Returns the next page of committed entries. Pages follow one another without waiting for
    /// [`advance`](RaftGroup::advance), except after a snapshot, which must be applied first.
    fn take_committed(&mut self, now: Instant, log: &mut dyn LogReader) -> Vec<Entry> {
        let Some((first, last)) = self.committed_page() else { return Vec::new() };
        let Ok(entries) = self.log.read_entries(first, last, self.options.behaviour.committed_bytes_max, log)
        else {
            self.retry = Retry::at(now + READ_RETRY);
            return Vec::new();
        };
        if let Some(entry) = entries.last() {
            assert!(entry.index <= last, "the log reader gave more than was asked for");
            self.handed_out = entry.index;
        }
        entries
    }

    /// Returns the first and the last index that may be handed out now.
    fn committed_page(&self) -> Option<(Index, Index)> {
        let last = self.hard_state.commit.min(self.log.persisted());
        let is_possible = self.is_applying
            && !self.is_gathering
            && self.handed_out < last
            && self.applied >= self.log.truncated().index;
        is_possible.then_some((self.handed_out.next(), last))
    }

    fn has_committed_page(&self) -> bool {
        let is_blocked = self.retry.is_waiting() && self.handed_out < self.log.base().index;
        self.committed_page().is_some() && !is_blocked
    }

    /// Drops entries from memory that are durable and applied, once the leader has sent them to every peer that keeps
    /// up. If the entries for slower peers take too much memory, it drops them all: they can be read back.
    fn drop_entries(&mut self) {
        let done = self.applied.min(self.log.persisted());
        let bytes_max = self.options.behaviour.inflight_bytes_max;
        let keep_from = match &self.role {
            RoleState::Leader(leader) if self.log.bytes() <= bytes_max => {
                let keeping_up = leader
                    .progress
                    .iter()
                    .filter(|progress| progress.state == ProgressState::Replicate && !progress.is_held);
                keeping_up.map(|progress| progress.next_index).min().unwrap_or(Index(u64::MAX))
            }
            RoleState::Leader(_)
            | RoleState::Follower(_)
            | RoleState::PreCandidate(_)
            | RoleState::Candidate(_) => Index(u64::MAX),
        };
        self.log.drop_up_to(done.min(keep_from.prev()));
    }

    /// Drops entries from memory that are not needed soon. The caller calls this when there is no other work, so that
    /// an idle group keeps none.
    ///
    /// With `is_pressed` it drops all entries that can be read back. These are the durable ones; a leader keeps the
    /// uncommitted ones, because it counts their bytes against its limit from memory.
    pub fn release_entries(&mut self, is_pressed: bool) {
        if !is_pressed && self.is_applying {
            return self.drop_entries();
        }
        let persisted = self.log.persisted();
        self.log.drop_up_to(match self.role {
            RoleState::Leader(_) => persisted.min(self.hard_state.commit),
            RoleState::Follower(_) | RoleState::PreCandidate(_) | RoleState::Candidate(_) => persisted,
        });
    }

    /// Drops all durable entries from memory, also those that a leader cannot commit. They no longer count against its limit
    /// of uncommitted bytes, so the caller has to hold further proposals back.
    pub fn release_uncommitted(&mut self) {
        let persisted = self.log.persisted();
        if let RoleState::Leader(leader) = &mut self.role {
            leader.uncount(&self.log, self.hard_state.commit, persisted);
        }
        self.log.drop_up_to(persisted);
    }

    fn is_hard_state_urgent(&self) -> bool {
        let offered = self.persistence.offered;
        (self.hard_state.term, self.hard_state.vote) != (offered.term, offered.vote)
    }

    /// Returns whether role, leader or term have changed since the last Ready.
    fn has_role_changed(&self) -> bool {
        self.persistence.reported != (self.role(), self.leader())
            || self.persistence.offered.term != self.hard_state.term
    }

    pub(super) fn role_change(&self) -> RoleChange {
        RoleChange { role: self.role(), term: self.hard_state.term, leader: self.leader() }
    }
}
