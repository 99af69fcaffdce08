//! The messages between Raft peers. They follow those of etcd/raft, so that another implementation can take part in a
//! simulated cluster together with this one.

use types::{ConfigurationChange, Entry, Index, Instant, LogPosition, PeerId, Term};

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Message {
    pub from: PeerId,
    pub to: PeerId,
    /// The sender's term. A pre-vote request, and its grant, carry the term in which the candidate would campaign.
    pub term: Term,
    pub body: MessageBody,
}

/// A mark that travels with every append and heartbeat and returns with the answer, whether that accepts or rejects.
///
/// An answer in the leader's term proves that the sender recognised the leader at some moment after `sent_at`, and that
/// moment extends the lease. The nonce tells which read-index attempts the answer confirms: only those that began
/// before the leader made the message.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Echo {
    /// The newest read-index attempt when the message was made. The leader numbers its attempts from 1 in each term.
    pub nonce: u64,
    /// The time at which the leader made the message, on the leader's clock.
    pub sent_at: Instant,
}

impl Echo {
    /// Returns whether a follower that fortifies its leader answers a heartbeat with this echo. One with the default echo
    /// only tells the commit index.
    #[must_use]
    pub fn wants_answer(self) -> bool {
        self != Echo::default()
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum MessageBody {
    /// Leader to peer: entries after `prev`, or none (a probe).
    Append {
        /// The position before the first entry.
        prev: LogPosition,
        /// Consecutive entries from `prev.index + 1`.
        entries: Vec<Entry>,
        /// The leader's commit index.
        commit: Index,
        /// The peer returns it in its answer.
        echo: Echo,
    },
    /// Peer to leader: the peer's log matches the leader's up to `match_index`, and is durable up to there.
    AppendAccepted {
        match_index: Index,
        /// The echo of the newest append that this answers.
        echo: Echo,
    },
    /// Peer to leader: the peer's log has no entry at `prev`, or a different one.
    AppendRejected {
        /// The `prev.index` of the rejected append.
        prev_index: Index,
        /// The last index of the peer's log.
        last_index: Index,
        /// A hint: no index above this position can match. Its term is the newest one that is not above the term of
        /// `prev`.
        hint: LogPosition,
        /// The echo of the rejected append.
        echo: Echo,
    },
    /// Leader to peer: the leader still leads. A peer that fortifies it does not answer the default echo.
    Heartbeat {
        /// The leader's commit index, but at most the index up to which the peer's log is known to match.
        commit: Index,
        /// The peer returns it in its answer.
        echo: Echo,
    },
    /// Peer to leader: the peer recognises the leader.
    HeartbeatResponse {
        echo: Echo,
        /// The last index of the peer's log. If it is lower than the leader believes, the leader probes.
        last_index: Index,
    },
    /// Candidate to voter: a request for its vote.
    VoteRequest {
        /// True if this only asks if the vote would be granted. Then it changes no state on either side.
        is_pre_vote: bool,
        /// True if the leader asked for this election in a transfer. Then the voter's promise does not forbid the vote.
        is_forced: bool,
        last_index: Index,
        last_term: Term,
    },
    /// Voter to candidate: the answer to a request.
    VoteResponse { is_pre_vote: bool, is_granted: bool },
    /// Local store to peer: a complete snapshot has arrived. This message never crosses the network; the store's
    /// snapshot lane carries header and data.
    Snapshot { meta: SnapshotMeta },
    /// Leader to its successor: campaign at once.
    TimeoutNow,
    /// Follower to leader: a request to confirm a read index.
    ReadIndexRequest {
        /// The follower's name for its request.
        id: u64,
    },
    /// Leader to follower: the answer to a read-index request.
    ReadIndexResponse {
        /// The follower's name for its request.
        id: u64,
        /// The read is linearizable once this index is applied. `None` means that the leader cannot confirm the read
        /// and the follower must ask again.
        index: Option<Index>,
    },
}

/// The part of a snapshot's header that Raft needs.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct SnapshotMeta {
    /// The last position of the log that the snapshot replaces.
    pub position: LogPosition,
    /// The configuration in force at `position`, and the index of its entry.
    pub configuration: (Index, ConfigurationChange),
}
