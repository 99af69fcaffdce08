//! The parts of a group's state, grouped by lifetime.

use std::{collections::VecDeque, num::NonZeroU64, time::Duration};

use types::{Configuration, HardState, Index, Instant, PeerId, Random, Term, prefetch::Prefetch};

use crate::{
    Echo, Fortification, Message, OwnOptions, PROMISE, ReadState, Ready, Role, SnapshotMeta,
    limits::SUSPICION_DELAY_MAX, progress::Progress, quorum,
};

/// The role of a peer, with the state that only this role needs.
#[derive(Clone, Debug, Hash)]
pub(super) enum RoleState {
    Follower(Follower),
    /// The peer asks whether it would win an election. This changes no durable state.
    PreCandidate(Ballot),
    Candidate(Ballot),
    Leader(Box<Leader>),
}

#[derive(Clone, Debug, Default, Hash)]
pub(super) struct Follower {
    /// The id of the leader, which is never zero. `None` while the leader is unknown.
    leader: Option<NonZeroU64>,
    /// The last time at which the leader was heard.
    pub(super) heard_at: Instant,
    /// True if there is evidence that the leader's store is down.
    pub(super) is_suspicious: bool,
    pub(super) is_fortifying: bool,
    pub(super) campaign: Campaign,
    /// Read-index requests that were forwarded to the leader. Allocated only if there are any.
    pub(super) reads: Option<Box<ForwardedReads>>,
}

/// The state of a follower's campaigns, once several have failed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) enum Campaign {
    #[default]
    Open,
    /// A majority has refused the last pre-vote.
    Refused,
    /// The caller has chosen the time of the next one.
    Postponed,
}

/// Forwarded read-index requests, oldest first.
#[derive(Clone, Debug, Default, Hash)]
pub(super) struct ForwardedReads {
    queue: VecDeque<ForwardedRead>,
}

/// A read-index request that this peer has forwarded to its leader.
#[derive(Clone, Copy, Debug, Hash)]
pub(super) struct ForwardedRead {
    /// The caller's name for the request.
    pub(super) id: u64,
    /// The name of the request on the wire. It is never used twice, not even across restarts, so that a late answer to
    /// an earlier request is not mistaken for the answer to this one.
    pub(super) wire_id: u64,
    /// The time at which the request times out.
    pub(super) expires_at: Instant,
}

/// The answers to a candidate.
#[derive(Clone, Debug, Hash)]
pub(super) struct Ballot {
    /// Each voter that has answered, and whether it granted its vote.
    answers: Vec<(PeerId, bool)>,
}

#[derive(Clone, Debug, Hash)]
pub(super) struct Leader {
    /// One element for each other peer of the configuration in force, ascending.
    pub(super) progress: Vec<Progress>,
    /// The time at which this peer became the leader.
    pub(super) led_since: Instant,
    /// The index of the first entry of this term.
    pub(super) first_index: Index,
    /// Bytes of uncommitted entries of this term that are in memory.
    pub(super) uncommitted_bytes: usize,
    /// The last entry whose commit is worth a message of its own.
    pub(super) last_urgent: Index,
    pub(super) reads: LeaderReads,
    pub(super) transfer: Option<Transfer>,
    /// True if this leader has sent TimeoutNow in this term. From then on another peer may be elected at any moment, so
    /// there is no lease for the rest of the term.
    pub(super) has_sent_timeout_now: bool,
    /// The time of the next check for a hanging disk, after a check that found no successor.
    pub(super) disk_check_at: Instant,
    /// The time before which a missing quorum does not end the leadership. Set when this peer itself was late.
    pub(super) quorum_grace_until: Instant,
    /// True while peers that owe no answer get no heartbeats.
    pub(super) is_quiet: bool,
    /// The time before which the leader is not quiet.
    pub(super) probes_until: Instant,
}

/// A transfer of the leadership that is under way.
#[derive(Clone, Copy, Debug, Hash)]
pub(super) struct Transfer {
    pub(super) to: PeerId,
    /// The time at which the transfer times out.
    pub(super) deadline: Instant,
    /// True if TimeoutNow has been sent to the target.
    pub(super) is_sent: bool,
}

/// An attempt to lead without a quorum.
#[derive(Clone, Debug, Hash)]
pub(super) struct Forced {
    /// The peers that were declared lost.
    pub(super) lost: Vec<PeerId>,
    /// The operation that asked for the attempt.
    pub(super) change_id: u64,
    /// The time at which the attempt times out.
    pub(super) until: Instant,
}

