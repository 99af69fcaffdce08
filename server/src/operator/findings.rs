//! The findings of `sheaf check` as a metric, so that an alert covers each of them, also those that no store sees by itself.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use telemetry::names;
use tokio::{task::spawn_blocking, time::sleep};
use types::RegionId;

use crate::state::State;

const CHECK_INTERVAL: Duration = Duration::from_secs(30);

/// True if the metrics were scraped since the last check. Like them, it belongs to the process.
static IS_WANTED: AtomicBool = AtomicBool::new(false);

/// Notes a scrape. It cannot wait for a check, which asks every store.
pub(crate) fn want() {
    IS_WANTED.store(true, Ordering::Relaxed);
}

pub(super) fn leads_placement(state: &State) -> bool {
    let group = state.running().and_then(|running| running.store.region(RegionId::PLACEMENT));
    group.is_some_and(|here| here.leader.is_some_and(|leader| leader.id == here.peer.id))
}

/// Checks the cluster while this store leads placement and is scraped. One store is enough, and no cluster pays for a metric
/// that nobody reads.
pub(crate) async fn watch(state: Arc<State>) {
    let mut counts = BTreeMap::<_, u32>::new();
    loop {
        sleep(CHECK_INTERVAL).await;
        let found = match (leads_placement(&state), IS_WANTED.swap(false, Ordering::Relaxed)) {
            (false, _) => Vec::new(),
            (true, false) => continue,
            (true, true) => {
                let state = Arc::clone(&state);
                match spawn_blocking(move || ctl::finding_kinds(&state.address, &state.credentials)).await {
                    Ok(Ok(found)) => found,
                    // The last findings are the best that is known.
                    Ok(Err(_)) | Err(_) => continue,
                }
            }
        };
        counts.values_mut().for_each(|count| *count = 0);
        found.into_iter().for_each(|kind| *counts.entry(kind).or_default() += 1);
        for ((code, severity), count) in &counts {
            metrics::gauge!(names::CHECK_FINDINGS, "code" => *code, "severity" => severity.clone())
                .set(*count);
        }
    }
}
