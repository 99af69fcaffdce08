//! An operator's split, and the pin of its boundaries.
//!
//! # Caveats
//! A split has no progress and cannot be cancelled: its leader finds the keys in one read, and proposes them at once.

use std::{sync::Arc, time::Duration};

use placement::{
    Error, FindRegion, OperationState, PinRegions, SplitAt, SplitRegions, SplitRequest,
    limits::{CALL_DEADLINE, DIVISION_PAUSE},
};
use tokio::time::{Instant, sleep};
use types::{PinKind, PinTime, RegionId};

use crate::{
    clock::wall_now,
    local_operations::{OperationSummary, Subject},
    state::{Running, State},
};

/// The time for which a store tries to pin a split.
const PIN_LATER_MAX: Duration = Duration::from_hours(1);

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
        // A split needs no placement leader, so the region is at fault, or the reason says what else.
        let mut result = running.call(request).await.map_err(|error| {
            if let Error::Unavailable { reason } = error {
                Error::Unready { region_id: parent_id, reason }
            } else {
                error
            }
        });
        match &result {
            Ok(_) => split.end(Some(OperationState::Done), ""),
            // The region may have been split.
            Err(error @ (Error::NotLeader { .. } | Error::Unavailable { .. } | Error::Unready { .. })) => {
                split.end(None, &error.to_string());
            }
            // This text may quote a key, and operations go into bug reports.
            Err(Error::Invalid(_)) => {
                split.end(Some(OperationState::Failed), "the region cannot be split in this way");
            }
            Err(error) => split.end(Some(OperationState::Failed), &error.to_string()),
        }
        state.operations.lock().note_split(split.clone());
        if let Ok(parts) = &result
            && let Err(error) = pin_split(running, parent_id, parts, pin, &split.author).await
        {
            tracing::warn!(region = %parent_id, %error, "a split is done, but not pinned yet");
            tokio::spawn(pin_later(Arc::clone(running), parent_id, parts.clone(), pin, split.author));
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
    running: Arc<Running>,
    parent_id: RegionId,
    parts: SplitRegions,
    time: PinTime,
    author: String,
) {
    let deadline = Instant::now() + PIN_LATER_MAX;
    while Instant::now() < deadline {
        sleep(CALL_DEADLINE).await;
        if !matches!(
            pin_split(&running, parent_id, &parts, time, &author).await,
            Err(Error::Unavailable { .. }
                | Error::Unready { .. }
                | Error::NotLeader { .. }
                | Error::Busy { .. })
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
    let Some(&region_id) = region_ids.last().filter(|_| time != PinTime::NONE) else { return Ok(()) };
    let request = PinRegions { region_ids, kinds: vec![PinKind::Split], time, author: author.to_owned() };
    let deadline = Instant::now() + CALL_DEADLINE;
    running.call(FindRegion::Awaited { region_id, epoch: None }).await?;
    loop {
        match running.call(request.clone()).await {
            Err(Error::RegionNotFound(_)) if Instant::now() < deadline => sleep(DIVISION_PAUSE).await,
            result => return result,
        }
    }
}
