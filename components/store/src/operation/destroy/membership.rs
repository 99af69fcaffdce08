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

use std::ops::ControlFlow;

use kv::keys;
use types::{Epoch, Index, Instant, PeerId, Region, RegionId, StoreId};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::{
    error::{Error, Result},
    health::state::lost_stores::LostStores,
    limits::{CONTACTS_MAX, MEMBERSHIP_ASK_INTERVAL, OTHER_STORES_ASKED_MAX},
    message::{Lane, MembershipMessage, StoreMessage},
    operation::{
        Context, Host, Peers,
        close::{self, parse_successor},
    },
    replica::{LastHeard, Replica, RoundOutput},
    view::ViewState,
};

pub(super) fn on_membership(
    host: &mut Host<'_, impl Peers>,
    now: Instant,
    from: StoreId,
    message: MembershipMessage,
) {
    let region_id = message.region_id();
    let Some(peer) = host.peers.get_mut(&region_id) else {
        if let MembershipMessage::Question { peer_id, .. } = message {
            answer_for_absorbed(host, from, region_id, peer_id);
        }
        return;
    };
    let lacks_confirmation = match message {
        MembershipMessage::Question { peer_id, epoch, .. } => {
            if epoch == Epoch::default() {
                peer.on_range_request(peer_id);
            } else if let Some(answer) = answer_question(peer, peer_id, epoch) {
                host.out.messages.push(from, Lane::Liveness, StoreMessage::Membership(answer));
            }
            false
        }
        MembershipMessage::Removed { .. } | MembershipMessage::Absorbed { .. }
            if !peer.believes(now, from) =>
        {
            false
        }
        MembershipMessage::Removed { peer_id, region } => on_removed(peer, now, from, peer_id, &region),
        MembershipMessage::Absorbed { peer_id, successor, version, .. } => {
            // The successor's peer here may still need the data of this one.
            let needs_data = |view: &ViewState| match &view.region {
                Some(region) => region.epoch.version < version,
                None => view.is_installing(),
            };
            let view = host.shared.views.find(successor);
            !view.as_ref().is_some_and(|view| view.read(needs_data))
                && on_absorbed(peer, from, peer_id, view.and_then(|view| view.region()).as_deref())
        }
    };
    if lacks_confirmation && peer.contact().is_leaderless {
        // The region may have no second store to confirm it, and this peer blocks its successor on this store.
        host.shared.health.on_unconfirmed_removal();
    }
    host.peers.touch(region_id);
}

/// Answers the question of a peer whose region was absorbed here.
fn answer_for_absorbed(host: &mut Host<'_, impl Peers>, from: StoreId, region_id: RegionId, peer_id: PeerId) {
    let (start_key, end_key) = keys::tombstone_range(region_id);
    let mut successor = None;
    let scanned = host.shared.kv.snapshot().scan(&start_key, &end_key, false, &mut |_, value| {
        successor = successor.or_else(|| parse_successor(value));
        ControlFlow::Continue(())
    });
    if host.shared.error_handler.or_fail_peer(region_id, "read tombstones", scanned).is_none() {
        return;
    }
    let Some((successor, version)) = successor else { return };
    let answer = MembershipMessage::Absorbed { region_id, peer_id, successor, version };
    host.out.messages.push(from, Lane::Liveness, StoreMessage::Membership(answer));
}

/// Returns whether this peer ends now. It first waits for a snapshot that is being put in place and for a command
/// that the applier has reached: effects enter the KV engine in the order of their records.
pub(crate) fn can_end(peer: &impl Context) -> bool {
    if let Some(closing) = &peer.state().closing {
        return close::can_close(peer, closing);
    }
    peer.state().removal.is_certain && peer.state().reached().is_none() && !peer.state().is_installing()
}

/// Returns whether this peer is empty: it has no data, no log and no vote, and none of them is under way. No other
/// peer can rely on it.
pub(super) fn is_empty_peer(peer: &impl Context) -> bool {
    let has_voted = peer.group().hard_state().vote.is_some();
    let has_data = peer.region().is_some() || peer.state().has_undecided_snapshot();
    !has_data && peer.group().last().index == Index(0) && !has_voted
}

/// Returns the time at which this peer asks whether the region still has it. A peer that knows of its removal has
/// no question; mail tells it when it can end.
pub(crate) fn question_due(peer: &impl Context) -> Instant {
    if peer.state().removal.is_certain { Instant::MAX } else { peer.contact().at + MEMBERSHIP_ASK_INTERVAL }
}

