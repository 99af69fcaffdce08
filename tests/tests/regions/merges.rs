//! Merges by an operator under load, and by placement beside range deletions.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use tests::{Cluster, Load, Options, eventually};

const TIMEOUT: Duration = Duration::from_secs(120);

const REFUSED: i32 = 5;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_operator_merges_regions_under_load() -> Result<()> {
    let cluster = Cluster::start(Options { stores: 4, ..Options::default() }).await?;
    cluster.settle(3).await?;
    let (first, _) = cluster.region(2).await?;
    let stores: Vec<u64> = first.peers.iter().map(|peer| peer.store_id).collect();
    let spare = (1..=4).find(|id| !stores.contains(id)).context("a store has no copy")?;
    let keys: Vec<String> = (0..8).map(|number| format!("key-{number}")).collect();
    cluster.split_at(&keys[1..]).await?;
    let ids = region_ids(&cluster, keys.len()).await?;
    let load = Load::over(cluster.client().await?, 8, keys);

    let apart = cluster.sheaf(&format!("region merge 2 --with {} --yes", ids[2]), REFUSED).await?;
    ensure!(apart.error.contains("not neighbours"), "{apart:?}");
    // The first merge has to bring the replicas together.
    cluster.sheaf(&format!("region move 2 --from {} --to {spare} --yes", stores[0]), 0).await?;

    for id in &ids[1..] {
        load.run_for(200).await?;
        cluster.sheaf(&format!("region merge {id} --with 2 --yes"), 0).await?;
    }
    cluster.sheaf("region compact 2 --yes", 0).await?;
    load.run_for(200).await?;
    ensure!(region_ids(&cluster, 1).await? == [2]);
    load.finish().await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn empty_regions_merge_while_a_purge_passes_through_them() -> Result<()> {
    let cluster = Cluster::start(Options { stores: 1, ..Options::default() }).await?;
    cluster.split_at(&["b", "c", "d"].map(String::from)).await?;
    region_ids(&cluster, 4).await?;
    cluster.sheaf("setting set merge_after 10s --yes", 0).await?;
    let client = cluster.client().await?;
    eventually("one region", TIMEOUT, async || {
        client.delete_range(types::KeyRange::new("a", "z")).await?;
        ensure!(cluster.regions().await?.len() == 1);
        Ok(())
    })
    .await
}

/// Waits until there are `count` regions, and returns their ids in the order of their keys.
async fn region_ids(cluster: &Cluster, count: usize) -> Result<Vec<u64>> {
    let mut ids = Vec::new();
    eventually("the regions", TIMEOUT, async || {
        ids = cluster.regions().await?.into_iter().filter_map(|view| Some(view.region?.id)).collect();
        ensure!(ids.len() == count, "there are {} regions", ids.len());
        Ok(())
    })
    .await?;
    Ok(ids)
}
