//! The refusal of writes for which a majority has no disk space.
//!
//! Such a write could not commit, and its client would wait for an unknown outcome. The leader knows the full stores from
//! their heartbeats, and refuses the write before it enters the log.

use types::{Command, RegionId, SizeEffect, StoreId};

use super::Peer;
use crate::{
    disk::space::Space,
    health::state::fitness::{Reason, Unfitness},
    replica::Replica,
};

impl Peer {
    /// Returns a store whose full disk forbids this write. If a majority of the voters has room, the others may lag.
    /// Deletions free space, so they may use the reserve. The placement group may use it too: without it no region can
    /// leave a full store.
    pub(crate) fn find_full_store(
        &self,
        command: &Command,
        own_space: Space,
        health_of: impl Fn(StoreId) -> Unfitness,
    ) -> Option<StoreId> {
        if self.region_id == RegionId::PLACEMENT {
            return None;
        }
        if own_space == Space::Out
            || (own_space == Space::Tight
                && command.size_effect() == SizeEffect::Writes
                && !command.adds_data())
        {
            return Some(self.me.store_id);
        }
        if !command.adds_data() {
            return None;
        }
        let configuration = self.group.configuration();
        let is_full = |store: StoreId| {
            if store == self.me.store_id {
                own_space != Space::Ample
            } else {
                health_of(store).has(Reason::DiskFull)
            }
        };
        let has_room = |id| self.find_store(id).is_none_or(|store| !is_full(store));
        if raft::quorum::joint(configuration, has_room) {
            return None;
        }
        let voters = configuration.voters.iter().chain(&configuration.outgoing);
        voters.filter_map(|id| self.find_store(*id)).find(|store| is_full(*store))
    }
}