/// Asks every store that has, or had, a peer of the region whether this peer is still one of them.
pub(in crate::operation) fn request_membership(
    peer: &mut impl Context,
    now: Instant,
    lost_stores: &LostStores,
    out: &mut RoundOutput,
) {
    if peer.expects_silence() {
        // No leader was expected to send anything until now.
        peer.contact_mut().renew(now);
    }
    if now < question_due(peer) {
        return;
    }
    let is_repeated = peer.contact().is_leaderless;
    // A question fares no better than a campaign, so the next one waits as long.
    let at = peer.group().postponed_until().map_or(now, |until| now.max(until - MEMBERSHIP_ASK_INTERVAL));
    *peer.contact_mut() = LastHeard { at, is_leaderless: true, ..*peer.contact() };
    if is_empty_peer(peer) {
        // It ends in this round or stays: a leader may give it data in the next. Nothing bars the region behind it,
        // so the completion of a write that is under way would reach the region's next peer here.
        peer.state_mut().removal.is_certain = !peer.group().is_persisting();
    }
    if !has_joined(peer) {
        return;
    }
    let known = peer.group().configurations().iter().flat_map(|(_, change)| &change.peers);
    let heard = peer.senders();
    let mut stores: Vec<_> = known.chain(heard).map(|member| member.store_id).collect();
    if is_repeated {
        // The region may have moved to stores that this log never named, and ended there in a merge.
        let mut others = lost_stores.heard_stores(now);
        others.retain(|store| !stores.contains(store));
        others.sort_by_cached_key(|store| xxh3_64_with_seed(&store.0.to_be_bytes(), now.0));
        stores.extend(others.into_iter().take(OTHER_STORES_ASKED_MAX));
    }
    stores.sort_unstable();
    stores.dedup();
    for store in stores.into_iter().filter(|store| *store != peer.me().store_id) {
        let question = MembershipMessage::Question {
            region_id: peer.region_id(),
            peer_id: peer.me().id,
            epoch: peer.epoch(),
        };
        out.messages.push(store, Lane::Liveness, StoreMessage::Membership(question));
    }
}

/// Returns the answer to the question of another store's peer, if there is one. Only a peer that some configuration
/// up to `epoch` names asks: if a newer one does not name it, it was removed.
fn answer_question(peer: &impl Context, peer_id: PeerId, epoch: Epoch) -> Option<MembershipMessage> {
    let region = peer.region()?;
    let is_removed = region.find_peer(peer_id).is_none() && region.epoch.conf_version > epoch.conf_version;
    is_removed.then(|| MembershipMessage::Removed { peer_id, region: region.clone() })
}

/// Takes another store's word that this peer was removed. Returns whether the peer stays until more stores say so.
fn on_removed(
    peer: &mut impl Context,
    now: Instant,
    from: StoreId,
    peer_id: PeerId,
    region: &Region,
) -> bool {
    if peer_id != peer.me().id || peer.state().removal.is_certain {
        return false;
    }
    if let Err(error) = check_removal(peer, region) {
        tracing::debug!(region = peer.region_id().0, %error, "the replica stays: this descriptor does not show its removal");
        return false;
    }
    if is_empty_peer(peer) {
        // It ends as if its leader had been silent for long, unless that leader sends a message in this round.
        peer.contact_mut().at = now - MEMBERSHIP_ASK_INTERVAL;
        false
    } else if is_confirmed(peer, from, region) {
        tracing::info!(
            region = peer.region_id().0,
            peer = peer.me().id.0,
            "this replica was removed from its region"
        );
        peer.state_mut().removal.is_certain = true;
        false
    } else {
        // The other stores may have said so before this store listened.
        peer.contact_mut().hasten_question(now);
        true
    }
}

/// Takes another store's word that this peer's region was absorbed. A `successor` here that is past the merge makes this
/// store a second confirmation: with one of three stores down, the keys would otherwise stay blocked for their new region.
/// Returns whether the peer stays until a second store confirms that.
fn on_absorbed(peer: &mut impl Context, from: StoreId, peer_id: PeerId, successor: Option<&Region>) -> bool {
    let Some(region) = peer.region().filter(|_| peer_id == peer.me().id) else { return false };
    let fits = |successor: &Region| {
        successor.range.start_key < region.range.start_key && successor.epoch.version > region.epoch.version
    };
    let has_other_confirmation =
        (peer.contact().is_leaderless && successor.is_some_and(fits)) || peer.notes().is_absorbed;
    // Any two stores count: this peer may not know the region's last voters.
    let is_confirmed = note_confirmation(peer, from).len() > 1 || has_other_confirmation;
    if !peer.state().removal.is_certain && is_confirmed {
        tracing::info!(
            region = peer.region_id().0,
            peer = peer.me().id.0,
            "this replica's region was merged into a neighbour"
        );
        peer.state_mut().removal.is_certain = true;
    }
    !peer.state().removal.is_certain
}

