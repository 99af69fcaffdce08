//! Backups: the cuts of busy regions, and the time, the memory and the uploads for much data.

use std::{
    fs,
    process::Stdio,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use client::KeyRange;
use tests::{Cluster, Options as Stores, Verb};
use tokio::time::timeout;

use crate::{
    background::{Background, capacity},
    figures::{Figures, Summary},
    testbed::Testbed,
};

/// The interval at which the memory of a command is read.
const LOOK_INTERVAL: Duration = Duration::from_millis(20);

/// The keys that one step of the change reads and writes.
const PAGE_KEYS: u32 = 1_000;

#[derive(clap::Args)]
pub(crate) struct CutOptions {
    /// Number of regions.
    #[arg(long, default_value_t = 1_000)]
    regions: usize,
    /// Number of backups under each load.
    #[arg(long, default_value_t = 10)]
    runs: u32,
    /// The loads, in per cent of what the cluster can take.
    #[arg(long, value_delimiter = ',', default_value = "30,60")]
    percent: Vec<u32>,
}

#[derive(clap::Args)]
pub(crate) struct SizeOptions {
    /// Number of keys, each with a value of 1 KiB.
    #[arg(long, default_value_t = 300_000)]
    keys: u32,
}

pub(crate) async fn measure_cuts(options: &CutOptions, summary: &mut Summary) -> Result<()> {
    let testbed = Testbed::start(Stores::default(), options.regions).await?;
    testbed.describe();
    let (cluster, most) = (&testbed.cluster, capacity(&testbed.cluster, options.regions)?);
    let holds = async || anyhow::Ok(cluster.metrics(0, ["sheaf_backup_holds_total"]).await?[0]);
    for percent in &options.percent {
        let load = Background::start(cluster, options.regions, most * f64::from(*percent) / 100.0)?;
        let (before, mut waits) = (holds().await?, Vec::new());
        for _ in 0..options.runs {
            run(cluster, "backup create --rate 0 vault").await?;
            let seconds = newest(cluster)?["writes_waited_seconds"].as_f64().context("no wait")?;
            waits.push(Duration::from_secs_f64(seconds));
        }
        let (attempts, waits) = (holds().await? - before, Figures(waits.into_iter().collect()));
        summary.add(
            format!("cuts of {} regions at {percent} % of the capacity", options.regions),
            format!("{} of {attempts} are valid; writes wait {waits}", options.runs),
        );
        println!("  {}", load.finish()?);
    }
    Ok(())
}

pub(crate) async fn measure_size(options: &SizeOptions, summary: &mut Summary) -> Result<()> {
    let cluster = Cluster::start(Stores::default()).await?;
    cluster.whole(3).await?;
    let keys = format!("--keys {} --value-size 1024", options.keys);
    run(&cluster, &format!("bench load --quiet {keys}")).await?;
    for line in ["backup create --rate 0 vault", "backup verify vault"] {
        summary.add(format!("`{line}`"), run(&cluster, line).await?);
    }
    change(&cluster, options.keys / 100).await?;
    let cost = run(&cluster, "backup create --rate 0 vault").await?;
    let backup = newest(&cluster)?;
    let [new, all] = ["new_bytes", "stored_bytes"].map(|name| backup[name].as_f64().unwrap_or(f64::NAN));
    summary.add(
        "the next backup, after a change of a contiguous 1 %",
        format!("{cost}; uploads {:.1} % of {:.0} MB", 100.0 * new / all, all / 1e6),
    );

    let puts = async || {
        let line = format!("bench put --quiet {keys} --concurrency 256 --warmup 1s --duration 7s");
        cluster.json(&line, 0).await?["ops"]["put"]["per_second"].as_f64().context("no throughput")
    };
    let mut ratios = Vec::new();
    for _ in 0..3 {
        let without = puts().await?;
        let with = tokio::select! {
            with = puts() => with?,
            ended = async { loop { run(&cluster, "backup create --full other").await?; } } => return ended,
        };
        ratios.push(format!("{:.2}", with / without));
    }
    summary.add("puts beside a backup ÷ puts alone, in three turns", ratios.join(", "));
    let line = "backup restore vault --replace --yes";
    summary.add(format!("`{line}`"), run(&cluster, line).await?);
    Ok(())
}

/// Replaces the values of `count` neighbouring keys.
async fn change(cluster: &Cluster, count: u32) -> Result<()> {
    let (client, mut range) = (cluster.client().await?, KeyRange::ALL);
    for _ in 0..count.div_ceil(PAGE_KEYS) {
        let pairs = client.scan(range.clone(), PAGE_KEYS).await?;
        range.start_key = [&pairs.last().context("too few keys")?.0[..], &[0]].concat().into();
        client.batch_put(pairs.into_iter().map(|(key, value)| (key, [&value[..], b"!"].concat()))).await?;
    }
    Ok(())
}

fn newest(cluster: &Cluster) -> Result<serde_json::Value> {
    let vault = cluster.folder().join("vault").display().to_string();
    Ok(serde_json::from_slice(&Cluster::run(&["backup", "show", &vault, "-o", "json"])?.stdout)?)
}

/// Runs a command in the cluster's folder, and describes its time and its peak memory.
async fn run(cluster: &Cluster, line: &str) -> Result<String> {
    let mut command = Verb::command()?;
    command.args(line.split(' ')).current_dir(cluster.folder());
    command.env("SHEAF_CLUSTER", cluster.addresses().join(",")).stdout(Stdio::null());
    let (began, mut child, mut peak) = (Instant::now(), command.spawn()?, String::new());
    let path = format!("/proc/{}/status", child.id().context("no process id")?);
    loop {
        if let Ok(status) = timeout(LOOK_INTERVAL, child.wait()).await {
            ensure!(status?.success(), "sheaf {line} has failed");
            return Ok(format!("{:.1} s, at most {peak} of memory", began.elapsed().as_secs_f64()));
        }
        if let Some(size) = fs::read_to_string(&path)?.lines().find_map(|line| line.strip_prefix("VmHWM:")) {
            size.trim().clone_into(&mut peak);
        }
    }
}
