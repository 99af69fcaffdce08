//! `sheaf bench`: its verbs, and the course of a run.

mod compare;
mod regions;
mod units;

use std::{
    io::{self, Write},
    path::PathBuf,
    pin::pin,
    sync::Arc,
    time::Duration,
};

use anyhow::{Context, Result, anyhow, bail};
use clap::ValueEnum;
use client::{Client, Credentials, Options as ClientOptions, ReadFrom, SessionOptions, core::RetryPolicy};
use ctl::{Code, Failure};
use futures::{StreamExt, stream};
use tokio::time::{Instant, timeout};

use crate::{
    distribution::Distribution,
    host::{self, Host},
    limits::{
        CLUSTER_POLL, CLUSTER_WAIT_MAX, PRELOAD_BATCH_BYTES_MAX, PRELOAD_BATCH_KEYS_MAX, PRELOAD_CONCURRENCY,
        SILENCE_REPORTED_AFTER,
    },
    live::Live,
    load::{self, Extent, Load, Outcome, Pace},
    report::{Facts, Meta, Phase, Report, SCHEMA, Servers},
    scrape,
    spawn::Spawned,
    workload::{Generator, KeyOrder, Kind, Mix, Workload},
};

/// The beginning of the keys in a cluster that the run has not started.
const PREFIX: &str = "bench/";

/// Voters of a region if the cluster has enough stores.
const VOTERS: usize = 3;

/// Put load on a cluster and measure it.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "Example: sheaf bench put --spawn 3 --duration 30s --warmup 5s --concurrency 512")]
pub struct Args {
    #[command(subcommand)]
    load: Verb,
}

#[derive(Clone, Debug, clap::Subcommand)]
enum Verb {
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
        /// The share of reads among all operations.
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
        /// The mix of operations. Keys are zipfian unless --dist says otherwise.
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
enum Ycsb {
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
    fn mix(self) -> Mix {
        match self {
            Ycsb::A => Mix::plain(0.5),
            Ycsb::B | Ycsb::D => Mix::plain(0.95),
            Ycsb::C => Mix::plain(1.0),
            Ycsb::E => Mix { read: Kind::Scan, ..Mix::plain(0.95) },
            Ycsb::F => Mix { write: Kind::Update, ..Mix::plain(0.5) },
        }
    }

