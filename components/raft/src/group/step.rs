//! The entrance for messages: the rules about terms, and the dispatch to the handlers.

use types::{Index, Instant, PeerId, Term};

use super::{RaftGroup, Refused, state::RoleState};
use crate::{
    Echo, LogReader, Message, MessageBody, NoLog,
    limits::{FAILED_ROUNDS_BEFORE_TERM_JUMP, INDEX_MAX, TERM_JUMP_MAX, TERM_MAX},
};

impl RaftGroup {
    /// Handles a message from another peer, or a snapshot from the local store. It never fails: a message that cannot
    /// be valid is refused and counted.
    pub fn step(&mut self, now: Instant, message: Message) {
        self.step_with(now, message, &mut NoLog);
    }

    pub(super) fn step_with(&mut self, now: Instant, message: Message, reader: &mut dyn LogReader) {
        let from = message.from;
        if let Err(reason) = self.accept(now, message, reader) {
            self.rejected_count = self.rejected_count.saturating_add(1);
            tracing::debug!(peer = %self.options.id, %from, reason, "message refused");
        }
        self.update_rest(now);
    }

    fn accept(&mut self, now: Instant, message: Message, reader: &mut dyn LogReader) -> Refused {
        if message.to != self.options.id {
            return Err("it is addressed to another peer");
        }
        if message.from == self.options.id || message.from == PeerId(0) {
            return Err("it does not come from another peer");
        }
        if message.term >= Term(TERM_MAX) {
            return Err("its term is impossibly high");
        }
        self.check_fence(now, message.from);
        if message.term.0 > self.hard_state.term.0.saturating_add(TERM_JUMP_MAX) {
            return self.on_implausible_term(now);
        }
        if message.term < self.hard_state.term {
            return self.on_earlier_term(message, reader);
        }
        if message.term > self.hard_state.term && !self.on_later_term(now, &message) {
            return Ok(());
        }
        self.dispatch(now, message, reader)
    }

    /// Handles a message whose term the group can hardly have reached. If peers believed every such term, one flipped
    /// bit could use up all terms, and no leader could be elected any more.
    ///
    /// A peer that hears a leader, or can elect one, refuses the term. A peer that can do neither may be new, or may
    /// have been away for long. It raises its term by a bounded step for each message, and so reaches the group's term
    /// in the end.
    fn on_implausible_term(&mut self, now: Instant) -> Refused {
        let may_elect = self.may_campaign() && self.election.failed_rounds < FAILED_ROUNDS_BEFORE_TERM_JUMP;
        if !may_elect && !self.knows_live_leader(now) {
            let step = Term(self.hard_state.term.0.saturating_add(TERM_JUMP_MAX));
            self.become_follower(now, step, None);
        }
        Err("its term is implausibly far ahead")
    }

    /// Handles a message of an earlier term. A sender that may believe itself to be a leader or a candidate gets an
    /// answer; other messages are too old to matter.
    fn on_earlier_term(&mut self, message: Message, reader: &mut dyn LogReader) -> Refused {
        match message.body {
            MessageBody::Append { .. } | MessageBody::Heartbeat { .. } => {
                let last_index = self.log.last().index;
                // The answer carries the present term, in which the sender may be the leader by now, while the echo
                // belongs to an earlier one. Returned, it would confirm reads and leases of a term in which this peer
                // never recognised the leader.
                let echo = Echo::default();
                self.reply(message.from, MessageBody::HeartbeatResponse { echo, last_index });
            }
            MessageBody::VoteRequest { is_pre_vote, .. } => {
                self.reply(message.from, MessageBody::VoteResponse { is_pre_vote, is_granted: false });
            }
            // The contents of a snapshot are committed, whichever peer sent it and whenever.
            MessageBody::Snapshot { meta } => {
                return self.on_snapshot(message.from, message.term, meta, reader);
            }
            MessageBody::AppendAccepted { .. }
            | MessageBody::AppendRejected { .. }
            | MessageBody::HeartbeatResponse { .. }
            | MessageBody::VoteResponse { .. }
            | MessageBody::TimeoutNow
            | MessageBody::ReadIndexRequest { .. }
            | MessageBody::ReadIndexResponse { .. } => {}
        }
        Ok(())
    }

