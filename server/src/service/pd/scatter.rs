//! Scattering, for clients of PD. [`placement::core::scattering`] decides; here its requests are sent.

use std::time::Duration;

use placement::{
    Scattering,
    core::scattering::{Action, Event, Outcome},
};
use tokio::time::{sleep, timeout};
use tonic::Status;
use types::RegionId;

use crate::{service::status::status_of, state::Running};

/// Spreads regions over the stores. After `time` it returns what has been done by then.
pub(crate) async fn scatter(
    running: &Running,
    regions: impl IntoIterator<Item = u64>,
    group: String,
    retry_limit: u64,
    time: Duration,
) -> Result<Outcome, Status> {
    let regions = regions.into_iter().map(RegionId).collect();
    let mut scattering = Scattering::new(regions, group, retry_limit).map_err(status_of)?;
    match timeout(time, carry_out(running, &mut scattering)).await {
        Ok(result) => result.map_err(status_of),
        Err(_) => Ok(scattering.outcome()),
    }
}

async fn carry_out(running: &Running, scattering: &mut Scattering) -> placement::Result<Outcome> {
    let mut event = Event::Continue;
    loop {
        event = match scattering.on(event) {
            Action::Scatter(request) => Event::Scattered(running.call(request).await),
            Action::Wait(pause) => {
                sleep(pause).await;
                Event::Continue
            }
            Action::Finish(result) => return result,
        };
    }
}