/// The read-index requests at the leader.
#[derive(Clone, Debug, Default, Hash)]
pub(super) struct LeaderReads {
    /// The number of the newest attempt.
    pub(super) nonce: u64,
    /// Allocated with the first request, and released by `shrink`.
    open: Option<Box<OpenReads>>,
}

/// Unanswered requests.
#[derive(Clone, Debug, Default, Hash)]
pub(super) struct OpenReads {
    /// Requests that are in no attempt yet, in order of arrival.
    pub(super) waiting: VecDeque<LeaderRead>,
    /// Attempts that are not confirmed yet, in order.
    pub(super) attempts: VecDeque<ReadAttempt>,
}

/// A read-index request at the leader.
#[derive(Clone, Copy, Debug, Hash)]
pub(super) struct LeaderRead {
    /// The peer that asks, or `None` for this peer's own caller.
    pub(super) from: Option<PeerId>,
    pub(super) id: u64,
    /// The time at which the request times out if it is in no attempt by then.
    pub(super) expires_at: Instant,
}

/// Requests that one round of heartbeats confirms.
#[derive(Clone, Debug, Hash)]
pub(super) struct ReadAttempt {
    pub(super) nonce: u64,
    /// The commit index at the start of the attempt.
    pub(super) index: Index,
    pub(super) requests: Vec<LeaderRead>,
}

/// The timer for elections, and the promises that delay them.
#[derive(Clone, Debug, Hash)]
pub(super) struct ElectionClock {
    /// The time at which a peer without a leader campaigns, or a candidate tries again.
    pub(super) deadline: Instant,
    /// The end of the promise to the leader. Until then this peer grants no vote and starts no election, except in a
    /// transfer.
    pub(super) promise_until: Instant,
    /// The end of the promises that an earlier run may have given.
    pub(super) vote_not_before: Instant,
    /// The last term whose leader has released this peer.
    pub(super) released_term: Term,
    /// Failed elections since a leader was heard. The next timeout grows with them.
    pub(super) failed_rounds: u32,
    pub(super) random: Random,
}

/// The contents of the next Ready, apart from the log. Allocated only if there are any, since most groups are idle.
#[derive(Clone, Debug, Default, Hash)]
pub(super) struct Outbox {
    queues: Option<Box<Queues>>,
}

/// The contents of an [`Outbox`].
#[derive(Clone, Debug, Default, Hash)]
pub(super) struct Queues {
    pub(super) messages: Vec<Message>,
    pub(super) messages_after_persist: Vec<Message>,
    pub(super) snapshot: Option<SnapshotMeta>,
    pub(super) reads: Vec<ReadState>,
    pub(super) snapshot_wanted: Vec<PeerId>,
    pub(super) memory_lost: Vec<PeerId>,
    pub(super) diverged_from: Option<PeerId>,
    pub(super) contradicted_by: Option<PeerId>,
    /// Messages that wait for a part of the log to be read back.
    pub(super) parked: Vec<Message>,
}

/// The progress of Readies on their way to the disk.
#[derive(Clone, Debug, Hash)]
pub(super) struct Persistence {
    /// The number of the last Ready that had something to persist.
    pub(super) number: u64,
    /// Readies that are not durable yet, in order. There are few.
    pub(super) in_flight: Vec<InFlightReady>,
    /// The hard state in the last Ready that had one.
    pub(super) offered: HardState,
    /// The durable term, with the vote in it.
    pub(super) durable_term: Term,
    /// The role and the leader in the last Ready. Their term is that of `offered`.
    pub(super) reported: (Role, Option<PeerId>),
}

#[derive(Clone, Copy, Debug, Hash)]
pub(super) struct InFlightReady {
    pub(super) number: u64,
    pub(super) offered_at: Instant,
    /// The last entry of this Ready that is still in the log. The log is durable up to it when the Ready is.
    pub(super) last: Option<Index>,
    /// The index of the snapshot in this Ready.
    pub(super) snapshot: Option<Index>,
    /// The term that is durable when this Ready is.
    pub(super) term: Term,
}

/// The time of the next attempt for work that waits for the log reader. It is no `Option`, so that a group stays small.
#[derive(Clone, Copy, Debug, Hash)]
pub(super) struct Retry {
    /// [`Instant::MAX`] if no work waits.
    at: Instant,
}

