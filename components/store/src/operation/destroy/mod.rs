//! The end of a peer that was removed from its region.
//!
//! The peer learns of its removal from its own log, from the other peers, or from placement ([`membership`]). Its data
//! goes to the [`trash`], and a tombstone stays, so that no old message brings it back. [`step`] shows
//! the stages.
//!
//! Until the last stage the worker drops messages for the region, for a new peer's data could fall to the deletion of
//! the old one's. Raft repeats the messages that matter.
//!
//! An empty peer, without data, log or vote, leaves no tombstone. A leader may have added it and lost that entry; the
//! next leader adds it again under the same id, which placement's operation has fixed.

mod membership;
mod trash;

use std::collections::BTreeMap;

use engine::{KvBatch, LifecycleChange, LifecycleRecord};
use kv::keys;
use types::{Instant, KeyRange, PeerId, RegionId};

pub(crate) use self::{
    membership::{can_end, question_due},
    trash::Trash,
};
pub(super) use self::{
    membership::{on_descriptor, request_membership},
    trash::is_trash,
};
use super::{
    Context, Host, Peers, close,
    rows::{clearing, delete_data, delete_rows, write_record},
    split,
};
use crate::{
    apply::ApplyWorker,
    error::Error,
    mail::{ApplyMail, DestroyStage, Effect, RemovedPeer, UpkeepMail},
    replica::Replica,
};

/// A peer's knowledge of its own removal. Once the peer has left its worker, [`Lifecycle`](super::Lifecycle) has the rest of its end.
pub(super) struct Removal {
    /// True once this peer has to end, which it does as soon as nothing is under way.
    is_certain: bool,
}

impl Removal {
    pub(super) const NONE: Removal = Removal { is_certain: false };

    pub(super) fn has_work(&self) -> bool {
        self.is_certain
    }
}

/// Takes the end of a peer from one stage to the next. Each comment names the work of others up to the next arm.
pub(super) fn step(host: &mut Host<'_, impl Peers>, now: Instant, region_id: RegionId, stage: DestroyStage) {
    match stage {
        DestroyStage::Heard(from, message) => membership::on_membership(host, now, from, message),
        DestroyStage::Ordered(region, responder) => {
            host.with_peer(region_id, |peer, _| responder.reply(membership::on_destroy_order(peer, &region)));
        }
        DestroyStage::Absorbed(responder) => {
            host.with_peer(region_id, |peer, _| membership::on_absorption_confirmed(peer, now));
            responder.reply(Ok(()));
        }
        // These mark the peer as removed, and so does its own log. The applier finishes a snapshot or a command.
        DestroyStage::Idle => begin_end(host, region_id),
        // The applier finishes the entries that it has, and upkeep copies the data to the trash.
        DestroyStage::Copied(RemovedPeer { peer_id, range, .. }) => {
            record_end(host, region_id, peer_id, Some(range));
        }
        // The log writer syncs the record, `ApplyWorker::destroy` deletes the data, and upkeep flushes.
        DestroyStage::Flushed(peer_id) => on_ended(host, region_id, peer_id),
    }
}

/// Ends a peer that was removed and has nothing under way.
fn begin_end(host: &mut Host<'_, impl Peers>, region_id: RegionId) {
    let Some(peer) = host.peers.get_mut(&region_id) else { return };
    if let Some(closing) = peer.state_mut().closing.take() {
        return close::close_peer(host, region_id, &closing);
    }
    let is_empty = membership::is_empty_peer(peer);
    if !is_empty && !host.shared.directory.begin_change(region_id) {
        // The snapshot of a neighbour is about to end this peer, unless Raft refuses it in this round.
        return host.peers.touch(region_id);
    }
    let Some(mut peer) = host.peers.remove(&region_id) else { return };
    peer.fail_all();
    host.peers.retire(&mut peer);
    host.lifecycle.without_data.remove(&region_id);
    let peer_id = peer.me().id;
    if is_empty {
        tracing::info!(region = region_id.0, peer = peer_id.0, "removing this replica, which never had data");
        host.shared.views.remove(region_id);
        host.out.batch.writes.push(clearing(region_id));
        return;
    }
    tracing::info!(
        region = region_id.0,
        peer = peer_id.0,
        "destroying this replica: it was removed from its region"
    );
    host.lifecycle.endings.insert(region_id, peer_id);
    if region_id == RegionId::PLACEMENT {
        host.peers.forget_placement_leader();
    }
    let Some(region) = peer.region() else { return record_end(host, region_id, peer_id, None) };
    let removed = RemovedPeer { region_id, peer_id, range: region.range.clone() };
    host.out.applies.push((region_id, ApplyMail::Removed(Box::new(removed))));
}

