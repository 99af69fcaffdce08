//! The public interface of a group. Each subject has a file of its own.
//!
//! ```text
//!  step ──► term rules (step.rs) ──► follower.rs   appends, heartbeats, snapshots
//!  tick ──►                     ├──► election.rs   pre-votes, votes, promises
//!  propose ─► replication.rs    ├──► replication.rs answers, commit
//!                               └──► reads.rs, transfer.rs, membership.rs
//!  ready ◄── output.rs ◄── messages, entries, hard state, committed entries
//! ```
//!
//! A leader makes its messages about the log in [`RaftGroup::ready`], not at each input, so that one message serves all
//! inputs since the last Ready.

mod backoff;
mod birth;
mod election;
mod follower;
mod force;
mod fortify;
mod invariants;
mod lease;
mod membership;
mod output;
mod reads;
mod replication;
mod state;
mod step;
#[cfg(test)]
pub(crate) mod timeless;
mod timers;
mod transfer;

use bytes::Bytes;
use types::{
    Configuration, ConfigurationChange, EntryKind, HardState, Index, Instant, LogPosition, PeerId, Term,
};

use self::state::{ElectionClock, Forced, Outbox, Persistence, Retry, RoleState};
use crate::{
    Error, OwnOptions, PeerStatus, Result, Role, SnapshotOutcome, Status,
    configurations::Configurations,
    limits::{GATHERED_BYTES_MAX, GATHERED_ENTRIES_MAX},
    log::Log,
    progress::Progress,
};

/// A reason to refuse a message. Refusals are counted and logged, never answered.
type Refused = std::result::Result<(), &'static str>;

/// One peer of a Raft group.
///
/// An input never fails because of another peer's message: a message that cannot be valid is refused and counted. After
/// each batch of inputs the caller checks [`RaftGroup::has_ready`] and takes the [`Ready`](crate::Ready).
#[derive(Clone, Debug, Hash)]
pub struct RaftGroup {
    options: OwnOptions,
    hard_state: HardState,
    role: RoleState,
    log: Log,
    configurations: Configurations,
    /// The last index that was handed out to be applied.
    handed_out: Index,
    /// The last index that the caller reported as applied.
    applied: Index,
    election: ElectionClock,
    outbox: Outbox,
    persistence: Persistence,
    retry: Retry,
    rejected_count: u32,
    /// True if a difference between this log and the leader's has been reported.
    has_diverged: bool,
    /// False once the state machine takes no more entries.
    is_applying: bool,
    /// True while committed entries wait for later ones, to be handed out together.
    is_gathering: bool,
    /// Set while this peer tries to lead without a quorum.
    forced: Option<Box<Forced>>,
}

impl RaftGroup {
    /// Returns the current term.
    #[must_use]
    pub fn term(&self) -> Term {
        self.hard_state.term
    }

    #[must_use]
    pub fn id(&self) -> PeerId {
        self.options.id
    }

    #[must_use]
    pub fn role(&self) -> Role {
        match &self.role {
            RoleState::Follower(_) => Role::Follower,
            RoleState::PreCandidate(_) => Role::PreCandidate,
            RoleState::Candidate(_) => Role::Candidate,
            RoleState::Leader(_) => Role::Leader,
        }
    }

    /// Returns the leader of this term if it is known, which may be this peer.
    #[must_use]
    pub fn leader(&self) -> Option<PeerId> {
        match &self.role {
            RoleState::Follower(follower) => follower.leader(),
            RoleState::PreCandidate(_) | RoleState::Candidate(_) => None,
            RoleState::Leader(_) => Some(self.options.id),
        }
    }

    /// Proposes a command. When this returns, the command is in the log, but not committed. It is committed when an
    /// entry with this index and term is handed out, and lost when the entry at this index has another term.
    pub fn propose(&mut self, _now: Instant, payload: Bytes) -> Result<(Index, Term)> {
        self.propose_as(EntryKind::Command, payload)
    }

