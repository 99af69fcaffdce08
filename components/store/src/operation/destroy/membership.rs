//! A peer learns that it was removed from its region.
//!
//! The leader sends no log to a removed peer any more, so that the peer seldom applies its own removal. Therefore:
//!
//! - Each peer that applies a configuration tells the peers that it no longer names, once.
//! - A peer that has heard no leader for a while asks the others.
//! - Placement may end a peer, by the directory.
//!
//! All three show the peer an applied descriptor that is newer than its own and does not name it. Peer ids are never
//! used twice, so no later configuration names it either.
//!
//! A peer may also have missed the merge by which its whole region has ended. The tombstones of the other peers name the
//! region that has absorbed it. A peer of that region on this store ends this one itself, for it may need the data. So
//! this peer ends by itself only if there is none, or if that one is past the merge. It then believes any two stores,
//! or one store and placement.
//!
//! Deleted data does not come back, and one store may be wrong. So a peer believes placement, but of the region's other
//! peers only a majority, and at least two stores. An *empty* peer (without data, log or vote) has nothing to lose: it
//! believes any store, and ends by itself when it hears no leader. A leader that still wants it creates it again.

use std::{ops::ControlFlow, time::Duration};

use kv::keys;
use raft::{Message, MessageBody};
use types::{Epoch, Index, Instant, PeerId, Region, RegionId, StoreId};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::{
    error::{Error, Result},
    health::fence::Fence,
    limits::{CONTACTS_MAX, MEMBERSHIP_ASK_INTERVAL, OTHER_STORES_ASKED_MAX},
    merge_part::MergePart,
    message::{Lane, MembershipMessage, StoreMessage},
    operation::close::parse_successor,
    peer::{Peer, RoundOutput, contact::LastHeard},
    round::RaftWorker,
    view::ViewState,
};

impl RaftWorker {
    pub(in crate::operation) fn on_membership(
        &mut self,
        now: Instant,
        from: StoreId,
        message: MembershipMessage,
    ) {
        let region_id = message.region_id();
        let Some(peer) = self.peers.get_mut(&region_id) else {
            if let MembershipMessage::Question { peer_id, .. } = message {
                self.answer_for_absorbed(from, region_id, peer_id);
            }
            return;
        };
        let lacks_confirmation = match message {
            MembershipMessage::Question { peer_id, epoch, .. } => {
                if epoch == Epoch::default() {
                    peer.on_range_request(peer_id);
                } else if let Some(answer) = peer.answer_question(peer_id, epoch) {
                    self.out.messages.push(from, Lane::Liveness, StoreMessage::Membership(answer));
                }
                false
            }
            MembershipMessage::Removed { .. } | MembershipMessage::Absorbed { .. }
                if !peer.believes(now, from) =>
            {
                false
            }
            MembershipMessage::Removed { peer_id, region } => peer.on_removed(now, from, peer_id, &region),
            MembershipMessage::Absorbed { peer_id, successor, version, .. } => {
                // The successor's peer here may still need the data of this one.
                let needs_data = |view: &ViewState| match &view.region {
                    Some(region) => region.epoch.version < version,
                    None => view.is_installing(),
                };
                let view = self.shared.views.find(successor);
                !view.as_ref().is_some_and(|view| view.read(needs_data))
                    && peer.on_absorbed(from, peer_id, view.and_then(|view| view.region()).as_deref())
            }
        };
        if lacks_confirmation && peer.contact.is_leaderless {
            // The region may have no second store to confirm it, and this peer blocks its successor on this store.
            self.shared.health.on_unconfirmed_removal();
        }
        self.touch(region_id);
    }

    /// Answers the question of a peer whose region was absorbed here.
    fn answer_for_absorbed(&mut self, from: StoreId, region_id: RegionId, peer_id: PeerId) {
        let (start_key, end_key) = keys::tombstone_range(region_id);
        let mut successor = None;
        let scanned = self.shared.kv.snapshot().scan(&start_key, &end_key, false, &mut |_, value| {
            successor = successor.or_else(|| parse_successor(value));
            ControlFlow::Continue(())
        });
        if self.shared.damage.or_damage(region_id, "read tombstones", scanned).is_none() {
            return;
        }
        let Some((successor, version)) = successor else { return };
        let answer = MembershipMessage::Absorbed { region_id, peer_id, successor, version };
        self.out.messages.push(from, Lane::Liveness, StoreMessage::Membership(answer));
    }
}