fn record_end(
    host: &mut Host<'_, impl Peers>,
    region_id: RegionId,
    peer_id: PeerId,
    range: Option<KeyRange>,
) {
    host.record(region_id, None, LifecycleChange::Destroy { region_id, peer_id, range }, Effect::Destroy);
}

/// Lets the region have another peer here: nothing is left of this one but its tombstone.
fn on_ended(host: &mut Host<'_, impl Peers>, region_id: RegionId, peer_id: PeerId) {
    if host.lifecycle.endings.get(&region_id) == Some(&peer_id) {
        tracing::info!(
            region = region_id.0,
            peer = peer_id.0,
            "this replica is destroyed, and its data is deleted"
        );
        host.lifecycle.endings.remove(&region_id);
        split::retry_claims(host);
    }
}

impl ApplyWorker {
    /// Passes a removed peer on to the trash behind its last entries. So a leader's copy has every write that it has
    /// acknowledged.
    pub(crate) fn pass_to_trash(&mut self, removed: Box<RemovedPeer>) {
        self.commit();
        self.parts.router.upkeep.send(UpkeepMail::Removed(removed));
    }

    /// Deletes the data of a peer whose end is recorded, and answers the reads that wait for it.
    pub(super) fn destroy(&mut self, record: LifecycleRecord) {
        let LifecycleChange::Destroy { region_id, .. } = &record.change else { return };
        let region_id = *region_id;
        if let Some(mut applier) = self.regions.remove(&region_id) {
            for read in applier.take_waiting().into_values().flatten() {
                read.request.responder.reply(Err(Error::RegionNotFound(region_id)));
            }
        }
        // New reads no longer find the data. A read that has found it checks the view again behind its engine snapshot.
        if let Some(view) = self.parts.views.find(region_id) {
            view.update(|state| state.region = None);
        }
        self.parts.views.remove(region_id);
        let written = write_record(&*self.parts.kv, &record, |rows| {
            write_effect(&record.change, rows);
            Ok(())
        });
        if self.parts.error_handler.or_fail_peer(region_id, "destroy a replica", written).is_none() {
            return;
        }
        self.parts.error_handler.on_peer_ended(region_id);
        self.parts.directory.remove(region_id);
        self.parts.directory.end_change(region_id);
        self.parts.router.upkeep.send(UpkeepMail::RecordApplied(Box::new(record)));
    }
}

/// Adds the effect of a peer's end to `rows`.
pub(super) fn write_effect(change: &LifecycleChange, rows: &mut KvBatch) {
    let LifecycleChange::Destroy { region_id, peer_id, ref range } = *change else { return };
    if let Some(range) = range {
        delete_data(rows, region_id, range);
    }
    delete_rows(rows, region_id);
    rows.put(&[&keys::tombstone_key(region_id, peer_id)], &[]);
}

/// Returns the peers whose end is recorded, and whose logs may still be there. A start does not load them, and nothing
/// begins in their place until the logs are gone. (Nothing can have begun: a record goes in one batch with its peer's
/// log.)
pub(crate) fn ending_peers(records: &[LifecycleRecord]) -> BTreeMap<RegionId, PeerId> {
    records.iter().flat_map(|record| ended_by(&record.change)).collect()
}

/// Returns the peers that end with a change.
pub(super) fn ended_by(change: &LifecycleChange) -> Vec<(RegionId, PeerId)> {
    match change {
        LifecycleChange::Destroy { region_id, peer_id, .. } => vec![(*region_id, *peer_id)],
        LifecycleChange::Merge { source, .. } => vec![(source.region_id, source.peer_id)],
        LifecycleChange::Snapshot { ended, .. } => {
            ended.iter().map(|it| (it.region_id, it.peer_id)).collect()
        }
        LifecycleChange::Create { .. } | LifecycleChange::Split { .. } => Vec::new(),
    }
}
