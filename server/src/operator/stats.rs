//! The stats of this store: load, latency and waits, for the last seconds and for the last hour (decision 0036).

use std::{
    collections::BTreeMap,
    ops::Add,
    time::{Duration, Instant},
};

use proto::admin::{DiskUse, Period, RegionEstimate, RegionLoad, StoreCertificate, Vitals, VitalsRequest};
use store::{Reason, Stages};
use telemetry::Samples;
use types::{RegionId, RegionSize};

use super::metrics_text;
use crate::{
    clock::wall_now,
    machine,
    state::{Running, State},
    stats::{history, refusals, requests, sampler::Reading},
};

/// The number of regions whose load every answer has.
pub(crate) const BUSIEST_COUNT: usize = 10;

/// Takes a reading.
pub(crate) fn sample(state: &State, running: &Running) {
    let Stages { queue, log, replication, apply, fsync } = running.store.stages();
    let [writes, reads] = [true, false].map(|is_write| {
        requests::latencies(is_write).map(|(_, samples)| samples).fold(Samples::default(), Add::add)
    });
    let disk = running.store.disk_use();
    let reading = Reading {
        at: Instant::now(),
        missed_read_count: disk.missed_read_count,
        stalled: disk.state.kv.stalled,
        contention: running.store.contention(),
        latencies: [
            writes,
            reads,
            fsync.samples(),
            queue.samples(),
            log.samples(),
            replication.samples(),
            apply.samples(),
        ],
        thread_times: machine::thread_times(),
        error_count: refusals::error_count(),
        overload_refusal_count: refusals::overload_count(),
        loads: running.load.take().into_iter().map(load_of).collect(),
    };
    let space = state.settings.data_dir.as_deref().map(machine::disk_space).unwrap_or_default();
    metrics::gauge!(telemetry::names::STORE_CAPACITY_BYTES).set(space.capacity_bytes as f64);
    let present = Period {
        end_millis: wall_now().0,
        free_bytes: space.available_bytes,
        capacity_bytes: space.capacity_bytes,
        used_bytes: disk.state.used_bytes,
        clock_offset_millis: running.store.condition().clock_offset_ms,
        level0_files: disk.state.kv.level0_count,
        pending_compaction_bytes: disk.state.kv.pending_compaction_bytes,
        ..Period::default()
    };
    let ended = state.sampler.lock().push(reading, present);
    if let Some((period, loads)) = ended {
        let keyed = loads.into_iter().filter_map(|load| {
            let region = running.store.region(RegionId(load.region_id))?.region?;
            Some((running.key_mode.named_range(region.range.clone()), load))
        });
        let slot = history::slot_of(&period, keyed);
        state.history.lock().add(&slot);
    }
}

/// Returns the stats of this store.
pub(crate) fn vitals(state: &State, running: &Running, request: VitalsRequest) -> Vitals {
    let store::StoreCondition { unfitness, delays, missing_witnesses, .. } = running.store.condition();
    let reasons = Reason::ALL.into_iter().filter(|reason| unfitness.has(*reason));
    let certificate = state.credentials.tls().map(|tls| {
        let own = tls.certificate();
        StoreCertificate {
            name: own.name,
            serial: own.serial,
            expires_at_millis: own.expires.min(tls.ca_expires()).0,
        }
    });
    let metrics = if request.has_metrics { metrics_text(state) } else { String::new() };
    let sizes = if request.has_sizes { estimates(running) } else { Vec::new() };
    let (oldest_lock_ts, oldest_lock_age) = state.oldest_lock.lock().unwrap_or_default();
    let clock_leads = leads_of(running.store.clock_leads());
    let connections = Some(state.connections.report());
    let (caller_loads, omitted_caller_count) = state.callers.loads();
    let slow_span = Some(Duration::from_millis(request.slow_span_millis)).filter(|span| !span.is_zero());
    let (slow_requests, omitted_slow_count) =
        slow_span.map(|span| state.callers.slowest(span)).unwrap_or_default();
    let sampler = state.sampler.lock();
    Vitals {
        store_id: running.ident.store_id.0,
        recent: sampler.recent(),
        history: if request.has_history { sampler.history.clone().into() } else { Vec::new() },
        regions: sampler.busiest(if request.has_all_regions { usize::MAX } else { BUSIEST_COUNT }),
        unfit_reasons: reasons.map(|reason| reason.name().to_owned()).collect(),
        missing_witness_store_ids: missing_witnesses.iter().map(|id| id.0).collect(),
        lane_delays: delays.into_iter().map(delay_of).collect(),
        reserve_bytes: running.store.reserve_bytes() + running.store.disk_use().state.working_bytes,
        region_split_bytes: running.store.region_split_bytes(),
        configuration: state
            .settings
            .texts()
            // Machines may differ, and `sheaf check` looks for keys that people have set differently.
            .filter(|(name, _)| !state.settings.is_fitted(name))
            .filter_map(|(name, text)| Some((name.to_owned(), text?.to_owned())))
            .collect(),
        certificate,
        connections,
        caller_loads,
        omitted_caller_count,
        slow_requests,
        omitted_slow_count,
        journals: journal_use(&running.store),
        applied_index: running.store.region(RegionId(request.region_id)).map(|region| region.applied.index.0),
        metrics,
        store: Some(state.record(running.ident.store_id, running.ident.incarnation, 0).into()),
        cluster_version: running.store.cluster_version().0,
        clock_leads: Some(clock_leads),
        oldest_lock_ts: oldest_lock_ts.0,
        oldest_lock_millis: u64::try_from(oldest_lock_age.as_millis()).unwrap_or(u64::MAX),
        disk_use: Some(disk_use_of(running.store.disk_use())),
        unreadable_rows: state.unreadable_rows.lock().clone().unwrap_or_default(),
        sizes,
        commit_indexes: if request.has_commit_indexes {
            commit_indexes(&running.store)
        } else {
            BTreeMap::new()
        },
        callers: if request.has_callers { state.access.seen_names() } else { Vec::new() },
        ..Vitals::default()
    }
}

