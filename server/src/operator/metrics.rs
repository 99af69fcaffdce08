//! The metrics of this store, as Prometheus reads them.

use metrics::{counter, gauge};
use store::{RegionStatus, Stages};
use telemetry::names;
use types::{ClusterSettings, StoreState, WallTime};

use super::{
    cluster::{live_store, replicas_wanted},
    health::{Conditions, Problem},
    route_of,
};
use crate::{
    callers::Counts,
    machine,
    state::{Phase, Running, State, VERSION},
    stats::requests,
};

pub(crate) fn metrics_text(state: &State) -> String {
    let methods = requests::latencies(true).chain(requests::latencies(false));
    let mut latencies = vec![(names::SERVER_REQUEST_SECONDS, methods.collect())];
    let callers = state.callers.counts();
    let by_caller =
        |of: fn(&Counts) -> u64| Vec::from_iter(callers.iter().map(|(name, it)| (&**name, of(it))));
    let counters = [
        (names::CLIENT_WRITTEN_BYTES, by_caller(|it| it.written_bytes)),
        (names::CLIENT_READ_BYTES, by_caller(|it| it.read_bytes)),
        (names::CLIENT_REFUSED, by_caller(|it| it.refusal_count)),
    ];
    latencies.push((
        names::CLIENT_REQUEST_SECONDS,
        callers.iter().map(|(name, it)| (&**name, it.latency)).collect(),
    ));
    if let Some(running) = state.running() {
        let regions = running.store.regions();
        gauge!(names::STORE_REGIONS).set(regions.len() as f64);
        gauge!(names::STORE_LEADERS).set(running.store.leader_count() as f64);
        gauge!(names::STORE_LEADERLESS)
            .set(regions.iter().filter(|region| region.leader.is_none()).count() as f64);
        set_health(state, running, &regions);
        set_by_settings(&state.access.settings.borrow(), running.store.now().wall);
        let Stages { queue, log, replication, apply, .. } = running.store.stages();
        let stages = [("queue", queue), ("log", log), ("replication", replication), ("apply", apply)];
        latencies
            .push((names::WRITE_STAGE_SECONDS, stages.map(|(name, stage)| (name, stage.samples())).into()));
    }
    gauge!(names::PLACEMENT_LEADER).set(u8::from(state.running().is_some_and(|it| it.leads_placement())));
    gauge!(names::STORE_SERVING).set(u8::from(state.phase() == Phase::Serving));
    gauge!(names::PROCESS_START_SECONDS).set(state.started.0 as f64 / 1_000.0);
    gauge!(names::BUILD_INFO, "version" => VERSION).set(1.0);
    if let Some((count, limit)) = machine::open_files() {
        gauge!(names::PROCESS_OPEN_FILES).set(count as f64);
        gauge!(names::PROCESS_OPEN_FILES_MAX).set(limit as f64);
    }
    if let Some((read_bytes, written_bytes)) = machine::disk_use() {
        counter!(names::PROCESS_READ_BYTES).absolute(read_bytes);
        counter!(names::PROCESS_WRITTEN_BYTES).absolute(written_bytes);
    }
    let mut seconds = vec![(names::PROCESS_CPU_WAIT_SECONDS, state.sampler.lock().waited.as_secs_f64())];
    let stalled = state.running().map(|running| running.store.disk_use().state.kv.stalled);
    seconds.push((names::KV_WRITE_STALL_SECONDS, stalled.unwrap_or_default().as_secs_f64()));
    if let Some((cpu_seconds, resident_bytes)) = machine::process_use() {
        gauge!(names::PROCESS_RESIDENT_BYTES).set(resident_bytes);
        seconds.push((names::PROCESS_CPU_SECONDS, cpu_seconds));
    }
    state.exporter.render(&seconds, &counters, &latencies)
}

fn set_by_settings(settings: &ClusterSettings, now: WallTime) {
    let taken_at = settings.last_backup.as_ref().map(|last| last.taken_at).unwrap_or_default();
    gauge!(names::BACKUP_LAST_SECONDS).set(taken_at.0 as f64 / 1_000.0);
    gauge!(names::BACKUP_OVERDUE).set(u8::from(settings.is_backup_overdue(now)));
    gauge!(names::BACKUP_LAG).set(settings.feeds.backup_lag(now).map(|(_, lag)| lag).unwrap_or_default());
    gauge!(names::TXN_SAFE_POINT_LAG).set(settings.safe_point_lag(now));
    let standby = settings.standby();
    gauge!(names::RESTORE_OPEN)
        .set(u8::from(settings.restore.is_some() && standby.is_none_or(|it| !it.can_follow())));
    gauge!(names::STANDBY_LAG).set(standby.map(|it| it.lag(now)).unwrap_or_default());
}

/// Counts the regions in danger by this store's own knowledge, because a scrape must not wait for a placement that is down.
fn set_health(state: &State, running: &Running, regions: &[RegionStatus]) {
    // The address book of a store that has always been alone is empty.
    let own = state.record(running.ident.store_id, running.ident.incarnation, 0);
    let (condition, records) = (running.store.condition(), [vec![own], state.book.records()].concat());
    let live =
        records.iter().filter(|it| it.state != StoreState::Removed && !condition.suspected.contains(&it.id));
    let conditions = Conditions {
        live: live
            .map(|record| (record.id, live_store(record, running.ident.store_id, &condition)))
            .collect(),
        replicas_wanted: replicas_wanted(state, running, state.access.settings.borrow().voter_count),
    };
    let routes =
        regions.iter().filter_map(|here| Some(route_of(here.region.as_deref()?.clone(), here.leader)));
    let problems: Vec<_> = routes.flat_map(|route| conditions.judge(&route).problems).collect();
    for (name, problem) in [
        (names::STORE_WITHOUT_MAJORITY, Problem::NoMajority),
        (names::STORE_WITHOUT_WRITES, Problem::NoWrites),
        (names::STORE_FEW_COPIES, Problem::FewReplicas),
    ] {
        gauge!(name).set(problems.iter().filter(|found| **found == problem).count() as f64);
    }
}
