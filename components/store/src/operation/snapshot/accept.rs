//! The receiving peer: Raft decides whether a snapshot that has arrived replaces the peer's log and data.

use std::sync::Arc;

use engine::{EndedPeer, LifecycleChange, LifecycleRecord};
use raft::MessageBody;
use types::{Instant, PeerId, Region, RegionId};

use crate::{
    mail::{
        ApplyMail, Closing, Effect, OperationMail, ReceivedSnapshot, SnapshotInstall, SnapshotMail, Wanted,
    },
    peer::{Peer, RoundOutput, operations::InstallStage},
    round::RaftWorker,
    shared::Shared,
};

impl RaftWorker {
    /// Offers a snapshot to the peer that it is for, which may have to be created.
    pub(in crate::operation) fn on_snapshot_received(
        &mut self,
        now: Instant,
        mut received: Box<ReceivedSnapshot>,
    ) {
        let header = &received.header;
        let region_id = header.region.id;
        if !self.peers.contains_key(&region_id) && !self.is_barred(region_id, header.to.id) {
            self.add_empty_peer(now, region_id, header.to, header.region.range.clone());
        }
        let peer = self.peers.get(&region_id).filter(|peer| peer.me.id == header.to.id);
        // Two snapshots may have been admitted while neither was there: the leader sends the second one again, later.
        let can_take = peer.is_some_and(|peer| {
            peer.can_take_snapshot()
                && !peer.is_silenced(&self.shared)
                && !peer.keeps_log_from(header.from.id)
        });
        let reserved = if can_take { self.shared.meta.reserve(&received.header.region) } else { None };
        let Some(absorbed) = reserved else {
            return self.out.operations.snapshots.push(SnapshotMail::Finished { files: received.files });
        };
        let end = |region: Arc<Region>| {
            let peer_id = self.shared.views.find(region.id)?.read(|view| view.peer.id);
            Some(EndedPeer { region_id: region.id, peer_id, range: region.range.clone() })
        };
        received.ended = absorbed.into_iter().filter_map(end).collect();
        self.with_peer(region_id, |peer, _| peer.on_snapshot_received(now, received));
    }
}

impl Peer {
    /// Asks the snapshot worker to send this region's data to a peer that lacks log entries which are truncated here.
    pub(in crate::operation) fn send_snapshot(&mut self, now: Instant, to: PeerId, out: &mut RoundOutput) {
        if self.is_quarantined || self.keeps_copy_of(to) {
            self.group.report_snapshot(now, to, raft::SnapshotOutcome::Failed);
        } else if let Some(to) = self.find_identity(to) {
            let (from, term) = (self.me, self.group.term());
            let is_repair = self.lacks_copies(now);
            let wanted = Wanted { region_id: self.region_id, from, to, term, is_repair };
            out.operations.snapshots.push(SnapshotMail::Send(wanted));
        }
    }

    /// Returns whether a snapshot is being put in place.
    pub(crate) fn is_installing(&self) -> bool {
        self.operations.installing.is_some()
    }

    /// Returns whether this peer can take another snapshot now. It takes one after the other, and none while the
    /// applier has stopped at a command, for the effects of their records enter the KV engine in the order of the
    /// records. The leader sends a snapshot that is not taken again.
    fn can_take_snapshot(&self) -> bool {
        !self.has_undecided_snapshot() && !self.is_installing() && self.operations.reached.is_none()
    }

    /// Returns whether Raft has still to decide on a snapshot that has arrived.
    pub(in crate::operation) fn has_undecided_snapshot(&self) -> bool {
        self.operations.received.is_some()
    }

    /// Shows Raft a snapshot whose data is staged on this store.
    fn on_snapshot_received(&mut self, now: Instant, received: Box<ReceivedSnapshot>) {
        let header = &received.header;
        let meta =
            raft::SnapshotMeta { position: header.position, configuration: header.configuration.clone() };
        let message = raft::Message {
            from: header.from.id,
            to: header.to.id,
            term: header.term,
            body: MessageBody::Snapshot { meta },
        };
        let from = header.from;
        self.operations.received = Some(received);
        self.note_sender(from);
        self.group.step(now, message);
    }

