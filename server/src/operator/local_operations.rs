//! The operations that placement does not carry out: the splits that operators ask of this store, and the drain of its
//! leaders. This store stops driving both when it restarts, so it keeps them in memory.
//!
//! # Caveats
//! A split has no progress and cannot be cancelled: its leader finds the keys in one read, and proposes them at once.

use std::{collections::VecDeque, sync::Arc};

use placement::{SplitAt, SplitRegions, SplitRequest};
use proto::placement::{OperationKind, OperationRow, OperationState};
use tonic::{Code, Status};
use types::{PeerRole, RegionId};

use crate::{
    access::Caller,
    clock::wall_now,
    service::{not_started, status_of},
    state::{Running, State},
};

/// The most splits of operators that a store remembers: as many as it carries out at one time.
const SPLITS_KEPT_MAX: usize = placement::limits::SPLITS_RUNNING_MAX;

/// The last local operations of this store.
#[derive(Default)]
pub(crate) struct LocalOperations {
    /// The oldest first.
    splits: VecDeque<OperationRow>,
    /// The last drain of leaders, and their number at its start.
    drain: Option<(OperationRow, u64)>,
}

impl LocalOperations {
    pub(crate) fn list(&mut self, running: &Running) -> Vec<OperationRow> {
        self.running_drain(running);
        let mut rows = Vec::from(self.splits.clone());
        for row in rows.iter_mut().filter(|row| row.state() == OperationState::Running) {
            if running.store.region(RegionId(row.region_id)).is_some_and(|here| here.leader.is_none()) {
                row.reason = "it has no leader".to_owned();
            }
        }
        rows.extend(self.drain.iter().map(|(row, _)| row.clone()));
        rows
    }

    /// Notes the start of a drain of leaders, unless one runs. Returns the id of the one that runs.
    pub(crate) fn begin_drain(&mut self, running: &Running, caller: &Caller, id: u64) -> u64 {
        if let Some(row) = self.running_drain(running) {
            return row.id;
        }
        let row = OperationRow {
            store_id: running.ident.store_id.0,
            ..begun(id, OperationKind::DrainLeaders, caller)
        };
        self.drain = Some((row, running.store.leader_count() as u64));
        id
    }

    pub(crate) fn cancel_drain(&mut self, running: &Running) {
        if let Some(row) = self.running_drain(running) {
            end(row, OperationState::Cancelled, "an operator cancelled it");
        }
    }

    /// Brings the drain up to date, and returns it if it still runs.
    fn running_drain(&mut self, running: &Running) -> Option<&mut OperationRow> {
        let (row, total) = self.drain.as_mut().filter(|(row, _)| row.state() == OperationState::Running)?;
        let mut led = running.store.regions();
        led.retain(|here| here.leader.is_some_and(|leader| leader.id == here.peer.id));
        let Some(last) = led.last() else {
            end(row, OperationState::Done, "");
            return None;
        };
        let mut peers = last.region.iter().flat_map(|region| &region.peers);
        let need = match peers.any(|peer| peer.id != last.peer.id && peer.role != PeerRole::Learner) {
            true => "waits for another copy that is up to date and fit to lead",
            false => "has no other voting copy: add a store",
        };
        let left = led.len() as u64;
        let (moved, elapsed_millis) =
            (total.saturating_sub(left), wall_now().0.saturating_sub(row.created_at_millis));
        row.progress_percent = (100 * moved / (moved + left)).try_into().unwrap_or(100);
        row.eta_millis = elapsed_millis.saturating_mul(left).checked_div(moved).unwrap_or(0);
        row.reason = format!("{moved} of {} leaders have moved; region {} {need}", moved + left, last.id);
        Some(row)
    }

    /// Notes the state of a split that has an id. No repeated request undoes one that is done.
    fn note_split(&mut self, row: OperationRow) {
        match self.splits.iter_mut().find(|known| known.id == row.id) {
            Some(known) if known.state() != OperationState::Done => *known = row,
            None if row.id != 0 => self.splits.push_back(row),
            Some(_) | None => {}
        }
        if self.splits.len() > SPLITS_KEPT_MAX {
            self.splits.pop_front();
        }
    }
}

/// Splits a region in a task of its own, which notes the end also if the caller has left.
pub(crate) async fn split(
    state: Arc<State>,
    caller: &Caller,
    request: SplitRequest,
) -> Result<SplitRegions, Status> {
    let stage = match request.at {
        SplitAt::Keys(_) => "its leader waits for a majority",
        SplitAt::Parts(_) => "its leader reads it to find the keys",
    };
    let mut row = OperationRow {
        region_id: request.region_id.0,
        reason: stage.to_owned(),
        ..begun(request.change_id, OperationKind::Split, caller)
    };
    let task = tokio::spawn(async move {
        let running = state.running().ok_or_else(not_started)?;
        state.operations.lock().note_split(row.clone());
        let result = running.ask(request).await.map_err(status_of);
        match result.as_ref().map_err(|status| (status.code(), status.message())) {
            Ok(_) => end(&mut row, OperationState::Done, ""),
            // The region may have been split.
            Err((Code::Unavailable, text)) => end(&mut row, OperationState::Unspecified, text),
            // This text may quote a key, and operations go into bug reports.
            Err((Code::InvalidArgument, _)) => {
                end(&mut row, OperationState::Failed, "the region cannot be divided in this way")
            }
            Err((_, text)) => end(&mut row, OperationState::Failed, text),
        }
        state.operations.lock().note_split(row);
        result
    });
    task.await.map_err(|_| Status::unavailable("the store is stopping"))?
}

fn begun(id: u64, kind: OperationKind, caller: &Caller) -> OperationRow {
    OperationRow {
        id,
        kind: kind.into(),
        state: OperationState::Running.into(),
        created_at_millis: wall_now().0,
        author: caller.name().to_owned(),
        ..OperationRow::default()
    }
}

fn end(row: &mut OperationRow, state: OperationState, reason: &str) {
    (row.state, row.reason, row.eta_millis) = (state.into(), reason.to_owned(), 0);
}
