//! Commands that a leader has proposed, and the callers that wait for them.

use std::num::NonZeroU64;

use types::{
    DigestCommand, Entry, EntryKind, Feature, Index, Instant, MergeCommand, MergeStep, RegionCommand,
};

use super::{change_id_of, check};
use crate::{
    disk::codec,
    error::{Error, Result},
    mail::AppliedNotice,
    peer::{Peer, operations::ProposedCommand},
    request::Responder,
    shared::Shared,
};

impl Peer {
    /// Proposes a command. A command of a name that the region has carried out last is answered at once, and one that
    /// is under way is joined.
    pub(super) fn propose_command(&mut self, now: Instant, command: RegionCommand, responder: Responder<()>) {
        let change_id = change_id_of(&command);
        if self.operations.is_last(change_id) {
            return responder.reply(Ok(()));
        }
        if let Some(proposed) = &mut self.operations.proposed {
            if proposed.change_id == change_id {
                proposed.responders.push(responder);
            } else {
                let error = proposed.refusal(self.region_id);
                responder.reply(Err(error));
            }
            return;
        }
        match self.propose_without_caller(now, command) {
            Ok(proposed) => proposed.responders.push(responder),
            Err(error) => responder.reply(Err(error)),
        }
    }

    pub(super) fn propose_without_caller(
        &mut self,
        now: Instant,
        command: RegionCommand,
    ) -> Result<&mut ProposedCommand> {
        let region = self.region().ok_or(Error::NotInitialized(self.region_id))?;
        if let Some(change) = &self.operations.change {
            return Err(self.changing_peers(change));
        }
        check(&command, region, self.operations.merge_part())?;
        if matches!(command, RegionCommand::Split(_))
            && let Err(objection) = self.check_split(now)
        {
            return Err(Error::Refused(format!("region {} cannot split: {objection}", self.region_id)));
        }
        let change_id = change_id_of(&command);
        let is_freeze =
            matches!(&command, RegionCommand::Merge(MergeCommand { step: MergeStep::Freeze { .. }, .. }));
        let proposed = self.group.propose_region(now, codec::encode_region_command(command));
        let (index, _) = proposed.map_err(|_| self.not_leader())?;
        let proposed = ProposedCommand { index, change_id, is_freeze, responders: Vec::new() };
        Ok(&mut **self.operations.proposed.insert(Box::new(proposed)))
    }

    /// Answers the callers of a command that is applied.
    pub(super) fn finish_command(&mut self, notice: &AppliedNotice) {
        if notice.region.is_some() {
            self.operations.last_command = notice.last_command.and_then(NonZeroU64::new);
            self.operations.reached = None;
        }
        let applied = notice.position.index;
        if let Some(proposed) = self.operations.proposed.take_if(|proposed| proposed.index <= applied) {
            if let Some(merge) = &mut self.operations.merge
                && merge.part().change_id() == proposed.change_id
            {
                // Its first step is taken. The callers wait for the last.
                return merge.responders.extend(proposed.responders);
            }
            let is_done = notice.last_command == Some(proposed.change_id);
            let current = notice.region.as_deref().or_else(|| self.region()).cloned().into_iter().collect();
            let result = if is_done { Ok(()) } else { Err(Error::EpochNotMatch { current }) };
            proposed.responders.into_iter().for_each(|responder| responder.reply(result.clone()));
        }
    }

    /// Notes the entries that change the region itself: once one of them is committed, no read is served under the
    /// lease until it is applied.
    pub(super) fn note_region_entries(&mut self, entries: &[Entry]) {
        let Some(first) = entries.first() else { return };
        let known = &mut self.operations.region_entries;
        // The entries replace whatever the log held from there on.
        if let Some(known) = known {
            known.split_off(&first.index);
        }
        for entry in entries.iter().filter(|entry| entry.kind == EntryKind::Region) {
            known.get_or_insert_default().insert(entry.index);
        }
    }

    /// Returns the last entry that changes the region and is committed and not applied.
    pub(crate) fn blocking_region_entry(&mut self) -> Option<Index> {
        let known = &mut self.operations.region_entries;
        known.take_if(|known| {
            known.retain(|index| *index > self.group.applied_index());
            known.is_empty()
        });
        known.as_ref()?.range(..=self.group.commit_index()).next_back().copied()
    }

    pub(crate) fn propose_digest(
        &mut self,
        now: Instant,
        command: DigestCommand,
        shared: &Shared,
    ) -> Result<()> {
        if !shared.version.get().has(Feature::Scrub) {
            return Err(Error::Refused("a digest needs cluster version 2".to_owned()));
        }
        let payload = codec::encode_region_command(RegionCommand::Digest(command));
        self.group.propose_region(now, payload).map(drop).map_err(|error| Error::Refused(error.to_string()))
    }
}
