//! The five [stages](super) that all operations share, in their order. Each passes its mail on to the operation that it concerns.

use actor::Now;
use bytes::Bytes;
use engine::{KvEngine, LifecycleChange, LifecycleRecord, LogBatch};
use types::{Entry, EntryKind, Goal, Instant, LogPosition, MergeCommand, MergeStep, RegionCommand, RegionId};

use super::{
    Context, Host, Peers, change_peers, check, close, destroy, merge, propose, quarantine, recovery,
    rows::clearing, snapshot, split,
};
use crate::{
    apply::{Applier, ApplyError, ApplyWorker},
    disk::codec,
    error::Error,
    mail::{
        AbsorbDraft, DestroyStage, Effect, Merge, MergeStage, OperationMail, ReachedCommand, SnapshotMail,
        SnapshotStage, SplitDraft, SplitStage,
    },
    merge_part::MergePart,
    replica::Replica,
    request::admin::{AdminAction, AdminRequest},
    router::Router,
};

// Stage 1: a request becomes a command, or configurations, in the region's log.

fn on_admin(
    host: &mut Host<'_, impl Peers>,
    now: Now,
    AdminRequest { region_id, action, responder }: AdminRequest,
) {
    let store_id = host.shared.ident.store_id;
    host.peers.touch(region_id);
    let Some(peer) = host.peers.get_mut(&region_id) else {
        return responder.reply(Err(Error::RegionNotFound(region_id)));
    };
    // A dispute lasts until an operator ends it, and must not cost heartbeats all that time.
    if !matches!(action, AdminAction::Dispute) {
        peer.probe(now.monotonic);
    }
    // Splits and merges check the epoch themselves: a repeated one belongs to an earlier epoch, and is answered all the same.
    match (action, peer.check_leads(store_id, None)) {
        (AdminAction::DestroyPeer(region), _)
            if recovery::may_be_last(peer.region(), &region, &host.shared.lost_stores) =>
        {
            responder.reply(Err(Error::Refused(
                "a recovery may need this replica: all later ones are lost".to_owned(),
            )));
        }
        (AdminAction::DestroyPeer(region), _) => {
            destroy::step(host, now.monotonic, region_id, DestroyStage::Ordered(Box::new(region), responder));
        }
        (AdminAction::ConfirmAbsorbed, _) => {
            destroy::step(host, now.monotonic, region_id, DestroyStage::Absorbed(responder));
        }
        (AdminAction::Quarantine(peer_id), _) => {
            responder.reply(quarantine::on_quarantine(host, now.monotonic, region_id, peer_id))
        }
        (AdminAction::Dispute, _) => {
            host.peers.note_dispute(region_id, host.out);
            responder.reply(Ok(()));
        }
        (_, Err(error)) => responder.reply(Err(error)),
        (AdminAction::Digest(command), Ok(())) => {
            responder.reply(propose::propose_digest(peer, now.monotonic, command))
        }
        (AdminAction::Split(split), Ok(())) => {
            split::step(host, now, region_id, SplitStage::Requested(Box::new(split), responder));
        }
        (AdminAction::Goal { goal: Goal::Absorb(source_id, source_epoch), epoch, change_id }, Ok(())) => {
            let merge =
                Merge { change_id, epoch: epoch.unwrap_or_else(|| peer.epoch()), source_id, source_epoch };
            merge::step(host, now.monotonic, region_id, MergeStage::Requested(Box::new(merge), responder));
        }
        (AdminAction::Goal { goal: Goal::Leader(to) | Goal::PeersAndLeader(_, to), epoch, .. }, Ok(())) => {
            let led = peer.check_leads(store_id, epoch);
            responder
                .reply(led.and_then(|()| change_peers::transfer_leader_to_store(peer, now.monotonic, to)));
        }
        (AdminAction::Goal { goal: Goal::Peers(peers), epoch, change_id }, Ok(())) => {
            let led = peer.check_leads(store_id, epoch);
            responder
                .reply(led.and_then(|()| change_peers::start(peer, now.monotonic, epoch, peers, change_id)));
        }
    }
}

// Stage 2: the applier reaches the command.

impl Applier {
    /// Applies an entry if it changes the region itself. Returns a command that needs a record first: the applier stops there.
    pub(crate) fn reach(
        &mut self,
        entry: &Entry,
        engine: &dyn KvEngine,
        round: &mut kv::Round,
    ) -> std::result::Result<Option<ReachedCommand>, ApplyError> {
        let command = match entry.kind {
            EntryKind::Empty | EntryKind::Command => return Ok(None),
            EntryKind::Configuration => return self.apply_configuration(entry, engine, round).map(|()| None),
            // A copy: the keys in the command stay, and must not keep the entry in memory.
            EntryKind::Region => codec::decode_region_command(Bytes::copy_from_slice(&entry.payload))
                .map_err(|error| ApplyError::Corrupt(format!("entry {}: {error}", entry.index)))?,
        };
        let (region, position) = (&self.region, entry.position());
        if let Err(error) = check(&command, region, self.merge_part()) {
            tracing::info!(region = region.id.0, %error, "a command of the region is ignored: the region has changed");
            return Ok(None);
        }
        match (command, self.merge_part()) {
            (RegionCommand::Digest(_), _) => Ok(None),
            (RegionCommand::Split(split), _) => {
                let draft = SplitDraft::new(&split, region, position, self.state.region_clock);
                Ok(Some(ReachedCommand::Split(draft)))
            }
            (
                RegionCommand::Merge(MergeCommand { change_id, step: MergeStep::Absorb { frozen } }),
                Some(MergePart::Target { source, .. }),
            ) => {
                let draft = AbsorbDraft::new(region, source.clone(), position, change_id, frozen);
                Ok(Some(ReachedCommand::Absorb(draft)))
            }
            (RegionCommand::Merge(step), _) => {
                self.take_merge_step(step, position, engine, round).map(|()| None)
            }
        }
    }
}

