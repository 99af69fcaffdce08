//! The stats of this store: load, latency and waits, for the last seconds and for the last hour (decision 0036).

use std::{
    cmp::Reverse,
    collections::{BTreeMap, VecDeque},
    ops::Add,
    time::{Duration, Instant},
};

use proto::admin::{
    DiskUse, Period, RegionEstimate, RegionLoad, Requests, StoreCertificate, Vitals, VitalsRequest,
};
use store::{Contention, Reason, Stages};
use telemetry::Samples;
use types::{RegionId, RegionSize};

use super::{history, metrics_text, refusals, requests};
use crate::{
    clock::wall_now,
    machine,
    state::{Running, State},
};

/// The number of readings, a second apart, that make a period.
const PERIOD_READINGS: usize = 5;
/// An hour.
const PERIODS_MAX: usize = 720;
/// The number of regions whose load every answer has.
pub(crate) const BUSIEST_COUNT: usize = 10;

/// The last readings, and the periods that earlier ones have made.
#[derive(Default)]
pub(crate) struct Sampler {
    readings: VecDeque<Reading>,

    recent: Period,
    history: VecDeque<Period>,
    /// The time for which threads have waited for a processor, also those that have ended.
    pub(super) waited: Duration,
}

/// The counters of the store at one moment.
struct Reading {
    at: Instant,
    /// Writes, reads, fsyncs, and the four stages.
    latencies: [Samples; 7],
    thread_times: [Duration; 2],
    error_count: u64,
    overload_refusal_count: u64,
    missed_read_count: u64,
    stalled: Duration,
    contention: Contention,
    /// The counts since the reading before.
    loads: Vec<RegionLoad>,
}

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
    let store::StoreCondition { unfitness, delays, .. } = running.store.condition();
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
    let sampler = state.sampler.lock();
    Vitals {
        store_id: running.ident.store_id.0,
        recent: (!sampler.readings.is_empty()).then_some(sampler.recent),
        history: if request.has_history { sampler.history.clone().into() } else { Vec::new() },
        regions: sampler.busiest(if request.has_all_regions { usize::MAX } else { BUSIEST_COUNT }),
        unfit_reasons: reasons.map(|reason| reason.name().to_owned()).collect(),
        lane_delays: delays.into_iter().map(delay_of).collect(),
        reserve_bytes: running.store.reserve_bytes() + running.store.disk_use().state.working_bytes,
        region_split_bytes: state.settings.store.region_split_bytes,
        configuration: state
            .settings
            .texts()
            // Machines may differ, and `sheaf check` looks for keys that people have set differently.
            .filter(|(name, _)| !state.settings.is_fitted(name))
            .filter_map(|(name, text)| Some((name.to_owned(), text?.to_owned())))
            .collect(),
        certificate,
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

fn delay_of(delay: store::LaneDelay) -> proto::admin::LaneDelay {
    proto::admin::LaneDelay {
        to_store_id: delay.to.0,
        lane: delay.lane.name().to_owned(),
        backlog_millis: u64::try_from(delay.backlog.as_millis()).unwrap_or(u64::MAX),
        is_stuck: delay.is_stuck,
    }
}

fn commit_indexes(store: &store::Store) -> BTreeMap<u64, u64> {
    let peers =
        if store.cluster_version().has(types::Feature::Healing) { store.regions() } else { Vec::new() };
    peers.iter().map(|peer| (peer.id.0, if peer.is_quarantined { 0 } else { peer.commit_index.0 })).collect()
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
    let store::RegionLoad { write_count, read_count, written_bytes, read_bytes } = load;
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
    }
}

fn leads_of(leads: store::ClockLeads) -> proto::admin::ClockLeads {
    let (forgotten_millis, forgotten_region) = leads.forgotten.unwrap_or_default();
    proto::admin::ClockLeads {
        timestamp_millis: leads.timestamp_ms,
        region_clock_millis: leads.region_clock_ms,
        region_count: leads.region_count,
        forgotten_millis,
        forgotten_region_id: forgotten_region.0,
    }
}

/// Adds up the loads of each region.
pub(crate) fn sum_loads<'a>(loads: impl Iterator<Item = &'a RegionLoad>) -> BTreeMap<u64, RegionLoad> {
    let mut sums = BTreeMap::<u64, RegionLoad>::new();
    for load in loads {
        let sum = sums.entry(load.region_id).or_default();
        sum.region_id = load.region_id;
        sum.writes += load.writes;
        sum.reads += load.reads;
        sum.written_bytes += load.written_bytes;
        sum.read_bytes += load.read_bytes;
    }
    sums
}

