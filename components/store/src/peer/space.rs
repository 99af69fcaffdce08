//! The hand-over of leaderships by an unfit store, and the refusal of writes for which a majority has no disk space.

use raft::{PeerStatus, Replication};
use types::{Command, Instant, RegionId, SizeEffect, StoreId};

use super::Peer;
use crate::{
    disk::space::Space,
    health::{
        fitness::{Ability, Reason, Unfitness},
        other::OtherHealth,
    },
    limits::SILENT_AFTER,
};

impl Peer {
    /// Hands the leadership to the best voter whose store can lead. A store that is about to stop takes any live voter;
    /// another unfit store keeps the leadership if all others are silent or no fitter, unless this peer is in
    /// quarantine. Returns whether a transfer has begun.
    pub(crate) fn hand_over(
        &mut self,
        now: Instant,
        health_of: impl Fn(StoreId) -> OtherHealth,
        own: Ability,
        is_stopping: bool,
    ) -> bool {
        if !self.is_leader() || self.group.is_transferring() {
            return false;
        }
        let voters = &self.group.configuration().voters;
        // A sleeping peer sends no answers, and has the whole log. A peer that is far behind would block the region's
        // writes until it has caught up.
        let is_asleep = self.group.is_asleep();
        let rank = |peer: &PeerStatus| {
            let health = health_of(self.find_store(peer.id)?);
            let ability = Ability::of(health.unfitness, health.link.refuses_entries);
            let follows = peer.replication == Replication::Replicate && now < peer.heard_at + SILENT_AFTER;
            let is_ready = is_asleep || follows;
            let can_lead = !health.is_cut_off()
                && !self.is_in_quarantine(peer.id)
                && (is_stopping || ((ability > own || self.is_quarantined) && is_ready));
            can_lead.then_some((ability, is_ready, peer.match_index, peer.heard_at, peer.id))
        };
        let status = self.group.status();
        let others = status
            .peers
            .iter()
            .filter(|peer| peer.id != self.me.id && voters.binary_search(&peer.id).is_ok());
        let Some((.., best)) = others.filter_map(rank).max() else { return false };
        if let Err(error) = self.transfer_leader(now, best) {
            tracing::debug!(region = self.region_id.0, %error, "the leadership cannot be handed over yet");
            return false;
        }
        true
    }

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
