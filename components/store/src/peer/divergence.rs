//! A log that differs from its leader's in an entry that both should have (decision 0026). Either store may be the faulty one,
//! so the majority decides: the peer stops hearing that leader.
//!
//! - If the leader keeps a majority, placement replaces the peer like any corrupt one.
//! - If not, it steps down. The others elect one of themselves, and the former leader is the one that differs.
//! - A peer whose *committed* entry the leader lacks is not replaced: it may have the last copy of acknowledged writes.

use raft::Ready;
use types::PeerId;

use super::Peer;
use crate::{error_handler::Cause, shared::Shared};

impl Peer {
    pub(crate) fn has_diverged_from(&self, id: PeerId) -> bool {
        self.hints.iter().any(|hints| hints.diverged_from.is_some_and(|(leader, _)| leader == id))
    }

    pub(super) fn note_divergence(&mut self, shared: &Shared, ready: &Ready) {
        if let Some(leader) = ready.diverged_from.or(ready.contradicted_by) {
            let (hints, is_kept) = (self.hints.get_or_insert_default(), ready.contradicted_by.is_some());
            (hints.diverged_from, hints.is_contradicted) = (Some((leader, self.group.term())), is_kept);
            shared.error_handler.report(self.region_id, Cause::Diverged { leader, is_kept });
        } else if let (Some(hints), Some(committed)) = (&mut self.hints, ready.committed.last())
            && hints.diverged_from.take_if(|(_, term)| committed.term > *term).is_some()
        {
            // A majority has this log.
            shared.error_handler.on_log_confirmed(self.region_id);
        }
    }
}
