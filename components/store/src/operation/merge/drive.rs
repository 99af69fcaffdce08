//! The leaders of the two regions drive a merge: each proposes the next step as soon as the state of both regions on its
//! store allows it. A new leader finds the same state and goes on.

use std::sync::Arc;

use types::{Index, Instant, MergeCommand, MergeStep, Region, RegionCommand};

use crate::{
    error::Error,
    limits::{MERGE_FROZEN_MAX, MERGE_INTERVAL, MERGE_WAIT_MAX, SILENT_AFTER},
    mail::{AppliedNotice, FreezeRequest, Merge, MergeStage, OperationMail},
    merge_part::MergePart,
    peer::{
        Peer, RoundOutput,
        operations::{MergeDrive, WaitingMerge},
    },
    request::Responder,
    shared::Shared,
};

impl Peer {
    /// Proposes the merge that a caller requests. `source` is the region that ends, as this store knows it.
    pub(in crate::operation) fn start_merge(
        &mut self,
        now: Instant,
        merge: &Merge,
        source: Option<Arc<Region>>,
        responder: Responder<()>,
    ) {
        if let Some(drive) = &mut self.operations.merge
            && drive.part.change_id() == merge.change_id
        {
            return drive.responders.push(responder);
        }
        if self.operations.is_last(merge.change_id) {
            return responder.reply(Ok(()));
        }
        let Some(source) = source else {
            let text =
                format!("region {} has no data on the store that leads its neighbour", merge.source_id);
            return responder.reply(Err(Error::Refused(text)));
        };
        if source.epoch != merge.source_epoch {
            return responder.reply(Err(Error::EpochNotMatch { current: vec![(*source).clone()] }));
        }
        if self.group.is_asleep() {
            self.group.wake(now);
        }
        let step = MergeStep::Hold { epoch: merge.epoch, source: (*source).clone() };
        let command = MergeCommand { change_id: merge.change_id, step };
        // A fortified leader may have begun to probe its peers only now.
        let may_wait = self.group.is_fortified() && self.operations.waiting_merge.is_none();
        let until = if may_wait { now + SILENT_AFTER } else { now };
        self.hold_if_near(now, Box::new(WaitingMerge { command, responder, until }));
    }

    /// Proposes the first step of a merge, refuses it, or lets it wait.
    fn hold_if_near(&mut self, now: Instant, merge: Box<WaitingMerge>) {
        // A peer whose first data comes after the source's peer there has ended could not absorb it.
        if self.are_peers_near(now) {
            self.propose_command(now, RegionCommand::Merge(merge.command), merge.responder);
        } else if now < merge.until {
            self.operations.waiting_merge = Some(merge);
        } else {
            let text = format!(
                "a replica of region {} is corrupt, does not answer or is far behind",
                self.region_id
            );
            merge.responder.reply(Err(Error::Refused(text)));
        }
    }

    /// Goes on with a merge that an earlier run of the store has begun.
    pub(crate) fn resume_merge(&mut self, now: Instant) {
        let part = self.view.read(|view| view.merge_part.clone());
        let drive = part.map(|part| MergeDrive { part, since: now, look_at: now, responders: Vec::new() });
        self.operations.merge = drive.map(Box::new);
    }

    /// Takes the part in a merge that the applier has published. Returns the merge that has ended with it.
    pub(in crate::operation) fn note_merge_part(
        &mut self,
        now: Instant,
        out: &mut RoundOutput,
    ) -> Option<Box<MergeDrive>> {
        let part = self.view.read(|view| view.merge_part.clone());
        let mut before = self.operations.merge.take();
        if part.as_ref() == before.as_ref().map(|drive| &drive.part) {
            self.operations.merge = before;
            return None;
        }
        // The target's peer on this store waits for the source's next step.
        let known = before.as_ref().map(|drive| &drive.part).or(part.as_ref());
        if let Some(MergePart::Source { target_id, .. }) = known.map(|part| &**part) {
            out.operations.regions.push((*target_id, OperationMail::Merge(MergeStage::SourceMoved)));
        }
        let Some(part) = part else { return before };
        // A new leader may take a change of peers before it has applied the merge's first step. Each would wait for the other.
        self.operations.change = None;
        let goes_on = |before: &mut Box<MergeDrive>| before.part.change_id() == part.change_id();
        let responders = before.take_if(goes_on).map(|drive| drive.responders).unwrap_or_default();
        self.operations.merge = Some(Box::new(MergeDrive { part, since: now, look_at: now, responders }));
        before
    }

