//! The messages about the progress of a link (decision 0052).

use types::{Incarnation, Instant};

/// The stream that a message takes. One lane never waits for another.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Lane {
    /// Heartbeats of stores and of leaders, votes, read indexes, placement: small, and must not wait.
    Liveness,
    /// Appends and their answers.
    Append,
    /// Snapshots.
    Snapshot,
}

impl Lane {
    /// Every lane.
    pub const ALL: [Lane; 3] = [Lane::Liveness, Lane::Append, Lane::Snapshot];

    /// Returns the lane's word in metrics and messages.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Lane::Liveness => "liveness",
            Lane::Append => "append",
            Lane::Snapshot => "snapshot",
        }
    }
}

/// A message that waits in a lane like any other. The receiver's next store heartbeat acknowledges it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Probe {
    pub lane: Lane,
    /// The sender's.
    pub incarnation: Incarnation,
    /// On the sender's clock.
    pub sent_at: Instant,
}

/// The part of a store heartbeat about the link between its two stores.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LinkReport {
    /// The times in the receiver's last probes of the lanes for appends and for snapshots.
    pub heard_probes: [Instant; 2],
    /// True if the sender's appends to the receiver make no progress.
    pub are_appends_stuck: bool,
    /// True if the sender's snapshots to the receiver wait behind data that moves.
    pub are_snapshots_queued: bool,
    /// The sender's round trip to the nearer half of the stores. Zero if it is not known.
    pub round_trip_micros: u32,
    /// The number of times that the sender has lost the receiver of late.
    pub outage_count: u16,
    /// True if the sender is out of disk space, and drops the entries of all regions but the placement group.
    pub refuses_entries: bool,
    /// True if the sender shares no region with the receiver, and can do with rare heartbeats.
    pub may_slow: bool,
}
