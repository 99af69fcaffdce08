//! The calls by which a peer lets the operations on its region take their steps.

use raft::Ready;
use types::Instant;

use crate::{
    mail::AppliedNotice,
    peer::{Peer, RoundOutput},
    shared::Shared,
};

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
        self.request_membership(now, &shared.fence, out);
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
