//! Bounds of the load generator, each with its unit and its reason.

use std::{ops::Range, time::Duration};

/// The longest latency that is recorded exactly, in microseconds: an hour.
pub(crate) const LATENCY_MICROS_MAX: u64 = 3_600_000_000;
/// Samples that must lie beyond a percentile for it to be reported: fewer say little about it.
pub(crate) const SAMPLES_BEYOND_MIN: u64 = 10;
/// Time after the end of an open loop in which it still sends the requests that were due before.
pub(crate) const DRAIN_MAX: Duration = Duration::from_secs(10);
/// The shortest interval at which the pacer of an open loop looks for requests that are due: each look costs some
/// microseconds.
pub(crate) const PACER_TICK_MIN: Duration = Duration::from_micros(200);
/// The longest interval at which the pacer looks.
pub(crate) const PACER_TICK_MAX: Duration = Duration::from_millis(1);
/// Bytes from which values are cut: enough that two values in one block of an engine have nothing in common.
pub(crate) const VALUE_POOL_BYTES: usize = 16 * 1024 * 1024;
/// The most keys in one batch of the preload.
pub(crate) const PRELOAD_BATCH_KEYS_MAX: u64 = 128;
/// The approximate most bytes in one batch of the preload.
pub(crate) const PRELOAD_BATCH_BYTES_MAX: u64 = 64 * 1024;
/// Batches of the preload that are in flight at once.
pub(crate) const PRELOAD_CONCURRENCY: usize = 16;
/// The longest wait for a cluster to answer, or for a started one to be complete.
pub(crate) const CLUSTER_WAIT_MAX: Duration = Duration::from_secs(60);
/// Ports of child stores. The system gives no port below 32,768 to a connection, so none takes a port before its store binds it.
pub(crate) const STORE_PORTS: Range<u16> = 21_000..32_000;
/// Time without an answer after which the user is told that no store answers.
pub(crate) const SILENCE_REPORTED_AFTER: Duration = Duration::from_secs(3);
/// The interval at which a cluster that does not answer is asked again.
pub(crate) const CLUSTER_POLL: Duration = Duration::from_millis(50);
/// The longest wait until the leaders of new regions are spread over the stores.
pub(crate) const SPREAD_WAIT_MAX: Duration = Duration::from_secs(120);
/// The longest wait for the counters of a store.
pub(crate) const SCRAPE_TIMEOUT: Duration = Duration::from_secs(2);
/// The most bytes of counters that are read from one store.
pub(crate) const SCRAPE_BYTES_MAX: usize = 4 * 1024 * 1024;
/// Number of synced writes in a probe of the disk.
pub(crate) const FSYNC_PROBES: usize = 200;
/// CPU use, in cores, above which the generator's one thread counts as the limit of the run.
pub(crate) const CLIENT_CORES_MAX: f64 = 0.85;
/// Lag of an open loop's schedule, at p99, above which the generator counts as the limit of the run.
pub(crate) const LAG_MAX: Duration = Duration::from_millis(10);
