//! The verbs and flags of `sheaf bench`.

use std::{path::PathBuf, time::Duration};

use clap::{ValueEnum, builder::ArgPredicate};

use super::units;
use crate::{
    export::Exports,
    fault::Fault,
    sweep::Axis,
    system::System,
    workload::{Distribution, KeyOrder, Named},
};

/// The beginning of the keys in a cluster that the run has not started.
pub(super) const PREFIX: &str = "bench/";

/// Put load on a cluster and measure it.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "Example: sheaf bench put --spawn 3 --duration 30s --warmup 5s --concurrency 512")]
pub struct Args {
    #[command(subcommand)]
    pub(super) load: Verb,
}

#[derive(Clone, Debug, clap::Subcommand)]
pub(super) enum Verb {
    /// Write keys.
    #[command(
        after_help = "Example: sheaf bench put --addr 127.0.0.1:20160 --rate 2k --duration 5s --report before.json\nExample: sheaf bench put --spawn 3 --tls --rate 2k --duration 5s --report after.json"
    )]
    Put(Options),
    /// Read single keys. All keys are written before the run.
    #[command(
        after_help = "Example: sheaf bench get --spawn 3 --dist zipfian:0.99 --keys 10k --duration 10s"
    )]
    Get(Options),
    /// Read and write single keys. All keys are written before the run.
    #[command(after_help = "Example: sheaf bench mixed --spawn 3 --get-ratio 95% --keys 10k --duration 10s")]
    Mixed {
        /// The share of reads among all requests.
        #[arg(long, value_name = "RATIO", default_value = "50%", value_parser = units::fraction)]
        get_ratio: f64,
        #[command(flatten)]
        options: Options,
    },
    /// Write every key once, for later runs. It ignores --duration, --ops, --warmup and --dist.
    #[command(after_help = "Example: sheaf bench load --keys 10k")]
    Load(Options),
    /// Run a named workload. On an existing cluster, the YCSB workloads use the keys that `load` has written.
    #[command(
        after_help = "Example: sheaf bench run --workload e --keys 10k --warmup 1s --duration 3s\nExample: sheaf bench run --workload cas --spawn 3 --keys 100 --duration 10s --fault 'kill leader at 2s for 3s' --verify\nExample: sheaf bench run --workload bank --spawn 3 --keys 1k --duration 5s --verify"
    )]
    Run {
        /// The mix of requests. With YCSB's letters, keys are zipfian (for d: latest) unless --dist says otherwise.
        #[arg(long, value_enum, ignore_case = true)]
        workload: Named,
        #[command(flatten)]
        options: Options,
    },
    /// Find the highest rate that meets a p99 target, or run a workload once for each value of a setting.
    #[command(
        mut_arg("duration", |flag| flag.default_value("10s")),
        after_help = "Example: sheaf bench sweep --spawn 3 --over concurrency --values 1,64 --warmup 1s --duration 3s --html sweep.html"
    )]
    Sweep {
        #[command(flatten)]
        sweeping: Sweeping,
        #[command(flatten)]
        options: Options,
    },
    /// Check whether two reports differ by more than their noise.
    #[command(after_help = "Example: sheaf bench compare before.json after.json")]
    Compare {
        /// The report of the first run.
        before: PathBuf,
        /// The report of the second run.
        after: PathBuf,
        /// The noise floor for throughput when two single runs are compared. Latencies use a multiple of it.
        #[arg(long, value_name = "RATIO", default_value = "15%", value_parser = units::fraction)]
        noise_min: f64,
        /// Compare even if the loads differ.
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        output: ctl::Output,
    },
    /// Print saved reports, or overlay them in an HTML page.
    #[command(after_help = "Example: sheaf bench report before.json after.json --html both.html")]
    Report {
        /// The files that --report has written.
        #[arg(value_name = "FILE", required = true)]
        files: Vec<PathBuf>,
        #[command(flatten)]
        exports: Exports,
        #[command(flatten)]
        output: ctl::Output,
    },
    /// Delete the keys that runs have left in a cluster.
    #[command(after_help = "Example: sheaf bench clean --yes")]
    Clean {
        /// The key prefix.
        #[arg(long, default_value = PREFIX, value_parser = clap::builder::NonEmptyStringValueParser::new())]
        prefix: String,
        #[command(flatten)]
        keyspace: ctl::KeyspaceArgs,
        #[command(flatten)]
        changing: ctl::Changing,
    },
}