fn journal_use(store: &store::Store) -> Option<proto::admin::JournalUse> {
    let store::JournalUse { size_bytes, budget_bytes, span, held_for } = store.journal_use();
    let [span_millis, held_millis] = [span, held_for].map(proto::convert::Field::into_wire);
    let usage = proto::admin::JournalUse { size_bytes, budget_bytes, span_millis, held_millis };
    store.cluster_version().has(types::Feature::JournalHolds).then_some(usage)
}

fn delay_of(delay: store::LaneDelay) -> proto::admin::LaneDelay {
    proto::admin::LaneDelay {
        to_store_id: delay.to.0,
        lane: delay.lane.name().to_owned(),
        backlog_millis: u64::try_from(delay.backlog.as_millis()).unwrap_or(u64::MAX),
        is_stuck: delay.is_stuck,
    }
}

fn commit_indexes(store: &store::Store) -> BTreeMap<u64, u64> {
    store
        .regions()
        .iter()
        .map(|peer| (peer.id.0, if peer.is_quarantined { 0 } else { peer.commit_index.0 }))
        .collect()
}

/// Returns the sizes of the regions that this store leads. Only a leader corrects its estimate by counting.
fn estimates(running: &Running) -> Vec<RegionEstimate> {
    let led = running
        .store
        .regions()
        .into_iter()
        .filter(|here| here.leader.is_some_and(|it| it.id == here.peer.id));
    led.map(|here| RegionEstimate {
        region_id: here.id.0,
        size_bytes: here.size.size_bytes,
        key_count: here.size.key_count,
    })
    .collect()
}

/// Takes the sizes out of the stats of all stores. Placement's own figures may lag by a mebibyte for each region.
pub(crate) fn take_sizes(all: &mut [Vitals]) -> BTreeMap<RegionId, RegionSize> {
    let estimates = all.iter_mut().flat_map(|vitals| std::mem::take(&mut vitals.sizes));
    estimates
        .map(|it| (RegionId(it.region_id), RegionSize { size_bytes: it.size_bytes, key_count: it.key_count }))
        .collect()
}

fn load_of((region_id, load): (RegionId, store::RegionLoad)) -> RegionLoad {
    let store::RegionLoad { write_count, read_count, written_bytes, read_bytes, .. } = load;
    RegionLoad { region_id: region_id.0, writes: write_count, reads: read_count, written_bytes, read_bytes }
}

fn disk_use_of(disk: store::DiskUse) -> DiskUse {
    DiskUse {
        used_bytes: disk.state.used_bytes,
        trash_bytes: disk.state.trash_bytes,
        regions_left: disk.regions_left,
        regions_failed: disk.regions_failed,
        is_compacting: disk.is_compacting,
        lacked_room: disk.state.kv.lacked_room,
        snapshot_lack: disk.snapshot_lack.map(|lack| proto::admin::SnapshotLack {
            region_id: lack.region_id.0,
            needed_bytes: lack.needed_bytes,
            room_bytes: lack.room_bytes,
        }),
    }
}

fn leads_of(leads: store::ClockLeads) -> proto::admin::ClockLeads {
    proto::admin::ClockLeads {
        timestamp_millis: leads.timestamp_ms,
        region_clock_millis: leads.region_clock_ms,
        region_count: leads.region_count,
    }
}
