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
use transport::Credentials;

use crate::state::Running;

const CHECK_INTERVAL: Duration = Duration::from_secs(30);

/// True if the metrics were scraped since the last check. Like them, it belongs to the process.
static IS_WANTED: AtomicBool = AtomicBool::new(false);

/// Notes a scrape. It cannot wait for a check, which asks every store.
pub(crate) fn want() {
    IS_WANTED.store(true, Ordering::Relaxed);
}

/// Checks the cluster while this store leads placement and is scraped. One store is enough, and no cluster pays for a metric
/// that nobody reads.
pub(crate) async fn watch(running: Arc<Running>, address: String, credentials: Credentials) {
    let mut counts = BTreeMap::<_, u32>::new();
    loop {
        sleep(CHECK_INTERVAL).await;
        let found = match (running.leads_placement(), IS_WANTED.swap(false, Ordering::Relaxed)) {
            (false, _) => Vec::new(),
            (true, false) => continue,
            (true, true) => {
                let (address, credentials) = (address.clone(), credentials.clone());
                match spawn_blocking(move || ctl::finding_kinds(&address, &credentials)).await {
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
