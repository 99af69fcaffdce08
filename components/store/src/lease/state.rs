//! A peer's part in a fortification. `fortify.rs` begins and ends it.
//!
//! Raft knows which peers fortify a leader, but support belongs to stores and epochs. This state joins the two, and is
//! computed again only when the role, the term, the configuration or an epoch changes. A follower is in the state `Following`
//! exactly while its Raft group fortifies a leader, so the end of an epoch finds every peer that it frees.

use std::{collections::BTreeSet, sync::Arc};

use raft::{Fortification, Message};
use types::{Index, Instant, PeerId, StoreId, Term, prefetch::Prefetch};

use super::LeasePeer;
use crate::{
    health::state::{other::OtherHealth, other_stores::OtherStores},
    lease::view::Supporters,
    message::SupportEpoch,
    shared::Shared,
};

/// The part of a peer in fortification, as its worker has last seen it.
#[derive(Default)]
pub(crate) enum FortifyState {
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
    /// The index of the configuration that names the followers. `None` if one of them, or its support, has changed since.
    configuration: Option<Index>,
    /// Each follower, and whether it is known to fortify this leader. Any of them may.
    pub(crate) followers: Box<[(PeerId, StoreId, bool)]>,
    supporters: Arc<Supporters>,
}

impl FortifyState {
    pub(crate) fn is_following(&self) -> bool {
        matches!(self, FortifyState::Following(_))
    }

    /// Returns whether the peer fortifies a leader on this store.
    pub(super) fn follows(&self, store: StoreId) -> bool {
        matches!(self, FortifyState::Following(it) if it.leader_store == store)
    }

    /// Returns the term in which a peer on this store fortifies this one.
    pub(super) fn fortified_from(&self, store: StoreId) -> Option<Term> {
        let FortifyState::Leading(leading) = self else { return None };
        leading.fortifying_stores().any(|other| other == store).then_some(leading.term)
    }
}

impl Leading {
    /// Asks the followers to fortify `peer` whose stores support this one, and returns its state.
    pub(crate) fn of(
        now: Instant,
        peer: &mut impl LeasePeer,
        others: &OtherStores,
        shared: &Shared,
        known: &mut BTreeSet<Arc<Supporters>>,
    ) -> Option<Leading> {
        let (configuration, change) = peer.group().configurations().last()?.clone();
        let (mut followers, mut epochs) = (Vec::new(), Vec::new());
        for member in change.peers {
            let mut epoch = Some(shared.own_support());
            if member.id != peer.me().id {
                let health = others.health_of(member.store_id);
                epoch = health.received_support;
                let is_refused = health.refuses_entries(peer.region_id());
                peer.group_mut().hold_entries(now, member.id, is_refused);
                let is_given = peer.group().fortification(member.id) == Some(Fortification::Given);
                if !is_given {
                    let next = if epoch.take().is_some() {
                        Fortification::Wanted
                    } else {
                        Fortification::Unavailable
                    };
                    peer.group_mut().set_fortification(now, member.id, next);
                }
                followers.push((member.id, member.store_id, is_given));
            }
            let is_voter = peer.group().configuration().is_voter(member.id);
            epochs.extend(epoch.filter(|_| is_voter).map(|epoch| (member.store_id, epoch)));
        }
        let term = peer.group().term();
        let needed_count = raft::quorum::majority_count(&peer.group().configuration().voters);
        epochs.sort_unstable();
        let supporters = Supporters { needed_count, epochs: epochs.into() };
        let supporters = known.get(&supporters).cloned().unwrap_or_else(|| Arc::new(supporters));
        known.insert(Arc::clone(&supporters));
        Some(Leading { term, configuration: Some(configuration), followers: followers.into(), supporters })
    }

    pub(crate) fn describes(&self, peer: &impl LeasePeer) -> bool {
        let configuration = peer.group().configurations().last().map(|(index, _)| *index);
        self.term == peer.group().term() && configuration.is_some() && configuration == self.configuration
    }

    pub(crate) fn leads(&self, id: PeerId, term: Term) -> bool {
        self.term == term && self.followers.iter().any(|(follower, ..)| *follower == id)
    }

    pub(crate) fn fortifying_stores(&self) -> impl Iterator<Item = StoreId> {
        self.followers.iter().filter(|(.., is_given)| *is_given).map(|(_, store, _)| *store)
    }
}

/// Returns the epoch that a message of this peer to another store names.
pub(crate) fn support_epoch(
    peer: &impl LeasePeer,
    message: &Message,
    health: OtherHealth,
) -> Option<SupportEpoch> {
    if message.term != peer.group().term() {
        None
    } else if peer.is_leader() {
        health.received_support
    } else {
        health.given_support.filter(|_| peer.group().is_fortifying())
    }
}

/// Returns the follower on a store, if this peer leads.
pub(super) fn follower_on(peer: &impl LeasePeer, store: StoreId) -> Option<PeerId> {
    let (_, change) = peer.group().configurations().last().filter(|_| peer.is_leader())?;
    change.peers.iter().find(|member| member.store_id == store).map(|member| member.id)
}

/// Returns the stores on whose support this peer's lease rests.
pub(crate) fn supporters(peer: &impl LeasePeer) -> Option<&Arc<Supporters>> {
    let FortifyState::Leading(leading) = peer.fortify_state() else { return None };
    (peer.group().is_fortified() && !peer.is_quarantined()).then_some(&leading.supporters)
}

pub(super) fn set_fortification(
    peer: &mut impl LeasePeer,
    now: Instant,
    id: PeerId,
    fortification: Fortification,
) {
    let is_known =
        fortification == Fortification::Given && peer.group().fortification(id) == Some(fortification);
    if !is_known && let FortifyState::Leading(leading) = peer.fortify_state_mut() {
        leading.configuration = None;
        peer.group_mut().set_fortification(now, id, fortification);
    }
}

impl Prefetch for FortifyState {
    #[inline]
    fn prefetch(&self, depth: u8) {
        if let FortifyState::Leading(leading) = self {
            leading.prefetch(depth);
        }
    }
}

types::prefetch! { Leading {} }
