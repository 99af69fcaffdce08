//! The number of copies changes under load.

use std::time::Duration;

use anyhow::{Result, ensure};
use tests::{Cluster, Load, Options, eventually};

async fn await_copies(cluster: &Cluster, count: usize) -> Result<()> {
    eventually("every region to have its copies", Duration::from_secs(120), async || {
        for region in cluster.regions().await?.into_iter().filter_map(|view| view.region) {
            ensure!(
                region.peers.len() == count && region.peers.iter().all(|peer| peer.role == 0),
                "{region:?}"
            );
        }
        ensure!(cluster.sheaf("op list", 0).await?.output.starts_with("No operation"), "regions move");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn five_copies_outlive_two_stores_and_become_three_again() -> Result<()> {
    let mut cluster = Cluster::start(Options { stores: 5, ..Options::default() }).await?;
    let keys: Vec<String> = (0..8).map(|number| format!("key-{number}")).collect();
    cluster.split_at(&keys[1..]).await?;
    cluster.set_balancing(false).await?;
    let load = Load::over(cluster.client().await?, 4, keys.clone());

    let even = cluster.sheaf("setting set replicas 4 --yes", 5).await?.error;
    ensure!(even.contains("an even number survives no more failures"), "{even}");
    let many = cluster.sheaf("setting set copies 7 --yes", 0).await?.error;
    ensure!(many.contains("Warning: the cluster has"), "{many}");
    cluster.whole(5).await?;
    ensure!(cluster.json("status", 0).await?["verdict"] == "degraded");

    cluster.sheaf("setting set replicas 5 --yes", 0).await?;
    [0, 1].into_iter().try_for_each(|at| cluster.kill(at))?;
    let client = cluster.client().await?;
    client.batch_put(keys.iter().map(|key| (format!("{key}+"), "written"))).await?;
    load.run_for(300).await?;
    [0, 1].into_iter().try_for_each(|at| cluster.spawn(at))?;
    cluster.whole(5).await?;

    cluster.sheaf("setting unset replicas --yes", 0).await?;
    await_copies(&cluster, 3).await?;
    let (region, _) = cluster.region(2).await?;
    let spare = (1..=5).find(|id| region.peers.iter().all(|peer| peer.store_id != *id)).unwrap_or_default();
    for (verb, count) in [("add-peer", 4), ("remove-peer", 3)] {
        cluster.sheaf(&format!("region {verb} 2 --on {spare} --yes"), 0).await?;
        ensure!(cluster.region(2).await?.0.peers.len() == count);
    }
    let operations = cluster.json("op list --ended", 0).await?.to_string();
    ensure!(operations.contains("it has 5 replicas, and should have 3"), "{operations}");
    load.finish().await.map(drop)
}
