//! Elections: promises, pre-votes, votes, and changes of the role.
//!
//! A campaign has two rounds. The pre-vote asks whether the election would succeed, and changes no state on either side
//! (thesis, 9.6). So a peer that was cut off for a while disturbs no other when it returns. Only a transfer of the
//! leadership and a peer that is the only voter skip the pre-vote.

use types::{EntryKind, Index, Instant, PeerId, Term};

use super::{
    RaftGroup, Refused,
    state::{Ballot, ElectionClock, Follower, Leader, LeaderReads, RoleState},
};
use crate::{
    Message, MessageBody, Role, limits::SUSPICION_DELAY_MAX, progress::Progress, quorum::VoteResult,
};

impl RaftGroup {
    /// Shortens the wait for the next election, because there is evidence that the leader's store is down. This peer
    /// asks for votes after a short random wait, but not before its promise to the leader ends. If it hears the leader
    /// in the meantime, nothing happens.
    pub fn suspect_leader(&mut self, now: Instant) {
        let RoleState::Follower(follower) = &mut self.role else { return };
        if follower.is_suspicious {
            return;
        }
        follower.is_suspicious = true;
        let earliest = now.max(self.promised_until());
        let handicap = ElectionClock::handicap(&self.options, SUSPICION_DELAY_MAX);
        let deadline = earliest + handicap + self.election.random.delay(SUSPICION_DELAY_MAX);
        self.election.deadline = self.election.deadline.min(deadline);
    }

    /// Makes a leader step down, because a quorum of this group's stores no longer confirms that it hears this one. The
    /// peer stays in its term, so that it disturbs no other.
    pub fn quorum_lost(&mut self, now: Instant) {
        if matches!(self.role, RoleState::Leader(_)) {
            self.become_follower(now, self.hard_state.term, None);
        }
    }

    /// Returns whether this peer may not vote now, neither for others nor for itself, because a leader's lease may rest
    /// on its promise.
    pub(super) fn has_promised(&self, now: Instant) -> bool {
        // A leader's own lease rests on its own promise, too, for as long as it leads.
        matches!(self.role, RoleState::Leader(_)) || now < self.promised_until()
    }

    /// Returns the time until which this peer's promises bind it, including those of an earlier run. A successor of
    /// this peer under the same id must not vote before.
    #[must_use]
    pub fn promised_until(&self) -> Instant {
        if self.is_fortifying() {
            return Instant::MAX;
        }
        // A peer that is the only voter owes promises to no other, once the leader that made this configuration has
        // stepped down. That leader steps down when it commits the configuration.
        let is_alone = self.configurations.is_only_voter(self.options.id)
            && self.configurations.index() <= self.hard_state.commit;
        if is_alone {
            return self.election.promise_until;
        }
        self.election.promise_until.max(self.election.vote_not_before)
    }

    pub(super) fn may_campaign(&self) -> bool {
        !self.log.is_uninitialised()
            && self.configurations.may_campaign(self.options.id, self.hard_state.commit)
    }

    /// Begins a pre-vote, at once or when the promise to a leader ends. The election timeout calls it. A leader does nothing.
    pub fn campaign(&mut self, now: Instant) {
        if self.role() == Role::Leader || self.is_fortifying() {
            return;
        }
        let is_forced = self.should_force(now);
        if !is_forced && !self.may_campaign() {
            self.election.rearm(&self.options, now);
            return;
        }
        let promised_until = self.promised_until();
        if now < promised_until {
            // The promises of the other peers end at about the same time. A random delay keeps the peers from
            // campaigning all at once.
            self.election.deadline = promised_until + self.election.random.delay(SUSPICION_DELAY_MAX);
            return;
        }
        if is_forced || self.configurations.is_only_voter(self.options.id) {
            self.start_election(now, false);
            return;
        }
        self.leave_role(now);
        self.role = RoleState::PreCandidate(Ballot::of(self.options.id));
        self.election.rearm_retry(&self.options, now);
        let term = self.hard_state.term.next();
        for request in self.vote_requests(term, true, false) {
            // A pre-vote request changes no state, so it need not wait for the disk.
            self.outbox.queues().messages.push(request);
        }
    }

    /// Begins the election itself: enters a new term, votes for this peer, and asks the others for their votes once the
    /// own vote is durable.
    pub(super) fn start_election(&mut self, now: Instant, is_transfer: bool) {
        let term = self.hard_state.term.next();
        self.leave_role(now);
        self.enter_term(term);
        self.give_vote(self.options.id);
        self.role = RoleState::Candidate(Ballot::of(self.options.id));
        self.election.await_votes(&self.options, now);
        // Only the leader can release its voters from their promise, and it does so in a transfer.
        let requests = self.vote_requests(term, false, is_transfer);
        self.outbox.queues().messages_after_persist.extend(requests);
    }