// Stage 3: the raft worker records the change, and waits until the record is durable.

pub(crate) fn step(host: &mut Host<'_, impl Peers>, now: Now, region_id: RegionId, mail: OperationMail) {
    match mail {
        OperationMail::Admin(request) => on_admin(host, now, request),
        OperationMail::Reached { position, command } => {
            on_reached(host, now, region_id, position, command);
        }
        OperationMail::Split(stage) => split::step(host, now, region_id, stage),
        OperationMail::Merge(stage) => merge::step(host, now.monotonic, region_id, stage),
        OperationMail::Snapshot(stage) => snapshot::step(host, now.monotonic, region_id, stage),
        OperationMail::Destroy(stage) => destroy::step(host, now.monotonic, region_id, stage),
        OperationMail::Close(closing) => close::on_close(host, region_id, closing),
        OperationMail::Closed { closed } => on_closed(host, now.monotonic, region_id, closed),
        OperationMail::Force { absent } => recovery::on_force(host, now, region_id, &absent),
        OperationMail::Bootstrap(region) => recovery::on_bootstrap(host, *region),
        OperationMail::Isolate(cause) => quarantine::on_isolate(host, now.monotonic, region_id, cause),
    }
}

fn on_reached(
    host: &mut Host<'_, impl Peers>,
    now: Now,
    region_id: RegionId,
    position: LogPosition,
    command: Box<ReachedCommand>,
) {
    let Some(peer) = host.peers.get_mut(&region_id) else { return };
    if peer.state().has_undecided_snapshot() {
        // Raft decides in this round whether the snapshot replaces the log that holds the command.
        let mail = OperationMail::Reached { position, command };
        return host.shared.router.send_operation(region_id, mail);
    }
    // Behind a snapshot that was accepted meanwhile the applier begins anew.
    if peer.state().is_installing() || peer.group().truncated().index >= position.index {
        return;
    }
    if !host.shared.directory.begin_change(region_id) {
        // The snapshot of a neighbour is about to end this peer, unless Raft refuses it in this round.
        let mail = OperationMail::Reached { position, command };
        return host.shared.router.send_operation(region_id, mail);
    }
    match *command {
        ReachedCommand::Split(draft) => {
            split::step(host, now, region_id, SplitStage::Reached(Box::new(draft)))
        }
        ReachedCommand::Absorb(draft) => {
            merge::step(host, now.monotonic, region_id, MergeStage::Reached(Box::new(draft)))
        }
        ReachedCommand::Recorded => {}
    }
}

/// Goes on with the change for which a peer was closed.
fn on_closed(host: &mut Host<'_, impl Peers>, now: Instant, region_id: RegionId, closed: RegionId) {
    let Some(peer) = host.peers.get_mut(&region_id) else { return };
    if matches!(peer.state().reached(), Some(ReachedCommand::Absorb(_))) {
        return merge::step(host, now, region_id, MergeStage::SourceClosed);
    }
    snapshot::step(host, now, region_id, SnapshotStage::Closed(closed));
}

/// Ends a peer that has nothing under way any more.
pub(crate) fn end_peer(host: &mut Host<'_, impl Peers>, now: Instant, region_id: RegionId) {
    destroy::step(host, now, region_id, DestroyStage::Idle);
}

// Stage 4: the applier writes the effect.

impl ApplyWorker {
    pub(crate) fn take_effect(&mut self, effect: Effect) {
        match effect {
            Effect::Snapshot(install) => self.install_snapshot(install),
            Effect::Split { record, births } => self.split(record, births),
            Effect::Merge(record) => self.absorb(record),
            Effect::Destroy(record) => self.destroy(record),
            Effect::Bootstrap { record, birth } => self.bootstrap(record, birth),
        }
    }
}

// Stage 5: the effect is flushed.

/// Adds to `batch` the removal of a record whose effect is flushed, and of the log that goes with it.
pub(crate) fn remove_record(record: &LifecycleRecord, batch: &mut LogBatch) {
    batch.records_removed.push(record.sequence);
    batch
        .writes
        .extend(destroy::ended_by(&record.change).into_iter().map(|(region_id, _)| clearing(region_id)));
}

/// Tells the actors that waited for the flush of a record's effect.
pub(crate) fn finish_record(record: LifecycleRecord, router: &Router) {
    let ended = destroy::ended_by(&record.change);
    if let LifecycleChange::Snapshot { files, .. } = record.change {
        router.snapshot.send(SnapshotMail::Finished { files });
    }
    for (region_id, peer_id) in ended {
        router.send_operation(region_id, OperationMail::Destroy(DestroyStage::Flushed(peer_id)));
    }
}
