//! The release of followers.
//!
//! A fortification has no timeout. If a leader steps down while its store stays up, its followers would never campaign. So
//! the leader's store releases them, and repeats that until they acknowledge it or their store is down. A follower with a
//! reason for doubt asks. Only the answer frees it, never the doubt, because the leader may still serve reads on its promise.

use std::collections::{BTreeMap, BTreeSet};

use types::{Instant, RegionId, StoreId};

use super::{FortifyState, LeasePeer, Support};
use crate::{
    health::state::other_stores::OtherStores,
    limits::{LEADER_ASK_AFTER, RELEASE_REPEAT_INTERVAL, SLEEP_ITEMS_MAX},
    message::{Follower, Lane, ReleaseStep, StoreMessage, SupportMessage},
    outbox::Outbox,
    region_map::RegionMap,
    replica::Scope,
};

#[derive(Default)]
pub(super) struct Releases {
    /// The lists of this round.
    unsent: BTreeMap<(StoreId, ReleaseStep), Vec<Follower>>,
    /// The releases without an answer, and whether each has waited for a whole interval.
    unacknowledged: BTreeMap<(StoreId, RegionId), (Follower, bool)>,
    repeat_at: Instant,
    /// The regions whose followers have asked since `asked_since`, so that a flood of requests causes one question.
    asked: BTreeSet<RegionId>,
    asked_since: Instant,
}

impl Releases {
    pub(super) fn grant(&mut self, store: StoreId, follower: Follower) {
        self.unacknowledged.insert((store, follower.region_id), (follower, false));
        self.push(store, ReleaseStep::Granted, follower);
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        (!self.unacknowledged.is_empty()).then_some(self.repeat_at)
    }

    /// Lets every follower ask again, if it is time.
    pub(super) fn forget_questions(&mut self, now: Instant) {
        if self.asked.is_empty() || now.since(self.asked_since) >= LEADER_ASK_AFTER {
            (self.asked, self.asked_since) = (BTreeSet::new(), now);
        }
    }

    pub(super) fn send(&mut self, now: Instant, others: &OtherStores, outbox: &mut Outbox) {
        if self.deadline().is_some_and(|at| at <= now) {
            self.repeat_at = now + RELEASE_REPEAT_INTERVAL;
            // A store that stays silent is not asked for support, and withdraws it. The comparison covers one that returns sooner.
            self.unacknowledged.retain(|(store, _), (follower, is_overdue)| {
                let is_live = others.health_of(*store).is_live;
                if std::mem::replace(is_overdue, true) {
                    self.unsent.entry((*store, ReleaseStep::Granted)).or_default().push(*follower);
                    return is_live;
                }
                true
            });
        }
        for ((store, step), followers) in std::mem::take(&mut self.unsent) {
            for followers in followers.chunks(SLEEP_ITEMS_MAX) {
                outbox.push(
                    store,
                    Lane::Liveness,
                    StoreMessage::Support(SupportMessage::Release(step, followers.to_vec())),
                );
            }
        }
    }

    /// Checks that no view relies on a follower whose release is about to leave.
    pub(super) fn check_views(&self, peers: &RegionMap<impl LeasePeer>) {
        let granted = self.unsent.iter().filter(|((_, step), _)| *step == ReleaseStep::Granted);
        for follower in granted.flat_map(|(_, followers)| followers) {
            let Some(peer) = peers.get(&follower.region_id) else { continue };
            let has_lease = peer.view().read(|view| view.term == follower.term && view.supporters.is_some());
            let is_removed = peer.is_leader() && peer.group().fortification(follower.peer_id).is_none();
            assert!(!has_lease || is_removed, "S4: a view loses its supporters before a release leaves");
        }
    }

    fn push(&mut self, store: StoreId, step: ReleaseStep, follower: Follower) {
        self.unsent.entry((store, step)).or_default().push(follower);
    }
}

impl Support {
    /// Asks the leader that a peer fortifies whether it still leads. Only its answer releases the peer.
    pub(crate) fn probe_leader(&mut self, peer: &impl LeasePeer) {
        if let FortifyState::Following(following) = peer.fortify_state()
            && self.releases.asked.insert(peer.region_id())
        {
            let follower =
                Follower { region_id: peer.region_id(), peer_id: peer.me().id, term: following.term };
            self.releases.push(following.leader_store, ReleaseStep::Asked, follower);
        }
    }

    /// Takes another store's step of a follower's release.
    pub(crate) fn on_release(
        &mut self,
        scope: &mut Scope<'_, impl LeasePeer>,
        now: Instant,
        from: StoreId,
        step: ReleaseStep,
        follower: Follower,
    ) {
        let Follower { region_id, peer_id, term } = follower;
        let (peer, releases) = (scope.peers.get_mut(&region_id), &mut self.releases);
        match step {
            ReleaseStep::Asked => {
                if !peer.is_some_and(|peer| peer.group_mut().reassure(peer_id, term)) {
                    releases.grant(from, follower);
                }
                scope.touch(region_id);
            }
            ReleaseStep::Granted => {
                releases.push(from, ReleaseStep::Acknowledged, follower);
                let Some(peer) = peer.filter(|peer| peer.me().id == peer_id) else { return };
                let is_believed = match peer.fortify_state() {
                    FortifyState::Following(following) if following.term == term => {
                        following.leader_store == from
                    }
                    FortifyState::Following(_) | FortifyState::Leading(_) | FortifyState::Free => {
                        peer.believes(now, from)
                    }
                };
                if is_believed {
                    peer.group_mut().release(now, term);
                    scope.touch(region_id);
                }
            }
            ReleaseStep::Acknowledged => {
                if releases.unacknowledged.get(&(from, region_id)).is_some_and(|(sent, _)| *sent == follower)
                {
                    releases.unacknowledged.remove(&(from, region_id));
                }
            }
        }
    }
}