    /// Proposes a command that no follower waits for. Followers learn of its commit with the next append or heartbeat,
    /// which saves half of the messages of a group with few writes.
    pub fn propose_quietly(&mut self, now: Instant, payload: Bytes) -> Result<(Index, Term)> {
        let RoleState::Leader(leader) = &self.role else { return self.propose(now, payload) };
        let last_urgent = leader.last_urgent;
        let proposed = self.propose(now, payload);
        if let RoleState::Leader(leader) = &mut self.role {
            leader.last_urgent = last_urgent;
        }
        proposed
    }

    /// Lets followers learn at once of the commit of every entry so far, also of quiet ones. Returns false if they do anyway.
    pub fn announce_commits(&mut self) -> bool {
        let last_index = self.log.last().index;
        let RoleState::Leader(leader) = &mut self.role else { return false };
        std::mem::replace(&mut leader.last_urgent, last_index) < last_index
    }

    /// Proposes a change of the region itself.
    pub fn propose_region(&mut self, _now: Instant, payload: Bytes) -> Result<(Index, Term)> {
        self.propose_as(EntryKind::Region, payload)
    }

    fn propose_as(&mut self, kind: EntryKind, payload: Bytes) -> Result<(Index, Term)> {
        let RoleState::Leader(leader) = &self.role else { return Err(Error::NotLeader) };
        if leader.transfer.is_some() {
            return Err(Error::ProposalDropped("a transfer of the leadership is under way"));
        }
        // One proposal always fits, whatever its size.
        let bytes_max = self.options.behaviour.uncommitted_bytes_max;
        if leader.uncommitted_bytes > 0 && leader.uncommitted_bytes.saturating_add(payload.len()) > bytes_max
        {
            return Err(Error::ProposalDropped("too many bytes are uncommitted"));
        }
        let position = self.append_own(kind, payload);
        Ok((position.index, position.term))
    }

    /// Records that all Readies up to this number are durable.
    pub fn on_persisted(&mut self, now: Instant, number: u64) {
        assert!(number <= self.persistence.number, "a Ready that was never given is persisted");
        let Persistence { in_flight, durable_term, .. } = &mut self.persistence;
        let count = in_flight.partition_point(|ready| ready.number <= number);
        for ready in in_flight.drain(..count) {
            *durable_term = ready.term;
            if let Some(index) = ready.snapshot {
                self.log.on_snapshot_persisted(index);
            }
            if let Some(index) = ready.last {
                self.log.on_persisted(index);
            }
        }
        self.persistence.drop_empty();
        match &self.role {
            RoleState::Candidate(_) => self.decide_election(now),
            RoleState::Leader(_) => self.advance_commit(now),
            RoleState::Follower(_) | RoleState::PreCandidate(_) => {}
        }
    }

    /// Returns whether a Ready is being written to the disk, so that a call of [`RaftGroup::on_persisted`] will follow.
    #[must_use]
    pub fn is_persisting(&self) -> bool {
        !self.persistence.in_flight.is_empty()
    }

    /// Records that the state machine has applied everything up to `applied`.
    pub fn advance(&mut self, _now: Instant, applied: Index) {
        assert!(applied <= self.handed_out, "what was never handed out is applied");
        self.applied = self.applied.max(applied);
    }

    /// Hands out no further committed entries, because the state machine cannot apply them. The peer still votes and
    /// acknowledges, which needs only its log.
    pub fn stop_applying(&mut self) {
        self.is_applying = false;
    }

    /// Lets committed entries wait until the next call, if `may_wait` and the group is a follower that has just received
    /// commands. The caller repeats this call before each [`Ready`](crate::Ready) that follows an input
    /// other than [`RaftGroup::on_persisted`] or [`RaftGroup::advance`].
    ///
    /// They wait only behind an entry that is not committed yet. So the leader owes another message, and no timer is needed.
    pub fn gather_committed(&mut self, may_wait: bool) {
        let last_index = self.log.last().index;
        self.is_gathering = may_wait
            && matches!(self.role, RoleState::Follower(_))
            && self.log.has_unoffered()
            && self.hard_state.commit < last_index
            && self.handed_out >= self.log.base().index
            && last_index.since(self.handed_out) <= GATHERED_ENTRIES_MAX
            && self.log.bytes() <= GATHERED_BYTES_MAX
            && self.log.in_memory(self.handed_out, last_index).all(|entry| entry.kind == EntryKind::Command);
    }

