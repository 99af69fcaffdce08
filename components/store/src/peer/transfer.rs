//! The start of every transfer of the leadership that the store asks for: a goal, a change of peers, or a hand-over.
//!
//! A leader proposes nothing during a transfer, and waits an election timeout for a store that does not answer. So no
//! transfer begins to a store that is suspected to be down, or that does not hear this one.

use telemetry::names;
use types::{Instant, PeerId, StoreId};

use super::Peer;
use crate::health::liveness::OtherHealth;

impl OtherHealth {
    /// Returns whether there is evidence that a message to the store would get no answer.
    pub(crate) fn is_unreachable(self) -> bool {
        self.is_suspected || (self.is_live && !self.is_confirming)
    }
}

impl Peer {
    /// Begins a transfer of the leadership, if this store can reach the store of `to`.
    pub(crate) fn transfer_leader(&mut self, now: Instant, to: PeerId) -> raft::Result<()> {
        if self.find_store(to).is_some_and(|store| !self.can_reach(store)) {
            return Err(raft::Error::ProposalDropped("the store of the next leader is suspected to be down"));
        }
        if self.is_in_quarantine(to) {
            return Err(raft::Error::ProposalDropped("the next leader is in quarantine"));
        }
        self.group.transfer_leader(now, to)?;
        metrics::counter!(names::RAFT_TRANSFERS).increment(1);
        Ok(())
    }

    pub(crate) fn can_reach(&self, store: StoreId) -> bool {
        !self.unreachable.contains(&store)
    }
}
