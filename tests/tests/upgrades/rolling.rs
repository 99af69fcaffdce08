//! Clusters in which the real binary of a release runs beside the one under test. `make upgrade` builds it.

use std::{env, path::PathBuf, process::Command};

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use tests::{Cluster, Load, Options, binary, eventually};

use super::{LATEST, REFUSED, TIMEOUT, finalize_with_kills, format_of, hold_format, status_says};
use crate::bench::Bench;

const KEYS: u64 = 24;

fn old() -> Result<PathBuf> {
    Ok(env::var_os("OLD_SHEAF").context("run `make upgrade`")?.into())
}

fn old_version() -> Result<u32> {
    Ok(env::var("OLD_VERSION").context("run `make upgrade`")?.parse()?)
}

/// Starts a cluster of the old binary, and a load over several regions.
async fn old_cluster() -> Result<(Cluster, Load)> {
    let cluster = Cluster::start(Options { binaries: vec![old()?; 3], ..Options::default() }).await?;
    cluster.split_at(&(1..10).map(|at| format!("key-{at}")).collect::<Vec<_>>()).await?;
    cluster.whole(3).await?;
    let load = Load::start(cluster.client().await?, 8, KEYS);
    load.run_for(1_000).await?;
    Ok((cluster, load))
}

/// Restarts a store with a binary, and lets the load go on.
async fn replace(cluster: &mut Cluster, load: &Load, at: usize, binary: PathBuf) -> Result<()> {
    cluster.install(at, &binary);
    cluster.restart(at).await?;
    load.run_for(1_000).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_is_upgraded_rolled_back_upgraded_and_finalized_under_load() -> Result<()> {
    let (mut cluster, load) = old_cluster().await?;
    let (old_version, bench) = (old_version()?, Bench::begin_verified(&cluster).await?);
    status_says(
        &cluster,
        &[&format!("0 of 3 stores support version {LATEST}. You can roll back."), "Restart store 1"],
    )
    .await?;
    for (round, binary) in [binary()?, old()?, binary()?].into_iter().enumerate() {
        for at in 0..3 {
            replace(&mut cluster, &load, at, binary.clone()).await?;
            // Each binary changes rows and regions that the other one reads.
            cluster.split_at(&[format!("key-1{round}{at}")]).await?;
            cluster.sheaf(&format!("setting set replace_after {}h --yes", 1 + at), 0).await?;
            if (round, at) == (0, 1) {
                check_mixed(&cluster).await?;
            }
        }
    }
    finalize_with_kills(&mut cluster).await?;
    load.run_for(1_000).await?;
    bench.end_verified().await?;

    cluster.stop(0).await?;
    cluster.install(0, &old()?);
    cluster.spawn(0)?;
    ensure!(cluster.wait(0)?.code() == Some(REFUSED));
    let known =
        if old_version == 1 { "format 1".to_owned() } else { format!("the formats 1 to {old_version}") };
    let refusal = &format!(
        "has format {LATEST}, and this binary knows {known}\nhint: use the version of sheaf that wrote it"
    );
    ensure!(cluster.log(0).contains(refusal), "{}", cluster.log(0));
    cluster.install(0, &binary()?);
    cluster.resume(0).await?;
    check_old_newcomer(&mut cluster).await?;
    println!("{:?}", load.finish().await?);
    Ok(())
}

/// Checks the answers while the last store has the old binary.
async fn check_mixed(cluster: &Cluster) -> Result<()> {
    let old_id = cluster.store_id(2).await?;
    status_says(
        cluster,
        &[&format!("2 of 3 stores support version {LATEST}"), &format!("Restart store {old_id}")],
    )
    .await?;
    let refused = cluster.sheaf("upgrade finalize --yes", REFUSED).await?.error;
    ensure!(refused.contains(&format!("store {old_id} does not support version {LATEST}")), "{refused}");
    let request = proto::placement::FinalizeUpgrade { version: LATEST, author: String::new() };
    let asked = cluster.operate(async |mut admin| admin.finalize_upgrade(request.clone()).await).await;
    ensure!(tests::refusal(asked)?.message().contains(&format!("supports version {LATEST}")));
    let list = cluster.json("store list", 0).await?;
    for store in list["stores"].as_array().context("stores")? {
        let is_old = store["id"] == old_id;
        let version =
            Command::new(if is_old { old()? } else { binary()? }).args(["version", "-o", "json"]).output()?;
        let commit = serde_json::from_slice::<Value>(&version.stdout)?["commit"].take();
        // Stores of version 1 report none.
        ensure!(
            store["commit"] == if is_old && old_version()? == 1 { Value::Null } else { commit },
            "{store}"
        );
    }
    Ok(())
}

/// Checks that a new store is refused with the old binary, and joins with the new one.
async fn check_old_newcomer(cluster: &mut Cluster) -> Result<()> {
    let at = cluster.prepare_store()?;
    cluster.install(at, &old()?);
    cluster.spawn(at)?;
    eventually("the refusal", TIMEOUT, async || {
        ensure!(
            cluster.log(at).contains(&format!("the cluster needs version {LATEST}")),
            "{}",
            cluster.log(at)
        );
        Ok(())
    })
    .await?;
    ensure!(cluster.stores().await?.len() == at);
    cluster.kill(at)?;
    cluster.install(at, &binary()?);
    cluster.resume(at).await
}

/// A store is rolled back after placement has taken the request. It leads, and rewrites the settings. Version 1 drops the target.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_old_binary_that_leads_placement_only_ends_the_attempt() -> Result<()> {
    let (mut cluster, load) = old_cluster().await?;
    let old_version = old_version()?;
    for at in 0..3 {
        replace(&mut cluster, &load, at, binary()?).await?;
    }
    hold_format(&cluster, 2, true)?;
    cluster.sheaf("upgrade finalize --yes --detach", 0).await?;
    replace(&mut cluster, &load, 2, old()?).await?;
    hold_format(&cluster, 2, false)?;
    cluster.transfer_leader(1, 2).await?;
    cluster.sheaf("setting set replace_after 1h --yes", 0).await?;
    cluster.transfer_leader(1, 0).await?;
    status_says(
        &cluster,
        &[&format!("Cluster version {old_version}. 2 of 3 stores"), "you cannot roll back"],
    )
    .await?;
    let target = if old_version == 1 { 0 } else { LATEST };
    ensure!(cluster.status().await?.settings.is_some_and(|settings| settings.target_version == target));

    check_old_newcomer(&mut cluster).await?;
    replace(&mut cluster, &load, 2, binary()?).await?;
    cluster.sheaf("upgrade finalize --yes", 0).await?;
    load.run_for(1_000).await?;
    println!("{:?}", load.finish().await?);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn initial_stores_of_which_one_is_old_begin_at_its_version() -> Result<()> {
    let old_version = old_version()?;
    // The store whose address sorts first bootstraps the cluster.
    let mut addresses = (0..3).map(|_| tests::free_address()).collect::<Result<Vec<_>>>()?;
    addresses.sort();
    let binaries = vec![binary()?, binary()?, old()?];
    let cluster = Cluster::start(Options { binaries, addresses, ..Options::default() }).await?;
    status_says(
        &cluster,
        &[&format!(
            "Cluster version {old_version}. 2 of 3 stores support version {LATEST}. You can roll back."
        )],
    )
    .await?;
    ensure!((0..3).all(|at| format_of(&cluster, at).is_ok_and(|format| format == old_version)));
    cluster.client().await?.put("key", "value").await?;
    Ok(())
}
