//! The end of a peer that was removed from its region.
//!
//! The peer learns of its removal from its own log, from the other peers, or from placement ([`membership`]). Its data
//! goes to the [`trash`], and a tombstone stays, so that no old message brings it back. [`RaftWorker::advance_destroy`] shows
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

pub(crate) use self::trash::Trash;
pub(super) use self::trash::is_trash;
use super::rows::{clearing, delete_data, delete_rows, write_record};
use crate::{
    apply::ApplyWorker,
    error::Error,
    mail::{ApplyMail, DestroyStage, Effect, RemovedPeer, UpkeepMail},
    round::RaftWorker,
};

impl RaftWorker {
    /// Takes the end of a peer from one stage to the next. Each comment names the work of others up to the next arm.
    pub(super) fn advance_destroy(&mut self, now: Instant, region_id: RegionId, stage: DestroyStage) {
        match stage {
            DestroyStage::Heard(from, message) => self.on_membership(now, from, message),
            DestroyStage::Ordered(region, responder) => {
                self.with_peer(region_id, |peer, _| responder.reply(peer.on_destroy_order(&region)));
            }
            DestroyStage::Absorbed(responder) => {
                self.with_peer(region_id, |peer, _| peer.on_absorption_confirmed(now));
                responder.reply(Ok(()));
            }
            // These mark the peer as removed, and so does its own log. The applier finishes a snapshot or a command.
            DestroyStage::Idle => self.begin_end(region_id),
            // The applier finishes the entries that it has, and upkeep copies the data to the trash.
            DestroyStage::Copied(RemovedPeer { peer_id, range, .. }) => {
                self.record_end(region_id, peer_id, Some(range));
            }
            // The log writer syncs the record, `ApplyWorker::destroy` deletes the data, and upkeep flushes.
            DestroyStage::Flushed(peer_id) => self.on_ended(region_id, peer_id),
        }
    }

    /// Ends a peer that was removed and has nothing under way.
    fn begin_end(&mut self, region_id: RegionId) {
        let Some(mut peer) = self.peers.remove(&region_id) else { return };
        if let Some(closing) = peer.operations.closing.take() {
            return self.close(peer, &closing);
        }
        if !peer.is_empty_peer() && !self.shared.meta.begin_change(region_id) {
            // The snapshot of a neighbour is about to end this peer, unless Raft refuses it in this round.
            self.peers.insert(region_id, peer);
            return self.touch(region_id);
        }
        peer.fail_all();
        peer.report_lost_leadership(&mut self.leadership_changes);
        self.support.remove(&mut peer);
        self.lifecycle.without_data.remove(&region_id);
        let peer_id = peer.me.id;
        if peer.is_empty_peer() {
            tracing::info!(
                region = region_id.0,
                peer = peer_id.0,
                "removing this replica, which never had data"
            );
            self.shared.views.remove(region_id);
            self.out.batch.writes.push(clearing(region_id));
            return;
        }
        tracing::info!(
            region = region_id.0,
            peer = peer_id.0,
            "destroying this replica: it was removed from its region"
        );
        self.lifecycle.endings.insert(region_id, peer_id);
        if region_id == RegionId::PLACEMENT {
            self.report_placement_leader(None, None);
        }
        let Some(region) = peer.region() else { return self.record_end(region_id, peer_id, None) };
        let removed = RemovedPeer { region_id, peer_id, range: region.range.clone() };
        self.out.applies.push((region_id, ApplyMail::Removed(Box::new(removed))));
    }

    fn record_end(&mut self, region_id: RegionId, peer_id: PeerId, range: Option<KeyRange>) {
        self.record(region_id, None, LifecycleChange::Destroy { region_id, peer_id, range }, Effect::Destroy);
    }

    /// Takes over the end of a peer that an earlier run has recorded; upkeep finishes it.
    pub(crate) fn resume_end(&mut self, region_id: RegionId, peer_id: PeerId) {
        self.lifecycle.endings.insert(region_id, peer_id);
    }

    /// Lets the region have another peer here: nothing is left of this one but its tombstone.
    fn on_ended(&mut self, region_id: RegionId, peer_id: PeerId) {
        if self.lifecycle.endings.get(&region_id) == Some(&peer_id) {
            tracing::info!(
                region = region_id.0,
                peer = peer_id.0,
                "this replica is destroyed, and its data is deleted"
            );
            self.lifecycle.endings.remove(&region_id);
            self.retry_claims();
        }
    }

    /// Returns whether a peer of this id must not begin here: it has ended here, or another peer's data is still being
    /// deleted.
    pub(super) fn is_barred(&self, region_id: RegionId, peer_id: PeerId) -> bool {
        if self.lifecycle.endings.contains_key(&region_id) || self.lifecycle.expected.contains(&region_id) {
            return true;
        }
        let tombstone = self.shared.kv.get(&keys::tombstone_key(region_id, peer_id));
        self.shared.damage.or_damage(region_id, "read a tombstone", tombstone).is_none_or(|row| row.is_some())
    }
}

impl ApplyWorker {
    /// Passes a removed peer on to the trash behind its last entries. So a leader's copy has every write that it has
    /// acknowledged.
    pub(crate) fn pass_to_trash(&mut self, removed: Box<RemovedPeer>) {
        self.commit();
        self.shared.router.upkeep.send(UpkeepMail::Removed(removed));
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
        if let Some(view) = self.shared.views.find(region_id) {
            view.update(|state| state.region = None);
        }
        self.shared.views.remove(region_id);
        let written = write_record(&*self.shared.kv, &record, |rows| {
            write_effect(&record.change, rows);
            Ok(())
        });
        if self.shared.damage.or_damage(region_id, "destroy a replica", written).is_none() {
            return;
        }
        self.shared.damage.on_peer_ended(region_id);
        self.shared.meta.remove(region_id);
        self.shared.meta.end_change(region_id);
        self.shared.router.upkeep.send(UpkeepMail::RecordApplied(Box::new(record)));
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
    let mut ending = BTreeMap::new();
    for record in records {
        match &record.change {
            LifecycleChange::Destroy { region_id, peer_id, .. } => {
                ending.insert(*region_id, *peer_id);
            }
            LifecycleChange::Merge { source, .. } => {
                ending.insert(source.region_id, source.peer_id);
            }
            LifecycleChange::Snapshot { ended, .. } => {
                ending.extend(ended.iter().map(|ended| (ended.region_id, ended.peer_id)));
            }
            LifecycleChange::Create { .. } | LifecycleChange::Split { .. } => {}
        }
    }
    ending
}
