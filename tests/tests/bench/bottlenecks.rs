//! The limit that a report names, with staged causes. Other tests may add a want of CPU to each of them.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use tests::{Cluster, Fsync, Options, items};
use tokio::process::Command;

use super::Bench;

async fn bottleneck(cluster: &Cluster, flags: &str) -> Result<Value> {
    let line =
        format!("put {flags} --keys 1k --duration 7s --errors-max 1 --addr {}", cluster.addresses()[0]);
    let found = Bench::run(&line, 0).await?["bottleneck"].take();
    println!("{found}");
    Ok(found)
}

fn says(found: &Value, words: &str) -> Result<()> {
    ensure!(found["limit"].as_str().context("a limit")?.contains(words), "{found}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_slow_disk() -> Result<()> {
    let cluster = Cluster::start(Options { stores: 1, has_power_supply: true, ..Options::default() }).await?;
    cluster.set_fsync(0, Fsync::Slow).await?;
    let found = bottleneck(&cluster, "--concurrency 1").await?;
    ensure!(found["fsync_seconds"].as_f64() > Some(0.01), "{found}");
    says(&found, "(slow-disk)")?;
    says(&found, "the longest stage of a write is log")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_slow_link_between_stores_or_from_the_client() -> Result<()> {
    let mut cluster = Cluster::start(Options { has_wires: true, ..Options::default() }).await?;
    cluster.settle(3).await?;
    cluster.sheaf("setting set balance_by none --yes", 0).await?;
    cluster.transfer_leader(2, 0).await?;
    // Every write now needs the second store.
    cluster.kill(2)?;
    for (far, stage) in [(Some(1), "replication"), (None, "client")] {
        cluster.set_distance(far, Duration::from_millis(200))?;
        let found = bottleneck(&cluster, "--concurrency 1").await?;
        let is_long = |it: &Value| it["name"] == stage && it["seconds"].as_f64() > Some(0.1);
        ensure!(items(&found["stages"]).iter().any(is_long), "{found}");
        says(&found, &format!("the longest stage of a write is {stage}"))?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn too_little_cpu() -> Result<()> {
    let cluster = Cluster::start(Options { stores: 1, ..Options::default() }).await?;
    let hog = |_| Command::new("sh").args(["-c", "while :; do :; done"]).kill_on_drop(true).spawn();
    let _hogs =
        (0..2 * std::thread::available_parallelism()?.get()).map(hog).collect::<Result<Vec<_>, _>>()?;
    let found = bottleneck(&cluster, "--concurrency 256").await?;
    ensure!(found["cpu_wait_share"].as_f64() > Some(0.25), "{found}");
    says(&found, "(processor)")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_that_may_not_read_metrics_stops_asking_and_says_so() -> Result<()> {
    let cluster = Cluster::start(Options { stores: 1, has_tls: true, ..Options::default() }).await?;
    cluster.cert("client client")?;
    let bench = "bench put --keys 10 --rate 20 --warmup 0s --duration 9s --quiet --allow-debug";
    ensure!(cluster.sheaf_as("client", bench, 0).await?.output.contains("may not read the stores' metrics"));
    let audit = cluster.json("events --audit", 0).await?;
    // It asks for the system when it names its target and when it connects, and then for the first of its five samples.
    assert_eq!(
        items(&audit["events"]).iter().filter(|it| it.to_string().contains("/metrics")).count(),
        3,
        "{audit}"
    );
    Ok(())
}
