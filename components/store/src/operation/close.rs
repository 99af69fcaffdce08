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

use super::rows::delete_rows;
use crate::{
    apply::ApplyWorker,
    error::Error,
    health::damage::Cause,
    mail::{ApplyMail, Closing, MergeStage, OperationMail, ReachedCommand, SnapshotStage},
    past,
    peer::{Peer, RoundOutput},
    round::RaftWorker,
    shared::Shared,
};

impl RaftWorker {
    /// Asks the worker of a region to close its peer.
    pub(super) fn request_close(&mut self, region_id: RegionId, closing: Closing) {
        let mail = OperationMail::Close(Box::new(closing));
        self.shared.router.send_operation(region_id, mail);
    }

    pub(super) fn on_close(&mut self, region_id: RegionId, closing: Box<Closing>) {
        match self.peers.get_mut(&region_id) {
            Some(peer) => {
                peer.operations.closing = Some(closing);
                self.spare_neighbour(region_id);
                self.touch(region_id);
            }
            // It has left already. The applier answers behind the earlier request.
            None => self.close_applier(region_id, closing.closed_by),
        }
    }

    /// Lets a peer leave: it has applied everything that its successor needs.
    pub(super) fn close(&mut self, mut peer: Box<Peer>, closing: &Closing) {
        assert!(
            !peer.is_quarantined || closing.behind.is_none(),
            "no merge takes the data of a peer in quarantine"
        );
        let region_id = peer.region_id;
        tracing::info!(
            region = region_id.0,
            peer = peer.me.id.0,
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
        peer.report_lost_leadership(&mut self.leadership_changes);
        self.support.remove(&mut peer);
        self.lifecycle.without_data.remove(&region_id);
        self.lifecycle.endings.insert(region_id, peer.me.id);
        self.close_applier(region_id, closing.closed_by);
    }

    fn close_applier(&mut self, region_id: RegionId, closed_by: RegionId) {
        // Behind the entries that were handed over before.
        self.out.applies.push((region_id, ApplyMail::Close { region_id, closed_by }));
    }

    /// Goes on with the change for which a peer was closed.
    pub(super) fn on_closed(&mut self, now: Instant, region_id: RegionId, closed: RegionId) {
        let Some(peer) = self.peers.get_mut(&region_id) else { return };
        if matches!(peer.operations.reached.as_deref(), Some(ReachedCommand::Absorb(_))) {
            return self.advance_merge(now, region_id, MergeStage::SourceClosed);
        }
        self.advance_snapshot(now, region_id, SnapshotStage::Closed(closed));
    }
}

impl Peer {
    /// Brings a peer that is to be closed up to the last entry that its successor needs. The group may have lost its
    /// other peers, so that no leader can say that the entry is committed.
    pub(super) fn advance_closing(&mut self, now: Instant, shared: &Shared, out: &mut RoundOutput) {
        let Some(behind) = self.operations.closing.as_ref().and_then(|closing| closing.behind) else {
            return;
        };
        if self.group.commit_index() >= behind {
            return;
        }
        if !self.group.conclude(now, behind) {
            let error = format!(
                "this store has acknowledged entry {behind} and no longer has it: was its disk restored from an older \
                 copy?"
            );
            return shared
                .damage
                .report(self.region_id, Cause::Peer { doing: "close for a merge", error: &error });
        }
        out.unfinished.push(self.region_id);
    }

    /// Returns whether this peer can be closed now.
    pub(super) fn can_close(&self, closing: &Closing) -> bool {
        let Some(behind) = closing.behind else { return true };
        self.group.applied_index() >= behind && self.operations.reached.is_none() && !self.is_installing()
    }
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
        let kept = past::ranges::keep(&*self.shared.kv, self.shared.version.get(), region_id);
        if self.shared.damage.or_damage(region_id, "keep the ranges of an absorbed region", kept).is_none() {
            return;
        }
        self.shared.router.send_operation(closed_by, OperationMail::Closed { closed: region_id });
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
