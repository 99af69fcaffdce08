//! The leaders of the two regions drive a merge: each proposes the next step as soon as the state of both regions on its
//! store allows it. A new leader finds the same state and goes on.

use std::sync::Arc;

use types::{Index, Instant, MergeCommand, MergeStep, Region, RegionCommand};

use crate::{
    error::Error,
    limits::{MERGE_FROZEN_MAX, MERGE_INTERVAL, MERGE_WAIT_MAX, SILENT_AFTER},
    mail::{AppliedNotice, FreezeRequest, Merge, MergeStage, OperationMail},
    merge_part::MergePart,
    operation::{Context, propose},
    replica::RoundOutput,
    request::Responder,
    shared::Shared,
};

/// The merges of a peer. A request may wait while an earlier merge is under way.
pub(crate) struct Merging {
    drive: Option<MergeDrive>,
    waiting: Option<WaitingMerge>,
}

/// A merge as a peer of one of its regions knows it.
pub(crate) struct MergeDrive {
    part: Arc<MergePart>,
    /// The time at which this peer learned of the part, or lost its leader.
    since: Instant,
    /// The time of the next look at the other region.
    look_at: Instant,
    /// Callers that wait for the end of the merge.
    responders: Vec<Responder<()>>,
}

/// The first step of a merge, while the target's leader waits for the answers to its heartbeats.
struct WaitingMerge {
    command: MergeCommand,
    responder: Responder<()>,
    until: Instant,
}

impl Merging {
    pub(crate) const NONE: Merging = Merging { drive: None, waiting: None };

    pub(crate) fn has_work(&self) -> bool {
        self.drive.is_some() || self.waiting.is_some()
    }

    /// Returns whether the next step depends on which followers answer. A held target and a sealed source only wait for the other
    /// region, and may do so for as long as a fault lasts.
    pub(crate) fn needs_answers(&self) -> bool {
        self.waiting.is_some() || self.part().is_some_and(|part| part.is_frozen() && !part.is_sealed())
    }

    pub(crate) fn deadline(&self) -> Instant {
        self.drive.as_ref().map_or(Instant::MAX, |drive| drive.look_at)
    }

    pub(crate) fn part(&self) -> Option<&MergePart> {
        self.drive.as_ref().map(|drive| &*drive.part)
    }

    /// Returns the callers that wait for the end of this merge, if it is under way.
    pub(crate) fn callers_of(&mut self, change_id: u64) -> Option<&mut Vec<Responder<()>>> {
        self.drive
            .as_mut()
            .filter(|drive| drive.part.change_id() == change_id)
            .map(|drive| &mut drive.responders)
    }

    /// Lets the peer look at the other region in this round.
    pub(crate) fn hasten(&mut self, now: Instant) {
        self.drive.iter_mut().for_each(|drive| drive.look_at = now);
    }

    /// Refuses a request that waits. A merge under way gets as much time as if it had just begun: the next leader goes on with it.
    pub(crate) fn on_leadership_lost(&mut self, now: Instant, not_leader: Error) {
        if let Some(waiting) = self.waiting.take() {
            waiting.responder.reply(Err(not_leader));
        }
        self.drive.iter_mut().for_each(|drive| drive.since = now);
    }
}

/// Proposes the merge that a caller requests. `source` is the region that ends, as this store knows it.
pub(super) fn start(
    peer: &mut impl Context,
    now: Instant,
    merge: &Merge,
    source: Option<Arc<Region>>,
    responder: Responder<()>,
) {
    if let Some(callers) = peer.state_mut().merge.callers_of(merge.change_id) {
        return callers.push(responder);
    }
    if peer.operations().is_last(merge.change_id) {
        return responder.reply(Ok(()));
    }
    let Some(source) = source else {
        let text = format!("region {} has no data on the store that leads its neighbour", merge.source_id);
        return responder.reply(Err(Error::Refused(text)));
    };
    if source.epoch != merge.source_epoch {
        return responder.reply(Err(Error::EpochNotMatch { current: vec![(*source).clone()] }));
    }
    let step = MergeStep::Hold { epoch: merge.epoch, source: (*source).clone() };
    let command = MergeCommand { change_id: merge.change_id, step };
    // A fortified leader may have begun to probe its peers only now.
    let may_wait = peer.group().is_fortified() && peer.state().merge.waiting.is_none();
    let until = if may_wait { now + SILENT_AFTER } else { now };
    hold_if_near(peer, now, WaitingMerge { command, responder, until });
}

