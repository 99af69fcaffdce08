//! Operations: everything that changes the regions and peers of this store. Each operation has a room.
//!
//! | operation | room | cause |
//! | --- | --- | --- |
//! | divide a region | [`split`] | a [`RegionCommand`] in the region's log |
//! | join two neighbours | [`merge`] | region commands in the logs of both |
//! | change the peers of a region | [`change_peers`] | configurations in the region's log |
//! | replace the data of a peer | [`snapshot`] | a leader that has truncated the log that the peer needs |
//! | create a peer without data | [`create`] | a message of the region's leader |
//! | end a peer | [`destroy`] | a configuration without the peer |
//! | take a damaged peer out of its region | [`quarantine`] | an order of placement, or a failure of the peer |
//! | lead without a majority, or begin a region anew | [`recovery`] | an operator's plan |
//!
//! The rounds of the raft workers, apply workers and the log writer know no operation by name. They call the functions
//! of this file, which stand in the order of the stages:
//!
//! ```text
//!  raft worker            log writer        apply worker               upkeep
//!   1 propose ───────────▶ commit ─────────▶ 2 apply: stop at the command
//!   3 record ◀───────────────── Reached ──────┘
//!       └────────────────▶ one fsync
//!       ◀──── Recorded ─────┘
//!       └─────────────────── Effect ────────▶ 4 effect: one KV batch, with the mark of the record
//!                                               └── RecordApplied ───▶ 5 flush; then the record goes, and
//!       ◀─────────────────────── Flushed ────────────────────────────  the log of a peer that ended
//! ```
//!
//! The end of a peer and a snapshot need no command, and begin at stage 3. A store that starts repeats stage 4 for
//! every record without a mark ([`replay`]). So a crash at any moment leaves an operation either undone or done.
//!
//! A command without a record, such as the first steps of a merge, takes effect in stage 2. A peer whose region was
//! absorbed ends with the record of its neighbour ([`close`]).
//!
//! Each room has one function with all of its stages from top to bottom: [`RaftWorker::advance_split`],
//! [`RaftWorker::advance_merge`], [`RaftWorker::advance_snapshot`], [`RaftWorker::advance_destroy`], and `SafeStep::towards`
//! in [`change_peers`].
//!
//! The stages of an operation are [mail](crate::mail), and `peer/operations.rs` has the state that a peer keeps for it.
//!
//! A further operation is a room and a variant of [`RegionCommand`], [`ReachedCommand`], [`Effect`] and
//! `LifecycleChange`. The compiler then names every `match` that needs an arm.

mod change_peers;
mod close;
mod create;
mod destroy;
mod merge;
mod peer;
mod propose;
pub(crate) mod quarantine;
mod recovery;
pub(crate) mod replay;
mod rows;
pub(crate) mod snapshot;
mod split;

use actor::Now;
use bytes::Bytes;
use engine::{KvEngine, LifecycleChange, LifecycleRecord, LogBatch};
use types::{
    Entry, EntryKind, Goal, Index, LogPosition, MergeCommand, MergeStep, Region, RegionCommand, RegionId,
};

use self::rows::clearing;
pub(crate) use self::{
    destroy::{Trash, ending_peers},
    replay::{last_sequence, replay},
    snapshot::delete_stray_files,
};
use crate::{
    apply::{Applier, ApplyError, ApplyWorker},
    disk::codec,
    error::{Error, Result},
    mail::{
        AbsorbDraft, ApplyMail, DestroyStage, Effect, Merge, MergeStage, OperationMail, ReachedCommand,
        SnapshotMail, SplitDraft, SplitStage,
    },
    merge_part::MergePart,
    request::admin::{AdminAction, AdminRequest},
    round::RaftWorker,
    router::Router,
};

/// Returns the name of a command: a caller that repeats it gets the same answer.
fn change_id_of(command: &RegionCommand) -> u64 {
    match command {
        RegionCommand::Split(split) => split.change_id,
        RegionCommand::Merge(merge) => merge.change_id,
        RegionCommand::Digest(digest) => digest.began.0,
    }
}