impl Peer {
    /// Returns whether this peer ends now. It first waits for a snapshot that is being put in place and for a command
    /// that the applier has reached: effects enter the KV engine in the order of their records.
    pub(crate) fn can_end(&self) -> bool {
        if let Some(closing) = &self.operations.closing {
            return self.can_close(closing);
        }
        self.operations.is_removed && self.operations.reached.is_none() && !self.is_installing()
    }

    /// Returns whether this peer is empty: it has no data, no log and no vote, and none of them is under way. No other
    /// peer can rely on it.
    pub(crate) fn is_empty_peer(&self) -> bool {
        let has_voted = self.group.hard_state().vote.is_some();
        let has_data = self.region.is_some() || self.has_undecided_snapshot();
        !has_data && self.group.last().index == Index(0) && !has_voted
    }

    /// Answers all requests: this peer will not carry them out.
    pub(in crate::operation) fn fail_all(&mut self) {
        let gone = Error::RegionNotFound(self.region_id);
        if let Some(requests) = &mut self.requests {
            requests.proposals.fail_all(&gone);
        }
        self.leave_view(&gone);
    }

    /// Answers all requests: none of them has been, or will be, carried out.
    pub(in crate::operation) fn refuse_all(&mut self, error: &Error) {
        if let Some(requests) = &mut self.requests {
            requests.proposals.refuse_all(error);
        }
        self.leave_view(error);
    }

    /// Answers the waiting reads, and tells new ones that no leader is here.
    fn leave_view(&mut self, error: &Error) {
        if let Some(requests) = &mut self.requests {
            requests.reads.fail_all(error);
        }
        self.view.update(|view| {
            view.leader = None;
            (view.lease, view.supporters) = (None, None);
        });
    }

    /// Notes a message that only a leader sends: it shows that the region has this peer.
    pub(crate) fn note_contact(&mut self, now: Instant, message: &Message) {
        let is_of_leader = matches!(message.body, MessageBody::Append { .. } | MessageBody::Heartbeat { .. });
        // A peer in quarantine applies no removal and no merge, so it keeps asking.
        if is_of_leader && !self.is_quarantined && message.term >= self.group.term() {
            self.contact.renew(now);
            // A leader that waits for agreements may fall asleep the next moment: it has not shown itself awake.
            if !self.group.is_fortifying()
                && !matches!(message.body, MessageBody::Heartbeat { offers_sleep: true, .. })
            {
                self.sleep.note_leader(now);
            }
        }
    }

    /// Returns whether this peer leads a region that goes on. The leader of a sealed region may be left without the
    /// neighbour that was to absorb it.
    pub(crate) fn leads_on(&self) -> bool {
        self.is_leader()
            && !self.is_quarantined
            && !self.operations.merge_part().is_some_and(MergePart::is_sealed)
    }

    /// Returns whether no leader has to send this peer anything.
    pub(crate) fn expects_silence(&self) -> bool {
        self.leads_on() || self.sleep.is_asleep() || (self.standing.is_following() && !self.is_quarantined)
    }

    pub(crate) fn time_without_leader(&self, now: Instant) -> Duration {
        if self.expects_silence() { Duration::ZERO } else { now.since(self.contact.led_at) }
    }

    /// Returns the time at which this peer asks whether the region still has it. A peer that knows of its removal has
    /// no question; mail tells it when it can end.
    pub(crate) fn question_due(&self) -> Instant {
        if self.operations.is_removed { Instant::MAX } else { self.contact.at + MEMBERSHIP_ASK_INTERVAL }
    }

