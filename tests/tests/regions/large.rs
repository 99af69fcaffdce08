//! Regions that grow with the data, and every operation on a large one: 3 GiB in the full tier.

use std::{ops::Range, time::Duration};

use anyhow::{Context, Result, ensure};
use client::{Client, KeyRange};
use futures::{StreamExt, TryStreamExt, stream};
use proto::placement::OperationState;
use script::by_tier;
use tests::{Cluster, Load, Options, Verb, eventually, flip_in_file, items, noise};

use crate::bench::Bench;

const TIMEOUT: Duration = Duration::from_secs(600);
const VALUE_BYTES: usize = 4 << 10;
const BATCH_PAIRS: usize = 64;

/// Writes these mebibytes of the data below `data/`.
async fn fill(client: &Client, mebibytes: Range<usize>) -> Result<()> {
    let (pool, per_mebibyte) = (noise(1, 1 << 20), (1 << 20) / VALUE_BYTES);
    let pair = |number: usize| {
        let from = number * 7_919 % (pool.len() - VALUE_BYTES);
        (format!("data/{number:08}"), pool.slice(from..from + VALUE_BYTES))
    };
    let firsts = (mebibytes.start * per_mebibyte..mebibytes.end * per_mebibyte).step_by(BATCH_PAIRS);
    let writes = stream::iter(firsts).map(|first| client.batch_put((first..first + BATCH_PAIRS).map(pair)));
    Ok(writes.buffer_unordered(4).try_collect().await?)
}