/// Refuses a command that the region cannot carry out. The leader asks before it proposes the command, and every applier
/// asks again, for the region may have changed in between. `part` is the region's part in a merge.
fn check(command: &RegionCommand, region: &Region, part: Option<&MergePart>) -> Result<()> {
    match (command, part) {
        (RegionCommand::Merge(merge), _) => merge::check(merge, region, part),
        (RegionCommand::Digest(_), _) => Ok(()),
        (RegionCommand::Split(_), Some(part)) => Err(merge::changing(region.id, part)),
        (RegionCommand::Split(split), None) => split::check(split, region),
    }
}

// Stage 1: a request becomes a command, or configurations, in the region's log.

impl RaftWorker {
    fn on_admin(&mut self, now: Now, AdminRequest { region_id, action, responder }: AdminRequest) {
        let store_id = self.shared.ident.store_id;
        self.touch(region_id);
        let Some(peer) = self.peers.get_mut(&region_id) else {
            return responder.reply(Err(Error::RegionNotFound(region_id)));
        };
        // A dispute lasts until an operator ends it, and must not cost heartbeats all that time.
        if !matches!(action, AdminAction::Dispute) {
            peer.probe(now.monotonic);
        }
        // Splits and merges check the epoch themselves: a repeated one belongs to an earlier epoch, and is answered all the same.
        match (action, peer.check_leads(store_id, None)) {
            (AdminAction::DestroyPeer(region), _) => {
                self.advance_destroy(
                    now.monotonic,
                    region_id,
                    DestroyStage::Ordered(Box::new(region), responder),
                );
            }
            (AdminAction::ConfirmAbsorbed, _) => {
                self.advance_destroy(now.monotonic, region_id, DestroyStage::Absorbed(responder));
            }
            (AdminAction::Quarantine(peer_id), _) => {
                responder.reply(self.on_quarantine(now.monotonic, region_id, peer_id))
            }
            (AdminAction::Dispute, _) => {
                self.note_dispute(region_id);
                responder.reply(Ok(()));
            }
            (_, Err(error)) => responder.reply(Err(error)),
            (AdminAction::Digest(command), Ok(())) => {
                responder.reply(peer.propose_digest(now.monotonic, command, &self.shared))
            }
            (AdminAction::Split(split), Ok(())) => {
                self.advance_split(now, region_id, SplitStage::Requested(Box::new(split), responder));
            }
            (AdminAction::Goal { goal: Goal::Absorb(source_id, source_epoch), epoch, change_id }, Ok(())) => {
                let merge = Merge {
                    change_id,
                    epoch: epoch.unwrap_or_else(|| peer.epoch()),
                    source_id,
                    source_epoch,
                };
                self.advance_merge(
                    now.monotonic,
                    region_id,
                    MergeStage::Requested(Box::new(merge), responder),
                );
            }
            (
                AdminAction::Goal { goal: Goal::Leader(to) | Goal::PeersAndLeader(_, to), epoch, .. },
                Ok(()),
            ) => {
                let led = peer.check_leads(store_id, epoch);
                responder.reply(led.and_then(|()| peer.transfer_leader_to_store(now.monotonic, to)));
            }
            (AdminAction::Goal { goal: Goal::Peers(peers), epoch, change_id }, Ok(())) => {
                let led = peer.check_leads(store_id, epoch);
                responder.reply(led.and_then(|()| peer.start_change(now.monotonic, epoch, peers, change_id)));
            }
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

impl RaftWorker {
    pub(crate) fn on_operation(&mut self, now: Now, region_id: RegionId, mail: OperationMail) {
        match mail {
            OperationMail::Admin(request) => self.on_admin(now, request),
            OperationMail::Reached { position, command } => {
                self.on_reached(now, region_id, position, command);
            }
            OperationMail::Split(stage) => self.advance_split(now, region_id, stage),
            OperationMail::Merge(stage) => self.advance_merge(now.monotonic, region_id, stage),
            OperationMail::Snapshot(stage) => self.advance_snapshot(now.monotonic, region_id, stage),
            OperationMail::Destroy(stage) => self.advance_destroy(now.monotonic, region_id, stage),
            OperationMail::Close(closing) => self.on_close(region_id, closing),
            OperationMail::Closed { closed } => self.on_closed(now.monotonic, region_id, closed),
            OperationMail::Force { absent } => self.on_force(now, region_id, &absent),
            OperationMail::Bootstrap(region) => self.on_bootstrap(*region),
            OperationMail::Isolate(cause) => self.on_isolate(now.monotonic, region_id, cause),
        }
    }

    fn on_reached(
        &mut self,
        now: Now,
        region_id: RegionId,
        position: LogPosition,
        command: Box<ReachedCommand>,
    ) {
        let Some(peer) = self.peers.get_mut(&region_id) else { return };
        if peer.has_undecided_snapshot() {
            // Raft decides in this round whether the snapshot replaces the log that holds the command.
            let mail = OperationMail::Reached { position, command };
            return self.shared.router.send_operation(region_id, mail);
        }
        // Behind a snapshot that was accepted meanwhile the applier begins anew.
        if peer.is_installing() || peer.group.truncated().index >= position.index {
            return;
        }
        if !self.shared.meta.begin_change(region_id) {
            // The snapshot of a neighbour is about to end this peer, unless Raft refuses it in this round.
            let mail = OperationMail::Reached { position, command };
            return self.shared.router.send_operation(region_id, mail);
        }
        match *command {
            ReachedCommand::Split(draft) => {
                self.advance_split(now, region_id, SplitStage::Reached(Box::new(draft)))
            }
            ReachedCommand::Absorb(draft) => {
                self.advance_merge(now.monotonic, region_id, MergeStage::Reached(Box::new(draft)))
            }
            ReachedCommand::Recorded => {}
        }
    }

    /// Ends a peer that has nothing under way any more.
    pub(crate) fn end_peer(&mut self, now: types::Instant, region_id: RegionId) {
        self.advance_destroy(now, region_id, DestroyStage::Idle);
    }

    /// Adds a record to the round's log batch. Its effect follows once the record is durable.
    fn record(
        &mut self,
        region_id: RegionId,
        cause: Option<(RegionId, Index)>,
        change: LifecycleChange,
        effect: impl FnOnce(LifecycleRecord) -> Effect,
    ) {
        let record = LifecycleRecord { sequence: self.shared.next_record(), cause, change };
        self.out.recorded.push(record.sequence);
        self.out.batch.records.push(record.clone());
        self.out.is_synced = true;
        self.lifecycle.effects.insert(record.sequence, (region_id, effect(record)));
    }

    /// Hands the effects of durable records to the appliers.
    pub(crate) fn on_recorded(&mut self, sequences: &[u64]) {
        for sequence in sequences {
            if let Some((region_id, effect)) = self.lifecycle.effects.remove(sequence) {
                self.out.applies.push((region_id, ApplyMail::Effect(Box::new(effect))));
            }
        }
    }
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
    match &record.change {
        LifecycleChange::Destroy { region_id, .. } => batch.writes.push(clearing(*region_id)),
        LifecycleChange::Merge { source, .. } => batch.writes.push(clearing(source.region_id)),
        LifecycleChange::Snapshot { ended, .. } => {
            batch.writes.extend(ended.iter().map(|ended| clearing(ended.region_id)));
        }
        LifecycleChange::Create { .. } | LifecycleChange::Split { .. } => {}
    }
}

/// Tells the actors that waited for the flush of a record's effect.
pub(crate) fn finish_record(record: LifecycleRecord, router: &Router) {
    let end = |region_id, peer_id| {
        router.send_operation(region_id, OperationMail::Destroy(DestroyStage::Flushed(peer_id)));
    };
    match record.change {
        LifecycleChange::Snapshot { files, ended, .. } => {
            router.snapshot.send(SnapshotMail::Finished { files });
            ended.into_iter().for_each(|ended| end(ended.region_id, ended.peer_id));
        }
        LifecycleChange::Destroy { region_id, peer_id, .. } => end(region_id, peer_id),
        LifecycleChange::Merge { source, .. } => end(source.region_id, source.peer_id),
        LifecycleChange::Create { .. } | LifecycleChange::Split { .. } => {}
    }
}
