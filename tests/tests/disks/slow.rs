//! A disk whose fsyncs take 200 ms.

use std::time::Instant;

use anyhow::{Context, Result, ensure};
use tests::{FaultyMachines, Load, Options, eventually};

use super::TIMEOUT;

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
