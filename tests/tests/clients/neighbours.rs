//! Two applications on one cluster, of which one floods it through client-go.

use std::process::Stdio;

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use tests::{Cluster, Options, eventually};
use tokio::process::Command;

use super::{TIMEOUT, installed};

/// Prints the p99 of the application `shop`, which docs/reference/benchmarks.md reports.
async fn measure_shop(cluster: &Cluster, situation: &str) -> Result<()> {
    let bench = "bench put --prefix shop/ --keys 1k --rate 300 --warmup 2s --duration 15s --quiet --allow-debug -o json";
    let report: Value = serde_json::from_str(&cluster.sheaf_as("shop", bench, 0).await?.output)?;
    let millis =
        |name: &str| report["ops"]["put"]["response"][name].as_f64().map(|it| 1e3 * it).context("a latency");
    let (p50, p99) = (millis("p50_seconds")?, millis("p99_seconds")?);
    let top = cluster.sheaf("top --by client --once -o wide", 0).await?.output;
    println!("{situation}: p50 {p50:.1} ms, p99 {p99:.1} ms\n{top}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_operator_finds_a_flood_with_one_command_and_limits_it_with_a_second() -> Result<()> {
    let cluster = Cluster::start(Options { has_tls: true, ..Options::default() }).await?;
    cluster.settle(3).await?;
    cluster.cert("client shop --prefix shop/")?;
    cluster.cert("client etl --prefix etl/")?;
    measure_shop(&cluster, "alone").await?;

    let mut flood = Command::new(installed("go-flood")?);
    flood
        .args(cluster.addresses())
        .env("SHEAF_CERTS", cluster.certs("etl"))
        .stdin(Stdio::piped())
        .stdout(Stdio::null());
    let mut flood = flood.kill_on_drop(true).spawn()?;
    measure_shop(&cluster, "beside the flood").await?;
    let busiest = async || anyhow::Ok(cluster.json("top --by client --once", 0).await?["clients"][0].take());
    let found = busiest().await?;
    ensure!(found["name"] == "etl" && found["share_percent"].as_u64() > Some(50), "{found}");

    cluster.sheaf("role grant etl --bandwidth 1MiB --yes", 0).await?;
    eventually("the quota to hold", TIMEOUT, async || {
        let etl = busiest().await?;
        // The five seconds of a reading may begin with a burst of one.
        let is_held =
            etl["written_bytes_per_second"].as_u64().is_some_and(|it| (1..=6 * (1 << 20) / 5).contains(&it));
        ensure!(etl["name"] == "etl" && is_held && etl["refusals_per_second"].as_f64() > Some(0.0), "{etl}");
        Ok(())
    })
    .await?;
    measure_shop(&cluster, "with a quota").await?;
    ensure!(flood.try_wait()?.is_none(), "the stock client has ended");
    Ok(())
}
