//! Two binaries under the same loads. They take turns, and only neighbouring runs are compared, because a machine drifts.

use std::{
    path::{Path, PathBuf},
    process::Stdio,
    time::Duration,
};

use anyhow::{Context, Result, ensure};
use clap::builder::PossibleValuesParser;
use tests::results::{self, Origin};
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    process::Command,
};

use crate::{
    systems::{self, header, number, spread},
    testbed::Testbed,
};

const LOADS: [(&str, Load); 12] = [
    ("put-1", Load::Bench("put --keys 100k --concurrency 512")),
    ("put-1000", Load::Bench("put --keys 100k --concurrency 512 --regions 1000")),
    ("put-10000", Load::Bench("put --keys 100k --concurrency 512 --regions 10000")),
    ("get-1", Load::Bench("get --keys 100k --concurrency 512")),
    ("get-10000", Load::Bench("get --keys 100k --concurrency 512 --regions 10000")),
    ("txn-1-key", Load::Bench("put --txn --concurrency 256 --regions 32")),
    ("txn-4-keys", Load::Bench("run --txn --workload batch-put --batch 4 --concurrency 256 --regions 32")),
    ("light", Load::Bench("put --keys 100k --rate 300 --regions 1000")),
    ("one-client", Load::Bench("put --keys 100k --concurrency 1")),
    ("half", Load::Half("put --keys 100k --regions 1000")),
    ("go", Load::Go),
    ("idle", Load::Idle),
];

const TABLE: &str = "versus";
const IDLE_REGION_COUNT: usize = 10_000;
/// The time in which the allocator returns the pages that a start has freed.
const SETTLING: Duration = Duration::from_secs(5);

#[derive(clap::Args)]
pub(crate) struct Options {
    /// The binary to compare with.
    reference: PathBuf,
    /// The binary to measure.
    candidate: PathBuf,
    /// The loads to run, if not all.
    #[arg(long, value_delimiter = ',', value_parser = PossibleValuesParser::new(LOADS.map(|(name, _)| name)))]
    loads: Vec<String>,
    /// The runs of each binary for each load. `idle` has one.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    pairs: u32,
    /// The length of each run, after a second of warm-up.
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u32).range(1..))]
    seconds: u32,
    /// The program of tests/clients/go/puts, which `make clients` builds.
    #[arg(long, default_value = "target/clients/go-puts")]
    go: PathBuf,
    /// Write the main figures into benchmarks.md.
    #[arg(long)]
    publish: bool,
}

