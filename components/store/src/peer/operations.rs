//! The state that a peer keeps for the operations on its region. [`crate::operation`] changes it.

use std::{collections::BTreeSet, num::NonZeroU64, sync::Arc};

use bytes::Bytes;
use types::{Index, Instant, MergeCommand, PeerIdentity, RegionId};

use crate::{
    error::Error,
    mail::{Closing, ReachedCommand, ReceivedSnapshot, SnapshotInstall},
    merge_part::MergePart,
    request::Responder,
};

/// The operations on a region. Few regions have any at a time, so the large ones are in boxes.
pub(crate) struct Operations {
    /// The change of peers that this leader drives.
    pub(crate) change: Option<Box<PeersChange>>,
    /// The time at which the leader tries the next step of that change.
    pub(crate) next_step: Instant,
    /// A snapshot that this store has received, until Raft accepts or refuses it.
    pub(crate) received: Option<Box<ReceivedSnapshot>>,
    /// The index of a snapshot that is being put in place, and its stage.
    pub(crate) installing: Option<Box<(Index, InstallStage)>>,
    /// A command that this leader has proposed.
    pub(crate) proposed: Option<Box<ProposedCommand>>,
    /// Entries in the log that change the region itself and are not applied.
    #[expect(clippy::box_collection, reason = "nearly every peer has none, and a peer must be small")]
    pub(crate) region_entries: Option<Box<BTreeSet<Index>>>,
    /// A command that the applier has reached, and at which it has stopped.
    pub(crate) reached: Option<Box<ReachedCommand>>,
    /// The name of the last command that was applied.
    pub(crate) last_command: Option<NonZeroU64>,
    /// The merge in which the region takes part.
    pub(crate) merge: Option<Box<MergeDrive>>,
    pub(crate) waiting_merge: Option<Box<WaitingMerge>>,
    /// Set while this peer is to end because a neighbour absorbs its region.
    pub(crate) closing: Option<Box<Closing>>,
    /// The keys at which the region should be divided, while it is too large.
    pub(crate) oversized: Option<Box<Oversized>>,
    /// True once an applied configuration does not name this peer: it ends as soon as nothing is under way.
    pub(crate) is_removed: bool,
}

impl Operations {
    pub(crate) fn new(last_command: Option<u64>) -> Operations {
        Operations {
            change: None,
            next_step: Instant::MAX,
            received: None,
            installing: None,
            proposed: None,
            region_entries: None,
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
    pub(crate) fn is_last(&self, change_id: u64) -> bool {
        self.last_command.is_some_and(|last| last.get() == change_id)
    }

    /// Returns whether any operation is under way. The region does not sleep until it is done.
    pub(crate) fn has_work(&self) -> bool {
        self.needs_answers()
            || self.is_removed
            || self.closing.is_some()
            || self.proposed.is_some()
            || self.reached.is_some()
            || self.oversized.is_some()
            || self.received.is_some()
            || self.installing.is_some()
    }

    /// Returns whether the leader has to know which followers answer. A split does not, and may wait for as long as a fault lasts.
    pub(crate) fn needs_answers(&self) -> bool {
        self.change.is_some() || self.merge.is_some() || self.waiting_merge.is_some()
    }

    /// Returns the time at which the next step is due without mail.
    pub(crate) fn deadline(&self) -> Instant {
        let report = self.oversized.as_ref().map_or(Instant::MAX, |oversized| oversized.report_at());
        let merge = self.merge.as_ref().map_or(Instant::MAX, |merge| merge.deadline());
        self.next_step.min(report).min(merge)
    }

    /// Returns the part of the region in a merge.
    pub(crate) fn merge_part(&self) -> Option<&MergePart> {
        self.merge.as_ref().map(|merge| merge.part())
    }

    /// Returns whether writes wait because the region may end: behind the entry that freezes it they have no effect.
    pub(crate) fn holds_writes(&self) -> bool {
        self.merge_part().is_some_and(MergePart::is_frozen)
            || self.proposed.as_ref().is_some_and(|proposed| proposed.is_freeze())
    }

    /// Lets the peer look at the other region of a merge in this round.
    pub(crate) fn hasten_merge(&mut self, now: Instant) {
        if let Some(merge) = &mut self.merge {
            merge.hasten(now);
        }
    }
}

/// A change that this leader drives.
#[derive(Clone, Debug)]
pub(crate) struct PeersChange {
    pub(crate) goal: Vec<PeerIdentity>,
    pub(crate) change_id: u64,
    /// The commit index when this leader got the goal.
    pub(crate) asked_at: Index,
    /// True if this leader has proposed a step.
    pub(crate) has_begun: bool,
}

/// A command that this leader has proposed.
pub(crate) struct ProposedCommand {
    pub(crate) index: Index,
    pub(crate) change_id: u64,
    /// True if writes behind the command have no effect.
    pub(crate) is_freeze: bool,
    pub(crate) responders: Vec<Responder<()>>,
}

impl ProposedCommand {
    /// Returns whether writes behind the command have no effect.
    pub(super) fn is_freeze(&self) -> bool {
        self.is_freeze
    }

    /// Returns the answer to another change that comes before this command is applied.
    pub(crate) fn refusal(&self, region_id: types::RegionId) -> Error {
        let stage = "an entry that changes its range is not applied yet";
        Error::Changing { region_id, change_id: self.change_id, stage }
    }

    /// Answers the callers when the leadership is lost: this peer may never see whether the command is applied.
    pub(crate) fn abandon(self) {
        for responder in self.responders {
            let error = "the leadership was lost before the command was applied: read the region to see whether it has changed";
            responder.reply(Err(Error::Undetermined(error)));
        }
    }
}

/// The stage of a snapshot that Raft has accepted.
pub(crate) enum InstallStage {
    /// The record becomes durable with the Ready of this number.
    Recording(u64, Box<SnapshotInstall>),
    /// The peers that end with the snapshot leave their actors. Those of these regions have not left yet.
    Closing(Vec<RegionId>, Box<SnapshotInstall>),
    /// The applier puts the data in place.
    Applying,
}

/// A merge as a peer of one of its regions knows it.
pub(crate) struct MergeDrive {
    pub(crate) part: Arc<MergePart>,
    /// The time at which this peer learned of the part, or lost its leader.
    pub(crate) since: Instant,
    /// The time of the next look at the other region.
    pub(crate) look_at: Instant,
    /// Callers that wait for the end of the merge.
    pub(crate) responders: Vec<Responder<()>>,
}

impl MergeDrive {
    pub(crate) fn deadline(&self) -> Instant {
        self.look_at
    }

    pub(crate) fn part(&self) -> &MergePart {
        &self.part
    }

    /// Looks at the other region in this round.
    pub(crate) fn hasten(&mut self, now: Instant) {
        self.look_at = now;
    }

    /// Gives the merge as much time as if it had just begun: the next leader goes on with it.
    pub(crate) fn begin_again(&mut self, now: Instant) {
        self.since = now;
    }
}

/// The first step of a merge, while the target's leader waits for the answers to its heartbeats.
pub(crate) struct WaitingMerge {
    pub(crate) command: MergeCommand,
    pub(crate) responder: Responder<()>,
    pub(crate) until: Instant,
}

/// The keys at which a region should be divided, and the reports of them.
pub(crate) struct Oversized {
    /// The version of the region in which the keys were found.
    pub(crate) version: u64,
    pub(crate) keys: Vec<Bytes>,
    pub(crate) report_count: u32,
    pub(crate) report_at: Instant,
}

impl Oversized {
    pub(crate) fn report_at(&self) -> Instant {
        self.report_at
    }
}