    fn distribution(self) -> Distribution {
        if self == Ycsb::D { Distribution::Latest } else { Distribution::Zipfian { theta: 0.99 } }
    }
}

#[derive(Clone, Debug, clap::Args)]
struct Options {
    /// Stores of the cluster that gets the load. [default: those of SHEAF_CLUSTER]
    #[arg(long = "addr", alias = "endpoints", value_name = "HOST:PORT,…", value_delimiter = ',')]
    endpoints: Vec<String>,
    /// Start N stores as child processes for the run.
    #[arg(long, value_name = "N", conflicts_with = "endpoints", value_parser = clap::value_parser!(u8).range(1..=9))]
    spawn: Option<u8>,
    /// Directory for the files of the started stores. They are removed after the run.
    #[arg(long, value_name = "DIR", requires = "spawn", conflicts_with = "endpoints")]
    spawn_dir: Option<PathBuf>,
    /// Set a configuration key of the started stores.
    #[arg(long, value_name = "KEY=VALUE", requires = "spawn", conflicts_with = "endpoints")]
    store_set: Vec<String>,
    /// Let the started stores speak TLS.
    #[arg(long, requires = "spawn", conflicts_with = "endpoints")]
    tls: bool,
    /// Connect with TLS and the certificates in this directory.
    #[arg(long, value_name = "DIR", env = ctl::CERTS_VARIABLE)]
    certs: Option<PathBuf>,
    /// Length of the measurement.
    #[arg(long, default_value = "60s", value_parser = units::duration, conflicts_with = "ops")]
    duration: Duration,
    /// Measure this number of operations instead of a length of time.
    #[arg(long, value_name = "N", value_parser = units::count)]
    ops: Option<u64>,
    /// Length of the warm-up before the measurement. Its operations are in none of the results.
    #[arg(long, default_value = "5s", value_parser = units::duration)]
    warmup: Duration,
    /// Closed loop: keep N operations in flight.
    #[arg(long, value_name = "N", default_value = "64", value_parser = units::count, conflicts_with = "rate")]
    concurrency: u64,
    /// Open loop: send N operations per second, whether or not earlier ones have ended.
    #[arg(long, value_name = "N", value_parser = units::rate)]
    rate: Option<f64>,
    /// Open loop: keep at most N operations in flight. Further ones wait, and the wait counts as latency.
    #[arg(long, value_name = "N", default_value = "10k", value_parser = units::count)]
    in_flight_max: u64,
    /// Number of different keys.
    #[arg(long, value_name = "N", default_value = "1M", value_parser = units::count)]
    keys: u64,
    /// The beginning of every key. [default: bench/, and none with --spawn]
    #[arg(long)]
    prefix: Option<String>,
    /// Length of each key behind its prefix.
    #[arg(long, value_name = "BYTES", default_value = "16", value_parser = units::bytes)]
    key_len: usize,
    /// Order of the keys: whether consecutive numbers get neighbouring keys. [default: hashed; ordered for a hotspot]
    #[arg(long, value_enum)]
    key_order: Option<KeyOrder>,
    /// Length of each value. Values do not compress.
    #[arg(long, value_name = "BYTES", default_value = "256", value_parser = units::bytes)]
    value_size: usize,
    /// Split the keyspace into N regions before the run, and wait until each store leads its share.
    #[arg(long, value_name = "N", default_value = "1", value_parser = units::count)]
    regions: u64,
    /// Do not split the keyspace: it already has `--regions` regions.
    #[arg(long)]
    no_split: bool,
    /// Put load on N of the regions, evenly spaced among the others. [default: all]
    #[arg(long, value_name = "N", value_parser = units::count)]
    active: Option<u64>,
    /// Distribution of the keys: uniform (default), zipfian[:0.99], sequential, latest, hotspot[:0.2/0.8].
    #[arg(long)]
    dist: Option<Distribution>,
    /// Seed of all random choices.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Do not write the keys before the run: they exist already.
    #[arg(long)]
    no_preload: bool,
    /// Peers that answer reads: the leader, the nearest one, or each in turn. The last two read in one session, which sees
    /// its own writes and may miss newer ones of others.
    #[arg(long, value_enum, default_value_t = Replicas::Leader)]
    replicas: Replicas,
    /// Number of streams to each store.
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..=64))]
    streams: u8,
    /// Send writes without sequence numbers, as stock clients do. The client then does not retry a write that may have been
    /// applied.
    #[arg(long)]
    no_sessions: bool,
    /// Retry puts that may already have been applied, although they have no sequence numbers.
    #[arg(long, requires = "no_sessions")]
    retry_writes: bool,
    /// Exit with code 1 if a greater share of the operations fails or stays undetermined.
    #[arg(long, value_name = "RATIO", default_value = "0", value_parser = units::fraction)]
    errors_max: f64,
    /// Format of the report on standard output.
    #[arg(short, long, value_enum, default_value_t = Output::Text)]
    output: Output,
    /// Also write the report to a file, as JSON.
    #[arg(long, value_name = "FILE")]
    report: Option<PathBuf>,
    /// Do not print a line each second.
    #[arg(long)]
    quiet: bool,
    /// Allow connections without encryption beyond the loopback interface.
    #[arg(long)]
    insecure: bool,
    /// Run even if this is a debug build.
    #[arg(long)]
    allow_debug: bool,
    /// Show what would happen, and do nothing.
    #[arg(long)]
    dry_run: bool,
    /// Split a given cluster for `--regions` without a question. Needed where standard input is no terminal.
    #[arg(short, long, conflicts_with = "dry_run")]
    yes: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Output {
    #[value(alias = "table")]
    Text,
    Json,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Replicas {
    Leader,
    Nearest,
    Any,
}

/// Runs a verb to its end. A run fails if more requests failed than `--errors-max` allows. Call it outside of any tokio
/// runtime.
pub fn run(args: Args) -> ctl::Result<Code> {
    Ok(match args.load {
        Verb::Put(options) => run_load(Mix::plain(0.0), &options)?,
        Verb::Get(options) => run_load(Mix::plain(1.0), &options)?,
        Verb::Mixed { get_ratio, options } => run_load(Mix::plain(get_ratio), &options)?,
        Verb::Load(options) => {
            let (ops, dist) = (Some(options.keys), Some(Distribution::Sequential));
            run_load(Mix::plain(0.0), &Options { ops, dist, warmup: Duration::ZERO, ..options })?
        }
        Verb::Run { workload, options } => {
            let dist = options.dist.or_else(|| Some(workload.distribution()));
            run_load(workload.mix(), &Options { dist, no_preload: options.spawn.is_none(), ..options })?
        }
        Verb::Compare { before, after, output } => compare::run(&before, &after, &output)?,
        Verb::Clean { prefix, changing } => ctl::delete_prefix(&changing, &prefix)?,
    })
}

fn run_load(mix: Mix, options: &Options) -> Result<Code> {
    if cfg!(debug_assertions) && !options.allow_debug && !options.dry_run {
        bail!("the results of a debug build are meaningless: run `make build`, or pass --allow-debug");
    }
    let workload = options.workload(mix);
    workload.check().map_err(|reason| Failure::new(Code::Usage, reason))?;
    // The generator has one thread. It takes CPU from the stores on the same machine, and a second thread would cost
    // more in kernel wake-ups than it brings.
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_all().build().context("start the runtime")?;
    if options.dry_run {
        ctl::print_dry_run(&runtime.block_on(options.consequences(&workload))?);
        return Ok(Code::Done);
    }
    let report = runtime.block_on(measure(options, workload))?;
    let json = serde_json::to_string_pretty(&report).context("encode the report as JSON")?;
    if let Some(path) = &options.report {
        std::fs::write(path, &json).with_context(|| format!("write {}", path.display()))?;
    }
    let text = match options.output {
        Output::Text => input::escaped_lines(&report.text()),
        Output::Json => input::escaped_json(&json) + "\n",
    };
    io::stdout().write_all(text.as_bytes()).context("print the report")?;
    Ok(if report.verdict.is_within_errors { Code::Done } else { Code::Failed })
}

/// The cluster that gets the load.
struct Cluster {
    client: Client,
    credentials: Credentials,
    spawned: Option<Spawned>,
    addresses: Vec<String>,
}

async fn measure(options: &Options, workload: Workload) -> Result<Report> {
    let cluster = options.cluster().await?;
    if cluster.spawned.is_none()
        && let Some(remains) = options.remains(&workload)
    {
        // `bench clean` takes the keys away, but no command takes back all splits.
        ctl::ask_consent(&remains, options.yes || !options.divides())?;
    }
    let fsync = match &cluster.spawned {
        Some(spawned) => Some(host::probe_fsync(spawned.dir()).context("probe the disk")?),
        None => None,
    };
    let mut phases = Vec::new();
    if options.divides() {
        phases.extend(regions::divide(&cluster.client, &workload, cluster.addresses.len()).await?);
    }
    let target = options.target(&cluster.client);
    if workload.mix.read_fraction > 0.0 && !options.no_preload {
        let started = Instant::now();
        preload(&target, &workload).await?;
        phases.push(Phase { name: "preload", seconds: started.elapsed().as_secs_f64() });
    }
    let before = scrape::scrape_all(&cluster.credentials, &cluster.addresses).await;
    let cpu_before = cluster.spawned.as_ref().map(Spawned::cpu_times).unwrap_or_default();
    let client_before = host::cpu_time(None).unwrap_or_default();
    let started = Instant::now();

    let mut live = Live::new(!options.quiet);
    let interrupt = async {
        if tokio::signal::ctrl_c().await.is_err() {
            std::future::pending::<()>().await;
        }
    };
    let generator = Generator::new(workload.clone());
    let load = options.load();
    let outcome =
        load::run(target, generator, load.clone(), |second| live.on_second(second), interrupt).await;

    let elapsed = started.elapsed();
    let client_cpu = host::cpu_time(None).unwrap_or_default().saturating_sub(client_before);
    let servers = cluster.servers(&before, &cpu_before).await;
    if let Some(spawned) = &cluster.spawned {
        spawned.check()?;
    }
    phases.push(Phase { name: "warmup", seconds: load.warmup.min(elapsed).as_secs_f64() });
    phases.push(Phase { name: "run", seconds: outcome.measured.as_secs_f64() });
    let host = Host::look();
    let is_one_machine = cluster.addresses.iter().all(|address| is_here(address));
    let facts = Facts {
        outcome: &outcome,
        is_open: options.rate.is_some(),
        client_cpu,
        elapsed,
        error_ratio_max: options.errors_max,
        is_one_machine,
        cores: host.cores,
    };
    let meta = Meta { fsync, ..options.meta(&workload, &cluster, host, is_one_machine) };
    Ok(report(meta, phases, servers, &facts, &outcome))
}

fn report(meta: Meta, phases: Vec<Phase>, servers: Servers, facts: &Facts<'_>, outcome: &Outcome) -> Report {
    Report {
        schema: SCHEMA,
        meta,
        phases,
        ops: facts.requests(),
        region_gaps: facts.region_gaps(),
        schedule_lag: facts.schedule_lag(),
        series: outcome.recorder.series.clone(),
        servers,
        client: facts.client(),
        verdict: facts.verdict(),
    }
}

impl Options {
    fn workload(&self, mix: Mix) -> Workload {
        let usual_prefix = if self.spawn.is_some() { "" } else { PREFIX };
        // Hashed keys would spread a hotspot over all regions.
        let is_hotspot = matches!(self.dist, Some(Distribution::Hotspot { .. }));
        Workload {
            mix,
            prefix: self.prefix.as_deref().unwrap_or(usual_prefix).to_owned(),
            key_count: self.keys,
            key_bytes: self.key_len,
            key_order: self.key_order.unwrap_or(if is_hotspot {
                KeyOrder::Ordered
            } else {
                KeyOrder::Hashed
            }),
            value_bytes: self.value_size,
            distribution: self.dist.unwrap_or(Distribution::Uniform),
            seed: self.seed,
            region_count: self.regions,
            active_count: self.active.unwrap_or(self.regions),
        }
    }

    fn divides(&self) -> bool {
        self.regions > 1 && !self.no_split
    }

    /// Returns the answer of a dry run. It connects to a given cluster, and starts none.
    async fn consequences(&self, workload: &Workload) -> Result<String> {
        let mut lines = match self.spawn {
            Some(count) => {
                vec![format!("this run starts stores of its own ({count}), and removes them with their data")]
            }
            None => vec![
                format!("this run puts load on the stores at {}", self.cluster().await?.addresses.join(", ")),
                self.remains(workload).unwrap_or_else(|| "this run only reads keys".to_owned()),
            ],
        };
        lines.extend(self.report.iter().map(|path| format!("its report goes to {}", path.display())));
        Ok(lines.join("\n"))
    }

    /// Returns a notice of the keys and regions that the run leaves behind in a cluster that it did not start.
    fn remains(&self, workload: &Workload) -> Option<String> {
        let is_written = workload.mix.read_fraction < 1.0 || !self.no_preload;
        let keys = format!("up to {} keys below {:?} (see `sheaf bench clean`)", self.keys, workload.prefix);
        let regions = format!("{} regions", workload.region_count);
        let remains = match (is_written, self.divides()) {
            (true, true) => format!("{keys}, and {regions}"),
            (true, false) => keys,
            (false, true) => regions,
            (false, false) => return None,
        };
        Some(format!("this run leaves data in the cluster: {remains}"))
    }

    fn load(&self) -> Load {
        let count = |number: u64| usize::try_from(number.max(1)).unwrap_or(usize::MAX);
        Load {
            pace: match self.rate {
                Some(per_second) => {
                    Pace::Open { per_second, in_flight_max: count(self.in_flight_max), has_pacer: true }
                }
                None => Pace::Closed { concurrency: count(self.concurrency) },
            },
            warmup: self.warmup,
            extent: self.ops.map_or(Extent::Duration(self.duration), Extent::Requests),
        }
    }

    /// Returns the client that carries out the requests. If it is a session, its reads find the keys that it has written
    /// before the run.
    fn target(&self, client: &Client) -> Client {
        let read_from = match self.replicas {
            Replicas::Leader => return client.clone(),
            Replicas::Nearest => ReadFrom::Nearest,
            Replicas::Any => ReadFrom::Any,
        };
        Client::clone(&client.session(SessionOptions { read_from, staleness_max: None }))
    }

    fn client_options(&self, credentials: Credentials) -> ClientOptions {
        ClientOptions {
            retry: RetryPolicy {
                has_sessions: !self.no_sessions,
                retry_idempotent: self.retry_writes,
                ..RetryPolicy::default()
            },
            streams_per_store: self.streams.into(),
            credentials,
        }
    }

    /// Starts a cluster or connects to the given one, and waits until it is fully replicated.
    async fn cluster(&self) -> Result<Cluster> {
        let deadline = Instant::now() + CLUSTER_WAIT_MAX;
        let Some(store_count) = self.spawn else {
            let named = match self.endpoints.as_slice() {
                [] => std::env::var(ctl::ENDPOINTS_VARIABLE).unwrap_or_default(),
                given => given.join(","),
            };
            let seeds = ctl::parse_addresses(&named)?;
            if seeds.is_empty() {
                bail!(Failure::new(
                    Code::Usage,
                    "no cluster is named: use --addr, or start one with --spawn 3"
                ));
            }
            let credentials = Credentials::load(self.certs.as_deref(), self.insecure)?;
            let client = self.connect(&seeds, &credentials, deadline).await?;
            let addresses = client.endpoints().to_vec();
            return Ok(Cluster { client, credentials, spawned: None, addresses });
        };
        let store_count = usize::from(store_count);
        let spawned =
            Spawned::start(store_count, self.spawn_dir.as_deref(), &self.store_set, self.tls).await?;
        let credentials = Credentials::load(spawned.certs.as_deref(), false)?;
        let addresses = spawned.addresses();
        let client = self.connect(&addresses, &credentials, deadline).await?;
        // A write to a region without all its replicas is cheaper than a replicated one and would flatter the result.
        let replicated = load::poll_until(deadline, CLUSTER_POLL, async || {
            spawned.check().map_err(|error| error.to_string())?;
            let region = client.find_region(Vec::new()).await.map_err(|error| error.to_string())?;
            let voter_count = region.configuration().voters.len();
            if voter_count >= store_count.min(VOTERS) && region.configuration().outgoing.is_empty() {
                return Ok(());
            }
            Err(format!("the first region has only {voter_count} voters"))
        });
        replicated.await.map_err(|reason| anyhow!("wait for replication: {reason}"))?;
        Ok(Cluster { client, credentials, spawned: Some(spawned), addresses })
    }

    async fn connect(
        &self,
        addresses: &[String],
        credentials: &Credentials,
        deadline: Instant,
    ) -> Result<Client> {
        let attempt = async || {
            let connected = Client::connect_with(addresses, self.client_options(credentials.clone())).await;
            connected.map_err(|error| error.to_string())
        };
        let mut connecting = pin!(load::poll_until(deadline, CLUSTER_POLL, attempt));
        let connected = match timeout(SILENCE_REPORTED_AFTER, &mut connecting).await {
            Ok(connected) => connected,
            Err(_) => {
                let left = deadline.duration_since(Instant::now()).as_secs();
                say(&format!(
                    "no store answers at {} yet; retrying for {left} more seconds",
                    addresses.join(", ")
                ));
                connecting.await
            }
        };
        connected.map_err(|reason| {
            Failure::new(Code::Unreachable, format!("connect to {}: {reason}", addresses.join(", "))).into()
        })
    }

    fn meta(&self, workload: &Workload, cluster: &Cluster, host: Host, is_one_machine: bool) -> Meta {
        Meta {
            argv: std::env::args().collect(),
            version: env!("CARGO_PKG_VERSION"),
            profile: env!("BENCH_PROFILE"),
            rustc: env!("BENCH_RUSTC"),
            seed: workload.seed,
            loop_kind: match self.rate {
                Some(rate) => format!("open, {rate} a second"),
                None => format!("closed, {} at a time", self.concurrency),
            },
            distribution: workload.distribution.to_string(),
            keys: workload.key_count,
            key_bytes: workload.key_bytes,
            value_bytes: workload.value_bytes,
            regions: workload.region_count,
            active_regions: workload.active_count,
            cluster: if cluster.spawned.is_some() { "spawned" } else { "given" },
            stores: cluster.addresses.clone(),
            store_settings: self.store_set.clone(),
            host,
            fsync: None,
            is_one_machine,
        }
    }
}

impl Cluster {
    /// Returns the counters of the stores since `before`.
    async fn servers(
        &self,
        before: &std::collections::BTreeMap<String, scrape::Counters>,
        cpu_before: &[(String, Duration)],
    ) -> Servers {
        let after = scrape::scrape_all(&self.credentials, &self.addresses).await;
        let nothing = scrape::Counters::new();
        let counted = after.iter().map(|(address, after)| {
            (address.clone(), scrape::difference(before.get(address).unwrap_or(&nothing), after))
        });
        let stores: std::collections::BTreeMap<_, _> = counted.collect();
        let cpu_after = self.spawned.as_ref().map(Spawned::cpu_times).unwrap_or_default();
        let used = cpu_after.into_iter().filter_map(|(address, after)| {
            let (_, before) = cpu_before.iter().find(|(other, _)| *other == address)?;
            Some((address, after.saturating_sub(*before).as_secs_f64()))
        });
        Servers {
            total: scrape::total(&stores.values().collect::<Vec<_>>()),
            cpu_seconds: used.collect(),
            stores,
        }
    }
}

/// Prints a message for the user; standard output is reserved for the report.
fn say(text: &str) {
    ctl::print_error(text);
}

/// Writes every key once.
async fn preload(client: &Client, workload: &Workload) -> Result<()> {
    let pair_bytes = u64::try_from(workload.key_bytes + workload.value_bytes).unwrap_or(u64::MAX).max(1);
    let step = (PRELOAD_BATCH_BYTES_MAX / pair_bytes).clamp(1, PRELOAD_BATCH_KEYS_MAX);
    let mut generator = Generator::new(workload.clone());
    let batch_count = workload.key_count.div_ceil(step);
    let batches = (0..batch_count).map(|batch| {
        let work = generator.pairs(batch * step..((batch + 1) * step).min(workload.key_count));
        client.run(work)
    });
    let mut results = stream::iter(batches).buffer_unordered(PRELOAD_CONCURRENCY);
    while let Some(result) = results.next().await {
        result.map_err(Arc::new).context("write the keys before the run")?;
    }
    Ok(())
}

fn is_here(address: &str) -> bool {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']']);
    host == "localhost" || host.parse::<std::net::IpAddr>().is_ok_and(|ip| ip.is_loopback())
}

