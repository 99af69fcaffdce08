//! Faults that leave a region one good replica, or make a bad one look good.

use std::{fs, process::Command};

use anyhow::{Result, ensure};
use client::Client;
use rustix::process::Signal;
use tests::{Cluster, Options, eventually, flip_in_file, noise};

use super::{
    TIMEOUT,
    corruption::{await_log, await_soundness},
    key,
};
use crate::bench::{Bench, check_verified};

const REGION: u64 = 2;

/// Returns a cluster whose first store leads, with a hundred values in the files of each store.
pub(super) async fn filled(options: Options, value_bytes: usize) -> Result<(Cluster, Client)> {
    let cluster = Cluster::start(options).await?;
    cluster.settle(3).await?;
    let client = cluster.client().await?;
    cluster.transfer_leader(REGION, 0).await?;
    client.batch_put((0..100).map(|number| (key(number), noise(number, value_bytes)))).await?;
    // A comparison shows that every peer has applied the values.
    await_soundness(&cluster).await?;
    cluster.sheaf("region compact 2 --yes", 0).await?;
    Ok((cluster, client))
}

pub(super) async fn check_values(
    client: &Client,
    numbers: std::ops::Range<u64>,
    value_bytes: usize,
) -> Result<()> {
    eventually("the values", TIMEOUT, async || {
        let pairs = client.batch_get(numbers.clone().map(key)).await?;
        assert!(
            pairs.into_iter().map(|(_, value)| value).eq(numbers.clone().map(|it| noise(it, value_bytes)))
        );
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_followers_in_quarantine_are_rebuilt_from_the_leader() -> Result<()> {
    let (cluster, client) = filled(Options::default(), 2_000).await?;
    for at in [1, 2] {
        flip_in_file(&cluster, at, &noise(0, 2_000))?;
    }
    ensure!(client.compare_and_swap(key(0), Some(noise(0, 2_000)), None).await?.is_swapped);
    for at in [1, 2] {
        await_log(&cluster, at, "is in quarantine").await?;
    }
    await_soundness(&cluster).await?;
    check_values(&client, 1..100, 2_000).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_scrub_finds_corruption_below_the_cache() -> Result<()> {
    let (cluster, client) = filled(Options::default(), 500).await?;
    check_values(&client, 0..100, 500).await?;
    flip_in_file(&cluster, 0, &noise(50, 500))?;
    let said = cluster.sheaf("region verify 2", 11).await?.output;
    ensure!(said.contains("is corrupt"), "{said}");
    await_soundness(&cluster).await?;
    check_values(&client, 0..100, 500).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_bit_that_flips_between_stores_changes_no_value() -> Result<()> {
    let (mut cluster, client) = filled(Options { has_wires: true, ..Options::default() }, 10).await?;
    cluster.kill(1)?;
    eventually("the first store to lead, and the last one to drop its append", TIMEOUT, async || {
        cluster.transfer_leader(REGION, 0).await?;
        client.get("balance").await?;
        cluster.flip_on_wire(2, b"1000 of account")?;
        client.put("balance", "1000 of account").await?;
        ensure!(cluster.log(2).contains("was corrupted in transit"));
        Ok(())
    })
    .await?;
    cluster.kill(0)?;
    cluster.resume(1).await?;
    ensure!(client.get("balance").await? == Some("1000 of account".into()));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_snapshot_of_a_running_stores_disk_never_votes() -> Result<()> {
    let (mut cluster, client) = filled(Options::default(), 10).await?;
    let (directory, image) = (cluster.data_dir(1).to_owned(), cluster.folder().join("image"));
    cluster.signal(1, Signal::STOP)?;
    ensure!(Command::new("cp").arg("-a").args([&directory, &image]).status()?.success());
    cluster.signal(1, Signal::CONT)?;
    cluster.kill(2)?;
    client.put("key", "acknowledged").await?;
    cluster.kill(1)?;
    fs::remove_dir_all(&directory)?;
    fs::rename(image, &directory)?;
    cluster.spawn(1)?;
    cluster.spawn(2)?;
    ensure!(cluster.wait(1)?.code() == Some(1) && cluster.log(1).contains("is an older copy"));
    ensure!(client.get("key").await? == Some("acknowledged".into()));

    cluster.kill(0)?;
    cluster.spawn(1)?;
    ensure!(cluster.wait(1)?.code() == Some(5), "the directory is refused without its witness too");
    cluster.spawn(0)?;
    fs::remove_file(directory.join("log.synced"))?;
    cluster.resume(1).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn kills_moves_merges_and_flipped_bits_at_once_leave_every_region_sound() -> Result<()> {
    let (mut cluster, client) = filled(Options::default(), 2_000).await?;
    cluster.sheaf("setting set scrub_every 10s --yes", 0).await?;
    let flags = "--keys 200 --rate 200 --duration 1h --errors-max 100% --misses-max 100% --verify";
    let mut bench = Bench::start(&format!("mixed {flags} --addr {}", cluster.addresses().join(",")))?;
    bench.prints_second(true).await?;
    for round in 0..script::by_tier(2, 20_usize) {
        let ([corrupt, killed], number) = ([round % 3, (round + 1) % 3], round as u64);
        cluster.split_at(&[format!("key-{:06}", 50)]).await?;
        flip_in_file(&cluster, corrupt, &noise(number, 2_000))?;
        // With three stores a replica moves by leaving its store and coming back.
        let (right, store_id) = (client.find_region(key(50)).await?.id, cluster.store_id(corrupt).await?);
        insist(&cluster, &format!("region remove-peer {right} --on {store_id} --yes --detach")).await?;
        cluster.kill(killed)?;
        cluster.spawn(killed)?;
        eventually("a merge", TIMEOUT, async || {
            let left = client.find_region(key(0)).await?.id;
            let merged = cluster.sheaf(&format!("region merge {left} --yes"), 0).await;
            ensure!(cluster.regions().await?.len() == 1, "{merged:?}");
            Ok(())
        })
        .await?;
        await_soundness(&cluster).await?;
    }
    bench.signal(Signal::INT)?;
    check_verified(&bench.report(0).await?)?;
    check_values(&client, 0..100, 2_000).await
}

async fn insist(cluster: &Cluster, line: &str) -> Result<()> {
    eventually(line, TIMEOUT, async || cluster.sheaf(line, 0).await.map(drop)).await
}