    /// Asks every store that has, or had, a peer of the region whether this peer is still one of them.
    pub(in crate::operation) fn request_membership(
        &mut self,
        now: Instant,
        fence: &Fence,
        out: &mut RoundOutput,
    ) {
        if self.expects_silence() {
            // No leader was expected to send anything until now.
            self.contact.renew(now);
        }
        if now < self.question_due() {
            return;
        }
        let is_repeated = self.contact.is_leaderless;
        // A question fares no better than a campaign, so the next one waits as long.
        let at = self.group.postponed_until().map_or(now, |until| now.max(until - MEMBERSHIP_ASK_INTERVAL));
        self.contact = LastHeard { at, is_leaderless: true, ..self.contact };
        if self.is_empty_peer() {
            // It ends in this round or stays: a leader may give it data in the next. Nothing bars the region behind it,
            // so the completion of a write that is under way would reach the region's next peer here.
            self.operations.is_removed = !self.group.is_persisting();
        }
        if !self.has_joined() {
            return;
        }
        let known = self.group.configurations().iter().flat_map(|(_, change)| &change.peers);
        let heard = self.hints.iter().flat_map(|hints| hints.contacts.values());
        let mut stores: Vec<_> = known.chain(heard).map(|peer| peer.store_id).collect();
        if is_repeated {
            // The region may have moved to stores that this log never named, and ended there in a merge.
            let mut others = fence.heard_stores(now);
            others.retain(|store| !stores.contains(store));
            others.sort_by_cached_key(|store| xxh3_64_with_seed(&store.0.to_be_bytes(), now.0));
            stores.extend(others.into_iter().take(OTHER_STORES_ASKED_MAX));
        }
        stores.sort_unstable();
        stores.dedup();
        for store in stores.into_iter().filter(|store| *store != self.me.store_id) {
            let question = MembershipMessage::Question {
                region_id: self.region_id,
                peer_id: self.me.id,
                epoch: self.epoch(),
            };
            out.messages.push(store, Lane::Liveness, StoreMessage::Membership(question));
        }
    }

    /// Returns the answer to the question of another store's peer, if there is one. Only a peer that some configuration
    /// up to `epoch` names asks: if a newer one does not name it, it was removed.
    fn answer_question(&self, peer_id: PeerId, epoch: Epoch) -> Option<MembershipMessage> {
        let region = self.region.as_deref()?;
        let is_removed =
            region.find_peer(peer_id).is_none() && region.epoch.conf_version > epoch.conf_version;
        is_removed.then(|| MembershipMessage::Removed { peer_id, region: region.clone() })
    }

    /// Takes another store's word that this peer was removed. Returns whether the peer stays until more stores say so.
    fn on_removed(&mut self, now: Instant, from: StoreId, peer_id: PeerId, region: &Region) -> bool {
        if peer_id != self.me.id || self.operations.is_removed {
            return false;
        }
        if let Err(error) = self.check_removal(region) {
            tracing::debug!(region = self.region_id.0, %error, "the replica stays: this descriptor does not show its removal");
            return false;
        }
        if self.is_empty_peer() {
            // It ends as if its leader had been silent for long, unless that leader sends a message in this round.
            self.contact.at = now - MEMBERSHIP_ASK_INTERVAL;
            false
        } else if self.is_confirmed(from, region) {
            tracing::info!(
                region = self.region_id.0,
                peer = self.me.id.0,
                "this replica was removed from its region"
            );
            self.operations.is_removed = true;
            false
        } else {
            // The other stores may have said so before this store listened.
            self.contact.hasten_question(now);
            true
        }
    }

    /// Takes another store's word that this peer's region was absorbed. A `successor` here that is past the merge makes this
    /// store a second confirmation: with one of three stores down, the keys would otherwise stay blocked for their new region.
    /// Returns whether the peer stays until a second store confirms that.
    fn on_absorbed(&mut self, from: StoreId, peer_id: PeerId, successor: Option<&Region>) -> bool {
        let Some(region) = self.region.clone().filter(|_| peer_id == self.me.id) else { return false };
        let fits = |successor: &Region| {
            successor.range.start_key < region.range.start_key
                && successor.epoch.version > region.epoch.version
        };
        let has_other_confirmation = (self.contact.is_leaderless && successor.is_some_and(fits))
            || self.hints.as_ref().is_some_and(|hints| hints.is_absorbed);
        // Any two stores count: this peer may not know the region's last voters.
        let is_confirmed = self.note_confirmation(from).len() > 1 || has_other_confirmation;
        if !self.operations.is_removed && is_confirmed {
            tracing::info!(
                region = self.region_id.0,
                peer = self.me.id.0,
                "this replica's region was merged into a neighbour"
            );
            self.operations.is_removed = true;
        }
        !self.operations.is_removed
    }

