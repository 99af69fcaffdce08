//! The settings and the state with which a group starts.

use std::{sync::Arc, time::Duration};

use types::{ConfigurationChange, HardState, Index, Instant, LogPosition, PeerId};

/// The settings of one peer's group.
#[derive(Clone, Debug, Hash)]
pub struct Options {
    pub id: PeerId,
    /// Seeds the only random numbers, those of election timeouts.
    pub seed: u64,
    /// A peer of lower priority waits longer before it campaigns, but priority never blocks an election. Default 0.
    pub priority: i32,
    /// Shared by all groups of a store, which holds tens of thousands of them.
    pub behaviour: Arc<Behaviour>,
}

/// The timeouts and sizes of a group. Peers of one region may differ in all of them.
#[derive(Clone, Debug, Hash)]
pub struct Behaviour {
    /// The time without a message from a leader after which a follower begins a pre-vote, before a random part of up to
    /// the same length is added. Default 600 ms.
    pub election_timeout: Duration,
    /// The longest time for which a leader sends nothing to a peer. Default 100 ms.
    pub heartbeat_interval: Duration,
    /// The most bytes of entries in one append. Default 1 MiB. One entry always fits.
    pub append_bytes_max: usize,
    /// The most bytes of unacknowledged entries on their way to one peer. Default 8 MiB. One append always fits.
    pub inflight_bytes_max: usize,
    /// The most bytes of uncommitted entries at a leader, which drops further proposals. Default 64 MiB.
    pub uncommitted_bytes_max: usize,
    /// The most bytes in one page of committed entries. Default 4 MiB. One entry always fits.
    pub committed_bytes_max: usize,
}

/// The part of [`Options`] that a group keeps.
#[derive(Clone, Debug, Hash)]
pub(crate) struct OwnOptions {
    pub(crate) id: PeerId,
    pub(crate) priority: i32,
    pub(crate) behaviour: Arc<Behaviour>,
}

/// The state that a peer remembers when it starts. The default is a peer without a log, which only a snapshot can
/// start.
#[derive(Clone, Debug, Default)]
pub struct InitialState {
    pub hard_state: HardState,
    /// The position after which the log begins.
    pub truncated: LogPosition,
    pub last: LogPosition,
    /// The configuration in force at `truncated` and all later ones, ascending, each with the index of its entry. Empty
    /// for a peer without a log.
    pub configurations: Vec<(Index, ConfigurationChange)>,
    /// The highest index that the state machine has applied.
    pub applied: Index,
    /// Until then this peer grants no vote and starts no election, because an earlier run may have given promises.
    pub vote_not_before: Instant,
}

impl Options {
    /// Returns options with the default behaviour.
    #[must_use]
    pub fn new(id: PeerId, seed: u64) -> Options {
        Options { id, seed, priority: 0, behaviour: Arc::default() }
    }
}

impl Default for Behaviour {
    fn default() -> Behaviour {
        Behaviour {
            election_timeout: Duration::from_millis(600),
            heartbeat_interval: Duration::from_millis(100),
            append_bytes_max: 1 << 20,
            inflight_bytes_max: 8 << 20,
            uncommitted_bytes_max: 64 << 20,
            committed_bytes_max: 4 << 20,
        }
    }
}