#[derive(Clone, Copy, PartialEq)]
enum Load {
    /// Arguments of the binary's own `sheaf bench`.
    Bench(&'static str),
    /// The same, at half the rate that the reference reaches.
    Half(&'static str),
    /// Puts of stock client-go over 1,000 regions.
    Go,
    Idle,
}

/// The named figures of one run.
type Run = Vec<(&'static str, f64)>;

pub(crate) async fn measure(options: &Options) -> Result<()> {
    let is_chosen = |name: &str| options.loads.is_empty() || options.loads.iter().any(|it| it == name);
    ensure!(!is_chosen("go") || options.go.exists(), "no {}: run `make clients`", options.go.display());
    if options.publish {
        results::check_place(systems::PAGE.as_ref(), TABLE)?;
    }
    let mut summary = header("load | figure | reference | candidate | ratio | least to most");
    for (name, load) in LOADS.into_iter().filter(|(name, _)| is_chosen(name)) {
        let pairs = run_pairs(options, load).await.context(name)?;
        let mut table = header(&format!("{name} | reference | candidate | ratio | least to most"));
        for (at, (figure, _)) in pairs[0][0].iter().enumerate() {
            let [old, new] = [0, 1].map(|side| spread(pairs.iter().map(|pair| pair[side][at].1))[1]);
            let [least, ratio, most] = spread(pairs.iter().map(|pair| pair[1][at].1 / pair[0][at].1));
            table.push(vec![
                (*figure).to_owned(),
                format!("{old:.1}"),
                format!("{new:.1}"),
                format!("{ratio:.2}"),
                format!("{least:.2} to {most:.2}"),
            ]);
        }
        println!("{}", results::markdown(&table));
        let published = table.into_iter().filter(|row| is_published(name, &row[0]));
        summary.extend(published.map(|row| [vec![name.to_owned()], row].concat()));
    }
    if options.publish {
        let origin =
            Origin { run_count: options.pairs, ..systems::own_origin(systems::own_command()).await? };
        systems::publish(systems::PAGE.as_ref(), TABLE, &origin, &summary)?;
    }
    Ok(())
}

fn is_published(load: &str, figure: &str) -> bool {
    match load {
        "one-client" => figure.starts_with("p50"),
        "half" => figure.starts_with("p99"),
        "idle" => figure.starts_with("bytes"),
        "put-1000" => figure.contains("CPU") || figure == "per second",
        _ => figure.starts_with("stores"),
    }
}

async fn run_pairs(options: &Options, load: Load) -> Result<Vec<[Run; 2]>> {
    let rate = if let Load::Half(line) = load {
        bench(options, &options.reference, &format!("{line} --concurrency 512")).await?[0].1 / 2.0
    } else {
        0.0
    };
    let pair_count = if load == Load::Idle { 1 } else { options.pairs };
    let mut pairs = Vec::new();
    for turn in 0..pair_count as usize {
        let mut pair = [Run::new(), Run::new()];
        for side in [turn % 2, 1 - turn % 2] {
            let binary = [&options.reference, &options.candidate][side];
            pair[side] = match load {
                Load::Bench(line) => bench(options, binary, line).await?,
                Load::Half(line) => bench(options, binary, &format!("{line} --rate {rate:.0}")).await?,
                Load::Go => Box::pin(put_with_go(options, binary)).await?,
                Load::Idle => Box::pin(idle(binary)).await?,
            };
        }
        pairs.push(pair);
    }
    Ok(pairs)
}

/// Runs `sheaf bench`. The first figure is the rate.
async fn bench(options: &Options, binary: &Path, line: &str) -> Result<Run> {
    let line = format!("{line} --spawn 3 --warmup 1s --duration {}s", options.seconds);
    let report = systems::report_of(binary, "Sheaf", &line).await?;
    let requests =
        report["ops"].as_object().and_then(|kinds| kinds.values().next()).context("no requests")?;
    Ok(vec![
        ("per second", number(requests, "/per_second")),
        ("stores' CPU, µs", number(&report, "/costs/cpu_micros_per_op")),
        ("generator's CPU, µs", number(&report, "/client/cpu_micros_per_op")),
        ("p50, µs", 1e6 * number(requests, "/response/p50_seconds")),
        ("p99, µs", 1e6 * number(requests, "/response/p99_seconds")),
    ])
}

async fn put_with_go(options: &Options, binary: &Path) -> Result<Run> {
    let testbed = Testbed::start(stores_of(binary)?, 1_000).await?;
    let mut child = Command::new(std::path::absolute(&options.go)?)
        .args(testbed.cluster.addresses())
        .stdout(Stdio::piped())
        .kill_on_drop(true)
        .spawn()?;
    let mut lines = BufReader::new(child.stdout.take().context("the child has no stdout")?).lines();
    let mut samples = Vec::new();
    while samples.len() <= options.seconds as usize {
        let line = lines.next_line().await?.context("the Go client has failed")?;
        // The client also writes its log to standard output.
        if let Some(count) = line.strip_prefix("puts: ") {
            samples.push((count.parse::<f64>()?, testbed.cluster.cpu_times()?.iter().sum::<Duration>()));
        }
    }
    let (first, last) = (samples[0], samples[samples.len() - 1]);
    let (count, cpu) = (last.0 - first.0, last.1 - first.1);
    Ok(vec![
        ("per second", count / f64::from(options.seconds)),
        ("stores' CPU, µs", 1e6 * cpu.as_secs_f64() / count),
    ])
}

/// Compares stores with many regions to stores with one. A restart frees the memory of the splits.
async fn idle(binary: &Path) -> Result<Run> {
    let mut bytes = Vec::new();
    for region_count in [1, IDLE_REGION_COUNT] {
        let mut testbed = Testbed::start(stores_of(binary)?, region_count).await?;
        testbed.restart().await?;
        testbed.write_all().await?;
        testbed.wait_until_asleep().await?;
        tokio::time::sleep(SETTLING).await;
        bytes.push((0..3).map(|at| testbed.cluster.memory_bytes(at)).sum::<Result<u64>>()? as f64);
    }
    Ok(vec![("bytes per replica", (bytes[1] - bytes[0]) / (3 * IDLE_REGION_COUNT) as f64)])
}

fn stores_of(binary: &Path) -> Result<tests::Options> {
    Ok(tests::Options { binaries: vec![std::path::absolute(binary)?; 3], ..tests::Options::default() })
}