/// Proposes the first step of a merge, refuses it, or lets it wait.
fn hold_if_near(peer: &mut impl Context, now: Instant, merge: WaitingMerge) {
    // A peer whose first data comes after the source's peer there has ended could not absorb it.
    if are_peers_near(peer, now) {
        propose::propose_command(peer, now, RegionCommand::Merge(merge.command), merge.responder);
    } else if now < merge.until {
        peer.state_mut().merge.waiting = Some(merge);
    } else {
        let text =
            format!("a replica of region {} is corrupt, does not answer or is far behind", peer.region_id());
        merge.responder.reply(Err(Error::Refused(text)));
    }
}

/// Goes on with a merge that an earlier run of the store has begun.
pub(crate) fn resume_merge(peer: &mut impl Context, now: Instant) {
    let part = peer.view().read(|view| view.merge_part.clone());
    let drive = part.map(|part| MergeDrive { part, since: now, look_at: now, responders: Vec::new() });
    if drive.is_some() {
        peer.state_mut().merge.drive = drive;
    }
}

/// Takes the part in a merge that the applier has published. Returns the merge that has ended with it.
pub(in crate::operation) fn note_part(
    peer: &mut impl Context,
    now: Instant,
    out: &mut RoundOutput,
) -> Option<MergeDrive> {
    let part = peer.view().read(|view| view.merge_part.clone());
    if part.as_deref() == peer.state().merge.part() {
        return None;
    }
    let mut before = peer.state_mut().merge.drive.take();
    // The target's peer on this store waits for the source's next step.
    let known = before.as_ref().map(|drive| &drive.part).or(part.as_ref());
    if let Some(MergePart::Source { target_id, .. }) = known.map(|part| &**part) {
        out.operations.regions.push((*target_id, OperationMail::Merge(MergeStage::SourceMoved)));
    }
    let Some(part) = part else { return before };
    // A new leader may take a change of peers before it has applied the merge's first step. Each would wait for the other.
    peer.state_mut().end_change();
    let goes_on = |before: &mut MergeDrive| before.part.change_id() == part.change_id();
    let responders = before.take_if(goes_on).map(|drive| drive.responders).unwrap_or_default();
    peer.state_mut().merge.drive = Some(MergeDrive { part, since: now, look_at: now, responders });
    before
}

/// Answers the callers of a merge that has ended.
pub(in crate::operation) fn finish(peer: &impl Context, merge: MergeDrive, notice: &AppliedNotice) {
    let version_of = |region: Option<&Region>| region.map(|region| region.epoch.version);
    let result = if notice.last_command == Some(merge.part.change_id()) {
        Ok(())
    } else if version_of(notice.region.as_deref()) == version_of(peer.region()) {
        Err(Error::Refused("the neighbour has not taken part in the merge".to_owned()))
    } else {
        // This peer has got a snapshot instead of the log.
        let error = "the region has changed more than once: read it to see whether it was merged";
        Err(Error::Undetermined(error))
    };
    merge.responders.into_iter().for_each(|responder| responder.reply(result.clone()));
}

/// Takes the next step of the merge that concerns this region, if there is one.
pub(in crate::operation) fn advance(
    peer: &mut impl Context,
    now: Instant,
    shared: &Shared,
    out: &mut RoundOutput,
) {
    if let Some(merge) = peer.state_mut().merge.waiting.take() {
        hold_if_near(peer, now, merge);
        out.unfinished.extend(peer.group().has_ready().then_some(peer.region_id()));
    }
    let Some(drive) = &mut peer.state_mut().merge.drive else { return };
    let (part, since) = (Arc::clone(&drive.part), drive.since);
    let is_due = drive.look_at <= now;
    if is_due {
        drive.look_at = now + MERGE_INTERVAL;
    }
    let step = match &*part {
        MergePart::Target { source, .. } if is_due => {
            find_step_of_target(peer, now, &part, source, shared, out)
        }
        MergePart::Target { .. } | MergePart::Source { is_sealed: true, .. } => None,
        MergePart::Source { frozen, is_sealed: false, .. } => {
            find_step_of_source(peer, now, frozen.index, since)
        }
    };
    if let Some(step) = step {
        propose_step(peer, now, part.change_id(), step);
        out.unfinished.push(peer.region_id());
    }
}

