//! Operations: everything that changes the regions and peers of this store. Each operation has a module.
//!
//! | operation | module | cause |
//! | --- | --- | --- |
//! | divide a region | [`split`] | a [`RegionCommand`] in the region's log |
//! | join two neighbours | [`merge`] | region commands in the logs of both |
//! | change the peers of a region | [`change_peers`] | configurations in the region's log |
//! | replace the data of a peer | [`snapshot`] | a leader that has truncated the log that the peer needs |
//! | create a peer without data | [`create`] | a message of the region's leader |
//! | end a peer | [`destroy`] | a configuration without the peer |
//! | take a corrupt peer out of its region | [`quarantine`] | an order of placement, or a failure of the peer |
//! | lead without a majority, or begin a region anew | [`recovery`] | an operator's plan |
//!
//! The rounds of the raft workers, apply workers and the log writer know no operation by name. They call the functions
//! of [`stages`] and [`hooks`]:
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
//! every record without a mark ([`mod@replay`]). So a crash at any moment leaves an operation either undone or done.
//!
//! A command without a record, such as the first steps of a merge, takes effect in stage 2. A peer whose region was
//! absorbed ends with the record of its neighbour ([`close`]).
//!
//! Each operation has a state type and a step function, which shows its stages from top to bottom. The stages are
//! [mail](crate::mail).
//!
//! | state | step |
//! | --- | --- |
//! | [`split::Oversized`], then [`ReachedCommand::Split`] | [`split::step`] |
//! | [`merge::Merging`], then [`ReachedCommand::Absorb`] | [`merge::step`] |
//! | [`change_peers::PeersChange`] | [`change_peers::step`] |
//! | [`snapshot::Incoming`] | [`snapshot::step`] |
//! | [`destroy::Removal`] | [`destroy::step`] |
//!
//! [`State`] holds them, and says which exclude each other. A step knows neither `Peer` nor `RaftWorker`: it acts on a peer
//! through [`Context`], and finds, adds and removes peers through [`Host`].
//!
//! A further operation is a module and a variant of [`RegionCommand`], [`ReachedCommand`], `Effect` and
//! `LifecycleChange`. The compiler then names every `match` that needs an arm.

mod change_peers;
mod close;
mod context;
mod create;
mod destroy;
mod hooks;
mod host;
mod journal;
mod merge;
mod propose;
pub(crate) mod quarantine;
mod recovery;
pub(crate) mod replay;
mod rows;
pub(crate) mod snapshot;
mod split;
mod stages;

use std::{collections::BTreeSet, num::NonZeroU64};

use types::{Index, Instant, Region, RegionCommand};

pub(crate) use self::{
    context::{Context, Notes},
    create::create_peer,
    destroy::{Trash, can_end, ending_peers, question_due},
    hooks::{advance, on_applied, on_leadership_lost, on_persisted, on_ready, tick},
    host::{Host, Lifecycle, Peers},
    merge::resume_merge,
    replay::{last_sequence, replay},
    snapshot::delete_stray_files,
    stages::{end_peer, finish_record, remove_record, step},
};
use crate::{
    error::Result,
    mail::{Closing, ReachedCommand},
    merge_part::MergePart,
};

/// The operations on a region, as its peer holds them.
pub(crate) struct Operations {
    /// The name of the last command that was applied.
    last_command: Option<NonZeroU64>,
    /// Absent in nearly every peer.
    active: Option<Box<State>>,
}

/// The operations under way. The variants of one field exclude each other.
pub(crate) struct State {
    proposal: Option<Proposal>,
    rewrite: Option<Rewrite>,
    /// Set while the region is too large.
    split: Option<split::Oversized>,
    merge: merge::Merging,
    removal: destroy::Removal,
    /// Set while this peer is to end because a neighbour absorbs its region.
    closing: Option<Box<Closing>>,
    /// The time at which the leader tries the next step of a change of peers.
    next_step: Instant,
    /// Entries in the log that change the region itself and are not applied.
    region_entries: BTreeSet<Index>,
}

/// The one change that a leader drives through its log. Each is planned for an epoch, which the other would outdate.
enum Proposal {
    Peers(change_peers::PeersChange),
    Command(propose::ProposedCommand),
}

/// The one change of a peer's data that needs a record. Effects must enter the KV engine in the order of their records.
enum Rewrite {
    Snapshot(snapshot::Incoming),
    /// A split or a merge at which the applier has stopped.
    Command(Box<ReachedCommand>),
}

