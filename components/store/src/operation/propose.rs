//! Commands that a leader has proposed, and the callers that wait for them.
//!
//! A caller that times out repeats its split or merge, which must not happen twice. So each command has a `change_id`, and
//! the region remembers the last one that it has applied. A leader has at most one such command pending, and none during a
//! change of peers.

use std::num::NonZeroU64;

use types::{DigestCommand, Entry, EntryKind, Index, Instant, MergeCommand, MergeStep, RegionCommand};

use super::{Context, Proposal, change_id_of, check};
use crate::{
    error::{Error, Result},
    mail::AppliedNotice,
    request::Responder,
};

/// A command that this leader has proposed.
pub(crate) struct ProposedCommand {
    index: Index,
    change_id: u64,
    /// True if writes behind the command have no effect.
    is_freeze: bool,
    responders: Vec<Responder<()>>,
}

impl ProposedCommand {
    /// Returns whether writes behind the command have no effect.
    pub(super) fn is_freeze(&self) -> bool {
        self.is_freeze
    }

    /// Returns the answer to another change that comes before this command is applied.
    pub(super) fn refusal(&self, region_id: types::RegionId) -> Error {
        let stage = "an entry that changes its range is not applied yet";
        Error::Changing { region_id, change_id: self.change_id, stage }
    }

    /// Answers the callers when the leadership is lost: this peer may never see whether the command is applied.
    pub(super) fn abandon(self) {
        for responder in self.responders {
            let error = "the leadership was lost before the command was applied: read the region to see whether it has changed";
            responder.reply(Err(Error::Undetermined(error)));
        }
    }
}

/// Proposes a command. Idempotent by `change_id`: a retry of the last applied command succeeds at once, and a retry of the pending
/// one waits for its result.
pub(super) fn propose_command(
    peer: &mut impl Context,
    now: Instant,
    command: RegionCommand,
    responder: Responder<()>,
) {
    let change_id = change_id_of(&command);
    if peer.operations().is_last(change_id) {
        return responder.reply(Ok(()));
    }
    let joined = match peer.state().proposed() {
        Some(proposed) if proposed.change_id == change_id => Ok(()),
        Some(proposed) => Err(proposed.refusal(peer.region_id())),
        None => propose_without_caller(peer, now, command),
    };
    if let Err(error) = joined {
        responder.reply(Err(error));
    } else if let Some(Proposal::Command(proposed)) = &mut peer.state_mut().proposal {
        proposed.responders.push(responder);
    }
}

pub(super) fn propose_without_caller(
    peer: &mut impl Context,
    now: Instant,
    command: RegionCommand,
) -> Result<()> {
    let region = peer.region().ok_or(Error::NotInitialized(peer.region_id()))?;
    if let Some(change) = peer.state().change() {
        return Err(change.refusal(peer));
    }
    check(&command, region, peer.state().merge.part())?;
    if matches!(command, RegionCommand::Split(_))
        && let Err(objection) = peer.check_split(now)
    {
        return Err(Error::Refused(format!("region {} cannot split: {objection}", peer.region_id())));
    }
    let change_id = change_id_of(&command);
    let is_freeze =
        matches!(&command, RegionCommand::Merge(MergeCommand { step: MergeStep::Freeze { .. }, .. }));
    let index = peer.propose_region(now, command).map_err(|_| peer.not_leader())?;
    let proposed = ProposedCommand { index, change_id, is_freeze, responders: Vec::new() };
    peer.state_mut().proposal = Some(Proposal::Command(proposed));
    Ok(())
}

/// Answers the callers of a command that is applied.
pub(super) fn finish_command(peer: &mut impl Context, notice: &AppliedNotice) {
    if notice.region.is_some() {
        peer.operations_mut().last_command = notice.last_command.and_then(NonZeroU64::new);
        if peer.state().reached().is_some() {
            peer.state_mut().rewrite = None;
        }
    }
    let applied = notice.position.index;
    if peer.state().proposed().is_some_and(|proposed| proposed.index <= applied)
        && let Some(Proposal::Command(proposed)) = peer.state_mut().proposal.take()
    {
        if let Some(callers) = peer.state_mut().merge.callers_of(proposed.change_id) {
            // Its first step is taken. The callers wait for the last.
            return callers.extend(proposed.responders);
        }
        let is_done = notice.last_command == Some(proposed.change_id);
        let current = notice.region.as_deref().or_else(|| peer.region()).cloned().into_iter().collect();
        let result = if is_done { Ok(()) } else { Err(Error::EpochNotMatch { current }) };
        proposed.responders.into_iter().for_each(|responder| responder.reply(result.clone()));
    }
}

/// Notes the entries that change the region itself: once one of them is committed, no read is served under the
/// lease until it is applied.
pub(super) fn note_region_entries(peer: &mut impl Context, entries: &[Entry]) {
    let Some(first) = entries.first() else { return };
    // The entries replace whatever the log held from there on.
    if !peer.state().region_entries.is_empty() {
        peer.state_mut().region_entries.split_off(&first.index);
    }
    for entry in entries.iter().filter(|entry| entry.kind == EntryKind::Region) {
        peer.state_mut().region_entries.insert(entry.index);
    }
}

pub(super) fn propose_digest(peer: &mut impl Context, now: Instant, command: DigestCommand) -> Result<()> {
    peer.propose_region(now, RegionCommand::Digest(command))
        .map(drop)
        .map_err(|error| Error::Refused(error.to_string()))
}
