//! Clusters in which the real binary of the last release runs beside the one under test. `make upgrade` builds it.

use std::{env, path::PathBuf, process::Command};

use anyhow::{Context, Result, ensure};
use rustix::process::Signal;
use serde_json::Value;
use tests::{Cluster, Golden, Load, Options, binary, eventually};
use types::ClusterVersion;

use super::{
    LATEST, REFUSED, TIMEOUT, finalize_with_kills, format_of, golden::compare_keys, hold_format, status_says,
};
use crate::{bench::Bench, disks::await_soundness};

const KEYS: u64 = 24;

/// The highest version that the last release knows.
const OLD: u32 = ClusterVersion::OLDEST_RUNNING.0;

fn old() -> Result<PathBuf> {
    Ok(env::var_os("OLD_SHEAF").context("run `make upgrade`")?.into())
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
    let bench = Bench::begin_verified(&cluster).await?;
    status_says(
        &cluster,
        &[&format!("0 of 3 stores support version {LATEST}. You can roll back to a binary that supports version {OLD}."), "Restart store 1"],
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
    let refusal = &format!(
        "has format {LATEST}, and this binary knows the formats 1 to {OLD}\nhint: use the version of sheaf that wrote it"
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
        ensure!(store["commit"] == commit, "{store}");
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

/// A store is rolled back after placement has taken the request. It leads, and rewrites the settings.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_old_binary_that_leads_placement_only_ends_the_attempt() -> Result<()> {
    let (mut cluster, load) = old_cluster().await?;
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
    status_says(&cluster, &[&format!("Cluster version {OLD}. 2 of 3 stores"), "you cannot roll back"])
        .await?;
    ensure!(cluster.status().await?.settings.is_some_and(|settings| settings.target_version == LATEST));

    check_old_newcomer(&mut cluster).await?;
    replace(&mut cluster, &load, 2, binary()?).await?;
    cluster.sheaf("upgrade finalize --yes", 0).await?;
    load.run_for(1_000).await?;
    println!("{:?}", load.finish().await?);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn initial_stores_of_which_one_is_old_begin_at_its_version() -> Result<()> {
    // The store whose address sorts first bootstraps the cluster.
    let mut addresses = (0..3).map(|_| tests::free_address()).collect::<Result<Vec<_>>>()?;
    addresses.sort();
    let binaries = vec![binary()?, binary()?, old()?];
    let cluster = Cluster::start(Options { binaries, addresses, ..Options::default() }).await?;
    status_says(
        &cluster,
        &[&format!("Cluster version {OLD}. 2 of 3 stores support version {LATEST}. You can roll back to a binary that supports version {OLD}.")],
    )
    .await?;
    ensure!((0..3).all(|at| format_of(&cluster, at).is_ok_and(|format| format == OLD)));
    cluster.client().await?.put("key", "value").await?;
    Ok(())
}

/// The last release runs the older formats at their own versions, as a cluster does that was never finalized.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_below_version_4_is_not_rolled_but_migrated_when_all_its_stores_have_stopped() -> Result<()>
{
    for (name, format, stops_midway) in
        [("6edfa72", 1, false), ("format-2-raw", 2, false), ("format-3-raw", 3, true)]
    {
        let mut cluster = Cluster::prepare(Options { binaries: vec![old()?; 3], ..Options::default() })?;
        let golden = Golden::extract(name, &cluster)?;
        (0..3).try_for_each(|at| cluster.spawn(at))?;
        cluster.whole(3).await?;
        let load = Load::over(cluster.client().await?, 4, (0..8).map(|at| format!("load-{at}")).collect());
        let refused = cluster.sheaf("upgrade status", REFUSED).await?.error;
        ensure!(refused.contains(&format!("the cluster runs at version {format}")), "{refused}");

        // `Cluster::stop` would ask `store ok-to-stop`, which refuses this cluster too.
        cluster.signal(0, Signal::TERM)?;
        ensure!(cluster.wait(0)?.success());
        cluster.install(0, &binary()?);
        cluster.spawn(0)?;
        ensure!(cluster.wait(0)?.code() == Some(REFUSED) && format_of(&cluster, 0)? == format);
        ensure!(cluster.log(0).contains(&format!("runs at cluster version {format}")), "{}", cluster.log(0));
        cluster.install(0, &old()?);
        cluster.resume(0).await?;
        load.run_for(1_000).await?;

        if stops_midway {
            cluster.whole(3).await?;
            hold_format(&cluster, 2, true)?;
            let request = proto::placement::FinalizeUpgrade { version: OLD, author: String::new() };
            cluster.operate(async |mut admin| admin.finalize_upgrade(request.clone()).await).await?;
            eventually("the first marker to rise", TIMEOUT, async || {
                ensure!(format_of(&cluster, 0)? == OLD);
                Ok(())
            })
            .await?;
        }
        for at in 0..3 {
            cluster.kill(at)?;
            cluster.install(at, &binary()?);
        }
        if stops_midway {
            hold_format(&cluster, 2, false)?;
        }
        (0..3).try_for_each(|at| cluster.spawn(at))?;
        load.run_for(1_000).await?;
        finalize_with_kills(&mut cluster).await?;
        load.finish().await?;
        await_soundness(&cluster).await?;
        cluster.client().await?.delete_range(client::KeyRange::with_prefix(b"load-")).await?;
        compare_keys(&cluster, &golden).await?;
    }
    Ok(())
}
