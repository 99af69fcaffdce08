//! Fortifying needs no message of its own. A leader's messages name the epoch in which the follower's store supports it. If
//! that epoch still lasts, the follower fortifies the leader, and its answers name the epoch too.

use std::{collections::BTreeSet, sync::Arc};

use raft::{Fortification, Message, MessageBody};
use types::{Index, Instant, PeerId, StoreId, Term};

use super::Support;
use crate::{
    health::liveness::OtherHealth,
    lease::Supporters,
    limits::AWAKE_MIN,
    message::{Follower, RaftEnvelope, SleepDigest, Sleeper, SupportEpoch},
    peer::Peer,
    round::{OtherStores, RaftWorker},
    shared::Shared,
};

/// The part of a peer in fortification, as its worker has last seen it.
#[derive(Default)]
pub(crate) enum Standing {
    #[default]
    Free,
    Following(Following),
    Leading(Box<Leading>),
}

/// A peer that fortifies its leader.
#[derive(PartialEq, Eq)]
pub(crate) struct Following {
    pub(super) leader_store: StoreId,
    pub(super) term: Term,
}

pub(crate) struct Leading {
    term: Term,
    /// The index of the configuration that names the followers. Zero if one of them, or its support, has changed since.
    configuration: Index,
    /// Each follower, and whether it is known to fortify this leader. Any of them may.
    followers: Box<[(PeerId, StoreId, bool)]>,
    supporters: Arc<Supporters>,
}

impl Standing {
    pub(crate) fn is_following(&self) -> bool {
        matches!(self, Standing::Following(_))
    }

    /// Returns the term in which a peer on this store fortifies this one.
    pub(super) fn fortified_from(&self, store: StoreId) -> Option<Term> {
        let Standing::Leading(leading) = self else { return None };
        leading.fortifying_stores().any(|other| other == store).then_some(leading.term)
    }
}

impl Leading {
    /// Asks the followers to fortify `peer` whose stores support this one, and returns its standing.
    fn of(
        now: Instant,
        peer: &mut Peer,
        others: &OtherStores,
        shared: &Shared,
        known: &mut BTreeSet<Arc<Supporters>>,
    ) -> Option<Leading> {
        let (configuration, change) = peer.group.configurations().last()?.clone();
        let (mut followers, mut epochs) = (Vec::new(), Vec::new());
        for member in change.peers {
            let mut epoch = Some(shared.own_support());
            if member.id != peer.me.id {
                epoch = others.health_of(member.store_id).received_support;
                let is_given = peer.group.fortification(member.id) == Some(Fortification::Given);
                if !is_given {
                    let next = if epoch.take().is_some() {
                        Fortification::Wanted
                    } else {
                        Fortification::Unavailable
                    };
                    peer.group.set_fortification(now, member.id, next);
                }
                followers.push((member.id, member.store_id, is_given));
            }
            let is_voter = peer.group.configuration().is_voter(member.id);
            epochs.extend(epoch.filter(|_| is_voter).map(|epoch| (member.store_id, epoch)));
        }
        let (term, needed_count) = (peer.group.term(), peer.group.configuration().voters.len() / 2 + 1);
        epochs.sort_unstable();
        let supporters = Supporters { needed_count, epochs: epochs.into() };
        let supporters = known.get(&supporters).cloned().unwrap_or_else(|| Arc::new(supporters));
        known.insert(Arc::clone(&supporters));
        Some(Leading { term, configuration, followers: followers.into(), supporters })
    }

    fn describes(&self, peer: &Peer) -> bool {
        let configuration = peer.group.configurations().last().map(|(index, _)| *index);
        self.term == peer.group.term() && configuration == Some(self.configuration)
    }

    fn leads(&self, id: PeerId, term: Term) -> bool {
        self.term == term && self.followers.iter().any(|(follower, ..)| *follower == id)
    }

    fn fortifying_stores(&self) -> impl Iterator<Item = StoreId> {
        self.followers.iter().filter(|(.., is_given)| *is_given).map(|(_, store, _)| *store)
    }
}

impl Support {
    /// Hands a message to its peer, and takes the epoch in it.
    pub(crate) fn deliver(
        &mut self,
        now: Instant,
        peer: &mut Peer,
        envelope: RaftEnvelope,
        others: &OtherStores,
    ) {
        let (from, term, epoch) = (envelope.from, envelope.message.term, envelope.support_epoch);
        let is_pre_vote = matches!(envelope.message.body, MessageBody::VoteRequest { is_pre_vote: true, .. });
        let is_taken = peer.on_message(now, envelope);
        if term > peer.group.term() && !is_pre_vote {
            return self.ask_leader(peer);
        }
        if !is_taken || epoch.is_none() || term != peer.group.term() {
            return;
        }
        let health = others.health_of(from.store_id);
        if peer.is_leader() {
            if epoch == health.received_support {
                peer.set_fortification(now, from.id, Fortification::Given);
            }
        } else if epoch == health.given_support && peer.group.fortify(from.id, term) {
            let following = Following { leader_store: from.store_id, term };
            if !matches!(&peer.standing, Standing::Following(known) if *known == following) {
                self.set_standing(peer, Standing::Following(following));
            }
        }
    }

