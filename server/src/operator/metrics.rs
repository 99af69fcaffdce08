//! The metrics of this store, as Prometheus reads them.

use metrics::gauge;
use placement::{has_live_majority, live_copy_count};
use store::Stages;
use telemetry::names;
use types::{Region, StoreState};

use super::requests;
use crate::{
    machine,
    state::{Running, State, VERSION},
};

pub(crate) fn metrics_text(state: &State) -> String {
    let methods = requests::latencies(true).chain(requests::latencies(false));
    let mut latencies = vec![(names::SERVER_REQUEST_SECONDS, methods.collect())];
    if let Some(running) = state.running() {
        let regions = running.store.regions();
        gauge!(names::STORE_REGIONS).set(regions.len() as f64);
        gauge!(names::STORE_LEADERS).set(running.store.leader_count() as f64);
        gauge!(names::STORE_LEADERLESS)
            .set(regions.iter().filter(|region| region.leader.is_none()).count() as f64);
        set_health(state, running, regions.iter().filter_map(|here| here.region.as_deref()));
        let Stages { queue, log, replication, apply, .. } = running.store.stages();
        let stages = [("queue", queue), ("log", log), ("replication", replication), ("apply", apply)];
        latencies
            .push((names::WRITE_STAGE_SECONDS, stages.map(|(name, stage)| (name, stage.samples())).into()));
    }
    gauge!(names::PROCESS_START_SECONDS).set(state.started.0 as f64 / 1_000.0);
    gauge!(names::BUILD_INFO, "version" => VERSION).set(1.0);
    if let Some((count, limit)) = machine::open_files() {
        gauge!(names::PROCESS_OPEN_FILES).set(count as f64);
        gauge!(names::PROCESS_OPEN_FILES_MAX).set(limit as f64);
    }
    let mut seconds = vec![(names::PROCESS_CPU_WAIT_SECONDS, state.sampler.lock().waited.as_secs_f64())];
    if let Some((cpu_seconds, resident_bytes)) = machine::process_use() {
        gauge!(names::PROCESS_RESIDENT_BYTES).set(resident_bytes);
        seconds.push((names::PROCESS_CPU_SECONDS, cpu_seconds));
    }
    state.exporter.render(&seconds, &latencies)
}

/// Counts the regions in danger by this store's own knowledge, because a scrape must not wait for a placement that is down.
fn set_health<'a>(state: &State, running: &Running, regions: impl Iterator<Item = &'a Region>) {
    let suspected = running.store.condition().suspected;
    let is_live = |id| !suspected.contains(&id);
    let store_count = state.book.records().iter().filter(|store| store.state != StoreState::Removed).count();
    let wanted_count = store_count.min(state.access.settings.borrow().voter_count as usize);
    let (mut without_majority, mut with_few_copies) = (0_u32, 0_u32);
    for region in regions {
        without_majority += u32::from(!has_live_majority(region, is_live));
        with_few_copies += u32::from(live_copy_count(region, is_live) < wanted_count);
    }
    gauge!(names::STORE_WITHOUT_MAJORITY).set(without_majority);
    gauge!(names::STORE_FEW_COPIES).set(with_few_copies);
}
