//! A peer's part in a fortification. `round/support/fortify.rs` begins and ends it.

use std::{collections::BTreeSet, sync::Arc};

use raft::{Fortification, Message};
use types::{Index, Instant, PeerId, StoreId, Term};

use super::{Peer, other_stores::OtherStores};
use crate::{
    health::other::OtherHealth, lease::Supporters, limits::AWAKE_MIN, message::SupportEpoch, shared::Shared,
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
    pub(crate) leader_store: StoreId,
    pub(crate) term: Term,
}

pub(crate) struct Leading {
    pub(crate) term: Term,
    /// The index of the configuration that names the followers. Zero if one of them, or its support, has changed since.
    configuration: Index,
    /// Each follower, and whether it is known to fortify this leader. Any of them may.
    pub(crate) followers: Box<[(PeerId, StoreId, bool)]>,
    supporters: Arc<Supporters>,
}

impl Standing {
    pub(crate) fn is_following(&self) -> bool {
        matches!(self, Standing::Following(_))
    }

    /// Returns the term in which a peer on this store fortifies this one.
    pub(crate) fn fortified_from(&self, store: StoreId) -> Option<Term> {
        let Standing::Leading(leading) = self else { return None };
        leading.fortifying_stores().any(|other| other == store).then_some(leading.term)
    }
}

impl Leading {
    /// Asks the followers to fortify `peer` whose stores support this one, and returns its standing.
    pub(crate) fn of(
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
                let health = others.health_of(member.store_id);
                epoch = health.received_support;
                peer.group.hold_entries(now, member.id, health.refuses_entries(peer.region_id));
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

    pub(crate) fn describes(&self, peer: &Peer) -> bool {
        let configuration = peer.group.configurations().last().map(|(index, _)| *index);
        self.term == peer.group.term() && configuration == Some(self.configuration)
    }

    pub(crate) fn leads(&self, id: PeerId, term: Term) -> bool {
        self.term == term && self.followers.iter().any(|(follower, ..)| *follower == id)
    }

    pub(crate) fn fortifying_stores(&self) -> impl Iterator<Item = StoreId> {
        self.followers.iter().filter(|(.., is_given)| *is_given).map(|(_, store, _)| *store)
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

    /// Returns the follower on a store, if this peer leads.
    pub(crate) fn follower_on(&self, store: StoreId) -> Option<PeerId> {
        let (_, change) = self.group.configurations().last().filter(|_| self.is_leader())?;
        change.peers.iter().find(|member| member.store_id == store).map(|member| member.id)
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

    pub(crate) fn set_fortification(&mut self, now: Instant, id: PeerId, fortification: Fortification) {
        let is_known =
            fortification == Fortification::Given && self.group.fortification(id) == Some(fortification);
        if !is_known && let Standing::Leading(leading) = &mut self.standing {
            leading.configuration = Index(0);
            self.group.set_fortification(now, id, fortification);
        }
    }
}
