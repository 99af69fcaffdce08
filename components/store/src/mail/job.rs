//! The mail of the background jobs.

use std::sync::Arc;

use engine::{FileReader, KvSnapshot, LifecycleRecord};
use kv::{keys::EngineRange, rows::Walk, txn::Survey};
use types::{
    ClusterVersion, Digest, Instant, KeyRange, Region, RegionId, StoreId,
    feed::{JournalAnswer, JournalCall},
};
use xxhash_rust::xxh3::Xxh3;

use super::operation::RemovedPeer;
use crate::{
    error::Result,
    ledger::Reservation,
    message::Confirmation,
    message::DeadRows,
    request::{
        Responder,
        admin::{Compaction, SplitKeys},
    },
};

/// Mail of the upkeep worker.
pub(crate) enum UpkeepMail {
    /// A lifecycle record has taken effect, un-flushed.
    RecordApplied(Box<LifecycleRecord>),
    Compact(Compaction),
    /// An operator wants all space back.
    Reclaim {
        empties_trash: bool,
    },
    /// The data of this peer no longer changes, and goes to the trash.
    Removed(Box<RemovedPeer>),
    /// Placement has made this version active.
    RaiseVersion(ClusterVersion),
}

/// Mail of the sizer.
pub(crate) enum SizeMail {
    /// A caller waits for the keys that divide a region into this many parts.
    Find { region_id: RegionId, part_count: u64, responder: Responder<SplitKeys> },
    /// The region's applier wants a count, whenever there is time.
    Measure(RegionId),
}

/// Mail of the remover.
pub(crate) enum RemoverMail {
    /// The region's apply worker wants a search, whenever there is time.
    Due(RegionId),
    /// It wants a search that fills a timetable.
    List { region_id: RegionId, bytes_max: usize, is_urgent: bool },
    /// Scans have passed many expired values in this range.
    Passed(RegionId, KeyRange),
    /// An operator waits for searches of these regions.
    Asked(Vec<RegionId>),
    /// The answer to a removal, with the bytes that it has removed.
    Removed(Result<u64>),
}

/// Mail of the collector.
pub(crate) enum CollectorMail {
    /// The safe point has moved.
    Look,
    /// A scan has passed many dead rows, here or on a follower.
    Passed(DeadRows),
    /// The region's applier wants this done, whenever there is time.
    Survey(Arc<Region>, Survey),
    /// The number of marks that a removal has named; `None`: it has failed.
    Removed(Option<usize>),
}

/// Mail of the journal worker.
pub(crate) enum JournalMail {
    /// The list of feeds has changed.
    Look,
    /// A region has got a journal, perhaps of a feed that is gone.
    Opened,
    /// Placement has answered the question for a timestamp.
    Timestamp(Option<u64>),
    Call(Box<JournalRequest>),
    Confirmation(StoreId, Confirmation),
}

pub(crate) struct JournalRequest {
    pub(crate) call: JournalCall,
    pub(crate) arrived: Instant,
    pub(crate) responder: Responder<JournalAnswer>,
    pub(crate) _room: Reservation,
}

/// The rows of a peer at a digest's command, and the hash of those that have been read.
pub(crate) struct Hashing {
    pub(crate) digest: Digest,
    pub(crate) is_urgent: bool,
    /// `None` once all rows are hashed.
    pub(crate) snapshot: Option<Box<dyn KvSnapshot>>,
    /// The time from which the rows are urgent, so that the snapshot ends.
    pub(crate) overdue_at: Instant,
    /// The time by which the work so far has to be done, if the digest is to arrive in time.
    pub(crate) due_at: Instant,
    pub(crate) walk: Walk,
    pub(crate) hasher: Xxh3,
    /// The snapshot may answer from caches, so a digest is sent only after the device has been read too.
    pub(crate) files: Option<Box<dyn FileReader>>,
    pub(crate) unread: Vec<EngineRange>,
}
