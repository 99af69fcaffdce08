//! The rates and latencies that follow from the readings of a store's counters.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, VecDeque},
    time::{Duration, Instant},
};

use proto::admin::{Period, RegionLoad, Requests};
use store::Contention;
use telemetry::Samples;

/// The number of readings, a second apart, that make a period.
const PERIOD_READINGS: usize = 5;
/// An hour.
const PERIODS_MAX: usize = 720;

/// The last readings, and the periods that earlier ones have made.
#[derive(Default)]
pub(crate) struct Sampler {
    readings: VecDeque<Reading>,
    recent: Period,
    pub(crate) history: VecDeque<Period>,
    /// The time for which threads have waited for a processor, also those that have ended.
    pub(crate) waited: Duration,
}

/// The counters of the store at one moment.
pub(crate) struct Reading {
    pub(crate) at: Instant,
    /// Writes, reads, fsyncs, and the four stages.
    pub(crate) latencies: [Samples; 7],
    pub(crate) thread_times: [Duration; 2],
    pub(crate) error_count: u64,
    pub(crate) overload_refusal_count: u64,
    pub(crate) missed_read_count: u64,
    pub(crate) stalled: Duration,
    pub(crate) contention: Contention,
    /// The counts since the reading before.
    pub(crate) loads: Vec<RegionLoad>,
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
    pub(crate) fn push(&mut self, reading: Reading, present: Period) -> Option<(Period, Vec<RegionLoad>)> {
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

    /// Returns the period that the last reading has ended.
    pub(crate) fn recent(&self) -> Option<Period> {
        (!self.readings.is_empty()).then_some(self.recent)
    }

    /// Returns the rates of at most `count` regions.
    pub(crate) fn busiest(&self, count: usize) -> Vec<RegionLoad> {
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