#[cfg(test)]
mod tests {
    use clap::{CommandFactory, Parser};

    use super::*;

    #[derive(Parser)]
    struct Cli {
        #[command(flatten)]
        args: Args,
    }

    fn parse(line: &str) -> std::result::Result<Args, clap::Error> {
        Cli::try_parse_from(line.split(' ')).map(|cli| cli.args)
    }

    #[test]
    fn the_command_line_is_well_formed() {
        Cli::command().debug_assert();
    }

    #[test]
    fn options_shape_the_load() {
        let args = parse("bench put --endpoints a:1,b:2 --rate 20k --duration 30s --warmup 2s").unwrap();
        let Verb::Put(options) = args.load else { panic!("another verb") };
        assert_eq!(options.endpoints, ["a:1", "b:2"]);
        let load = options.load();
        assert!(matches!(load.pace, Pace::Open { per_second: 20_000.0, in_flight_max: 10_000, .. }));
        assert!(matches!(load.extent, Extent::Duration(length) if length == Duration::from_secs(30)));
        assert_eq!(load.warmup, Duration::from_secs(2));

        let args = parse("bench put --spawn 3 --regions 10k --active 10").unwrap();
        let Verb::Put(options) = args.load else { panic!("another verb") };
        let workload = options.workload(Mix::plain(0.0));
        assert_eq!((workload.region_count, workload.active_count), (10_000, 10));
        workload.check().unwrap();

        let args = parse("bench mixed --spawn 3 --get-ratio 95% --ops 1M --dist hotspot:0.1/0.9").unwrap();
        let Verb::Mixed { get_ratio, options } = args.load else { panic!("another verb") };
        assert!((get_ratio - 0.95).abs() < 1e-9);
        let load = options.load();
        assert!(matches!(load.pace, Pace::Closed { concurrency: 64 }));
        assert!(matches!(load.extent, Extent::Requests(1_000_000)));
    }

