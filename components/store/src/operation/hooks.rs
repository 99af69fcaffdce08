//! The calls by which a peer lets the operations on its region take their steps.
//!
//! Some steps wait for a timer, a Ready or the applier, and get no mail of their own. The peer knows no operation by name,
//! and calls these functions at fixed points. They run for every write, so in a peer without an operation they allocate
//! nothing.

use raft::Ready;
use types::Instant;

use super::{Context, Proposal, change_peers, close, destroy, merge, propose, snapshot, split};
use crate::{mail::AppliedNotice, replica::RoundOutput, shared::Shared};

/// Takes the steps that are due by time.
pub(crate) fn tick(peer: &mut impl Context, now: Instant) {
    if now >= peer.state().next_step {
        peer.state_mut().next_step = Instant::MAX;
        change_peers::step(peer, now);
    }
}

/// Takes the steps that a Ready asks for.
pub(crate) fn on_ready(
    peer: &mut impl Context,
    now: Instant,
    shared: &Shared,
    ready: &Ready,
    out: &mut RoundOutput,
) {
    ready.snapshot_wanted.iter().for_each(|to| snapshot::send_snapshot(peer, now, *to, out));
    if let Some(meta) = &ready.snapshot {
        snapshot::accept_snapshot(peer, shared, meta, ready.number, out);
    }
    propose::note_region_entries(peer, &ready.entries);
}

/// Takes the steps that wait for the Readies up to this number to be durable.
pub(crate) fn on_persisted(peer: &mut impl Context, number: u64, out: &mut RoundOutput) {
    snapshot::install_recorded(peer, number, out);
}

/// Takes the steps that follow the Readies of a round.
pub(crate) fn advance(peer: &mut impl Context, now: Instant, shared: &Shared, out: &mut RoundOutput) {
    snapshot::drop_refused_snapshot(peer, shared, out);
    if peer.operations().has_work() && !peer.is_quarantined() {
        split::report_oversized(peer, now, &*shared.placement);
        merge::advance(peer, now, shared, out);
        close::advance(peer, now, shared, out);
    }
    destroy::request_membership(peer, now, &shared.lost_stores, out);
}

/// Takes the steps that wait for entries to be applied.
pub(crate) fn on_applied(
    peer: &mut impl Context,
    now: Instant,
    notice: AppliedNotice,
    out: &mut RoundOutput,
) {
    snapshot::finish_install(peer, notice.position.index);
    let merged = if notice.region.is_some() { merge::note_part(peer, now, out) } else { None };
    propose::finish_command(peer, &notice);
    if let Some(merged) = merged {
        merge::finish(peer, merged, &notice);
    }
    if let Some(region) = notice.region {
        destroy::on_descriptor(peer, &region, out);
        peer.set_region(region);
        change_peers::step(peer, now);
    }
}

/// Leaves what only a leader drives. The next leader gets the same requests anew.
pub(crate) fn on_leadership_lost(peer: &mut impl Context, now: Instant) {
    if !peer.operations().has_work() {
        return;
    }
    let not_leader = peer.not_leader();
    peer.state_mut().merge.on_leadership_lost(now, not_leader);
    if let Some(Proposal::Command(proposed)) = peer.state_mut().proposal.take() {
        proposed.abandon();
    }
}