    /// Records that the log has been truncated: it now begins after `position`, which is applied and durable.
    pub fn compact(&mut self, position: LogPosition) {
        assert!(position.index <= self.applied, "the log would be truncated above what is applied");
        self.log.compact(position);
        self.configurations.prune(self.log.truncated().index);
    }

    /// Sets another priority, because placement now prefers other stores. It applies from the next election timeout on.
    pub fn set_priority(&mut self, priority: i32) {
        self.options.priority = priority;
    }

    /// Records that a message to `peer` could not be delivered. The leader stops pipelining to it until it answers.
    pub fn report_unreachable(&mut self, _now: Instant, peer: PeerId) {
        if let RoleState::Leader(leader) = &mut self.role
            && let Some(progress) = leader.find(peer)
        {
            progress.on_unreachable();
        }
    }

    /// Reports the end of the snapshot transfer that [`Ready::snapshot_wanted`](crate::Ready::snapshot_wanted) asked
    /// for.
    pub fn report_snapshot(&mut self, now: Instant, peer: PeerId, outcome: SnapshotOutcome) {
        let installing_until = now + self.options.behaviour.election_timeout;
        let (last_index, is_quiet) = (self.log.last().index, self.is_quiet());
        if let RoleState::Leader(leader) = &mut self.role
            && let Some(progress) = leader.find(peer)
            && progress.is_in_snapshot()
        {
            progress.end_wait(now, is_quiet);
            match outcome {
                SnapshotOutcome::Sent(index) => {
                    progress.on_snapshot_sent(index.min(last_index), installing_until);
                }
                SnapshotOutcome::Failed => {
                    progress.on_snapshot_failed(now, self.options.behaviour.heartbeat_interval)
                }
            }
            self.update_rest(now);
        }
    }

    /// Returns the position at `index` if it is known without a read of the disk.
    #[must_use]
    pub fn position(&self, index: Index) -> Option<LogPosition> {
        self.log.position(index)
    }

    /// Returns the index up to which a peer is known to have the log. Only a leader knows it.
    #[must_use]
    pub fn match_index(&self, peer: PeerId) -> Option<Index> {
        self.progress_of(peer).map(|progress| progress.match_index)
    }

    fn progress_of(&self, peer: PeerId) -> Option<&Progress> {
        let RoleState::Leader(leader) = &self.role else { return None };
        leader.progress.iter().find(|progress| progress.id == peer)
    }

    /// Returns the index up to which every peer is known to have the log. Only a leader knows it.
    #[must_use]
    pub fn replicated_index(&self) -> Option<Index> {
        match &self.role {
            RoleState::Leader(leader) => leader
                .progress
                .iter()
                .map(|progress| progress.match_index)
                .chain([self.log.persisted()])
                .min(),
            RoleState::Follower(_) | RoleState::PreCandidate(_) | RoleState::Candidate(_) => None,
        }
    }

    /// Returns the configuration in force at the truncation point and all later ones, each with the index of its entry.
    #[must_use]
    pub fn configurations(&self) -> &[(Index, ConfigurationChange)] {
        self.configurations.history()
    }

    /// Returns the configuration in force, which is the last in the log, committed or not.
    #[must_use]
    pub fn configuration(&self) -> &Configuration {
        self.configurations.in_force()
    }

    /// Returns term, vote and commit index, durable or not.
    #[must_use]
    pub fn hard_state(&self) -> HardState {
        self.hard_state
    }

    /// Returns the position after which the log begins, or (0, 0) if there is no log.
    #[must_use]
    pub fn truncated(&self) -> LogPosition {
        self.log.truncated()
    }