    /// Handles the term of a message from a later one. Returns whether the message itself still matters.
    fn on_later_term(&mut self, now: Instant, message: &Message) -> bool {
        match &message.body {
            // A pre-vote changes no state, so neither the request nor its answer raises the term. The exception is a
            // pre-candidate that is refused: it could not win in its own term.
            MessageBody::VoteRequest { is_pre_vote: true, .. } => true,
            MessageBody::VoteResponse { is_pre_vote: true, is_granted } => {
                if !is_granted && matches!(self.role, RoleState::PreCandidate(_)) {
                    self.become_follower(now, message.term, None);
                }
                *is_granted
            }
            // If a promise forbids the vote, the request must not even raise the term: that would depose the leader
            // whose lease rests on the promise.
            MessageBody::VoteRequest { is_forced, .. } => {
                let may_vote = *is_forced || !self.has_promised(now);
                if may_vote {
                    self.become_follower(now, message.term, None);
                }
                may_vote
            }
            MessageBody::Append { .. } | MessageBody::Heartbeat { .. } | MessageBody::Snapshot { .. } => {
                self.become_follower(now, message.term, Some(message.from));
                true
            }
            MessageBody::AppendAccepted { .. }
            | MessageBody::AppendRejected { .. }
            | MessageBody::HeartbeatResponse { .. }
            | MessageBody::VoteResponse { .. }
            | MessageBody::TimeoutNow
            | MessageBody::ReadIndexRequest { .. }
            | MessageBody::ReadIndexResponse { .. } => {
                // A later term does not prove a later leader, so the lease of this one may last.
                let is_free = !self.is_fortifying();
                if is_free {
                    self.become_follower(now, message.term, None);
                }
                is_free
            }
        }
    }

    fn dispatch(&mut self, now: Instant, message: Message, reader: &mut dyn LogReader) -> Refused {
        let Message { from, term, body, .. } = message;
        match body {
            MessageBody::Append { prev, entries, commit, echo } => {
                self.recognise(now, from)?;
                self.on_append(from, prev, entries, commit, echo, reader)
            }
            MessageBody::Heartbeat { commit, echo, .. } => {
                self.recognise(now, from)?;
                self.on_heartbeat(from, commit, echo);
                Ok(())
            }
            MessageBody::Snapshot { meta } => {
                self.recognise(now, from)?;
                self.on_snapshot(from, term, meta, reader)
            }
            MessageBody::AppendAccepted { match_index, echo } => {
                self.on_append_accepted(now, from, match_index, echo)
            }
            MessageBody::AppendRejected { prev_index, last_index, hint, echo } => {
                self.on_append_rejected(now, from, (prev_index, last_index, hint), echo)
            }
            MessageBody::HeartbeatResponse { echo, last_index } => {
                self.on_heartbeat_response(now, from, echo, last_index)
            }
            MessageBody::VoteRequest { last_index, last_term, .. }
                if last_term > term || last_index >= Index(INDEX_MAX) =>
            {
                Err("no candidate of this term has such a log")
            }
            MessageBody::VoteRequest { is_pre_vote: true, last_index, last_term, .. } => {
                self.on_pre_vote_request(now, from, term, (last_term, last_index));
                Ok(())
            }
            MessageBody::VoteRequest { is_pre_vote: false, is_forced, last_index, last_term } => {
                self.on_vote_request(now, from, is_forced, (last_term, last_index));
                Ok(())
            }
            MessageBody::VoteResponse { is_pre_vote, is_granted } => {
                self.on_vote_response(now, from, term, is_pre_vote, is_granted);
                Ok(())
            }
            MessageBody::TimeoutNow => self.on_timeout_now(now, from),
            MessageBody::ReadIndexRequest { id } => self.on_read_index_request(now, from, id),
            MessageBody::ReadIndexResponse { id, index } => self.on_read_index_response(from, id, index),
        }
    }

    /// Recognises the sender as the leader of this term, and renews the promise on which its lease may rest.
    fn recognise(&mut self, now: Instant, from: PeerId) -> Refused {
        match &mut self.role {
            RoleState::Leader(_) => return Err("two leaders in one term"),
            RoleState::PreCandidate(_) | RoleState::Candidate(_) => {
                self.become_follower(now, self.hard_state.term, Some(from));
            }
            RoleState::Follower(follower) => match follower.leader() {
                Some(leader) if leader != from => return Err("two leaders in one term"),
                Some(_) => {}
                None => {
                    follower.set_leader(Some(from));
                    self.forced = None;
                }
            },
        }
        if let RoleState::Follower(follower) = &mut self.role {
            follower.heard_at = now;
            follower.is_suspicious = false;
        }
        self.election.on_leader_heard(&self.options, now);
        Ok(())
    }

    /// Sends an answer in the present term.
    pub(super) fn reply(&mut self, to: PeerId, body: MessageBody) {
        self.send(Message { from: self.options.id, to, term: self.hard_state.term, body });
    }

    /// Queues a message that depends on the term only. It leaves at once if the term is durable.
    pub(super) fn send(&mut self, message: Message) {
        if message.term > self.persistence.durable_term {
            self.outbox.queues().messages_after_persist.push(message);
        } else {
            self.outbox.queues().messages.push(message);
        }
    }
}