/// Takes placement's confirmation of the merge. The peer asks the stores again, because only their answer names the region
/// that may still need its data.
pub(super) fn on_absorption_confirmed(peer: &mut impl Context, now: Instant) {
    peer.notes().is_absorbed = true;
    peer.contact_mut().hasten_question(now);
}

/// Notes that a store has applied the end of this peer. Returns whether a majority of the region's voters, and at
/// least two stores, have said so.
fn is_confirmed(peer: &mut impl Context, from: StoreId, region: &Region) -> bool {
    if region.find_peer_on(from).is_none() || region.peers.len() > CONTACTS_MAX {
        return false;
    }
    region.peers.iter().for_each(|member| peer.note_sender(*member));
    let confirmations = note_confirmation(peer, from);
    let has_confirmed =
        |id| region.find_peer(id).is_some_and(|member| confirmations.contains(&member.store_id));
    confirmations.len() > 1 && raft::quorum::joint(&region.configuration(), has_confirmed)
}

fn note_confirmation(peer: &mut impl Context, from: StoreId) -> &[StoreId] {
    let confirmations = &mut peer.notes().removal_confirmations;
    if !confirmations.contains(&from) {
        confirmations.truncate(CONTACTS_MAX - 1);
        confirmations.push(from);
    }
    confirmations
}

/// Ends this peer on the order of placement, which shows the directory's descriptor without it.
pub(super) fn on_destroy_order(peer: &mut impl Context, region: &Region) -> Result<()> {
    check_removal(peer, region)?;
    tracing::info!(
        region = peer.region_id().0,
        peer = peer.me().id.0,
        "placement reports that this replica was removed"
    );
    peer.state_mut().removal.is_certain = true;
    Ok(())
}

/// Checks that a descriptor is new enough to show that this peer was removed, and does not name it.
fn check_removal(peer: &impl Context, region: &Region) -> Result<()> {
    if region.id != peer.region_id() {
        return Err(Error::Refused(format!("this is region {}", peer.region_id())));
    }
    if region.find_peer(peer.me().id).is_some() {
        return Err(Error::Refused(format!("peer {} is one of the region's", peer.me().id)));
    }
    if region.epoch.conf_version < removal_conf_version(peer) {
        let current = peer.region().cloned().into_iter().collect();
        return Err(Error::EpochNotMatch { current });
    }
    Ok(())
}

/// Takes a new descriptor, which may show the removal of this peer. Tells the other peers that it no longer names, once. Every peer of
/// the region does, for one alone is not believed. A removed peer that misses the messages asks.
pub(in crate::operation) fn on_descriptor(peer: &mut impl Context, region: &Region, out: &mut RoundOutput) {
    if has_joined(peer) && region.find_peer(peer.me().id).is_none() {
        peer.state_mut().removal.is_certain = true;
    }
    let Some(before) = peer.region().filter(|_| region.find_peer(peer.me().id).is_some()) else {
        return;
    };
    for member in before.peers.iter().filter(|member| region.find_peer(member.id).is_none()) {
        let removed = MembershipMessage::Removed { peer_id: member.id, region: region.clone() };
        out.messages.push(member.store_id, Lane::Liveness, StoreMessage::Membership(removed));
    }
}

/// Returns whether this peer has applied a configuration that names it. An older configuration, from before its
/// addition, lacks it as well, and shows no removal.
fn has_joined(peer: &impl Context) -> bool {
    peer.region().is_some_and(|region| region.find_peer(peer.me().id).is_some())
}

/// Returns the least version of a descriptor that, by not naming this peer, shows its removal.
fn removal_conf_version(peer: &impl Context) -> u64 {
    let applied = peer.epoch().conf_version;
    if has_joined(peer) {
        return applied + 1;
    }
    // The log of a peer that has not joined may hold its addition. If the log holds no configuration, the peer's
    // own descriptor shows the removal: the leader read the snapshot after it had applied that.
    let applied_index = peer.group().applied_index();
    let pending = peer.group().configurations().iter().filter(|(index, _)| *index > applied_index);
    match pending.count() as u64 {
        0 => applied.max(1),
        count => applied + count + 1,
    }
}
