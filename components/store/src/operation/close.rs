//! The end of a peer whose region was absorbed by a neighbour. Its data goes to the neighbour's peer on this store, or is
//! replaced by that peer's snapshot. In both cases the neighbour's record says so, and the peer has none of its own.
//!
//! ```text
//! worker of the neighbour    worker of the peer      applier of the peer
//!   close ───────────────────▶ apply up to the last entry with an effect
//!                              the peer leaves ────────▶ the applier leaves
//!   ◀──────────────────────────────────────── closed ─────┘
//! ```
//!
//! Nothing of the peer is deleted before the record: a store that crashes in between starts it again.

use engine::{EndedPeer, KvBatch};
use kv::keys;
use types::{Instant, Region, RegionId};

use super::{Context, Host, Peers, rows::delete_rows};
use crate::{
    apply::ApplyWorker,
    error::Error,
    error_handler::Cause,
    mail::{ApplyMail, Closing, Isolation, OperationMail},
    past,
    replica::{Replica, RoundOutput},
    shared::Shared,
};

pub(super) fn on_close(host: &mut Host<'_, impl Peers>, region_id: RegionId, closing: Box<Closing>) {
    match host.peers.get_mut(&region_id) {
        Some(peer) => {
            peer.state_mut().closing = Some(closing);
            spare_neighbour(host, region_id);
            host.peers.touch(region_id);
        }
        // It has left already. The applier answers behind the earlier request.
        None => close_applier(host, region_id, closing.closed_by),
    }
}

/// Lets a peer leave: it has applied everything that its successor needs.
pub(super) fn close_peer(host: &mut Host<'_, impl Peers>, region_id: RegionId, closing: &Closing) {
    let Some(mut peer) = host.peers.remove(&region_id) else { return };
    assert!(
        !peer.is_quarantined() || closing.behind.is_none(),
        "no merge takes the data of a peer in quarantine"
    );

    tracing::info!(
        region = region_id.0,
        peer = peer.me().id.0,
        by = closing.closed_by.0,
        "removing this replica: its region was merged"
    );
    match &closing.successor {
        // Nothing behind the last entry with an effect was or will be carried out.
        Some(successor) => {
            let current = vec![(**successor).clone()];
            peer.refuse_all(&Error::EpochNotMatch { current });
        }
        None => peer.fail_all(),
    }
    host.peers.retire(&mut peer);
    host.lifecycle.without_data.remove(&region_id);
    host.lifecycle.endings.insert(region_id, peer.me().id);
    close_applier(host, region_id, closing.closed_by);
}

fn close_applier(host: &mut Host<'_, impl Peers>, region_id: RegionId, closed_by: RegionId) {
    // Behind the entries that were handed over before.
    host.out.applies.push((region_id, ApplyMail::Close { region_id, closed_by }));
}

/// Brings a peer that is to be closed up to the last entry that its successor needs. The group may have lost its
/// other peers, so that no leader can say that the entry is committed.
pub(super) fn advance(peer: &mut impl Context, now: Instant, shared: &Shared, out: &mut RoundOutput) {
    let Some(behind) = peer.state().closing.as_ref().and_then(|closing| closing.behind) else {
        return;
    };
    if peer.group().commit_index() >= behind {
        return;
    }
    if !peer.conclude(now, behind) {
        let error = format!(
            "this store has acknowledged entry {behind} and no longer has it: was its disk restored from an older \
                 copy?"
        );
        return shared
            .error_handler
            .report(peer.region_id(), Cause::Peer { doing: "close for a merge", error: &error });
    }
    out.unfinished.push(peer.region_id());
}

/// Returns whether this peer can be closed now.
pub(super) fn can_close(peer: &impl Context, closing: &Closing) -> bool {
    let Some(behind) = closing.behind else { return true };
    peer.group().applied_index() >= behind
        && peer.state().reached().is_none()
        && !peer.state().is_installing()
}

impl ApplyWorker {
    /// Ends the applier of a peer that has left.
    pub(crate) fn close(&mut self, region_id: RegionId, closed_by: RegionId) {
        self.commit();
        if let Some(mut applier) = self.regions.remove(&region_id) {
            for read in applier.take_waiting().into_values().flatten() {
                read.request.responder.reply(Err(Error::ReadIndexNotReady(region_id)));
            }
        }
        let kept = past::ranges::keep(&*self.parts.kv, region_id);
        if self
            .parts
            .error_handler
            .or_fail_peer(region_id, "keep the ranges of an absorbed region", kept)
            .is_none()
        {
            return;
        }
        self.parts.router.send_operation(closed_by, OperationMail::Closed { closed: region_id });
    }
}

/// Deletes the rows of an absorbed region, and adds the tombstone of its peer. The tombstone names the region that has
/// absorbed it: peers that missed the merge ask for it.
pub(super) fn bury(ended: &EndedPeer, successor: &Region, rows: &mut KvBatch) {
    delete_rows(rows, ended.region_id);
    let (id, version) = (successor.id.0.to_be_bytes(), successor.epoch.version.to_be_bytes());
    rows.put(&[&keys::tombstone_key(ended.region_id, ended.peer_id)], &[&id, &version]);
}

/// Returns the region that a tombstone names, and its version after it has absorbed the tombstone's.
pub(super) fn parse_successor(tombstone: &[u8]) -> Option<(RegionId, u64)> {
    let (id, version) = tombstone.split_at_checked(8)?;
    let number = |bytes: &[u8]| bytes.try_into().ok().map(u64::from_be_bytes);
    Some((RegionId(number(id)?), number(version)?))
}

/// Keeps the neighbour that waits to absorb a peer in quarantine from taking its data.
pub(super) fn spare_neighbour(host: &mut Host<'_, impl Peers>, region_id: RegionId) {
    let peer = host.peers.get_mut(&region_id).filter(|peer| peer.is_quarantined());
    if let Some(closing) = peer.and_then(|peer| peer.state_mut().closing.take_if(|it| it.behind.is_some())) {
        host.shared.router.send_operation(closing.closed_by, OperationMail::Isolate(Isolation::Absorbs));
    }
}
