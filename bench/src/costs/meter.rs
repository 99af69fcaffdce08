//! The samples of all stores during a run.
//!
//! A store shows its own figures in its metrics. For a process that this one has started, the kernel's figures take their
//! place: they are the same for all systems, and outlast a kill.

use std::{collections::BTreeMap, convert::Infallible, time::Duration};

use futures::future::join_all;
use tokio::time::{Instant, sleep, sleep_until};

use super::{Costs, Resources, Servers};
use crate::{
    cluster::Cluster,
    figures::float,
    host,
    scrape::{
        self, CPU_SECONDS, DISK_BYTES, MEMORY_BYTES, PENDING_COMPACTION_BYTES, READ_BYTES, REPORTED, STARTED,
        Sample, TIMED, WRITTEN, WRITTEN_BYTES,
    },
    system::System,
};

const CONTEXT_SWITCHES: &str = "context_switches";

/// The figures of a cluster's stores, by address.
pub(crate) struct Meter<'a> {
    cluster: &'a Cluster,
    scraped: BTreeMap<String, Track>,
    observed: BTreeMap<String, Track>,
    pending_compactions: Vec<(f64, f64)>,
    peak_disk_bytes: Option<f64>,
    /// True once a store has refused its metrics. Each further question would be a line in its audit trail.
    pub(crate) is_refused: bool,
    /// The first and the last processor time of each thread of the started stores, by its id and name.
    threads: BTreeMap<(u32, String), [Duration; 2]>,
}

/// The samples of one store from one source.
#[derive(Debug, Default)]
struct Track {
    last: Option<Sample>,
    /// The sum of the increases of each figure.
    grown: Sample,
    peak_memory_bytes: Option<f64>,
    was_absent: bool,
}