impl Default for Retry {
    /// Returns a value that says that no work waits.
    fn default() -> Retry {
        Retry { at: Instant::MAX }
    }
}

impl Retry {
    pub(super) fn at(at: Instant) -> Retry {
        Retry { at }
    }

    pub(super) fn is_waiting(self) -> bool {
        self.at != Instant::MAX
    }

    pub(super) fn is_due(self, now: Instant) -> bool {
        self.at <= now
    }

    /// Returns the time of the next attempt, or [`Instant::MAX`] if no work waits.
    pub(super) fn deadline(self) -> Instant {
        self.at
    }
}

impl Persistence {
    /// Records that the log after `last_kept` is about to be replaced. Writes in progress say nothing about the
    /// replacement, even if it holds the same entries again.
    pub(super) fn on_truncated(&mut self, last_kept: Index) {
        for ready in &mut self.in_flight {
            ready.last = ready.last.map(|last| last.min(last_kept));
        }
    }

    /// Releases the buffer if it is empty, and a burst has enlarged it.
    pub(super) fn drop_empty(&mut self) {
        if self.in_flight.is_empty() && self.in_flight.capacity() > crate::limits::KEPT_ITEMS_MAX {
            self.in_flight = Vec::new();
        }
    }
}

impl Follower {
    pub(super) fn of(leader: Option<PeerId>, now: Instant) -> Follower {
        let mut follower = Follower { heard_at: now, ..Follower::default() };
        follower.set_leader(leader);
        follower
    }

    pub(super) fn leader(&self) -> Option<PeerId> {
        self.leader.map(|id| PeerId(id.get()))
    }

    pub(super) fn set_leader(&mut self, leader: Option<PeerId>) {
        self.leader = leader.and_then(|leader| NonZeroU64::new(leader.0));
    }

    /// Returns the queue of forwarded reads, to add to it.
    pub(super) fn reads(&mut self) -> &mut VecDeque<ForwardedRead> {
        &mut self.reads.get_or_insert_default().queue
    }

    /// Returns the forwarded reads, oldest first.
    pub(super) fn peek_reads(&self) -> impl Iterator<Item = &ForwardedRead> {
        self.reads.iter().flat_map(|reads| &reads.queue)
    }

    pub(super) fn reads_count(&self) -> usize {
        self.reads.as_ref().map_or(0, |reads| reads.queue.len())
    }

    pub(super) fn has_reads(&self) -> bool {
        self.reads.is_some()
    }

    /// Removes and returns the read with this name on the wire.
    pub(super) fn take_read(&mut self, wire_id: u64) -> Option<ForwardedRead> {
        let queue = &mut self.reads.as_mut()?.queue;
        let at = queue.iter().position(|read| read.wire_id == wire_id)?;
        let read = queue.remove(at);
        self.drop_empty();
        read
    }

    /// Removes and returns the oldest read if it has timed out.
    pub(super) fn take_expired_read(&mut self, now: Instant) -> Option<ForwardedRead> {
        let read = self.reads.as_mut()?.queue.pop_front_if(|read| read.expires_at <= now);
        self.drop_empty();
        read
    }

    fn drop_empty(&mut self) {
        self.reads.take_if(|reads| reads.queue.is_empty());
    }
}

impl Ballot {
    /// Returns a ballot with the peer's own vote.
    pub(super) fn of(own: PeerId) -> Ballot {
        Ballot { answers: vec![(own, true)] }
    }

    /// Records an answer. Only the first answer of a peer counts.
    pub(super) fn record(&mut self, peer: PeerId, is_granted: bool) {
        if self.answer(peer).is_none() {
            self.answers.push((peer, is_granted));
        }
    }

    pub(super) fn result(&self, configuration: &Configuration) -> quorum::VoteResult {
        quorum::vote_result(configuration, |peer| self.answer(peer))
    }

    /// Returns the result of a forced election, which every peer that is not in `lost` must grant, learners included.
    pub(super) fn result_without(
        &self,
        configuration: &Configuration,
        lost: &[PeerId],
    ) -> quorum::VoteResult {
        let mut is_open = false;
        for survivor in configuration.peers().into_iter().filter(|peer| !lost.contains(peer)) {
            match self.answer(survivor) {
                Some(true) => {}
                Some(false) => return quorum::VoteResult::Lost,
                None => is_open = true,
            }
        }
        if is_open { quorum::VoteResult::Open } else { quorum::VoteResult::Won }
    }