    /// Takes placement's confirmation of the merge. The peer asks the stores again, because only their answer names the region
    /// that may still need its data.
    pub(in crate::operation) fn on_absorption_confirmed(&mut self, now: Instant) {
        self.hints.get_or_insert_default().is_absorbed = true;
        self.contact.hasten_question(now);
    }

    /// Notes that a store has applied the end of this peer. Returns whether a majority of the region's voters, and at
    /// least two stores, have said so.
    fn is_confirmed(&mut self, from: StoreId, region: &Region) -> bool {
        if region.find_peer_on(from).is_none() || region.peers.len() > CONTACTS_MAX {
            return false;
        }
        region.peers.iter().for_each(|peer| self.note_sender(*peer));
        let confirmations = self.note_confirmation(from);
        let has_confirmed =
            |id| region.find_peer(id).is_some_and(|peer| confirmations.contains(&peer.store_id));
        confirmations.len() > 1 && raft::quorum::joint(&region.configuration(), has_confirmed)
    }

    fn note_confirmation(&mut self, from: StoreId) -> &[StoreId] {
        let confirmations = &mut self.hints.get_or_insert_default().removal_confirmations;
        if !confirmations.contains(&from) {
            confirmations.truncate(CONTACTS_MAX - 1);
            confirmations.push(from);
        }
        confirmations
    }

    /// Ends this peer on the order of placement, which shows the directory's descriptor without it.
    pub(in crate::operation) fn on_destroy_order(&mut self, region: &Region) -> Result<()> {
        self.check_removal(region)?;
        tracing::info!(
            region = self.region_id.0,
            peer = self.me.id.0,
            "placement reports that this replica was removed"
        );
        self.operations.is_removed = true;
        Ok(())
    }

    /// Checks that a descriptor is new enough to show that this peer was removed, and does not name it.
    fn check_removal(&self, region: &Region) -> Result<()> {
        if region.id != self.region_id {
            return Err(Error::Refused(format!("this is region {}", self.region_id)));
        }
        if region.find_peer(self.me.id).is_some() {
            return Err(Error::Refused(format!("peer {} is one of the region's", self.me.id)));
        }
        if region.epoch.conf_version < self.removal_conf_version() {
            let current = self.region().cloned().into_iter().collect();
            return Err(Error::EpochNotMatch { current });
        }
        Ok(())
    }

    /// Tells the peers that the new descriptor no longer names, once. Every peer of the region does, for one alone is
    /// not believed. A removed peer that misses the messages asks.
    pub(in crate::operation) fn announce_removed(&self, region: &Region, out: &mut RoundOutput) {
        let Some(before) = self.region.as_ref().filter(|_| region.find_peer(self.me.id).is_some()) else {
            return;
        };
        for peer in before.peers.iter().filter(|peer| region.find_peer(peer.id).is_none()) {
            let removed = MembershipMessage::Removed { peer_id: peer.id, region: region.clone() };
            out.messages.push(peer.store_id, Lane::Liveness, StoreMessage::Membership(removed));
        }
    }

    /// Returns whether this peer has applied a configuration that names it. An older configuration, from before its
    /// addition, lacks it as well, and shows no removal.
    pub(in crate::operation) fn has_joined(&self) -> bool {
        self.region().is_some_and(|region| region.find_peer(self.me.id).is_some())
    }

    /// Returns the least version of a descriptor that, by not naming this peer, shows its removal.
    fn removal_conf_version(&self) -> u64 {
        let applied = self.epoch().conf_version;
        if self.has_joined() {
            return applied + 1;
        }
        // The log of a peer that has not joined may hold its addition. If the log holds no configuration, the peer's
        // own descriptor shows the removal: the leader read the snapshot after it had applied that.
        let applied_index = self.group.applied_index();
        let pending = self.group.configurations().iter().filter(|(index, _)| *index > applied_index);
        match pending.count() as u64 {
            0 => applied.max(1),
            count => applied + count + 1,
        }
    }

    pub(in crate::operation) fn epoch(&self) -> Epoch {
        self.region.as_ref().map_or_else(Epoch::default, |region| region.epoch)
    }
}