    #[test]
    fn a_run_says_what_it_leaves_behind() {
        let remains = |line: &str| {
            let (Verb::Put(options) | Verb::Get(options)) = parse(line).unwrap().load else {
                panic!("another verb")
            };
            let mix = Mix::plain(if line.contains("get") { 1.0 } else { 0.0 });
            options.remains(&options.workload(mix)).unwrap_or_default()
        };
        assert!(remains("bench put --endpoints a:1 --keys 10").contains("10 keys below \"bench/\""));
        assert!(remains("bench get --endpoints a:1 --regions 12").ends_with(", and 12 regions"));
        assert_eq!(remains("bench get --endpoints a:1 --no-preload"), "");
    }

    #[test]
    fn contradictions_are_refused() {
        for line in [
            "bench clean --prefix=",
            "bench put --spawn 3 --endpoints a:1",
            "bench put --spawn 3 --rate 1k --concurrency 5",
            "bench put --spawn 3 --ops 5 --duration 1s",
            "bench put --spawn 0",
            "bench put --spawn-dir /tmp --endpoints a:1",
            "bench put --spawn 3 --dist zipf",
        ] {
            assert!(parse(line).is_err(), "{line}");
        }
    }

    #[test]
    fn a_debug_build_measures_nothing_unasked() {
        let args = parse("bench put --endpoints 127.0.0.1:1").unwrap();
        if cfg!(debug_assertions) {
            assert!(run(args).unwrap_err().to_string().contains("debug build"));
        }
    }
}
