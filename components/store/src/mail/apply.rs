//! The mail of an apply worker.

use bytes::Bytes;
use kv::journal::Trim;
use types::{Entry, Index, LogPosition, Outcome, RegionId, Term, txn::KeyWait};

use super::operation::{Effect, RemovedPeer};
use crate::{
    error::Error,
    request::{Admitted, Responder, read::ConfirmedRead},
    size::{Counted, SizeEstimate},
    stages::StageTimes,
    txn::{Place, max_ts::Claim},
};

/// Mail of an apply worker.
pub(crate) enum ApplyMail {
    /// Committed and locally durable entries.
    Commit(CommittedEntries),
    /// The effect of an operation whose record is durable.
    Effect(Box<Effect>),
    /// The region's peer has left: the applier ends behind everything that came before, and the worker tells the region
    /// that takes the place.
    Close { region_id: RegionId, closed_by: RegionId },
    /// The region's peer was removed, and sends no further entries.
    Removed(Box<RemovedPeer>),
    /// A region begins on this store, at the state that the KV engine holds.
    Open(RegionId),
    /// A region was counted; `None`: the count failed.
    Measured { region_id: RegionId, measured: Option<Box<Measured>> },
    /// A search for expired values has ended.
    Searched { region_id: RegionId, result: crate::error::Result<Box<kv::expiry::Findings>> },
    /// The oldest rows of these regions' journals go.
    Trim(Vec<(RegionId, Trim)>),
    /// A request for locks queues behind an older transaction that waits for this key.
    Queue(Box<(Bytes, Admitted)>),
    /// Placement has found that a request's wait for a lock is a deadlock.
    Deadlock(Box<Place>, Vec<KeyWait>),
    /// The worker hands the read back to a read worker once the region has applied `index`. A read whose client has
    /// named the index is refused after a while: the index may never come.
    Await { region_id: RegionId, index: Index, read: Box<ConfirmedRead> },
}

/// Entries to apply, with the answers that wait for them.
pub(crate) struct CommittedEntries {
    pub(crate) region_id: RegionId,
    /// In order, without a gap behind the entries that were handed over before.
    pub(crate) entries: Vec<Entry>,
    /// Proposals of this store among them, ascending.
    pub(crate) proposals: Vec<InFlight>,
}

/// A proposal that has a place in the log.
pub(crate) struct InFlight {
    pub(crate) index: Index,
    /// The term in which it was proposed. If the entry at `index` has another term, it is another one.
    pub(crate) term: Term,
    /// Answers to its requests, in their order.
    pub(crate) responders: Vec<Responder<Outcome>>,
    pub(crate) times: StageTimes,
    /// Keeps reads waiting for the keys that the entry may commit.
    pub(crate) claim: Option<Claim>,
}

impl InFlight {
    /// Gives the same answer to each of its requests.
    pub(crate) fn answer(self, error: &Error) {
        self.responders.into_iter().for_each(|responder| responder.reply(Err(error.clone())));
    }
}

/// The count of a region at one moment.
#[derive(Debug)]
pub(crate) struct Measured {
    /// The applied position at that moment.
    pub(crate) position: LogPosition,
    /// The estimate at that moment.
    pub(crate) known: SizeEstimate,
    pub(crate) counted: Counted,
}

types::prefetch! {
    CommittedEntries { entries, proposals }
    InFlight {}
}
