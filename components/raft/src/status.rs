//! The state of a group, as others see it.

use types::{ConfigurationChange, Index, Instant, LogPosition, PeerId, Term};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Role {
    /// The peer has a leader, or waits for one.
    #[default]
    Follower,
    /// The peer asks whether it would win an election.
    PreCandidate,
    /// The peer asks for votes.
    Candidate,
    Leader,
}

/// The result of a snapshot transfer to a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SnapshotOutcome {
    /// The peer's store has received the whole snapshot, at this index.
    Sent(Index),
    /// The transfer failed. The group will ask for another one.
    Failed,
}

/// A leader's right to answer reads without asking other peers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lease {
    pub term: Term,
    /// The time at which the leader made the messages that a quorum has acknowledged, on the leader's clock.
    pub sent_at: Instant,
    /// The end of the lease: `sent_at` plus its length.
    pub until: Instant,
}

/// A leader's knowledge of whether a peer fortifies it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Fortification {
    /// The peer gets heartbeats until it does.
    #[default]
    Wanted,
    Given,
    /// The peer's store gives no support. While a quorum of others fortifies the leader, only a new entry brings it a heartbeat.
    Unavailable,
}

/// The way in which a leader sends entries to a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Replication {
    /// The leader looks for the place where the logs differ.
    Probe,
    /// The logs match, and entries follow one another without waiting for answers.
    Replicate,
    /// The peer needs entries that the log no longer has.
    Snapshot,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerStatus {
    pub id: PeerId,
    /// The highest index up to which the peer's durable log is known to match.
    pub match_index: Index,
    /// The next index to send.
    pub next_index: Index,
    pub replication: Replication,
    /// Bytes of unacknowledged entries in flight.
    pub inflight_bytes: usize,
    /// The start of the peer's silence, on the leader's clock. [`Instant::MAX`] while it fortifies the leader and owes no answer.
    pub heard_at: Instant,
}

/// The state of a group, for operators, checkers and placement.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Status {
    pub id: PeerId,
    pub role: Role,
    pub term: Term,
    /// The peer that got this one's vote in `term`.
    pub vote: Option<PeerId>,
    pub leader: Option<PeerId>,
    /// The highest index known to be committed.
    pub commit_index: Index,
    pub applied_index: Index,
    /// The highest index that is durable on this peer.
    pub persisted_index: Index,
    pub last: LogPosition,
    /// The position after which the log begins.
    pub truncated: LogPosition,
    /// The configuration in force, and the index of its entry.
    pub configuration: (Index, ConfigurationChange),
    /// The leader's view of each other peer, in order of ids. Empty unless this peer leads.
    pub peers: Vec<PeerStatus>,
}