    /// Sorts the answers by peer, so that the model check does not distinguish states by the order of arrival.
    #[cfg(test)]
    pub(super) fn sort(&mut self) {
        self.answers.sort_unstable();
    }

    pub(super) fn answer(&self, peer: PeerId) -> Option<bool> {
        self.answers.iter().find(|(voter, _)| *voter == peer).map(|(_, is_granted)| *is_granted)
    }
}

impl Leader {
    pub(super) fn find(&mut self, peer: PeerId) -> Option<&mut Progress> {
        let at = self.progress.binary_search_by_key(&peer, |progress| progress.id).ok()?;
        self.progress.get_mut(at)
    }

    /// Returns the highest value that a quorum has reached. `own` is the value of this peer, which counts only if it
    /// votes.
    pub(super) fn quorum<T: Copy + Ord + Default>(
        &self,
        configuration: &Configuration,
        (own_id, own): (PeerId, T),
        value: impl Fn(&Progress) -> T,
    ) -> T {
        quorum::joint(configuration, |peer| self.value_of(peer, (own_id, own), &value))
    }

    /// Returns the highest value that a majority of `voters` has reached.
    pub(super) fn majority<T: Copy + Ord + Default>(
        &self,
        voters: &[PeerId],
        own: (PeerId, T),
        value: impl Fn(&Progress) -> T,
    ) -> T {
        quorum::majority(voters, |peer| self.value_of(peer, own, &value))
    }

    fn value_of<T: Default>(
        &self,
        peer: PeerId,
        (own_id, own): (PeerId, T),
        value: impl Fn(&Progress) -> T,
    ) -> T {
        if peer == own_id {
            return own;
        }
        self.progress.iter().find(|progress| progress.id == peer).map_or_else(T::default, value)
    }

    /// Returns whether a quorum that is due to answer at `deadline` rests. A sole voter is a quorum by itself, and has to keep
    /// sending heartbeats if its caller does not use fortification.
    pub(super) fn has_resting_quorum(&self, deadline: Instant) -> bool {
        deadline == Instant::MAX && self.progress.iter().any(|it| it.fortification == Fortification::Given)
    }

    /// Returns the echo for a message that is made now.
    pub(super) fn echo(&self, now: Instant) -> Echo {
        Echo { nonce: self.reads.nonce, sent_at: now }
    }
}

impl Outbox {
    /// Returns the queues, to add to them or to take from them.
    pub(super) fn queues(&mut self) -> &mut Queues {
        self.queues.get_or_insert_default()
    }

    /// Returns the queues if there are any.
    pub(super) fn peek(&self) -> Option<&Queues> {
        self.queues.as_deref()
    }

    /// Moves everything except the parked messages into `ready`. The queued messages are older than those in it.
    pub(super) fn move_into(&mut self, ready: &mut Ready) {
        let Some(queues) = self.queues.take() else { return };
        if !queues.messages.is_empty() {
            ready.messages.splice(..0, queues.messages);
        }
        ready.messages_after_persist = queues.messages_after_persist;
        ready.snapshot = queues.snapshot;
        ready.reads = queues.reads;
        ready.snapshot_wanted = queues.snapshot_wanted;
        ready.memory_lost = queues.memory_lost;
        ready.diverged_from = queues.diverged_from;
        ready.contradicted_by = queues.contradicted_by;
        if !queues.parked.is_empty() {
            self.queues().parked = queues.parked;
        }
    }

    /// Takes the parked messages.
    pub(super) fn take_parked(&mut self) -> Vec<Message> {
        self.queues.as_mut().map(|queues| std::mem::take(&mut queues.parked)).unwrap_or_default()
    }
}

impl Queues {
    /// Returns whether there is output for the next Ready. Parked messages do not count.
    pub(super) fn has_output(&self) -> bool {
        !self.messages.is_empty()
            || !self.messages_after_persist.is_empty()
            || !self.reads.is_empty()
            || !self.snapshot_wanted.is_empty()
            || !self.memory_lost.is_empty()
            || self.diverged_from.is_some()
            || self.contradicted_by.is_some()
            || self.snapshot.is_some()
    }
}

impl LeaderReads {
    /// Returns the open requests, to add to them.
    pub(super) fn open(&mut self) -> &mut OpenReads {
        self.open.get_or_insert_default()
    }

    /// Returns the open requests if there are any.
    pub(super) fn peek(&self) -> Option<&OpenReads> {
        self.open.as_deref()
    }

