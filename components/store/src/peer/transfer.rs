//! The start of every transfer of the leadership that the store asks for: a goal, a change of peers, or a hand-over.
//!
//! A leader proposes nothing during a transfer, and waits an election timeout for a store that does not answer. So no
//! transfer begins to a store that is suspected to be down, that does not hear this one, or whose link is stuck.

use telemetry::names;
use types::{Instant, PeerId, StoreId};

use super::Peer;

/// The stores that should get no leadership now. All peers of a raft worker share the lists.
#[derive(Default)]
pub(crate) struct AvoidedStores {
    pub(crate) unreachable: Vec<StoreId>,
    pub(crate) unfit: Vec<StoreId>,
}

impl Peer {
    /// Begins a transfer of the leadership, if this store can reach the store of `to`.
    pub(crate) fn transfer_leader(&mut self, now: Instant, to: PeerId) -> raft::Result<()> {
        if self.find_store(to).is_some_and(|store| self.avoided.unreachable.contains(&store)) {
            return Err(raft::Error::ProposalDropped("the store of the next leader is suspected to be down"));
        }
        if self.is_in_quarantine(to) {
            return Err(raft::Error::ProposalDropped("the next leader is in quarantine"));
        }
        self.group.transfer_leader(now, to)?;
        metrics::counter!(names::RAFT_TRANSFERS).increment(1);
        Ok(())
    }

    /// Returns whether a peer would take the leadership and keep it. An unfit store hands it back at once.
    pub(crate) fn would_lead(&self, id: PeerId) -> bool {
        let AvoidedStores { unreachable, unfit } = &*self.avoided;
        !self.is_in_quarantine(id)
            && self
                .find_store(id)
                .is_none_or(|store| !unreachable.contains(&store) && !unfit.contains(&store))
    }
}