    /// Answers the callers of a merge that has ended.
    pub(in crate::operation) fn finish_merge(&mut self, merge: MergeDrive, notice: &AppliedNotice) {
        let version_of = |region: Option<&Region>| region.map(|region| region.epoch.version);
        let result = if notice.last_command == Some(merge.part.change_id()) {
            Ok(())
        } else if version_of(notice.region.as_deref()) == version_of(self.region()) {
            Err(Error::Refused("the neighbour has not taken part in the merge".to_owned()))
        } else {
            // This peer has got a snapshot instead of the log.
            let error = "the region has changed more than once: read it to see whether it was merged";
            Err(Error::Undetermined(error))
        };
        merge.responders.into_iter().for_each(|responder| responder.reply(result.clone()));
    }

    /// Takes the next step of the merge that concerns this region, if there is one.
    pub(in crate::operation) fn drive_merge(&mut self, now: Instant, shared: &Shared, out: &mut RoundOutput) {
        if let Some(merge) = self.operations.waiting_merge.take() {
            self.hold_if_near(now, merge);
            out.unfinished.extend(self.group.has_ready().then_some(self.region_id));
        }
        let Some(drive) = &mut self.operations.merge else { return };
        let (part, since) = (Arc::clone(&drive.part), drive.since);
        let is_due = drive.look_at <= now;
        if is_due {
            drive.look_at = now + MERGE_INTERVAL;
        }
        let step = match &*part {
            MergePart::Target { source, .. } if is_due => {
                self.find_step_of_target(now, &part, source, shared, out)
            }
            MergePart::Target { .. } | MergePart::Source { is_sealed: true, .. } => None,
            MergePart::Source { frozen, is_sealed: false, .. } => {
                self.find_step_of_source(now, frozen.index, since)
            }
        };
        if let Some(step) = step {
            self.propose_step(now, part.change_id(), step);
            out.unfinished.push(self.region_id);
        }
    }

    /// Returns the step that follows from the source's state on this store. If the source does not know of the merge
    /// yet, its leader is told.
    fn find_step_of_target(
        &self,
        now: Instant,
        part: &MergePart,
        source: &Region,
        shared: &Shared,
        out: &mut RoundOutput,
    ) -> Option<MergeStep> {
        let Some(view) = shared.views.find(source.id) else {
            // A tombstone shows that the source has changed its peers since. Without it, the peer has not begun yet.
            let me = source.find_peer_on(self.me.store_id).filter(|_| self.is_leader())?;
            let tombstone = shared.kv.get(&kv::keys::tombstone_key(source.id, me.id));
            let has_ended = shared.damage.or_damage(source.id, "read a tombstone", tombstone)?.is_some();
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
            let drive = self.operations.merge.as_ref()?;
            let request = FreezeRequest {
                change_id: part.change_id(),
                target_id: self.region_id,
                epoch,
                is_late: now.since(drive.since) >= MERGE_WAIT_MAX,
            };
            out.operations.regions.push((source.id, OperationMail::Merge(MergeStage::FreezeWanted(request))));
        }
        None
    }

    /// Returns the decision of a frozen source, once it can be made: every peer has its log, or one lacks it for too
    /// long.
    fn find_step_of_source(&self, now: Instant, frozen: Index, since: Instant) -> Option<MergeStep> {
        if !self.is_leader() {
            return None;
        }
        if self.group.persisted_index() >= frozen && self.copies(now, frozen).check_all().is_ok() {
            return Some(MergeStep::Seal);
        }
        let epoch = self.region()?.epoch;
        (now.since(since) >= MERGE_FROZEN_MAX).then_some(MergeStep::Thaw { epoch })
    }

    /// Freezes this region, which a held neighbour wants to absorb, if all its peers are there. Declines if they have not
    /// been there for long.
    pub(in crate::operation) fn on_freeze_wanted(&mut self, now: Instant, request: FreezeRequest) {
        let is_current = self.region().is_some_and(|region| region.epoch == request.epoch);
        if !is_current || !self.is_leader() || self.operations.merge.is_some() {
            return;
        }
        if self.group.is_asleep() {
            // The next request finds out which peers answer.
            return self.group.wake(now);
        }
        self.probe(now);
        if request.is_late {
            self.propose_step(now, request.change_id, MergeStep::Thaw { epoch: request.epoch });
        } else if self.are_peers_near(now) {
            let step = MergeStep::Freeze { epoch: request.epoch, target_id: request.target_id };
            self.propose_step(now, request.change_id, step);
        }
    }

    /// Returns whether every copy counts, and has nearly the whole log.
    fn are_peers_near(&self, now: Instant) -> bool {
        self.copies(now, self.near_index()).check_all().is_ok()
    }

    /// Proposes a step, if this peer leads and knows all region commands before it. The next look repeats it otherwise.
    fn propose_step(&mut self, now: Instant, change_id: u64, step: MergeStep) {
        if self.settled_term().is_none() || self.operations.proposed.is_some() {
            return;
        }
        let command = RegionCommand::Merge(MergeCommand { change_id, step });
        if let Err(error) = self.propose_without_caller(now, command) {
            tracing::debug!(region = self.region_id.0, merge = change_id, %error, "the next step of a merge is not possible yet");
        }
    }
}