/// Returns the step that follows from the source's state on this store. If the source does not know of the merge
/// yet, its leader is told.
fn find_step_of_target(
    peer: &impl Context,
    now: Instant,
    part: &MergePart,
    source: &Region,
    shared: &Shared,
    out: &mut RoundOutput,
) -> Option<MergeStep> {
    let Some(view) = shared.views.find(source.id) else {
        // A tombstone shows that the source has changed its peers since. Without it, the peer has not begun yet.
        let me = source.find_peer_on(peer.me().store_id).filter(|_| peer.is_leader())?;
        let tombstone = shared.kv.get(&kv::keys::tombstone_key(source.id, me.id));
        let has_ended =
            shared.error_handler.or_fail_peer(source.id, "read a tombstone", tombstone)?.is_some();
        return has_ended.then_some(MergeStep::Release);
    };
    let (seen, its_part) = view.read(|view| (view.region.clone(), view.merge_part.clone()));
    let epoch = seen?.epoch;

    if let Some(MergePart::Source { change_id, frozen, is_sealed: true, .. }) = its_part.as_deref()
        && *change_id == part.change_id()
    {
        return Some(MergeStep::Absorb { frozen: *frozen });
    }
    if epoch != source.epoch {
        // An older epoch only shows that its peer on this store is behind.
        return epoch.covers(source.epoch).then_some(MergeStep::Release);
    }
    if its_part.is_none() && view.is_leader() {
        let drive = peer.state().merge.drive.as_ref()?;
        let request = FreezeRequest {
            change_id: part.change_id(),
            target_id: peer.region_id(),
            epoch,
            is_late: now.since(drive.since) >= MERGE_WAIT_MAX,
        };
        out.operations.regions.push((source.id, OperationMail::Merge(MergeStage::FreezeWanted(request))));
    }
    None
}

/// Returns the decision of a frozen source, once it can be made: every peer has its log, or one lacks it for too
/// long.
fn find_step_of_source(
    peer: &impl Context,
    now: Instant,
    frozen: Index,
    since: Instant,
) -> Option<MergeStep> {
    if !peer.is_leader() {
        return None;
    }
    if peer.group().persisted_index() >= frozen && peer.replicas(now, frozen).check_all().is_ok() {
        return Some(MergeStep::Seal);
    }
    let epoch = peer.region()?.epoch;
    (now.since(since) >= MERGE_FROZEN_MAX).then_some(MergeStep::Thaw { epoch })
}

/// Freezes this region, which a held neighbour wants to absorb, if all its peers are there. Declines if they have not
/// been there for long.
pub(super) fn on_freeze_wanted(peer: &mut impl Context, now: Instant, request: FreezeRequest) {
    let is_current = peer.region().is_some_and(|region| region.epoch == request.epoch);
    if !is_current || !peer.is_leader() || peer.state().merge.drive.is_some() {
        return;
    }
    peer.probe(now);
    if request.is_late {
        propose_step(peer, now, request.change_id, MergeStep::Thaw { epoch: request.epoch });
    } else if are_peers_near(peer, now) {
        let step = MergeStep::Freeze { epoch: request.epoch, target_id: request.target_id };
        propose_step(peer, now, request.change_id, step);
    }
}

/// Returns whether every replica counts, and has nearly the whole log.
fn are_peers_near(peer: &impl Context, now: Instant) -> bool {
    peer.replicas(now, peer.near_index()).check_all().is_ok()
}

/// Proposes a step, if this peer leads and knows all region commands before it. The next look repeats it otherwise.
fn propose_step(peer: &mut impl Context, now: Instant, change_id: u64, step: MergeStep) {
    if peer.settled_term().is_none() || peer.state().proposed().is_some() {
        return;
    }
    let command = RegionCommand::Merge(MergeCommand { change_id, step });
    if let Err(error) = propose::propose_without_caller(peer, now, command) {
        tracing::debug!(region = peer.region_id().0, merge = change_id, %error, "the next step of a merge is not possible yet");
    }
}