    pub(super) fn peek_mut(&mut self) -> Option<&mut OpenReads> {
        self.open.as_deref_mut()
    }

    pub(super) fn count(&self) -> usize {
        self.open.as_ref().map_or(0, |open| {
            open.waiting.len() + open.attempts.iter().map(|attempt| attempt.requests.len()).sum::<usize>()
        })
    }

    /// Releases unused capacity.
    pub(super) fn shrink(&mut self) {
        self.open.take_if(|open| open.waiting.is_empty() && open.attempts.is_empty());
    }
}

impl ElectionClock {
    /// Returns the clock of a peer that starts and remembers its last `vote`.
    ///
    /// A peer that voted for itself has led, or has tried to: it campaigns as soon as it may. A peer that voted for
    /// another one waits for an additional timeout. So regions that start together return to their earlier leaders with
    /// one election each, even if their stores did not start at the same moment.
    pub(super) fn new(
        options: &OwnOptions,
        seed: u64,
        vote: Option<PeerId>,
        vote_not_before: Instant,
        now: Instant,
    ) -> ElectionClock {
        let mut clock = ElectionClock {
            deadline: now,
            promise_until: Instant::ZERO,
            vote_not_before,
            released_term: Term(0),
            failed_rounds: 0,
            random: Random::new(seed),
        };
        clock.rearm(options, now);
        match vote {
            Some(own) if own == options.id => {
                let soon = now.max(vote_not_before) + clock.random.delay(SUSPICION_DELAY_MAX);
                clock.deadline = clock.deadline.min(soon);
            }
            Some(_) => clock.deadline += options.behaviour.election_timeout,
            None => {}
        }
        clock
    }

    /// Sets the deadline one election timeout from now, plus a random part of up to another timeout. Each step of lower
    /// priority adds a tenth of a timeout, and at most one timeout in all, so that priority never blocks an election.
    pub(super) fn rearm(&mut self, options: &OwnOptions, now: Instant) {
        let timeout = options.behaviour.election_timeout;
        let handicap = ElectionClock::handicap(options, timeout);
        let spread = timeout / options.priority.clamp(0, 10).unsigned_abs().saturating_add(1);
        self.deadline = now + timeout + handicap + self.random.delay(spread);
    }

    /// Returns the additional wait of a peer with low priority, at most `whole`.
    pub(super) fn handicap(options: &OwnOptions, whole: Duration) -> Duration {
        whole * options.priority.min(0).unsigned_abs().min(10) / 10
    }

    /// Sets the deadline for the next attempt after a round that has just begun or failed. The first retries come soon,
    /// because a refusal often means only that a promise is about to end. Later ones wait for the ordinary timeout, and
    /// then for twice as long: if no peer answers in time, there are often too many requests already.
    pub(super) fn rearm_retry(&mut self, options: &OwnOptions, now: Instant) {
        if self.failed_rounds >= 3 {
            self.rearm(options, now);
            if self.failed_rounds > 3 {
                self.deadline += options.behaviour.election_timeout;
            }
        } else {
            let wait = options.behaviour.election_timeout * (1 << self.failed_rounds) / 8;
            self.deadline = now + wait + self.random.delay(wait);
        }
        self.failed_rounds = self.failed_rounds.saturating_add(1);
    }

    /// Sets the deadline of an election that has just begun. Voters answer only after a write to disk, which takes
    /// longer under load. Each failed round before doubles the wait, up to four times its length, because a candidate
    /// that ends its election early loses the votes that are on their way, and asks for new ones.
    pub(super) fn await_votes(&mut self, options: &OwnOptions, now: Instant) {
        let wait =
            options.behaviour.election_timeout / 2 * (1 << self.failed_rounds.saturating_sub(1).min(2));
        self.deadline = now + wait + self.random.delay(wait);
    }

    /// Renews the promise to the leader, which is about to get an answer, and restarts the timeout.
    pub(super) fn on_leader_heard(&mut self, options: &OwnOptions, now: Instant) {
        self.promise_until = self.promise_until.max(now + PROMISE);
        self.failed_rounds = 0;
        self.rearm(options, now);
    }
}

impl Prefetch for RoleState {
    #[inline]
    fn prefetch(&self, depth: u8) {
        if let RoleState::Leader(leader) = self {
            leader.prefetch(depth);
        }
    }
}

types::prefetch! {
    Leader { progress }
    Persistence { in_flight }
    InFlightReady {}
}
