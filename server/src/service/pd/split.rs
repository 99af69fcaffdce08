//! Splits at keys of any regions.

use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt, stream};
use placement::{
    Division, FindRegion, ScanRegions,
    core::division::{Action, Event, Outcome},
};
use tokio::time::{sleep, timeout};
use tonic::Status;
use types::{Epoch, RegionId};

use crate::{
    service::{limits::SPLIT_REQUESTS_AT_ONCE, status::status_of},
    state::Running,
};

/// Lets regions begin at all of these keys, whichever regions hold them. After `time` it returns what has been done by then.
pub(crate) async fn divide(
    running: &Running,
    keys: Vec<Bytes>,
    retry_limit: u64,
    time: Duration,
) -> Result<Outcome, Status> {
    let mut division = Division::new(running.key_mode, keys, retry_limit).map_err(status_of)?;
    match timeout(time, carry_out(running, &mut division)).await {
        Ok(result) => result.map_err(status_of),
        Err(_) => Ok(division.outcome()),
    }
}

async fn carry_out(running: &Running, division: &mut Division) -> placement::Result<Outcome> {
    let mut action = division.on(Event::Continue);
    loop {
        action = match action {
            Action::Scan(range) => division.on(Event::Scanned(running.call(ScanRegions::of(range)).await)),
            Action::Split(requests) => {
                let asked = stream::iter(requests).map(|request| running.call(request));
                let mut answers = asked.buffer_unordered(SPLIT_REQUESTS_AT_ONCE);
                let mut next = Action::None;
                while let Some(answer) = answers.next().await {
                    next = division.on(Event::Split(answer.map(|split| split.regions)));
                }
                next
            }
            Action::AwaitRegions(regions) => {
                await_regions(running, regions).await;
                division.on(Event::Continue)
            }
            Action::Wait(pause) => {
                tracing::debug!(?pause, "a split has failed, and is retried after a pause");
                sleep(pause).await;
                division.on(Event::Continue)
            }
            // No split is running here: `Split` has taken every answer.
            Action::None => division.on(Event::Continue),
            Action::Finish(result) => return result,
        }
    }
}

/// Waits until the directory has regions at these epochs, for as long as placement waits for them.
async fn await_regions(running: &Running, regions: Vec<(RegionId, Epoch)>) {
    for (region_id, epoch) in regions {
        let find = FindRegion::Awaited { region_id, epoch: Some(epoch) };
        if let Err(error) = running.call(find).await {
            tracing::debug!(region = %region_id, %error, "the directory does not know the region's new epoch yet");
        }
    }
}
