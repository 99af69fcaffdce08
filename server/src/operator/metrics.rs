//! The metrics of this store, as Prometheus reads them.

use metrics::gauge;
use store::Stages;
use telemetry::names;

use super::requests;
use crate::{machine, state::State};

pub(crate) fn metrics_text(state: &State) -> String {
    let methods = requests::latencies(true).chain(requests::latencies(false));
    let mut latencies = vec![(names::SERVER_REQUEST_SECONDS, methods.collect())];
    if let Some(running) = state.running() {
        let regions = running.store.regions();
        gauge!(names::STORE_REGIONS).set(regions.len() as f64);
        gauge!(names::STORE_LEADERS).set(running.store.leader_count() as f64);
        gauge!(names::STORE_LEADERLESS)
            .set(regions.iter().filter(|region| region.leader.is_none()).count() as f64);
        let Stages { queue, log, replication, apply, .. } = running.store.stages();
        let stages = [("queue", queue), ("log", log), ("replication", replication), ("apply", apply)];
        latencies
            .push((names::WRITE_STAGE_SECONDS, stages.map(|(name, stage)| (name, stage.samples())).into()));
    }
    gauge!(names::PROCESS_START_SECONDS).set(state.started.0 as f64 / 1_000.0);
    let mut seconds = vec![(names::PROCESS_CPU_WAIT_SECONDS, state.sampler.lock().waited.as_secs_f64())];
    if let Some((cpu_seconds, resident_bytes)) = machine::process_use() {
        gauge!(names::PROCESS_RESIDENT_BYTES).set(resident_bytes);
        seconds.push((names::PROCESS_CPU_SECONDS, cpu_seconds));
    }
    state.exporter.render(&seconds, &latencies)
}
