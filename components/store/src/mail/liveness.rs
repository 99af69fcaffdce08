//! The mail of the liveness worker.

use types::{StoreId, WallTime};

use crate::{
    disk::space::Space,
    health::state::fitness::LeaderPreference,
    message::{Probe, Question, SleepDigest, StoreHeartbeat, SupportEpoch, SupportRequest},
    request::Admitted,
};

/// Mail of the liveness worker.
pub(crate) enum LivenessMail {
    /// From another store.
    Heartbeat { from: StoreId, heartbeat: StoreHeartbeat },
    /// Another store's answer to a request for support.
    Support { from: StoreId, request: SupportRequest, epoch: Option<SupportEpoch>, held_micros: u32 },
    /// Another store asks whether its support lasts.
    Question { from: StoreId, question: Question },
    /// Writes that wait for another store's time.
    TtlWrites(Vec<Admitted>),
    /// That time.
    Time(Question, WallTime),
    /// From another store, behind its other messages of that lane.
    Probe { from: StoreId, probe: Probe },
    /// The transport could not deliver.
    Unreachable { store: StoreId, how: Unreachable },
    /// The stores of the cluster.
    Stores(Vec<StoreId>),
    /// A raft worker is at work. `is_at_rest`: it has no timers, and waits for mail.
    Pulse { at: usize, number: u64, is_at_rest: bool },
    /// The free space of this store's disk has reached another level.
    Space(Space),
    /// Leaders on this store have stepped down because they could not commit.
    SteppedDown,
    /// This store is about to stop.
    Stopping,
    /// An operator has asked this store to lead nothing, or to lead again.
    Resigned(bool),
    /// The settings let a store with a slow disk hand over (`true`), or not.
    HandsOverWhenSlow(bool),
    /// The settings want leaders in this place.
    Preference(LeaderPreference),
    /// Fortifications of the peers of a raft worker have begun or ended.
    Slept(Vec<(StoreId, SleepChange)>),
    /// From another store: a digest of the regions that are led there, and whose followers here fortify them.
    Digest { from: StoreId, digest: SleepDigest },
    /// Another store asks for the list behind this store's digest.
    Compare { from: StoreId },
}

/// The way in which a connection to a store failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unreachable {
    /// The connection broke or timed out.
    Broken,
    /// The machine refused a new connection: no process listens there.
    Refused,
}

/// The change of a pair's digests.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct SleepChange {
    /// Of the regions that are led here.
    pub(crate) leading: SleepDigest,
    /// Of the regions that are led there.
    pub(crate) following: SleepDigest,
}
