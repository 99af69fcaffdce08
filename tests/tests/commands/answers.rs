//! The answers to "what is hot" and "why is it slow", with staged causes.

use std::{process::Stdio, time::Instant};

use anyhow::{Context, Result, ensure};
use script::by_tier;
use serde_json::{Value, json};
use tests::{Cluster, Fsync, Options, Verb, eventually};
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    process::{Child, Command},
};

use super::END_TIMEOUT;

/// Starts a load over five regions, which ends when it is dropped.
fn load(cluster: &Cluster, flags: &str) -> Result<Child> {
    let line = format!(
        "bench {flags} --regions 5 --keys 5k --key-order ordered --duration 600s --quiet --yes --allow-debug --addr {}",
        cluster.addresses().join(",")
    );
    Ok(Verb::command()?.args(line.split(' ')).stdout(Stdio::null()).spawn()?)
}

#[tokio::test]
async fn bench_says_that_no_store_answers_while_it_still_retries() -> Result<()> {
    let nobody = tests::free_address()?;
    let mut command = Verb::command()?;
    command.args(["bench", "put", "--allow-debug", "--addr", &nobody]).stderr(Stdio::piped());
    let mut bench = command.spawn()?;
    let first = BufReader::new(bench.stderr.take().context("it is piped")?).lines().next_line().await?;
    let expected = format!("no store answers at {nobody} yet; retrying");
    ensure!(first.as_ref().is_some_and(|line| line.starts_with(&expected)), "{first:?}");
    Ok(())
}

/// Waits until `check` names a limit, on these stores if any are given. Other tests may add a want of processors to it, but
/// `check` must not name a disk or a region beside it.
async fn names(cluster: &Cluster, code: &str, stores: Option<&[u64]>) -> Result<()> {
    let began = Instant::now();
    eventually(code, END_TIMEOUT, async || {
        let answer = cluster.json("check --only speed", 11).await?;
        let problems = answer["problems"].as_array().context("problems")?;
        let is_it = |problem: &Value| {
            problem["code"] == code && stores.is_none_or(|stores| problem["stores"] == json!(stores))
        };
        let is_noise = |problem: &Value| problem["what"].to_string().contains("CPU");
        ensure!(
            problems.iter().any(is_it) && problems.iter().all(|problem| is_it(problem) || is_noise(problem)),
            "{answer}"
        );
        Ok(())
    })
    .await?;
    println!("{code} is named after {:?}", began.elapsed());
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn check_names_a_hot_region_slow_disks_and_busy_processors() -> Result<()> {
    let cluster = Cluster::start(Options { has_power_supply: true, ..Options::default() }).await?;
    for (verb, measure) in [("put", "writes"), ("get", "reads")] {
        let _load = load(&cluster, &format!("{verb} --dist hotspot --rate 400"))?;
        let began = Instant::now();
        eventually("the hot region", END_TIMEOUT, async || {
            let hottest = &cluster.json(&format!("region top --by {measure}"), 0).await?["regions"][0];
            ensure!(
                hottest["id"] == 2 && (70..90).contains(&hottest["share_percent"].as_u64().unwrap_or(0)),
                "{hottest}"
            );
            Ok(())
        })
        .await?;
        println!("region top finds the region with most {measure} after {:?}", began.elapsed());
        names(&cluster, "hot-region", None).await?;
    }
    let (steady, mut ids) = (load(&cluster, "put --no-split --rate 100")?, Vec::new());
    for (at, code) in [(0, "slow-store"), (1, "slow-disk")] {
        cluster.set_fsync(at, Fsync::Slow).await?;
        ids.push(cluster.store_id(at).await?);
        ids.sort_unstable();
        names(&cluster, code, Some(&ids)).await?;
    }
    drop(steady);
    for at in 0..2 {
        cluster.set_fsync(at, Fsync::GoesOn).await?;
    }
    let hog = |_| Command::new("sh").args(["-c", "while :; do :; done"]).kill_on_drop(true).spawn();
    let _hogs = (0..std::thread::available_parallelism()?.get()).map(hog).collect::<Result<Vec<_>, _>>()?;
    let _load = load(&cluster, "put --no-split --concurrency 256")?;
    names(&cluster, "processor", None).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_series_of_a_store_do_not_grow_with_its_regions() -> Result<()> {
    let cluster = Cluster::start(Options { stores: 1, ..Options::default() }).await?;
    let size = by_tier("--regions 3001 --keys 6k --ops 6k", "--regions 10k --keys 20k --ops 20k");
    let flags = "--warmup 0s --errors-max 100% --quiet --yes --allow-debug";
    cluster.sheaf(&format!("bench mixed {size} {flags}"), 0).await?;
    let page = cluster.get(0, "/metrics").await?;
    let count = page.lines().filter(|line| line.starts_with("sheaf_")).count();
    println!("{count} series");
    assert!(count <= 3_000);
    // The load generator sends nothing but `BatchCommands`.
    let series = "request_seconds_count{method=\"raw_get\"} ";
    assert!(page.contains(series) && !page.contains(&format!("{series}0\n")), "{series}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_store_leads_nothing_until_the_drain_of_its_leaders_is_undone() -> Result<()> {
    let cluster = Cluster::start(Options::default()).await?;
    cluster.settle(3).await?;
    let leader = cluster.json("region show 2", 0).await?["leader"].clone();
    cluster.sheaf(&format!("store drain {leader} --leaders-only --yes"), 0).await?;
    eventually("the report of the new leader", END_TIMEOUT, async || {
        ensure!(cluster.json("region show 2", 0).await?["leader"] != leader);
        Ok(())
    })
    .await?;
    eventually("the finding", END_TIMEOUT, async || cluster.sheaf("check --only stores", 11).await.map(drop))
        .await?;
    cluster.sheaf(&format!("store drain {leader} --undo --yes"), 0).await?;
    eventually("its end", END_TIMEOUT, async || cluster.sheaf("check --only stores", 0).await.map(drop)).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn counts_and_dry_runs_agree_with_the_regions() -> Result<()> {
    let cluster = Cluster::start(Options { stores: 1, ..Options::default() }).await?;
    cluster.sheaf("region split 2 --at m --yes", 0).await?;
    eventually("the store's report", END_TIMEOUT, async || {
        let status = cluster.json("status", 0).await?;
        let store = &status["stores"][0];
        ensure!(status["regions"]["count"] == 2 && store["regions"] == 2 && store["leads"] == 2, "{status}");
        Ok(())
    })
    .await?;
    cluster.sheaf("region split 2 --at z --dry-run", 5).await?;
    assert!(
        cluster.sheaf("region lead 2 --on 1 --dry-run", 0).await?.output.contains("will be pinned for 1h")
    );
    Ok(())
}