    pub(super) fn on_pre_vote_request(
        &mut self,
        now: Instant,
        from: PeerId,
        term: Term,
        candidate_last: (Term, Index),
    ) {
        let would_elect = self.would_elect(from, term, candidate_last);
        if !would_elect {
            // The sender has lost its leader too, and only this peer may be able to win.
            self.resume_campaigns(now);
        }
        let is_granted = term > self.hard_state.term && !self.knows_live_leader(now) && would_elect;
        if is_granted {
            // This peer is about to elect the sender, so it should not campaign against it in the meantime.
            let wait = self.options.behaviour.election_timeout / 8;
            let deadline = now + wait + self.election.random.delay(wait);
            if matches!(self.role, RoleState::Follower(_)) {
                self.election.deadline = self.election.deadline.max(deadline);
            }
        }
        let body = MessageBody::VoteResponse { is_pre_vote: true, is_granted };
        let term = if is_granted { term } else { self.hard_state.term };
        self.outbox.queues().messages.push(Message { from: self.options.id, to: from, term, body });
    }

    /// Answers a vote request of the present term. (A request of a later term has already raised the term, or a promise
    /// has made this peer drop it.)
    pub(super) fn on_vote_request(
        &mut self,
        now: Instant,
        from: PeerId,
        is_forced: bool,
        candidate_last: (Term, Index),
    ) {
        let is_repeated = self.hard_state.vote == Some(from);
        let is_free = self.hard_state.vote.is_none()
            && self.leader().is_none()
            && (is_forced || !self.has_promised(now));
        let is_granted = (is_repeated || is_free)
            && self.is_up_to_date(candidate_last)
            && !self.is_unborn(self.hard_state.term);
        let body = MessageBody::VoteResponse { is_pre_vote: false, is_granted };
        if is_granted {
            if matches!(self.role, RoleState::PreCandidate(_)) {
                self.become_follower(now, self.hard_state.term, None);
            }
            self.give_vote(from);
            self.election.rearm(&self.options, now);
            let term = self.hard_state.term;
            self.outbox.queues().messages_after_persist.push(Message {
                from: self.options.id,
                to: from,
                term,
                body,
            });
        } else {
            self.reply(from, body);
        }
    }

    pub(super) fn on_vote_response(
        &mut self,
        now: Instant,
        from: PeerId,
        term: Term,
        is_pre_vote: bool,
        is_granted: bool,
    ) {
        // A voter grants a pre-vote in the term that the candidate would enter, and refuses it in its own.
        let own_term = self.hard_state.term;
        let is_ours = if is_pre_vote && is_granted { term == own_term.next() } else { term == own_term };
        match (&mut self.role, is_pre_vote) {
            (RoleState::PreCandidate(ballot), true) | (RoleState::Candidate(ballot), false) if is_ours => {
                ballot.record(from, is_granted);
            }
            (
                RoleState::Follower(_)
                | RoleState::PreCandidate(_)
                | RoleState::Candidate(_)
                | RoleState::Leader(_),
                true | false,
            ) => return,
        }
        self.decide_election(now);
    }

    pub(super) fn on_timeout_now(&mut self, now: Instant, from: PeerId) -> Refused {
        match &self.role {
            RoleState::Follower(follower) if follower.leader().is_none_or(|leader| leader == from) => {}
            RoleState::Follower(_)
            | RoleState::PreCandidate(_)
            | RoleState::Candidate(_)
            | RoleState::Leader(_) => return Err("only the leader of this peer may ask it for an election"),
        }
        if self.may_campaign() {
            self.start_election(now, true);
        }
        Ok(())
    }

    /// Becomes a follower in `term`, of `leader` if it is known.
    pub(super) fn become_follower(&mut self, now: Instant, term: Term, leader: Option<PeerId>) {
        if leader.is_some() {
            self.forced = None;
        }
        let was_follower = matches!(self.role, RoleState::Follower(_));
        if term > self.hard_state.term || self.leader() != leader || !was_follower {
            self.leave_role(now);
            self.role = RoleState::Follower(Follower::of(leader, now));
        }
        if term > self.hard_state.term {
            self.enter_term(term);
        }
        if !was_follower {
            self.election.rearm(&self.options, now);
        }
    }

    /// Becomes the leader of the present term.
    pub(super) fn become_leader(&mut self, now: Instant) {
        assert_eq!(self.hard_state.vote, Some(self.options.id));
        assert_eq!(self.persistence.durable_term, self.hard_state.term, "a leader's term is durable");
        let next_index = self.log.last().index.next();
        self.leave_role(now);
        self.election.failed_rounds = 0;
        self.role = RoleState::Leader(Box::new(Leader {
            progress: Vec::new(),
            led_since: now,
            first_index: next_index,
            uncommitted_bytes: 0,
            last_urgent: Index(0),
            reads: LeaderReads::default(),
            transfer: None,
            has_sent_timeout_now: false,
            disk_check_at: Instant::ZERO,
            quorum_grace_until: now,
            is_quiet: false,
            probes_until: Instant::ZERO,
        }));
        self.sync_progress(now, next_index);
        match self.forced.take() {
            Some(forced) => {
                let change = self.forced_configuration(&forced);
                self.append_configuration(now, change);
            }
            None => {
                self.append_own(EntryKind::Empty, bytes::Bytes::new());
            }
        }
    }

