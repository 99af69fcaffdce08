//! The operations that placement does not carry out: the splits that operators ask of this store, and the drain of its
//! leaders. This store stops driving both when it restarts, so it keeps them in memory.
//!
//! # Caveats
//! A split has no progress and cannot be cancelled: its leader finds the keys in one read, and proposes them at once.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use placement::{
    Error, FindRegion, OperationState, PinRegions, SplitAt, SplitRegions, SplitRequest,
    limits::{CALL_DEADLINE, DIVISION_PAUSE},
};
use tokio::time::{Instant, sleep};
use types::{Feature, PeerRole, PinKind, PinTime, RegionId};

use super::{OperationSummary, Subject};
use crate::{
    clock::wall_now,
    state::{Running, State},
};

/// The most splits of operators that a store remembers: as many as it carries out at one time.
const SPLITS_KEPT_MAX: usize = placement::limits::SPLITS_RUNNING_MAX;

/// The time for which a store tries to pin a split.
const PIN_LATER_MAX: Duration = Duration::from_hours(1);

/// The last local operations of this store.
#[derive(Default)]
pub(crate) struct LocalOperations {
    /// The oldest first.
    splits: VecDeque<OperationSummary>,
    /// The last drain of leaders, and their number at its start.
    drain: Option<(OperationSummary, u64)>,
}

impl LocalOperations {
    pub(crate) fn list(&mut self, running: &Running) -> Vec<OperationSummary> {
        self.running_drain(running);
        let mut all = Vec::from(self.splits.clone());
        for split in all.iter_mut().filter(|split| split.is_running()) {
            if let Subject::Split(region_id) = split.subject
                && running.store.region(region_id).is_some_and(|here| here.leader.is_none())
            {
                split.reason = "it has no leader".to_owned();
            }
        }
        all.extend(self.drain.iter().map(|(drain, _)| drain.clone()));
        all
    }

    /// Notes the start of a drain of leaders, unless one runs. Returns the id of the one that runs.
    pub(crate) fn begin_drain(&mut self, running: &Running, author: &str, id: u64) -> u64 {
        if let Some(drain) = self.running_drain(running) {
            return drain.id;
        }
        let drain =
            OperationSummary::begun(id, Subject::DrainLeaders(running.ident.store_id), wall_now(), author);
        self.drain = Some((drain, running.store.leader_count() as u64));
        id
    }

    pub(crate) fn cancel_drain(&mut self, running: &Running) {
        if let Some(drain) = self.running_drain(running) {
            drain.end(Some(OperationState::Cancelled), "an operator cancelled it");
        }
    }

    /// Brings the drain up to date, and returns it if it still runs.
    fn running_drain(&mut self, running: &Running) -> Option<&mut OperationSummary> {
        let (drain, total) = self.drain.as_mut().filter(|(drain, _)| drain.is_running())?;
        let mut led = running.store.regions();
        led.retain(|here| here.leader.is_some_and(|leader| leader.id == here.peer.id));
        let Some(last) = led.last() else {
            drain.end(Some(OperationState::Done), "");
            return None;
        };
        let mut peers = last.region.iter().flat_map(|region| &region.peers);
        let need = match peers.any(|peer| peer.id != last.peer.id && peer.role != PeerRole::Learner) {
            true => "waits for another copy that is up to date and fit to lead",
            false => "has no other voting copy: add a store",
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
    fn note_split(&mut self, split: OperationSummary) {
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

/// Splits a region in a task of its own, which notes the end also if the caller has left. `None`: the store does not run.
pub(crate) async fn split(
    state: Arc<State>,
    author: &str,
    request: SplitRequest,
    pin: PinTime,
) -> Option<placement::Result<SplitRegions>> {
    let stage = match request.at {
        SplitAt::Keys(_) => "its leader waits for a majority",
        SplitAt::Parts(_) => "its leader reads it to find the keys",
    };
    let begun =
        OperationSummary::begun(request.change_id, Subject::Split(request.region_id), wall_now(), author);
    let mut split = OperationSummary { reason: stage.to_owned(), ..begun };
    let task = tokio::spawn(async move {
        let running = state.running()?;
        state.operations.lock().note_split(split.clone());
        let parent_id = request.region_id;
        let mut result = running.ask(request).await;
        match &result {
            Ok(_) => split.end(Some(OperationState::Done), ""),
            // The region may have been split.
            Err(error @ (Error::NotLeader { .. } | Error::Unavailable { .. })) => {
                split.end(None, &format!("no leader: {error}"));
            }
            // This text may quote a key, and operations go into bug reports.
            Err(Error::Invalid(_)) => {
                split.end(Some(OperationState::Failed), "the region cannot be divided in this way");
            }
            Err(error) => split.end(Some(OperationState::Failed), &error.to_string()),
        }
        state.operations.lock().note_split(split.clone());
        if let Ok(parts) = &result
            && let Err(error) = pin_split(running, parent_id, parts, pin, &split.author).await
        {
            tracing::warn!(region = %parent_id, %error, "a split is done, but not pinned yet");
            tokio::spawn(pin_later(Arc::clone(&state), parent_id, parts.clone(), pin, split.author));
            // A split needs no placement leader, so only a caller who has asked for the pin gets an error.
            if pin.is_demanded() {
                let reason =
                    "the region is split, but not pinned yet: this store pins it when placement is back";
                result = Err(Error::Unavailable { reason: reason.to_owned() });
            }
        }
        Some(result)
    });
    task.await.ok()?
}

/// Repeats [`pin_split`] while placement is down. Placement merges nothing meanwhile, nor for `merge_after` after its return.
async fn pin_later(
    state: Arc<State>,
    parent_id: RegionId,
    parts: SplitRegions,
    time: PinTime,
    author: String,
) {
    let deadline = Instant::now() + PIN_LATER_MAX;
    while let Some(running) = state.running().filter(|_| Instant::now() < deadline) {
        sleep(CALL_DEADLINE).await;
        if !matches!(
            pin_split(running, parent_id, &parts, time, &author).await,
            Err(Error::Unavailable { .. } | Error::NotLeader { .. } | Error::Busy { .. })
        ) {
            return;
        }
    }
}

/// Pins the boundaries that a split has made, as soon as the directory has them.
async fn pin_split(
    running: &Running,
    parent_id: RegionId,
    parts: &SplitRegions,
    time: PinTime,
    author: &str,
) -> placement::Result<()> {
    let region_ids: Vec<_> =
        parts.regions.iter().map(|region| region.id).filter(|id| *id != parent_id).collect();
    let is_wanted = time != PinTime::NONE && running.store.cluster_version().has(Feature::Pins);
    let Some(&region_id) = region_ids.last().filter(|_| is_wanted) else { return Ok(()) };
    let ask = PinRegions { region_ids, kinds: vec![PinKind::Split], time, author: author.to_owned() };
    let deadline = Instant::now() + CALL_DEADLINE;
    running.ask(FindRegion::Awaited { region_id, epoch: None }).await?;
    loop {
        match running.ask(ask.clone()).await {
            Err(Error::RegionNotFound(_)) if Instant::now() < deadline => sleep(DIVISION_PAUSE).await,
            result => return result,
        }
    }
}
