//! Disks whose fsyncs take 200 ms, or whose compactions fall behind.

use std::time::Instant;

use anyhow::{Context, Result, ensure};
use script::by_tier;
use tests::{FaultyMachines, Load, Options, eventually};

use super::{TIMEOUT, value};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_slow_store_hands_over_and_leads_again_when_it_is_well() -> Result<()> {
    let machines = FaultyMachines::start(Options::default()).await?;
    let cluster = &machines.cluster;
    let keys: Vec<String> = (0..12).map(|number| format!("key-{number:02}")).collect();
    cluster.split_at(&keys[1..]).await?;
    let (load, slow_id) = (Load::over(cluster.client().await?, 4, keys), cluster.store_id(1).await?);
    let await_leaders = async |are_there: bool| {
        eventually("the leaders to move", TIMEOUT, async || {
            let count = cluster.status().await?.leader_counts.get(&slow_id).copied().unwrap_or(0);
            ((count > 0) == are_there).then_some(()).with_context(|| format!("it leads {count} regions"))
        })
        .await
    };
    await_leaders(true).await?;

    machines.delay_fsyncs(1, 200)?;
    let slowed = Instant::now();
    await_leaders(false).await?;
    println!("the slow store leads nothing after {:.1?}", slowed.elapsed());
    eventually("`check` and `events` to name the disk", TIMEOUT, async || {
        let said =
            cluster.sheaf("check --only disk", 11).await?.output + &cluster.sheaf("events", 0).await?.output;
        ensure!(said.contains("much slower") && said.contains("ms on other stores"), "{said}");
        Ok(())
    })
    .await?;

    machines.delay_fsyncs(1, 0)?;
    await_leaders(true).await?;
    load.finish().await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn snapshots_wait_for_compactions_before_rocksdb_stalls() -> Result<()> {
    let mut machines = FaultyMachines::start(Options { stores: 1, ..Options::default() }).await?;
    let keys = Vec::from_iter((0..by_tier(150, 1_500)).map(|number| format!("key-{number:04}")));
    machines.cluster.split_at(&keys).await?;
    machines.cluster.client().await?.batch_put(keys.into_iter().map(|key| (key, value(0, 4_096)))).await?;
    let slow = machines.cluster.prepare_store()?;
    machines.set_compactions_hang(slow, true)?;
    machines.cluster.spawn(slow)?;
    machines.cluster.add_store()?;

    let cluster = &machines.cluster;
    eventually("a refusal", TIMEOUT, async || {
        ensure!(cluster.log(0).contains("compactions are behind"), "{:?}", cluster.find_stall(slow));
        Ok(())
    })
    .await?;
    machines.set_compactions_hang(slow, false)?;
    cluster.whole(3).await?;
    assert_eq!(cluster.find_stall(slow)?, None);
    Ok(())
}