impl<'a> Meter<'a> {
    /// Takes the first sample.
    pub(crate) async fn start(cluster: &'a Cluster) -> Meter<'a> {
        let mut meter = Meter {
            cluster,
            scraped: BTreeMap::new(),
            observed: BTreeMap::new(),
            pending_compactions: Vec::new(),
            peak_disk_bytes: None,
            is_refused: false,
            threads: BTreeMap::new(),
        };
        meter.sample(Duration::ZERO).await;
        meter
    }

    /// Takes samples until it is dropped, and counts from the end of the warm-up.
    pub(crate) async fn watch(&mut self, started: Instant, warmup: Duration) -> Infallible {
        if !warmup.is_zero() {
            sleep_until(started + warmup).await;
            self.pending_compactions.clear();
            self.threads.clear();
            self.sample(warmup).await;
            self.scraped.values_mut().chain(self.observed.values_mut()).for_each(Track::begin_anew);
        }
        // TiKV's page is large, and making it takes processor time from the load.
        let interval = Duration::from_secs(if self.cluster.system == System::Tikv { 5 } else { 2 });
        loop {
            sleep(interval).await;
            self.sample(started.elapsed()).await;
        }
    }

    pub(crate) async fn sample(&mut self, at: Duration) {
        let Cluster { system, credentials, stores, spawned, .. } = self.cluster;
        for process in spawned.iter().flat_map(|spawned| spawned.processes()) {
            let usage = process.usage();
            let sample = [
                (CPU_SECONDS, usage.cpu.as_secs_f64()),
                (READ_BYTES, float(usage.read_bytes)),
                (WRITTEN_BYTES, float(usage.written_bytes)),
                (CONTEXT_SWITCHES, float(usage.switch_count)),
                (MEMORY_BYTES, float(usage.peak_memory_bytes)),
                (DISK_BYTES, float(host::disk_bytes(process.data_dir()))),
            ];
            self.observed.entry(process.address().to_owned()).or_default().add(Some(sample.into()));
            for (id, name, time) in process.threads() {
                self.threads.entry((id, name)).or_insert([time; 2])[1] = time;
            }
        }
        let stores = if self.is_refused { &[] } else { &stores[..] };
        let samples =
            join_all(stores.iter().map(|store| scrape::scrape(*system, credentials, &store.metrics_address)));
        for (store, sample) in stores.iter().zip(samples.await) {
            self.is_refused |= matches!(sample, Ok(None));
            self.scraped
                .entry(store.address.clone())
                .or_default()
                .add(sample.ok().map(Option::unwrap_or_default));
        }
        let sizes = self.best_tracks().values().filter_map(|track| track.latest(DISK_BYTES));
        self.peak_disk_bytes = sizes.chain(self.peak_disk_bytes).reduce(f64::max);
        let pending = self.scraped.values().filter_map(|track| track.latest(PENDING_COMPACTION_BYTES));
        self.pending_compactions
            .extend(pending.reduce(|one, other| one + other).map(|sum| (at.as_secs_f64(), sum)));
    }

    /// Returns the kernel's figures if there are any, and else the stores' own.
    fn best_tracks(&self) -> &BTreeMap<String, Track> {
        if self.observed.is_empty() { &self.scraped } else { &self.observed }
    }

    /// Returns the counters, and the costs of `request_count` requests that have written `user_bytes`.
    pub(crate) fn finish(self, request_count: u64, user_bytes: u64) -> (Servers, Costs) {
        let Meter { scraped, observed, threads, .. } = &self;
        let mut thread_micros_per_op = BTreeMap::new();
        for ((_, name), [first, last]) in
            threads.iter().filter(|(_, [first, last])| last > first && request_count > 0)
        {
            let busiest: &mut f64 = thread_micros_per_op.entry(name.clone()).or_default();
            *busiest = busiest.max((*last - *first).as_secs_f64() * 1e6 / float(request_count));
        }
        let counters = |(address, track): (&String, &Track)| {
            let keys = REPORTED
                .iter()
                .map(|(key, _)| *key)
                .chain(WRITTEN.iter().chain(TIMED.as_flattened()).map(|(key, ..)| *key))
                .chain([CPU_SECONDS]);
            (address.clone(), keys.filter_map(|key| Some((key.to_owned(), *track.grown.get(key)?))).collect())
        };
        let cpu =
            |(address, track): (&String, &Track)| Some((address.clone(), *track.grown.get(CPU_SECONDS)?));
        let servers =
            Servers::new(scraped.iter().map(counters).collect(), observed.iter().filter_map(cpu).collect());
        let resources = |(address, track): (&String, &Track)| {
            let grown = |key| track.grown.get(key).copied();
            let resources = Resources {
                cpu_seconds: grown(CPU_SECONDS),
                written_bytes: grown(WRITTEN_BYTES),
                read_bytes: grown(READ_BYTES),
                context_switches: grown(CONTEXT_SWITCHES),
                peak_memory_bytes: track.peak_memory_bytes,
                disk_bytes: track.latest(DISK_BYTES),
                pending_compaction_bytes: scraped
                    .get(address)
                    .and_then(|it| it.latest(PENDING_COMPACTION_BYTES)),
            };
            (address.clone(), resources)
        };
        let stores = self.best_tracks().iter().map(resources).collect();
        let absent = scraped.iter().filter(|(_, track)| track.was_absent);
        let absent_stores = absent.map(|(address, _)| address.clone()).collect();
        let messages = servers.total.get("messages_sent").filter(|_| request_count > 0);
        let messages_per_op = messages.map(|count| count / float(request_count));
        (
            servers,
            Costs {
                messages_per_op,
                thread_micros_per_op,
                pending_compactions: self.pending_compactions,
                peak_disk_bytes: self.peak_disk_bytes,
                absent_stores,
                is_refused: self.is_refused,
                ..Costs::new(stores, request_count, user_bytes)
            },
        )
    }
}

impl Track {
    /// Adds a sample, or the lack of one. The counters of a process that has started anew count from zero.
    fn add(&mut self, sample: Option<Sample>) {
        let Some(sample) = sample else {
            self.was_absent = true;
            return;
        };
        let is_new = self.last.as_ref().is_some_and(|last| last.get(STARTED) != sample.get(STARTED));
        self.was_absent |= is_new;
        for (key, value) in &sample {
            let before = self
                .last
                .as_ref()
                .map_or(*value, |last| last.get(key).copied().filter(|_| !is_new).unwrap_or(0.0));
            *self.grown.entry(key).or_default() += (value - before).max(0.0);
        }
        self.peak_memory_bytes =
            self.peak_memory_bytes.into_iter().chain(sample.get(MEMORY_BYTES).copied()).reduce(f64::max);
        self.last = Some(sample);
    }

    fn begin_anew(&mut self) {
        self.grown.values_mut().for_each(|grown| *grown = 0.0);
    }

    fn latest(&self, key: &str) -> Option<f64> {
        self.last.as_ref()?.get(key).copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the growth of a counter over samples of a start time and a count, and whether the store was absent.
    fn track(samples: &[Option<(f64, f64)>]) -> (f64, bool) {
        let mut track = Track::default();
        for sample in samples {
            track.add(sample.map(|(started, count)| [(STARTED, started), ("fsyncs", count)].into()));
        }
        (track.grown["fsyncs"], track.was_absent)
    }

    #[test]
    fn counts_outlast_the_end_of_a_store() {
        assert_eq!(track(&[Some((1.0, 2_000.0)), Some((1.0, 2_100.0))]), (100.0, false));
        assert_eq!(track(&[Some((1.0, 2_000.0)), Some((1.0, 2_100.0)), None]), (100.0, true));
        assert_eq!(track(&[Some((1.0, 2_000.0)), Some((1.0, 2_100.0)), Some((9.0, 8.0))]), (108.0, true));
        assert_eq!(track(&[None, Some((1.0, 2_000.0)), Some((1.0, 2_100.0))]), (100.0, true));
    }
}