    /// Makes a peer's standing agree with its role, term and configuration.
    pub(super) fn update_standing(
        &mut self,
        now: Instant,
        peer: &mut Peer,
        others: &OtherStores,
        shared: &Shared,
    ) {
        let is_current = match &peer.standing {
            Standing::Free => !peer.is_leader(),
            Standing::Following(_) => peer.group.is_fortifying(),
            Standing::Leading(leading) => peer.is_leader() && leading.describes(peer),
        };
        if !is_current {
            let leading = if peer.is_leader() {
                Leading::of(now, peer, others, shared, &mut self.supporters)
            } else {
                None
            };
            self.set_standing(peer, leading.map_or(Standing::Free, |it| Standing::Leading(Box::new(it))));
        }
    }

    /// Replaces a peer's standing, and releases the followers that it no longer leads.
    pub(super) fn set_standing(&mut self, peer: &mut Peer, standing: Standing) {
        self.count(peer, SleepDigest::remove);
        let before = std::mem::replace(&mut peer.standing, standing);
        self.count(peer, SleepDigest::add);
        let Standing::Leading(before) = before else { return };
        for (peer_id, store, _) in before.followers {
            if !matches!(&peer.standing, Standing::Leading(leading) if leading.leads(peer_id, before.term)) {
                let released = Follower { region_id: peer.region_id, peer_id, term: before.term };
                self.releases.grant(store, released);
            }
        }
    }

    fn count(&mut self, peer: &Peer, count: fn(&mut SleepDigest, Sleeper)) {
        let in_term = |term| Sleeper { region_id: peer.region_id, term };
        match &peer.standing {
            Standing::Free => {}
            Standing::Following(it) => {
                count(&mut self.digests.of(it.leader_store).following, in_term(it.term))
            }
            Standing::Leading(it) => {
                it.fortifying_stores()
                    .for_each(|store| count(&mut self.digests.of(store).leading, in_term(it.term)));
            }
        }
    }
}

impl RaftWorker {
    /// Ends the fortifications of the epochs that have ended between this store and another.
    pub(crate) fn on_support_changed(&mut self, now: Instant, store: StoreId, before: OtherHealth) {
        let health = self.others.health_of(store);
        if before.given_support.is_some() && health.given_support != before.given_support {
            self.for_each_peer(|peer| {
                let is_led_there =
                    matches!(&peer.standing, Standing::Following(it) if it.leader_store == store);
                if is_led_there {
                    peer.group.withdraw_support(now);
                }
                is_led_there
            });
        }
        if health.received_support == before.received_support {
            return;
        }
        if health.received_support.is_some() {
            self.support.throttles.entry(store).or_default().on_support(now, health.incarnation);
        }
        self.support.supporters.clear();
        for peer in self.peers.values_mut().filter(|peer| peer.is_leader()) {
            let members =
                peer.group.configurations().last().into_iter().flat_map(|(_, change)| &change.peers);
            let Some(follower) = members.copied().find(|member| member.store_id == store) else { continue };
            let was_at_rest = peer.group.is_at_rest();
            let was_given = peer.group.fortification(follower.id) == Some(Fortification::Given);
            peer.set_fortification(now, follower.id, Fortification::Unavailable);
            if was_at_rest && !peer.has_quorum_of(&self.others) {
                peer.group.quorum_lost(now);
            }
            if was_given && (health.received_support.is_none() || !peer.group.is_quiet()) {
                peer.touch(&mut self.touched);
            } else if health.received_support.is_some() {
                self.support.unfortified.insert(peer.region_id);
            }
        }
    }
}

impl Peer {
    /// Returns the epoch that a message of this peer to another store names.
    pub(crate) fn support_epoch(&self, message: &Message, health: OtherHealth) -> Option<SupportEpoch> {
        if message.term != self.group.term() {
            None
        } else if self.is_leader() {
            health.received_support
        } else {
            health.given_support.filter(|_| self.group.is_fortifying())
        }
    }

    /// Returns the stores on whose support this peer's lease rests.
    pub(crate) fn supporters(&self) -> Option<&Arc<Supporters>> {
        let Standing::Leading(leading) = &self.standing else { return None };
        (self.group.is_fortified() && !self.is_quarantined).then_some(&leading.supporters)
    }

    /// Keeps the region awake for an operation, which needs to know which peers answer.
    pub(crate) fn probe(&mut self, now: Instant) {
        self.sleep.note_request(now);
        self.group.probe(now, now + AWAKE_MIN);
    }

    fn set_fortification(&mut self, now: Instant, id: PeerId, fortification: Fortification) {
        let is_known =
            fortification == Fortification::Given && self.group.fortification(id) == Some(fortification);
        if !is_known && let Standing::Leading(leading) = &mut self.standing {
            leading.configuration = Index(0);
            self.group.set_fortification(now, id, fortification);
        }
    }
}