#[derive(Clone, Debug, clap::Args)]
pub(super) struct Sweeping {
    /// The mix of requests.
    #[arg(long, value_enum, ignore_case = true, default_value_t = Named::Put)]
    pub(super) workload: Named,
    /// The setting to vary.
    #[arg(long, value_enum, ignore_case = true, default_value_t = Axis::Rate)]
    pub(super) over: Axis,
    /// The values to try. [default: a search upwards from --rate or 1k, or typical values of another setting]
    #[arg(long, value_name = "N,…")]
    pub(super) values: Option<String>,
    /// The p99 latency that a run must meet.
    #[arg(long, value_name = "DURATION", value_parser = input::duration)]
    pub(super) p99: Option<Duration>,
}

#[derive(Clone, Debug, clap::Args)]
pub(super) struct Options {
    /// Stores of the cluster that gets the load. [default: those of SHEAF_CLUSTER]
    #[arg(long = "addr", value_name = "HOST:PORT,…", value_delimiter = ',')]
    pub(super) endpoints: Vec<String>,
    /// The kind of the cluster.
    #[arg(long, value_enum, ignore_case = true, default_value_t = System::Sheaf)]
    pub(super) system: System,
    /// Start N stores as child processes for each run. Those of another system come from the PATH.
    #[arg(long, value_name = "N", conflicts_with = "endpoints", value_parser = clap::value_parser!(u8).range(1..=9))]
    pub(super) spawn: Option<u8>,
    /// Directory for the files of the started stores. They are removed after the run.
    #[arg(long, value_name = "DIR", requires = "spawn", conflicts_with = "endpoints")]
    pub(super) spawn_dir: Option<PathBuf>,
    /// Set a configuration key of the started stores.
    #[arg(long, value_name = "KEY=VALUE", requires = "spawn", conflicts_with = "endpoints")]
    pub(super) store_set: Vec<String>,
    /// Use TLS for the started stores.
    #[arg(long, requires = "spawn", conflicts_with = "endpoints")]
    pub(super) tls: bool,
    /// Make each request a transaction: started stores get `init --keys txn`. An existing cluster of that kind always uses
    /// transactions.
    #[arg(long)]
    pub(super) txn: bool,
    /// The keyspace that gets the load, if the cluster has keyspaces: its raw keys, or with --txn those of its transactions.
    #[arg(long, value_name = "NAME", conflicts_with = "spawn")]
    pub(super) keyspace: Option<String>,
    /// Connect with TLS and the certificates in this directory.
    #[arg(long, value_name = "DIR", env = ctl::CERTS_VARIABLE)]
    pub(super) certs: Option<PathBuf>,
    /// Refuse unless the cluster at `--addr` has this id.
    #[arg(long, value_name = "ID", env = ctl::CLUSTER_ID_VARIABLE)]
    pub(super) expect_cluster: Option<u64>,
    /// Length of the measurement.
    #[arg(long, default_value = "60s", value_parser = units::duration, conflicts_with = "ops")]
    pub(super) duration: Duration,
    /// Measure this number of requests instead of a length of time.
    #[arg(long, value_name = "N", value_parser = units::count)]
    pub(super) ops: Option<u64>,
    /// Length of the warm-up before the measurement. Requests that finish during it are not counted.
    #[arg(long, default_value = "5s", value_parser = units::duration)]
    pub(super) warmup: Duration,
    /// Repeat the run N times, and report medians with their spread.
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=100))]
    pub(super) runs: u16,
    /// Closed loop: keep N requests in flight.
    #[arg(long, value_name = "N", default_value = "64", value_parser = units::count, conflicts_with = "rate")]
    pub(super) concurrency: u64,
    /// Open loop: send N requests per second, whether or not earlier ones have ended.
    #[arg(long, value_name = "N", value_parser = units::rate)]
    pub(super) rate: Option<f64>,
    /// Open loop: keep at most N requests in flight. Further ones wait, and the wait counts as latency.
    #[arg(long, value_name = "N", default_value = "10k", value_parser = units::count)]
    pub(super) in_flight_max: u64,
    /// Number of different keys.
    #[arg(long, value_name = "N", default_value = "1M", value_parser = units::count)]
    pub(super) keys: u64,
    /// The prefix of every key. [default: bench/, and none with --spawn]
    #[arg(long)]
    pub(super) prefix: Option<String>,
    /// Length of each key, excluding the prefix.
    #[arg(long, value_name = "BYTES", default_value = "16", value_parser = units::bytes)]
    pub(super) key_len: usize,
    /// Order of the keys: whether consecutive numbers get neighbouring keys. [default: hashed; ordered for a hotspot
    /// and for ascending keys]
    #[arg(long, value_enum)]
    pub(super) key_order: Option<KeyOrder>,
    /// Length of each value.
    #[arg(long, value_name = "BYTES", default_value = "256", value_parser = units::bytes)]
    pub(super) value_size: usize,
    /// The share of its size to which a value compresses, such as 0.5.
    #[arg(long, value_name = "RATIO", default_value = "1", value_parser = units::fraction)]
    pub(super) compress_ratio: f64,
    /// The TTL of values, in whole seconds.
    #[arg(long, value_name = "DURATION", value_parser = units::duration)]
    pub(super) ttl: Option<Duration>,
    /// Number of keys in each batch put.
    #[arg(long, value_name = "N", default_value_t = 16, value_parser = clap::value_parser!(u16).range(1..=1_024))]
    pub(super) batch: u16,
    /// Maximum number of keys in a scan.
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    pub(super) scan_len: u32,
    /// Split the keyspace into N regions before the run, and wait until each store leads its share.
    #[arg(long, value_name = "N", default_value = "1", value_parser = units::count)]
    pub(super) regions: u64,
    /// Do not split the keyspace: it already has `--regions` regions.
    #[arg(long)]
    pub(super) no_split: bool,
    /// Put load on N of the regions, evenly spaced among the others. [default: all]
    #[arg(long, value_name = "N", value_parser = units::count)]
    pub(super) active: Option<u64>,
    /// Distribution of the keys: uniform, zipfian[:0.99], sequential, ascending, latest, hotspot[:0.2/0.8].
    /// Default: the workload's, else uniform.
    #[arg(long)]
    pub(super) dist: Option<Distribution>,
    /// Seed of all random choices.
    #[arg(long, default_value_t = 1)]
    pub(super) seed: u64,
    /// Write every key before the run, also for a workload that reads none.
    #[arg(long, conflicts_with = "no_preload")]
    pub(super) preload: bool,
    /// Do not write the keys before the run: they exist already.
    #[arg(long)]
    pub(super) no_preload: bool,
    /// The replicas that serve reads: the leader, the nearest one, or all, round-robin. The last two read in one session, which
    /// sees its own writes and may miss newer writes of other clients.
    #[arg(long, value_enum, default_value_t = Replicas::Leader)]
    pub(super) replicas: Replicas,
    /// Number of streams to each store.
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..=64))]
    pub(super) streams: u8,
    /// Send writes without sequence numbers, as stock clients do. The client then does not retry a write that may have been
    /// applied.
    #[arg(long)]
    pub(super) no_sessions: bool,
    /// Retry puts that may already have been applied, although they have no sequence numbers.
    #[arg(long, requires = "no_sessions")]
    pub(super) retry_writes: bool,
    /// Inject a fault into the started stores under load: 'kill leader at 10s for 5s', 'pause 2 at random', 'restart follower
    /// at 1min', 'split every 5s', 'move at 9s', 'transfer at 9s' or 'random every 10s'. Times count from the end of the
    /// warm-up.
    #[arg(long)]
    pub(super) fault: Vec<Fault>,
    /// Read every written key back, and check that all answers are linearizable; audit the sums of a bank. A violation exits with code 13.
    #[arg(long)]
    pub(super) verify: bool,
    /// Exit with code 1 if a greater share of the requests fails or stays undetermined. With --fault the default is 100%.
    #[arg(long, value_name = "RATIO", default_value = "0", value_parser = units::fraction)]
    #[arg(default_value_if("fault", ArgPredicate::IsPresent, "1"))]
    pub(super) errors_max: f64,
    /// Exit with code 1 if a greater share of the reads finds no value. With --ttl the default is 100%.
    #[arg(long, value_name = "RATIO", default_value = "1%", value_parser = units::fraction)]
    #[arg(default_value_if("ttl", ArgPredicate::IsPresent, "1"))]
    pub(super) misses_max: f64,
    /// Exit with code 11 if the verdict is a warning.
    #[arg(long)]
    pub(super) strict: bool,
    /// Format of the report on standard output.
    #[arg(short, long, value_enum, default_value_t = Output::Text)]
    pub(super) output: Output,
    /// Also write the report to a file, as JSON.
    #[arg(long, value_name = "FILE")]
    pub(super) report: Option<PathBuf>,
    #[command(flatten)]
    pub(super) exports: Exports,
    /// Do not print a line each second.
    #[arg(long)]
    pub(super) quiet: bool,
    /// Allow connections without encryption beyond the loopback interface.
    #[arg(long)]
    pub(super) insecure: bool,
    /// Run even if this is a debug build.
    #[arg(long)]
    pub(super) allow_debug: bool,
    /// Show what would happen, and do nothing.
    #[arg(long)]
    pub(super) dry_run: bool,
    /// Split an existing cluster for `--regions` without confirmation. Required if standard input is not a terminal.
    #[arg(short, long, conflicts_with = "dry_run")]
    pub(super) yes: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Output {
    Text,
    Json,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Replicas {
    Leader,
    Nearest,
    Any,
}
