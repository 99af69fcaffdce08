//! The operations on a region, as one of its peers knows them.

use std::{collections::BTreeSet, num::NonZeroU64};

use raft::Ready;
use types::{Index, Instant};

use super::{
    ReachedCommand,
    change_peers::PeersChange,
    close::Closing,
    merge::{MergeDrive, WaitingMerge},
    propose::ProposedCommand,
    snapshot::{InstallStage, ReceivedSnapshot},
    split::Oversized,
};
use crate::{
    apply::AppliedNotice,
    merge_part::MergePart,
    peer::{Peer, RoundOutput},
    shared::Shared,
};

/// The operations on a region. Few regions have any at a time, so the large ones are in boxes.
pub(crate) struct Operations {
    /// The change of peers that this leader drives.
    pub(super) change: Option<Box<PeersChange>>,
    /// The time at which the leader tries the next step of that change.
    pub(super) next_step: Instant,
    /// A snapshot that this store has received, until Raft accepts or refuses it.
    pub(super) received: Option<Box<ReceivedSnapshot>>,
    /// The index of a snapshot that is being put in place, and its stage.
    pub(super) installing: Option<Box<(Index, InstallStage)>>,
    /// A command that this leader has proposed.
    pub(super) proposed: Option<Box<ProposedCommand>>,
    /// Entries in the log that change the region itself and are not applied.
    pub(super) region_entries: BTreeSet<Index>,
    /// A command that the applier has reached, and at which it has stopped.
    pub(super) reached: Option<Box<ReachedCommand>>,
    /// The name of the last command that was applied.
    pub(super) last_command: Option<NonZeroU64>,
    /// The merge in which the region takes part.
    pub(super) merge: Option<Box<MergeDrive>>,
    pub(super) waiting_merge: Option<Box<WaitingMerge>>,
    /// Set while this peer is to end because a neighbour absorbs its region.
    pub(super) closing: Option<Box<Closing>>,
    /// The keys at which the region should be divided, while it is too large.
    pub(super) oversized: Option<Box<Oversized>>,
    /// True once an applied configuration does not name this peer: it ends as soon as nothing is under way.
    pub(super) is_removed: bool,
}

impl Operations {
    pub(crate) fn new(last_command: Option<u64>) -> Operations {
        Operations {
            change: None,
            next_step: Instant::MAX,
            received: None,
            installing: None,
            proposed: None,
            region_entries: BTreeSet::new(),
            reached: None,
            last_command: last_command.and_then(NonZeroU64::new),
            merge: None,
            waiting_merge: None,
            closing: None,
            oversized: None,
            is_removed: false,
        }
    }

    /// Returns whether this command is the last one that was applied.
    pub(super) fn is_last(&self, change_id: u64) -> bool {
        self.last_command.is_some_and(|last| last.get() == change_id)
    }

    /// Returns whether any operation is under way. The region does not sleep until it is done.
    pub(crate) fn has_work(&self) -> bool {
        self.is_removed
            || self.change.is_some()
            || self.merge.is_some()
            || self.waiting_merge.is_some()
            || self.closing.is_some()
            || self.proposed.is_some()
            || self.reached.is_some()
            || self.oversized.is_some()
            || self.received.is_some()
            || self.installing.is_some()
    }

    /// Returns the time at which the next step is due without mail.
    pub(crate) fn deadline(&self) -> Instant {
        let report = self.oversized.as_ref().map_or(Instant::MAX, |oversized| oversized.report_at());
        let merge = self.merge.as_ref().map_or(Instant::MAX, |merge| merge.deadline());
        self.next_step.min(report).min(merge)
    }

    /// Returns the part of the region in a merge.
    pub(super) fn merge_part(&self) -> Option<&MergePart> {
        self.merge.as_ref().map(|merge| merge.part())
    }

    /// Returns whether writes wait because the region may end: behind the entry that freezes it they have no effect.
    pub(crate) fn holds_writes(&self) -> bool {
        self.merge_part().is_some_and(MergePart::is_frozen)
            || self.proposed.as_ref().is_some_and(|proposed| proposed.is_freeze())
    }

    /// Lets the peer look at the other region of a merge in this round.
    pub(super) fn hasten_merge(&mut self, now: Instant) {
        if let Some(merge) = &mut self.merge {
            merge.hasten(now);
        }
    }
}

impl Peer {
    /// Takes the steps that are due by time.
    pub(crate) fn tick_operations(&mut self, now: Instant) {
        if now >= self.operations.next_step {
            self.operations.next_step = Instant::MAX;
            self.drive_change(now);
        }
    }

    /// Takes the steps that a Ready asks for.
    pub(crate) fn on_operations_ready(
        &mut self,
        now: Instant,
        shared: &Shared,
        ready: &Ready,
        out: &mut RoundOutput,
    ) {
        ready.snapshot_wanted.iter().for_each(|to| self.send_snapshot(now, *to, out));
        if let Some(meta) = &ready.snapshot {
            self.accept_snapshot(shared, meta, ready.number, out);
        }
        self.note_region_entries(&ready.entries);
    }

    /// Takes the steps that wait for the Readies up to this number to be durable.
    pub(crate) fn on_operations_persisted(&mut self, number: u64, out: &mut RoundOutput) {
        self.install_recorded(number, out);
    }

    /// Takes the steps that follow the Readies of a round.
    pub(crate) fn advance_operations(&mut self, now: Instant, shared: &Shared, out: &mut RoundOutput) {
        self.drop_refused_snapshot(shared, out);
        if !self.is_quarantined {
            self.report_oversized(now, &*shared.placement);
            self.drive_merge(now, shared, out);
            self.advance_closing(now, shared, out);
        }
        self.ask_membership(now, &shared.fence, out);
    }

    /// Takes the steps that wait for entries to be applied.
    pub(crate) fn on_operations_applied(
        &mut self,
        now: Instant,
        notice: AppliedNotice,
        out: &mut RoundOutput,
    ) {
        self.operations.installing.take_if(|installing| installing.0 <= notice.position.index);
        let merged = if notice.region.is_some() { self.note_merge_part(now, out) } else { None };
        self.finish_command(&notice);
        if let Some(merged) = merged {
            self.finish_merge(*merged, &notice);
        }
        if let Some(region) = notice.region {
            self.announce_removed(&region, out);
            self.operations.is_removed |= self.has_joined() && region.find_peer(self.me.id).is_none();
            self.region = Some(region);
            self.drive_change(now);
        }
    }

    /// Leaves what only a leader drives. The next leader gets the same requests anew.
    pub(crate) fn on_operations_leadership_lost(&mut self, now: Instant) {
        self.operations.change = None;
        if let Some(merge) = self.operations.waiting_merge.take() {
            merge.responder.reply(Err(self.not_leader()));
        }
        if let Some(merge) = &mut self.operations.merge {
            merge.begin_again(now);
        }
        if let Some(proposed) = self.operations.proposed.take() {
            proposed.abandon();
        }
    }
}
