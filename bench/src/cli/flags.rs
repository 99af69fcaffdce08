//! The verbs and flags of `sheaf bench`.

use std::{path::PathBuf, time::Duration};

use clap::ValueEnum;

use super::units;
use crate::{
    distribution::Distribution,
    workload::{KeyOrder, Kind, Mix},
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
    /// Write every key once, for later runs.
    #[command(after_help = "Example: sheaf bench load --keys 10k")]
    Load(Options),
    /// Run one of YCSB's workloads on the keys that `load` has written.
    #[command(after_help = "Example: sheaf bench run --workload e --keys 10k --warmup 1s --duration 3s")]
    Run {
        /// The mix of requests. Keys are zipfian unless --dist says otherwise.
        #[arg(long, value_enum)]
        workload: Ycsb,
        #[command(flatten)]
        options: Options,
    },
    /// Say whether two reports differ by more than their noise.
    #[command(after_help = "Example: sheaf bench compare before.json after.json")]
    Compare {
        /// The report of the first run.
        before: PathBuf,
        /// The report of the second run.
        after: PathBuf,
        #[command(flatten)]
        output: ctl::Output,
    },
    /// Delete the keys that runs have left in a cluster.
    #[command(after_help = "Example: sheaf bench clean --yes")]
    Clean {
        /// The beginning of the keys.
        #[arg(long, default_value = PREFIX, value_parser = clap::builder::NonEmptyStringValueParser::new())]
        prefix: String,
        #[command(flatten)]
        changing: ctl::Changing,
    },
}

/// The workloads of YCSB. The number of keys is fixed here, so its inserts overwrite keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Ycsb {
    /// Half gets, half puts.
    A,
    /// 95 % gets.
    B,
    /// Only gets.
    C,
    /// 95 % gets, mostly of the newest keys.
    D,
    /// 95 % scans of up to 100 keys.
    E,
    /// Half gets, half a get followed by a put.
    F,
}

impl Ycsb {
    pub(super) fn mix(self) -> Mix {
        match self {
            Ycsb::A => Mix::plain(0.5),
            Ycsb::B | Ycsb::D => Mix::plain(0.95),
            Ycsb::C => Mix::plain(1.0),
            Ycsb::E => Mix { read: Kind::Scan, ..Mix::plain(0.95) },
            Ycsb::F => Mix { write: Kind::Update, ..Mix::plain(0.5) },
        }
    }

    pub(super) fn distribution(self) -> Distribution {
        if self == Ycsb::D { Distribution::Latest } else { Distribution::Zipfian { theta: 0.99 } }
    }
}

#[derive(Clone, Debug, clap::Args)]
pub(super) struct Options {
    /// Stores of the cluster that gets the load. [default: those of SHEAF_CLUSTER]
    #[arg(long = "addr", alias = "endpoints", value_name = "HOST:PORT,…", value_delimiter = ',')]
    pub(super) endpoints: Vec<String>,
    /// Start N stores as child processes for the run.
    #[arg(long, value_name = "N", conflicts_with = "endpoints", value_parser = clap::value_parser!(u8).range(1..=9))]
    pub(super) spawn: Option<u8>,
    /// Directory for the files of the started stores. They are removed after the run.
    #[arg(long, value_name = "DIR", requires = "spawn", conflicts_with = "endpoints")]
    pub(super) spawn_dir: Option<PathBuf>,
    /// Set a configuration key of the started stores.
    #[arg(long, value_name = "KEY=VALUE", requires = "spawn", conflicts_with = "endpoints")]
    pub(super) store_set: Vec<String>,
    /// Let the started stores speak TLS.
    #[arg(long, requires = "spawn", conflicts_with = "endpoints")]
    pub(super) tls: bool,
    /// Connect with TLS and the certificates in this directory.
    #[arg(long, value_name = "DIR", env = ctl::CERTS_VARIABLE)]
    pub(super) certs: Option<PathBuf>,
    /// Length of the measurement.
    #[arg(long, default_value = "60s", value_parser = units::duration, conflicts_with = "ops")]
    pub(super) duration: Duration,
    /// Measure this number of requests instead of a length of time.
    #[arg(long, value_name = "N", value_parser = units::count)]
    pub(super) ops: Option<u64>,
    /// Length of the warm-up before the measurement. Its requests are in none of the results.
    #[arg(long, default_value = "5s", value_parser = units::duration)]
    pub(super) warmup: Duration,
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
    /// The beginning of every key. [default: bench/, and none with --spawn]
    #[arg(long)]
    pub(super) prefix: Option<String>,
    /// Length of each key behind its prefix.
    #[arg(long, value_name = "BYTES", default_value = "16", value_parser = units::bytes)]
    pub(super) key_len: usize,
    /// Order of the keys: whether consecutive numbers get neighbouring keys. [default: hashed; ordered for a hotspot]
    #[arg(long, value_enum)]
    pub(super) key_order: Option<KeyOrder>,
    /// Length of each value. Values do not compress.
    #[arg(long, value_name = "BYTES", default_value = "256", value_parser = units::bytes)]
    pub(super) value_size: usize,
    /// Split the keyspace into N regions before the run, and wait until each store leads its share.
    #[arg(long, value_name = "N", default_value = "1", value_parser = units::count)]
    pub(super) regions: u64,
    /// Do not split the keyspace: it already has `--regions` regions.
    #[arg(long)]
    pub(super) no_split: bool,
    /// Put load on N of the regions, evenly spaced among the others. [default: all]
    #[arg(long, value_name = "N", value_parser = units::count)]
    pub(super) active: Option<u64>,
    /// Distribution of the keys: uniform (default), zipfian[:0.99], sequential, latest, hotspot[:0.2/0.8].
    #[arg(long)]
    pub(super) dist: Option<Distribution>,
    /// Seed of all random choices.
    #[arg(long, default_value_t = 1)]
    pub(super) seed: u64,
    /// Do not write the keys before the run: they exist already.
    #[arg(long)]
    pub(super) no_preload: bool,
    /// Peers that answer reads: the leader, the nearest one, or each in turn. The last two read in one session, which sees
    /// its own writes and may miss newer ones of others.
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
    /// Exit with code 1 if a greater share of the requests fails or stays undetermined.
    #[arg(long, value_name = "RATIO", default_value = "0", value_parser = units::fraction)]
    pub(super) errors_max: f64,
    /// Format of the report on standard output.
    #[arg(short, long, value_enum, default_value_t = Output::Text)]
    pub(super) output: Output,
    /// Also write the report to a file, as JSON.
    #[arg(long, value_name = "FILE")]
    pub(super) report: Option<PathBuf>,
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
    /// Split a given cluster for `--regions` without a question. Needed where standard input is no terminal.
    #[arg(short, long, conflicts_with = "dry_run")]
    pub(super) yes: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Output {
    #[value(alias = "table")]
    Text,
    Json,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Replicas {
    Leader,
    Nearest,
    Any,
}
