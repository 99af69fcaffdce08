//! The operations that placement does not carry out: the splits that operators ask of this store, and the drain of its
//! leaders. This store stops driving both when it restarts, so it keeps them in memory.

use std::collections::VecDeque;

use placement::OperationState;
use store::Store;
use types::{PeerRole, RegionId, StoreId, WallTime};

use crate::clock::wall_now;

/// The most splits of operators that a store remembers: as many as it carries out at one time.
const SPLITS_KEPT_MAX: usize = placement::limits::SPLITS_RUNNING_MAX;

/// The last local operations of this store.
#[derive(Default)]
pub(crate) struct LocalOperations {
    /// The oldest first.
    splits: VecDeque<OperationSummary>,
    /// The last drain of leaders, and their number at its start.
    drain: Option<(OperationSummary, u64)>,
}

/// The progress of an operation for which placement has no row.
#[derive(Clone, Debug)]
pub(crate) struct OperationSummary {
    pub(crate) id: u64,
    pub(crate) subject: Subject,
    /// `None`: the operation has ended, and may or may not have happened.
    pub(crate) state: Option<OperationState>,
    pub(crate) created: WallTime,
    pub(crate) progress_percent: u32,
    /// The time that the operation may still take; zero: not known.
    pub(crate) eta_millis: u64,
    /// The event that the operation waits for, or the reason for its end, in words.
    pub(crate) reason: String,
    pub(crate) author: String,
}

/// The change that an [`OperationSummary`] describes.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Subject {
    Split(RegionId),
    Drain(StoreId),
    DrainLeaders(StoreId),
}

impl LocalOperations {
    pub(crate) fn list(&mut self, store: &Store) -> Vec<OperationSummary> {
        self.running_drain(store);
        let mut all = Vec::from(self.splits.clone());
        for split in all.iter_mut().filter(|split| split.is_running()) {
            if let Subject::Split(region_id) = split.subject
                && store.region(region_id).is_some_and(|here| here.leader.is_none())
            {
                split.reason = "it has no leader".to_owned();
            }
        }
        all.extend(self.drain.iter().map(|(drain, _)| drain.clone()));
        all
    }

    /// Notes the start of a drain of leaders, unless one runs. Returns the id of the one that runs.
    pub(crate) fn begin_drain(&mut self, store: &Store, author: &str, id: u64) -> u64 {
        if let Some(drain) = self.running_drain(store) {
            return drain.id;
        }
        let drain =
            OperationSummary::begun(id, Subject::DrainLeaders(store.ident().store_id), wall_now(), author);
        self.drain = Some((drain, store.leader_count() as u64));
        id
    }

    pub(crate) fn cancel_drain(&mut self, store: &Store) {
        if let Some(drain) = self.running_drain(store) {
            drain.end(Some(OperationState::Cancelled), "an operator cancelled it");
        }
    }

    /// Brings the drain up to date, and returns it if it still runs.
    fn running_drain(&mut self, store: &Store) -> Option<&mut OperationSummary> {
        let (drain, total) = self.drain.as_mut().filter(|(drain, _)| drain.is_running())?;
        let mut led = store.regions();
        led.retain(|here| here.leader.is_some_and(|leader| leader.id == here.peer.id));
        let Some(last) = led.last() else {
            drain.end(Some(OperationState::Done), "");
            return None;
        };
        let mut peers = last.region.iter().flat_map(|region| &region.peers);
        let need = match peers.any(|peer| peer.id != last.peer.id && peer.role != PeerRole::Learner) {
            true => "waits for another replica that is up to date and fit to lead",
            false => "has no other voting replica: add a store",
        };
        let left = led.len() as u64;
        let (moved, elapsed_millis) =
            (total.saturating_sub(left), wall_now().0.saturating_sub(drain.created.0));
        drain.progress_percent = (100 * moved / (moved + left)).try_into().unwrap_or(100);
        drain.eta_millis = elapsed_millis.saturating_mul(left).checked_div(moved).unwrap_or(0);
        drain.reason = format!("{moved} of {} leaders have moved; region {} {need}", moved + left, last.id);
        Some(drain)
    }

    /// Notes the state of a split. No repeated request undoes one that is done.
    pub(crate) fn note_split(&mut self, split: OperationSummary) {
        match self.splits.iter_mut().find(|known| known.id == split.id) {
            Some(known) if known.state != Some(OperationState::Done) => *known = split,
            None => self.splits.push_back(split),
            Some(_) => {}
        }
        if self.splits.len() > SPLITS_KEPT_MAX {
            self.splits.pop_front();
        }
    }
}

impl OperationSummary {
    /// Returns an operation that runs, and has made no progress yet.
    pub(crate) fn begun(id: u64, subject: Subject, created: WallTime, author: &str) -> OperationSummary {
        OperationSummary {
            id,
            subject,
            state: Some(OperationState::Running),
            created,
            progress_percent: 0,
            eta_millis: 0,
            reason: String::new(),
            author: author.to_owned(),
        }
    }

    pub(crate) fn is_running(&self) -> bool {
        self.state == Some(OperationState::Running)
    }

    pub(crate) fn end(&mut self, state: Option<OperationState>, reason: &str) {
        (self.state, self.reason, self.eta_millis) = (state, reason.to_owned(), 0);
    }
}