    /// Makes `progress` match the configuration in force: one element for each other peer.
    pub(super) fn sync_progress(&mut self, now: Instant, next_index: Index) {
        let RoleState::Leader(leader) = &mut self.role else { return };
        let peers = self.configurations.in_force().peers();
        leader.progress.retain(|progress| peers.binary_search(&progress.id).is_ok());
        for peer in peers.into_iter().filter(|peer| *peer != self.options.id) {
            if let Err(at) = leader.progress.binary_search_by_key(&peer, |progress| progress.id) {
                leader.progress.insert(at, Progress::new(peer, next_index, now));
            }
        }
    }

    /// Checks whether the election is decided. Called after each answer, and when the own vote has become durable.
    pub(super) fn decide_election(&mut self, now: Instant) {
        let configuration = self.configurations.in_force();
        let result_of = |ballot: &Ballot| match &self.forced {
            Some(forced) => ballot.result_without(configuration, &forced.lost),
            None => ballot.result(configuration),
        };
        let (result, is_pre_vote) = match &self.role {
            RoleState::PreCandidate(ballot) => (result_of(ballot), true),
            // The own vote counts only when it is durable. An answer may arrive before that.
            RoleState::Candidate(_) if self.persistence.durable_term != self.hard_state.term => return,
            RoleState::Candidate(ballot) => (result_of(ballot), false),
            RoleState::Follower(_) | RoleState::Leader(_) => return,
        };
        match (result, is_pre_vote) {
            (VoteResult::Won, true) => self.start_election(now, false),
            (VoteResult::Won, false) => self.become_leader(now),
            (VoteResult::Lost, true | false) => {
                self.become_follower(now, self.hard_state.term, None);
                if is_pre_vote {
                    self.note_refusal();
                }
                self.election.rearm_retry(&self.options, now);
            }
            (VoteResult::Open, true | false) => {}
        }
    }

    fn give_vote(&mut self, candidate: PeerId) {
        self.hard_state.vote = Some(candidate);
    }

    /// Enters a later term, in which this peer has not voted yet.
    fn enter_term(&mut self, term: Term) {
        assert!(term > self.hard_state.term, "a term is never entered again");
        self.hard_state.term = term;
        self.hard_state.vote = None;
        self.has_diverged = false;
        // Acknowledgements of the earlier term may concern entries that are about to be truncated before they are
        // durable, and the leader that waits for them has been replaced.
        self.drop_acknowledgements();
    }

    /// Returns whether this peer believes that a leader lives, so that an election would be premature. A suspicion
    /// overrides this belief, but never a promise.
    pub(super) fn knows_live_leader(&self, now: Instant) -> bool {
        let is_live = match &self.role {
            RoleState::Follower(follower) => {
                follower.leader().is_some()
                    && !follower.is_suspicious
                    && now < follower.heard_at + self.options.behaviour.election_timeout
            }
            RoleState::PreCandidate(_) | RoleState::Candidate(_) => false,
            RoleState::Leader(_) => true,
        };
        is_live || self.has_promised(now)
    }

    /// Returns whether this peer would vote for `from` in `term`, given the state of its log.
    fn would_elect(&self, from: PeerId, term: Term, candidate_last: (Term, Index)) -> bool {
        let last = self.log.last();
        // Two pre-candidates with equal logs would elect each other and split the vote, so the one with the lower id
        // gives way. It does so once: a rival that its pre-vote has not helped may never reach a quorum.
        let is_rival = matches!(&self.role, RoleState::PreCandidate(ballot) if ballot.answer(from) != Some(true))
            && candidate_last == (last.term, last.index)
            && self.configurations.in_force().is_voter(self.options.id)
            && from < self.options.id;
        self.is_up_to_date(candidate_last) && !self.is_unborn(term) && !is_rival
    }

    /// Returns whether the candidate's log is up to date (Raft, 5.4.1). The comparison uses the log in memory, which
    /// includes entries that are not durable yet. This can only lead to more refusals.
    fn is_up_to_date(&self, candidate_last: (Term, Index)) -> bool {
        let last = self.log.last();
        candidate_last >= (last.term, last.index)
    }

    /// Returns whether `term` is closed to this peer, which has no log. Term 1 of a region belongs to the first leader
    /// that its split named (decision 0018), so an uninitialised peer must not vote in it.
    fn is_unborn(&self, term: Term) -> bool {
        self.log.is_uninitialised() && term <= Term::FIRST
    }

    /// Returns the requests to all other voters of the configuration in force, which is the last in the log, committed
    /// or not. A forced election asks the learners, too.
    fn vote_requests(&self, term: Term, is_pre_vote: bool, is_forced: bool) -> Vec<Message> {
        let last = self.log.last();
        let configuration = self.configurations.in_force();
        let others = configuration.peers().into_iter().filter(|peer| *peer != self.options.id);
        let body =
            MessageBody::VoteRequest { is_pre_vote, is_forced, last_index: last.index, last_term: last.term };
        others
            .filter(|peer| self.forced.is_some() || configuration.is_voter(*peer))
            .map(|to| Message { from: self.options.id, to, term, body: body.clone() })
            .collect()
    }
}
