//! Bounds of the load generator, each with its unit and its reason.

use std::{ops::Range, time::Duration};

/// The longest latency that is recorded exactly, in microseconds: an hour.
pub(crate) const LATENCY_MICROS_MAX: u64 = 3_600_000_000;
/// Samples that must lie beyond a percentile for it to be reported: fewer say little about it.
pub(crate) const SAMPLES_BEYOND_MIN: u64 = 10;
pub(crate) const P99_REQUESTS_MIN: u64 = 100 * SAMPLES_BEYOND_MIN;

/// The time that `sheaf check` judges. After a shorter run it would speak of what came before.
pub(crate) const CHECKED_TIME: Duration = Duration::from_secs(5);
/// Time after the end of an open loop in which it still sends the requests that were due before.
pub(crate) const DRAIN_MAX: Duration = Duration::from_secs(10);
/// The shortest interval at which the pacer of an open loop looks for requests that are due: each look costs some
/// microseconds.
pub(crate) const PACER_TICK_MIN: Duration = Duration::from_micros(200);
/// The longest interval at which the pacer looks.
pub(crate) const PACER_TICK_MAX: Duration = Duration::from_millis(1);
/// Bytes from which values are cut: enough that two values in one block of an engine have nothing in common.
pub(crate) const VALUE_POOL_BYTES: usize = 16 * 1024 * 1024;
/// Bytes of a value that begin at random and end in zeros, if values compress. Small values then hold a whole piece.
pub(crate) const VALUE_PIECE_BYTES: usize = 128;
/// The most keys in one batch that writes or reads all keys. etcd takes no more in one transaction.
pub(crate) const BULK_KEYS_MAX: usize = 128;
/// The approximate most bytes in such a batch.
pub(crate) const BULK_BYTES_MAX: usize = 64 * 1024;
/// The number of such batches that are in flight at once.
pub(crate) const BULK_CONCURRENCY: usize = 16;
/// The keys that the preload sorts at a time. A batch of hashed keys would otherwise make a call to nearly every region.
pub(crate) const PRELOAD_SORTED_KEYS: usize = 256 * 1024;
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
pub(crate) const SCRAPE_BYTES_MAX: usize = 16 * 1024 * 1024;
/// Number of synced writes in a probe of the disk.
pub(crate) const FSYNC_PROBES: usize = 200;
/// CPU use, in cores, above which the generator's one thread counts as the limit of the run.
pub(crate) const CLIENT_CORES_MAX: f64 = 0.85;
/// Lag of an open loop's schedule, at p99, above which the generator counts as the limit of the run.
pub(crate) const LAG_MAX: Duration = Duration::from_millis(10);
/// The time without a success from which on a region has an outage. Clients' timeouts begin there.
pub(crate) const OUTAGE_MIN: Duration = Duration::from_secs(1);
/// The time for which a store stays killed or paused, unless its fault names another.
pub(crate) const FAULT_LENGTH: Duration = Duration::from_secs(5);
/// The shortest interval of a fault that repeats. A report has the effect of faults by the second.
pub(crate) const FAULT_INTERVAL_MIN: Duration = Duration::from_secs(1);
/// The most times that one fault repeats. Each is a row of the report.
pub(crate) const FAULT_REPEATS_MAX: usize = 10_000;
/// The longest wait of a fault for a leader, and of the report for the cluster's events.
pub(crate) const LOOKUP_WAIT_MAX: Duration = Duration::from_secs(10);
/// The most requests on single keys that `--verify` records. Each takes about 60 bytes, and each key about 200.
pub(crate) const HISTORY_LEN_MAX: u64 = 20_000_000;
/// The least growth of pending compactions that counts. A few flushes cause as much.
pub(crate) const DEBT_GROWTH_BYTES_MIN: f64 = 64.0 * 1024.0 * 1024.0;
/// The most values of a sweep. Doubling and halving find any rate in fewer.
pub(crate) const SWEEP_POINTS_MAX: usize = 32;
/// The ratio between a rate that keeps the p99 and one that does not, at which a sweep ends. Less is noise.
pub(crate) const SWEEP_RATIO: f64 = 1.1;
/// The largest report that is read. A day of load takes a third of it.
pub(crate) const REPORT_BYTES_MAX: u64 = 1024 * 1024 * 1024;

/// The pause between two audits of a bank.
pub(crate) const AUDIT_INTERVAL: Duration = Duration::from_millis(500);

/// The least growth of a backlog that counts: the requests of this time, and this share of all. A short stall at the end of a run
/// causes less.
pub(crate) const BACKLOG_TIME_MIN: Duration = Duration::from_millis(100);
pub(crate) const BACKLOG_SHARE_MIN: f64 = 0.01;

/// The time in which an open loop without a warm-up reaches its usual number of requests in flight.
pub(crate) const RAMP_UP: Duration = Duration::from_secs(1);

/// The wait for scattered regions, which is longer for each of them. Zones or pins may keep them together for good.
pub(crate) const SCATTER_WAIT_MIN: Duration = Duration::from_secs(10);
pub(crate) const SCATTER_WAIT_PER_REGION: Duration = Duration::from_millis(20);

/// The pause after a request to scatter, in which regions move and balancing answers that.
pub(crate) const SCATTER_PAUSE: Duration = Duration::from_secs(1);

/// The most regions in one such request.
pub(crate) const SCATTER_REGIONS_MAX: usize = 1_024;
