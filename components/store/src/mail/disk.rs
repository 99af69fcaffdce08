//! The mail of the log writer and of the disk readers.

use std::sync::Arc;

use engine::{KvSnapshot, LogBatch};
use kv::read::Reading;
use types::{Answer, Instant, Region, RegionId, Token};

use crate::{ledger::Reservation, outbox::Outbox, request::Responder, size::Waypoints};

/// The log writes of one worker's round.
#[derive(Default)]
pub(crate) struct LogTask {
    /// The raft worker that gets the result.
    pub(crate) worker: usize,
    pub(crate) batch: LogBatch,
    /// True if `batch` must be durable before `persisted` and `messages` go out.
    pub(crate) is_synced: bool,
    /// The newest Ready of each region in `batch`.
    pub(crate) persisted: Vec<(RegionId, u64)>,
    /// The sequences of the lifecycle records in `batch` that a region waits for.
    pub(crate) recorded: Vec<u64>,
    /// Votes and acknowledgements, which promise that `batch` is durable.
    pub(crate) messages: Outbox,
}

/// A read that counts towards its reader's load.
pub(crate) struct Assigned {
    pub(crate) read: LongRead,
    pub(crate) _load: Arc<()>,
}

/// A read that has begun. Its proof was checked for its snapshot, and is not needed again.
pub(crate) struct LongRead {
    pub(crate) reading: Reading,
    pub(crate) responder: Responder<Answer>,
    /// Memory for the part of the answer that it has, until the service reserves memory for the whole answer.
    pub(crate) room: Reservation,
    pub(crate) snapshot: Arc<dyn KvSnapshot>,
    /// The region in the snapshot.
    pub(crate) region: Arc<Region>,
    /// Its state in the snapshot.
    pub(crate) token: Option<Token>,
    /// The time at which it began.
    pub(crate) time: kv::RegionTime,
    /// The end of its client's time limit.
    pub(crate) awaited_until: Instant,
    /// The time at which the snapshot is released, finished or not.
    pub(crate) ends_by: Instant,
    /// `None` if its client can ask for less.
    pub(crate) waypoints: Option<Waypoints>,
}