impl Operations {
    pub(crate) fn new(last_command: Option<u64>) -> Operations {
        Operations { last_command: last_command.and_then(NonZeroU64::new), active: None }
    }

    /// Returns whether any operation is under way. The region does not sleep until it is done.
    pub(crate) fn has_work(&self) -> bool {
        self.active.as_deref().is_some_and(State::has_work)
    }

    /// Returns whether the leader has to know which followers answer. A split does not, and may wait for as long as a fault lasts.
    pub(crate) fn needs_answers(&self) -> bool {
        self.state().change().is_some() || self.state().merge.needs_answers()
    }

    /// Returns whether writes wait because the region may end: behind the entry that freezes it they have no effect.
    pub(crate) fn holds_writes(&self) -> bool {
        self.state().merge.part().is_some_and(MergePart::is_frozen)
            || self.state().proposed().is_some_and(|it| it.is_freeze())
    }

    /// Returns whether a merge ends the region for certain.
    pub(crate) fn is_sealed(&self) -> bool {
        self.state().merge.part().is_some_and(MergePart::is_sealed)
    }

    /// Returns the time at which the next step is due without mail.
    pub(crate) fn deadline(&self) -> Instant {
        let Some(state) = &self.active else { return Instant::MAX };
        let report = state.split.as_ref().map_or(Instant::MAX, split::Oversized::report_at);
        state.next_step.min(report).min(state.merge.deadline())
    }

    /// Ends a round, and frees the state if nothing is under way. Returns the last entry that changes the region and is committed
    /// and not applied.
    pub(crate) fn settle(&mut self, applied: Index, commit: Index) -> Option<Index> {
        self.active.as_mut()?.region_entries.retain(|index| *index > applied);
        self.active
            .take_if(|it| !it.has_work() && it.next_step == Instant::MAX && it.region_entries.is_empty());
        self.state().region_entries.range(..=commit).next_back().copied()
    }

    fn state(&self) -> &State {
        self.active.as_deref().unwrap_or(const { &State::IDLE })
    }

    /// Returns whether this command is the last one that was applied.
    fn is_last(&self, change_id: u64) -> bool {
        self.last_command.is_some_and(|last| last.get() == change_id)
    }
}

impl State {
    const IDLE: State = State {
        proposal: None,
        rewrite: None,
        split: None,
        merge: merge::Merging::NONE,
        removal: destroy::Removal::NONE,
        closing: None,
        next_step: Instant::MAX,
        region_entries: BTreeSet::new(),
    };

    fn has_work(&self) -> bool {
        self.proposal.is_some()
            || self.rewrite.is_some()
            || self.split.is_some()
            || self.merge.has_work()
            || self.removal.has_work()
            || self.closing.is_some()
    }

    fn change(&self) -> Option<&change_peers::PeersChange> {
        if let Some(Proposal::Peers(change)) = &self.proposal { Some(change) } else { None }
    }

    fn end_change(&mut self) {
        self.proposal.take_if(|it| matches!(it, Proposal::Peers(_)));
    }

    fn proposed(&self) -> Option<&propose::ProposedCommand> {
        if let Some(Proposal::Command(command)) = &self.proposal { Some(command) } else { None }
    }

    fn begin_rewrite(&mut self, rewrite: Rewrite) {
        debug_assert!(
            !matches!(
                (&self.rewrite, &rewrite),
                (Some(Rewrite::Snapshot(_)), _) | (Some(_), Rewrite::Snapshot(_))
            ),
            "a snapshot excludes every other change of the data"
        );
        self.rewrite = Some(rewrite);
    }

    fn reached(&self) -> Option<&ReachedCommand> {
        if let Some(Rewrite::Command(command)) = &self.rewrite { Some(command) } else { None }
    }

    fn reached_mut(&mut self) -> Option<&mut ReachedCommand> {
        if let Some(Rewrite::Command(command)) = &mut self.rewrite { Some(command) } else { None }
    }

    /// Returns whether Raft has still to decide on a snapshot that has arrived.
    fn has_undecided_snapshot(&self) -> bool {
        matches!(self.rewrite, Some(Rewrite::Snapshot(snapshot::Incoming::Received(_))))
    }

    /// Returns whether a snapshot is being put in place.
    fn is_installing(&self) -> bool {
        matches!(self.rewrite, Some(Rewrite::Snapshot(snapshot::Incoming::Installing(..))))
    }
}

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
