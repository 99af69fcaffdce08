//! The orders of the placement leader that are no operations: splits by load, digests, disputes and quarantines.

use actor::Now;
use types::Digest;

use super::{Agent, Effect};
use crate::core::{
    api::{SplitRequest, protocol::Order},
    limits::CACHE_ROUTES_MAX,
};

impl Agent {
    pub(super) fn obey(&mut self, now: Now, order: Order) {
        match order {
            Order::Split(region_id, epoch, key) => {
                self.on_split_wanted(
                    now,
                    SplitRequest { epoch: Some(epoch), ..SplitRequest::new(region_id, vec![key]) },
                );
            }
            Order::Digest(region_id, command) => {
                let Some((term, _)) = self.reports.tenure_of(region_id) else { return };
                if self.last_digests.len() >= CACHE_ROUTES_MAX {
                    self.last_digests.clear();
                }
                // A command that this leadership has proposed is in the log.
                if self.last_digests.insert(region_id, (term, command.began)) != Some((term, command.began)) {
                    self.effects.push(Effect::Digest(region_id, command));
                }
            }
            Order::Dispute(region_id) => self.effects.push(Effect::Dispute(region_id)),
            Order::Quarantine(region_id, peer_id) => {
                self.effects.push(Effect::Quarantine(region_id, peer_id))
            }
        }
    }

    /// Takes the digest of a peer on this store.
    pub(crate) fn on_digest(&mut self, digest: Digest) {
        self.reports.add_digest(digest);
    }
}