impl Sampler {
    /// Ends a period with this reading. `present` has the figures that are no differences. Returns each fifth
    /// period, with the rates of its regions.
    fn push(&mut self, reading: Reading, present: Period) -> Option<(Period, Vec<RegionLoad>)> {
        if self.readings.is_empty() {
            // Counters begin at zero. Without this reading, the requests before the first one would be in no period.
            self.readings.push_back(Reading { latencies: Default::default(), loads: Vec::new(), ..reading });
        }
        let waited_before = self.readings.back().map(|last| last.thread_times[1]).unwrap_or_default();
        self.waited += reading.thread_times[1].saturating_sub(waited_before);
        push_within(&mut self.readings, reading, PERIOD_READINGS + 1);
        let (first, last) = (&self.readings[0], &self.readings[self.readings.len() - 1]);
        let seconds = self.length().as_secs_f64();
        let [writes, reads, fsyncs, queue, log, replication, apply] =
            std::array::from_fn(|at| last.latencies[at] - first.latencies[at]);
        let [running_threads, waiting_threads] = [0, 1]
            .map(|at| last.thread_times[at].saturating_sub(first.thread_times[at]).as_secs_f64() / seconds);
        let requests = |samples: Samples, bytes: u64| Requests {
            per_second: samples.count() as f64 / seconds,
            mean_seconds: samples.mean_seconds(),
            p50_seconds: samples.quantile_seconds(0.5),
            p99_seconds: samples.p99_seconds(),
            bytes_per_second: bytes as f64 / seconds,
        };
        self.recent = Period {
            writes: Some(requests(writes, self.loads().map(|load| load.written_bytes).sum())),
            reads: Some(requests(reads, self.loads().map(|load| load.read_bytes).sum())),
            fsyncs: Some(requests(fsyncs, 0)),
            queue_seconds: queue.mean_seconds(),
            log_seconds: log.mean_seconds(),
            replication_seconds: replication.mean_seconds(),
            apply_seconds: apply.mean_seconds(),
            running_threads,
            write_stall_share: (last.stalled.saturating_sub(first.stalled).as_secs_f64() / seconds).min(1.0),
            cache_miss_share: ((last.missed_read_count - first.missed_read_count) as f64
                / reads.count().max(1) as f64)
                .min(1.0),
            waiting_threads,
            lock_requests_per_second: (last.contention.request_count - first.contention.request_count) as f64
                / seconds,
            conflicts_per_second: (last.contention.conflict_count - first.contention.conflict_count) as f64
                / seconds,
            overload_refusals_per_second: (last.overload_refusal_count - first.overload_refusal_count) as f64
                / seconds,
            errors_per_second: (last.error_count - first.error_count) as f64 / seconds,
            ..present
        };
        // By the wall clock, so that the periods of all stores match and leave no gaps.
        let slot = |period: &Period| period.end_millis / (1_000 * PERIOD_READINGS as u64);
        (self.history.back().map(slot) != Some(slot(&self.recent))).then(|| {
            push_within(&mut self.history, self.recent, PERIODS_MAX);
            (self.recent, self.busiest(usize::MAX))
        })
    }

    /// Returns the rates of at most `count` regions.
    fn busiest(&self, count: usize) -> Vec<RegionLoad> {
        let mut loads: Vec<_> = sum_loads(self.loads()).into_values().collect();
        loads.sort_by_key(|load| Reverse(load.writes + load.reads));
        loads.truncate(count);
        let millis = u64::try_from(self.length().as_millis()).unwrap_or(u64::MAX);
        for RegionLoad { writes, reads, written_bytes, read_bytes, .. } in &mut loads {
            for count in [writes, reads, written_bytes, read_bytes] {
                *count = (*count * 1_000).div_ceil(millis);
            }
        }
        loads
    }

    fn loads(&self) -> impl Iterator<Item = &RegionLoad> {
        self.readings.iter().skip(1).flat_map(|reading| &reading.loads)
    }

    /// Returns the time that the readings cover; never zero.
    fn length(&self) -> Duration {
        let ends = self.readings.front().zip(self.readings.back());
        ends.map(|(first, last)| last.at - first.at).unwrap_or_default().max(Duration::from_secs(1))
    }
}

fn push_within<T>(items: &mut VecDeque<T>, item: T, count_max: usize) {
    if items.len() == count_max {
        items.pop_front();
    }
    items.push_back(item);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_before_the_first_reading_counts() {
        let loads = vec![RegionLoad { region_id: 2, writes: 1, ..RegionLoad::default() }];
        let reading = Reading {
            at: Instant::now(),
            latencies: Default::default(),
            thread_times: Default::default(),
            error_count: 0,
            overload_refusal_count: 0,
            missed_read_count: 0,
            stalled: Duration::ZERO,
            contention: Contention::default(),
            loads: loads.clone(),
        };
        let mut sampler = Sampler::default();
        sampler.push(reading, Period::default());
        assert_eq!(sampler.busiest(1), loads);
    }
}