    /// Returns the last position of the log, durable or not.
    #[must_use]
    pub fn last(&self) -> LogPosition {
        self.log.last()
    }

    /// Returns the highest index known to be committed.
    #[must_use]
    pub fn commit_index(&self) -> Index {
        self.hard_state.commit
    }

    /// Returns the highest index that the caller reported as applied.
    #[must_use]
    pub fn applied_index(&self) -> Index {
        self.applied
    }

    /// Returns the highest durable index. While a snapshot is being written, it lies below the truncation point.
    #[must_use]
    pub fn persisted_index(&self) -> Index {
        self.log.persisted()
    }

    /// Returns whether this peer leads and has committed an entry of its term, so that its commit index is the group's.
    #[must_use]
    pub fn has_committed_in_term(&self) -> bool {
        match &self.role {
            RoleState::Leader(leader) => self.hard_state.commit >= leader.first_index,
            RoleState::Follower(_) | RoleState::PreCandidate(_) | RoleState::Candidate(_) => false,
        }
    }

    /// Returns whether a transfer of the leadership is under way, so that proposals are dropped.
    #[must_use]
    pub fn is_transferring(&self) -> bool {
        matches!(&self.role, RoleState::Leader(leader) if leader.transfer.is_some())
    }

    /// Returns the bytes of uncommitted entries that this leader has appended, or zero if this peer does not lead.
    /// Entries that a stalled leader has dropped with [`RaftGroup::release_uncommitted`] do not count.
    #[must_use]
    pub fn uncommitted_bytes(&self) -> usize {
        match &self.role {
            RoleState::Leader(leader) => leader.uncommitted_bytes,
            RoleState::Follower(_) | RoleState::PreCandidate(_) | RoleState::Candidate(_) => 0,
        }
    }

    /// Returns the bytes of entries held in memory.
    #[must_use]
    pub fn entry_bytes(&self) -> usize {
        self.log.bytes()
    }

    /// Returns the number of messages refused because they cannot be valid.
    #[must_use]
    pub fn rejected_count(&self) -> u64 {
        u64::from(self.rejected_count)
    }

    /// Returns the state of this peer, for operators and checkers.
    #[must_use]
    pub fn status(&self) -> Status {
        let peers = match &self.role {
            RoleState::Leader(leader) => leader.progress.iter().map(PeerStatus::from).collect(),
            RoleState::Follower(_) | RoleState::PreCandidate(_) | RoleState::Candidate(_) => Vec::new(),
        };
        let empty = || ConfigurationChange { peers: Vec::new(), change_id: 0 };
        Status {
            id: self.options.id,
            role: self.role(),
            term: self.hard_state.term,
            vote: self.hard_state.vote,
            leader: self.leader(),
            commit_index: self.hard_state.commit,
            applied_index: self.applied,
            persisted_index: self.log.persisted(),
            last: self.log.last(),
            truncated: self.log.truncated(),
            configuration: (
                self.configurations.index(),
                self.configurations.change().cloned().unwrap_or_else(empty),
            ),
            peers,
        }
    }

    /// Records that the log is committed up to `index`, as the log of another group says. The other peers of this group
    /// may be gone already, so that no leader could say it. This peer ceases to lead. Returns `false`, and does nothing,
    /// if its log is shorter.
    pub fn conclude(&mut self, now: Instant, index: Index) -> bool {
        if index > self.log.last().index {
            return false;
        }
        if !matches!(self.role, RoleState::Follower(_)) {
            self.become_follower(now, self.hard_state.term, None);
        }
        self.set_commit(index);
        true
    }
}

types::prefetch! { RaftGroup { role, log, configurations, persistence } }

#[cfg(test)]
mod tests {
    use super::*;

    /// A store holds tens of thousands of groups, and most of them are idle followers (decision 0020).
    #[test]
    fn a_group_is_small() {
        let size_bytes = size_of::<RaftGroup>();
        assert!(size_bytes <= 512, "{size_bytes} bytes");
    }
}
