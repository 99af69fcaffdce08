//! The wait for a status that shows no passing trouble.

use std::time::Duration;

use proto::admin::{ClusterStatusResponse, VitalsRequest};
use tokio::time::{Instant, sleep};

use crate::{
    Context, Result,
    links::broken_links,
    verdict::{Judgement, Verdict},
};

/// The time for which a status may be asked for again while something is unavailable: an election or a hand-over is over
/// soon, and a new placement leader has soon heard every store.
pub(crate) const SETTLE_MAX: Duration = Duration::from_secs(3);
pub(crate) const SETTLE_INTERVAL: Duration = Duration::from_millis(200);

impl Context {
    /// Asks for the state of the cluster until nothing is unavailable, for at most [`SETTLE_MAX`].
    pub(crate) async fn settled_status(&self, vitals: VitalsRequest) -> Result<ClusterStatusResponse> {
        let deadline = Instant::now() + SETTLE_MAX;
        loop {
            let status = self.status_across_links(vitals).await?;
            let serves = Judgement::of(&status).verdict != Verdict::Unavailable;
            let is_settled = (serves || status.settings.is_none()) && broken_links(&status).is_empty();
            if is_settled || Instant::now() >= deadline {
                return Ok(status);
            }
            sleep(SETTLE_INTERVAL).await;
        }
    }
}