    /// Records the snapshot that Raft has just accepted. Every earlier record of this region is flushed first: the
    /// snapshot empties the log that their replay would need.
    pub(in crate::operation) fn accept_snapshot(
        &mut self,
        shared: &Shared,
        meta: &raft::SnapshotMeta,
        ready_number: u64,
        out: &mut RoundOutput,
    ) {
        let Some(received) = self.operations.received.take() else { return };
        assert_eq!(received.header.position, meta.position, "Raft accepts the snapshot that was stepped in");
        if shared.damage.or_fatal("flush before a snapshot", shared.kv.flush()).is_none() {
            return;
        }
        let replaced_range = self.region.as_ref().map(|region| region.range.clone());
        self.view.update(|view| view.installing_to = meta.position.index);
        let record = LifecycleRecord {
            sequence: shared.next_record(),
            cause: None,
            change: LifecycleChange::Snapshot {
                region: received.header.region,
                peer_id: self.me.id,
                position: meta.position,
                configuration: meta.configuration.clone(),
                region_clock: received.header.region_clock,
                files: received.files,
                replaced_range,
                last_split: received.header.last_split,
                ended: received.ended,
            },
        };
        out.batch.records.push(record.clone());
        let install =
            Box::new(SnapshotInstall { record, source: received.header.from.store_id, size: received.size });
        let stage = InstallStage::Recording(ready_number, install);
        self.operations.installing = Some(Box::new((meta.position.index, stage)));
    }

    /// Hands a snapshot to the applier once its record is durable. It goes before the entries behind it, which the same
    /// Ready may commit.
    pub(in crate::operation) fn install_recorded(&mut self, ready_number: u64, out: &mut RoundOutput) {
        if let Some((_, stage)) = self.operations.installing.as_deref_mut()
            && matches!(stage, InstallStage::Recording(waits_for, _) if *waits_for <= ready_number)
            && let InstallStage::Recording(_, install) = std::mem::replace(stage, InstallStage::Applying)
        {
            let LifecycleChange::Snapshot { ended, .. } = &install.record.change else { return };
            let ended: Vec<_> = ended.iter().map(|ended| ended.region_id).collect();
            for region_id in &ended {
                let closing = Closing { closed_by: self.region_id, behind: None, successor: None };
                out.operations.regions.push((*region_id, OperationMail::Close(Box::new(closing))));
            }
            *stage = InstallStage::Closing(ended, install);
            self.install_if_closed(out);
        }
    }

    /// Notes that a peer which ends with the snapshot has left its actors.
    pub(in crate::operation) fn on_closed(&mut self, closed: RegionId, out: &mut RoundOutput) {
        if let Some((_, InstallStage::Closing(waiting, _))) = self.operations.installing.as_deref_mut() {
            waiting.retain(|region_id| *region_id != closed);
            self.install_if_closed(out);
        }
    }

    fn install_if_closed(&mut self, out: &mut RoundOutput) {
        if let Some((_, stage)) = self.operations.installing.as_deref_mut()
            && matches!(stage, InstallStage::Closing(waiting, _) if waiting.is_empty())
            && let InstallStage::Closing(_, install) = std::mem::replace(stage, InstallStage::Applying)
        {
            out.applies.push((self.region_id, ApplyMail::Effect(Box::new(Effect::Snapshot(*install)))));
        }
    }

    /// Drops a snapshot that Raft has not accepted: it is behind the log, from an old term, or Raft had no memory to
    /// read the log and decide. Raft must not accept it later, without its data.
    pub(in crate::operation) fn drop_refused_snapshot(&mut self, shared: &Shared, out: &mut RoundOutput) {
        if let Some(received) = self.operations.received.take() {
            self.group.forget_parked_snapshots();
            shared.meta.release(self.region_id);
            received.ended.iter().for_each(|ended| shared.meta.end_change(ended.region_id));
            tracing::debug!(index = received.header.position.index.0, "a received snapshot is not needed");
            out.operations.snapshots.push(SnapshotMail::Finished { files: received.files });
        }
    }
}