async fn await_split_size(cluster: &Cluster, kibibytes: u64) -> Result<()> {
    eventually("the region size", TIMEOUT / 4, async || {
        let stores = cluster.stores().await?;
        let sizes =
            Vec::from_iter(stores.iter().map(|it| it.stats.unwrap_or_default().region_split_bytes >> 10));
        ensure!(sizes == vec![kibibytes; cluster.addresses().len()], "{sizes:?}");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_region_size_follows_the_data_and_outlasts_a_restart_and_a_new_store() -> Result<()> {
    let configuration = "region_split_size = '64KiB..256KiB'".to_owned();
    let mut cluster = Cluster::start(Options { stores: 1, configuration, ..Options::default() }).await?;
    cluster.sheaf("setting set replicas 1 --yes", 0).await?;
    cluster.set_balancing(false).await?;
    let client = cluster.client().await?;
    fill(&client, 0..4).await?;
    await_split_size(&cluster, 64).await?;
    fill(&client, 4..48).await?;
    await_split_size(&cluster, 256).await?;

    // A region of three times the lower bound stays whole.
    cluster.split_at(&["whole"]).await?;
    let pairs = || (0..48).map(|number| (format!("whole/{number:02}"), noise(number, VALUE_BYTES)));
    client.batch_put(pairs()).await?;
    cluster.kill(0)?;
    cluster.spawn(0)?;
    eventually("a write", TIMEOUT, async || Ok(client.batch_put(pairs()).await?)).await?;
    let new = cluster.add_store()?;
    cluster.store_id(new).await?;
    client.delete_range(KeyRange::with_prefix(b"data/")).await?;
    client.batch_put(pairs()).await?;
    await_split_size(&cluster, 256).await?;
    assert_eq!(client.find_region("whole/47").await?.range, KeyRange::new("whole", ""));

    client.delete_range(KeyRange::with_prefix(b"whole")).await?;
    await_split_size(&cluster, 64).await
}

/// Runs a command that may take minutes.
async fn run(cluster: &Cluster, line: &str, code: i32) -> Result<String> {
    let line = format!("{line} --addr {}", cluster.addresses().join(","));
    let began = std::time::Instant::now();
    let ended = Verb::run_within(TIMEOUT, &Vec::from_iter(line.split(' '))).await?;
    ensure!(ended.code == Some(code), "sheaf {line}: {ended:?}");
    println!("{:.0?}: {line}", began.elapsed());
    Ok(ended.output)
}

/// Moves a follower of region 2 to a new store. Returns both stores of the snapshot and the operation, once a part has arrived.
async fn begin_move(cluster: &mut Cluster) -> Result<([usize; 2], u64)> {
    let receiver = cluster.add_store()?;
    let (new_id, sender) = (cluster.store_id(receiver).await?, cluster.leader_of(2).await?);
    let (region, leader_id) = cluster.region(2).await?;
    let mut goal = Vec::from_iter(region.peers.iter().map(|peer| peer.store_id));
    *goal.iter_mut().find(|id| **id != leader_id).context("no follower")? = new_id;
    // Over a long link even the region of the quick tier takes seconds.
    let set_distance = |millis| match by_tier(true, false) {
        true => cluster.set_distance(Some(receiver), Duration::from_millis(millis)),
        false => Ok(()),
    };
    set_distance(300)?;
    let operation_id = cluster.move_peers(2, &goal).await?;
    eventually("a part of the snapshot", TIMEOUT / 4, async || {
        let list = cluster.json("op list", 0).await?;
        let row =
            items(&list["operations"]).iter().find(|it| it["id"] == operation_id).context("it has ended")?;
        let [copied, total] = ["copied_bytes", "total_bytes"].map(|name| row[name].as_u64().unwrap_or(0));
        ensure!((1..total).contains(&copied), "{row}");
        Ok(())
    })
    .await?;
    set_distance(0)?;
    Ok(([sender, receiver], operation_id))
}

async fn await_three_equal_replicas(cluster: &Cluster) -> Result<()> {
    eventually("three equal replicas", TIMEOUT, async || {
        let is_running = cluster.operations().await?.iter().any(|it| it.state() == OperationState::Running);
        ensure!(!is_running, "an operation runs");
        let said = run(cluster, "region verify 2", 0).await?;
        ensure!(said.contains("its 3 replicas are equal"), "{said}");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_large_region_is_moved_split_merged_repaired_and_restored_under_writes() -> Result<()> {
    let mut options = Options { has_wires: by_tier(true, false), ..Options::with_little_memory() };
    options.configuration += "region_split_size = '4GiB'\nlog_lag_entries_max = 1000\nlog_kept_entries = 0\n";
    let mut cluster = Cluster::start(options.clone()).await?;
    cluster.settle(3).await?;
    let (client, data) = (cluster.client().await?, KeyRange::with_prefix(b"data/"));
    fill(&client, 0..by_tier(64, 3_072)).await?;
    let (checksum, load) = (client.checksum(data.clone()).await?, Load::start(client.clone(), 1, 8));
    let flags =
        format!("--keys 1k --value-size 4096 --rate {} --duration 1h --errors-max 100%", by_tier(50, 1_000));
    let mut bench =
        Bench::start(&format!("put {flags} --no-split --addr {}", cluster.addresses().join(",")))?;
    bench.prints_second(true).await?;

    let ([_, receiver], operation_id) = begin_move(&mut cluster).await?;
    run(&cluster, &format!("op wait {operation_id}"), 0).await?;
    let installed = cluster.log(receiver).matches("install snapshot region=2 ").count();
    assert_eq!(installed, 1);
    let mut peak_bytes = cluster.peak_memory_bytes()?;
    for victim in 0..2 {
        let (stores, operation_id) = begin_move(&mut cluster).await?;
        cluster.kill(stores[victim])?;
        cluster.spawn(stores[victim])?;
        eventually("the move to end", TIMEOUT, async || cluster.ended(operation_id).await.map(drop)).await?;
    }
    run(&cluster, "region split 2 --parts 2 --yes", 0).await?;
    assert_eq!(cluster.regions().await?.len(), 2);
    eventually("a merge", TIMEOUT, async || {
        let merged = run(&cluster, "region merge 2 --yes", 0).await;
        ensure!(cluster.regions().await?.len() == 1, "{merged:?}");
        Ok(())
    })
    .await?;
    drop(bench);

    let (marked, leader) = (noise(2, VALUE_BYTES), cluster.leader_of(2).await?);
    client.put("marked", marked.clone()).await?;
    eventually("the value in a file", TIMEOUT, async || {
        run(&cluster, "region compact 2 --yes", 0).await?;
        flip_in_file(&cluster, leader, &marked)
    })
    .await?;
    await_three_equal_replicas(&cluster).await?;
    ensure!(cluster.log(leader).contains("is in quarantine"), "the damage was not found");

    let vault = tempfile::tempdir()?;
    run(&cluster, &format!("backup create --rate 0 {}", vault.path().display()), 0).await?;
    println!("{:?}", load.finish().await?);
    peak_bytes = peak_bytes.max(cluster.peak_memory_bytes()?);
    drop(cluster);

    let cluster = Cluster::start(Options { stores: 1, ..options }).await?;
    run(&cluster, &format!("backup restore {} --yes", vault.path().display()), 0).await?;
    let client = cluster.client().await?;
    assert_eq!((client.checksum(data).await?, client.get("marked").await?), (checksum, Some(marked)));
    peak_bytes = peak_bytes.max(cluster.peak_memory_bytes()?);
    println!("peak memory of a store: {} MiB", peak_bytes >> 20);
    ensure!(peak_bytes < 512 << 20, "a store has taken {peak_bytes} bytes");
    Ok(())
}
