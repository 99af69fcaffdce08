//! Steady overwrites of values of 1 KiB, and gets behind them.

use std::{fs, os::unix::fs::MetadataExt, path::Path, time::Duration};

use anyhow::{Result, ensure};
use serde_json::Value;
use tests::{Cluster, Options as Stores, Verb};

use crate::{
    figures::Summary,
    systems::{grouped, number},
};

const PAIR_BYTES: f64 = 1_040.0;
const LOOK_INTERVAL: Duration = Duration::from_millis(250);

#[derive(clap::Args)]
pub(crate) struct Options {
    /// Number of keys.
    #[arg(long, default_value_t = 3_000_000)]
    keys: u32,
    /// Number of overwrites for each key.
    #[arg(long, default_value_t = 2)]
    rounds: u32,
    #[arg(long, default_value_t = 1)]
    stores: usize,
}

pub(crate) async fn measure(options: &Options, summary: &mut Summary) -> Result<()> {
    let cluster = Cluster::start(Stores { stores: options.stores, ..Stores::default() }).await?;
    let bench = async |line: &str| {
        let flags = format!("--keys {} --value-size 1024 --concurrency 256 --quiet -o json", options.keys);
        let line = format!("bench {line} {flags} --errors-max 5% --addr {}", cluster.addresses().join(","));
        let ended = Verb::run_within(Duration::from_hours(24), &Vec::from_iter(line.split(' '))).await?;
        ensure!(ended.code == Some(0), "sheaf {line}: {}", ended.error);
        Ok(serde_json::from_str::<Value>(&ended.output)?)
    };
    let line =
        format!("put --preload --warmup 0s --ops {}", u64::from(options.keys) * u64::from(options.rounds));
    let (mut puts, mut peak_bytes) = (Box::pin(bench(&line)), 0);
    let puts = loop {
        peak_bytes =
            (0..options.stores).map(|at| disk_bytes(cluster.data_dir(at))).fold(peak_bytes, u64::max);
        if let Ok(report) = tokio::time::timeout(LOOK_INTERVAL, &mut puts).await {
            break report?;
        }
    };
    summary.add("puts a second", grouped(number(&puts, "/ops/put/per_second")));
    summary.add(
        "the disk's peak ÷ data",
        format!("{:.2}", peak_bytes as f64 / f64::from(options.keys) / PAIR_BYTES),
    );

    // The first run fills the caches, while the last compactions end.
    bench("get --no-preload --warmup 0s --duration 5s").await?;
    let used = || anyhow::Ok(cluster.cpu_times()?.iter().sum::<Duration>().as_secs_f64());
    let reads =
        async || cluster.metrics(0, ["sheaf_read_cache_hits_total", "sheaf_read_cache_misses_total"]).await;
    let (before, reads_before, count) = (used()?, reads().await?, 300_000);
    bench(&format!("get --no-preload --warmup 0s --ops {count}")).await?;
    let (micros, after) = (1e6 * (used()? - before) / f64::from(count), reads().await?);
    let [hits, misses] = [0, 1].map(|at| after[at] - reads_before[at]);
    let percent = 100.0 * hits / (hits + misses);
    summary.add(
        "stores' CPU time for a get",
        format!("{micros:.0} µs; {percent:.0} % are answered from the cache"),
    );
    Ok(())
}

fn disk_bytes(path: &Path) -> u64 {
    let below = fs::read_dir(path).into_iter().flatten().flatten().map(|file| disk_bytes(&file.path()));
    fs::metadata(path).map_or(0, |it| it.blocks() * 512) + below.sum::<u64>()
}
