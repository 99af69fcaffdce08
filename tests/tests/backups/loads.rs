//! Restores and imports whose pairs travel as files.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use client::{KeyMode, KeyRange};
use tests::{Cluster, Options, eventually};

use super::{TIMEOUT, cluster_variable, end, filled, filled_as, repository_of, spawn, sum};

async fn ingested(cluster: &Cluster, at: usize) -> Result<f64> {
    Ok(cluster.metrics(at, ["sheaf_loads_ingested_total"]).await?[0])
}

async fn check_replicas(cluster: &Cluster) -> Result<()> {
    cluster.whole(3).await?;
    for (region, _) in cluster.client().await?.regions(KeyRange::ALL).await? {
        cluster.sheaf(&format!("region verify {}", region.id), 0).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_reaches_every_replica_as_files() -> Result<()> {
    restore_as_files(KeyMode::Raw).await?;
    restore_as_files(KeyMode::Txn).await
}

async fn restore_as_files(keys: KeyMode) -> Result<()> {
    let (source, target) =
        (filled_as(keys, 1).await?, Cluster::start(Options { keys, ..Options::default() }).await?);
    let repository = repository_of(&source);
    source.sheaf(&format!("backup create {repository}"), 0).await?;
    target.settle(3).await?;
    target.sheaf(&format!("backup restore {repository} --yes"), 0).await?;
    assert_eq!(sum(&target).await?, sum(&source).await?);
    check_replicas(&target).await?;
    for at in 0..3 {
        ensure!(ingested(&target, at).await? > 0.0, "store {at} has ingested no file");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_import_splits_keeps_its_rate_and_survives_a_kill_of_each_party() -> Result<()> {
    let source = filled(1).await?;
    let file = source.folder().join("all.jsonl").display().to_string();
    source.sheaf(&format!("key export --out {file}"), 0).await?;
    let configuration = "region_split_size = '4MiB'\n".to_owned();
    let mut target =
        Cluster::start(Options { has_power_supply: true, configuration, ..Options::default() }).await?;
    target.settle(3).await?;
    let import =
        |target: &Cluster| spawn(&format!("key import {file} --rate 1MiB --yes"), &cluster_variable(target));
    let has_ingested = async |target: &Cluster| {
        eventually("a file", TIMEOUT, async || {
            ensure!(ingested(target, 0).await? > 0.0, "there is none");
            Ok(())
        })
        .await
    };
    let mut first = import(&target)?;
    has_ingested(&target).await?;
    first.kill().await?;
    ensure!(target.regions().await?.len() >= 4, "the regions are split before the writes");
    target.lose_power(tests::Tail::Missing)?;
    (0..3).try_for_each(|at| target.spawn(at))?;
    target.whole(3).await?;
    let (began, second) = (Instant::now(), import(&target)?);
    has_ingested(&target).await?;
    target.kill(1)?;
    target.spawn(1)?;
    let ended = end(second, 0).await?;
    // The rate is a lower bound of the time, which no slow machine can break.
    ensure!(began.elapsed() >= Duration::from_secs(7) && ended.error.contains("%  importing"), "{ended:?}");
    assert_eq!(sum(&target).await?, sum(&source).await?);
    check_replicas(&target).await
}
