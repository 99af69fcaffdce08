//! The reads of a region that wait for a read index.

use std::collections::BTreeMap;

use raft::ReadState;
use types::{Index, Instant, RegionId};

use super::Peer;
use crate::{
    error::Error,
    limits::{READ_INDEX_TIMEOUT, WAITING_READS_MAX},
    replica::Replica,
    request::{
        PendingRead,
        read::{ConfirmedRead, ReadProof},
    },
    view::ConfirmedIndex,
};

#[derive(Default)]
pub(crate) struct WaitingReads {
    /// Restarts at zero after each sleep: no earlier read is under way then.
    last_id: u64,
    /// In order of id, and so of age.
    waiting: BTreeMap<u64, (PendingRead, Instant)>,
}

impl WaitingReads {
    pub(crate) fn has_any(&self) -> bool {
        !self.waiting.is_empty()
    }

    pub(crate) fn deadline(&self) -> Instant {
        self.waiting.first_key_value().map_or(Instant::MAX, |(_, (_, deadline))| *deadline)
    }

    /// Answers all of them with the same error.
    pub(crate) fn fail_all(&mut self, error: &Error) {
        for (read, _) in std::mem::take(&mut self.waiting).into_values() {
            read.request.responder.reply(Err(error.clone()));
        }
    }

    pub(crate) fn expire(&mut self, now: Instant, region_id: RegionId) {
        while let Some(oldest) = self.waiting.first_entry()
            && oldest.get().1 <= now
        {
            let (read, _) = oldest.remove();
            read.request.responder.reply(Err(Error::ReadIndexNotReady(region_id)));
        }
    }
}

impl Peer {
    /// Starts a read index for a read that has passed the checks of its context.
    pub(crate) fn start_read(&mut self, now: Instant, read: PendingRead) {
        let reads = &mut self.requests.get_or_insert_default().reads;
        if reads.waiting.len() >= WAITING_READS_MAX {
            read.request.responder.reply(Err(Error::ReadIndexNotReady(self.region_id)));
            return;
        }
        reads.last_id += 1;
        reads.waiting.insert(reads.last_id, (read, now + READ_INDEX_TIMEOUT));
        self.group.read_index(now, reads.last_id);
    }

    /// Takes Raft's decision on a read index. A confirmed read goes on to the applier; another one is answered with an
    /// error.
    pub(crate) fn on_read_state(&mut self, state: ReadState) -> Option<(Index, ConfirmedRead)> {
        let (PendingRead { request, arrived }, deadline) =
            self.requests.as_mut()?.reads.waiting.remove(&state.id)?;
        if let Some(index) = state.index
            && request.context.replica_read.is_some_and(|read| read.staleness_max.is_some())
        {
            // The next reads with such a bound need no answer of the leader.
            let confirmed = ConfirmedIndex { asked_at: deadline - READ_INDEX_TIMEOUT, index };
            self.view.update(|view| view.time.set_confirmed(confirmed));
        }
        match state.index {
            Some(index) => Some((index, ConfirmedRead { request, arrived, proof: ReadProof::ReadIndex })),
            None if self.is_leader() => {
                request.responder.reply(Err(Error::ReadIndexNotReady(self.region_id)));
                None
            }
            None => {
                request.responder.reply(Err(self.not_leader()));
                None
            }
        }
    }
}
