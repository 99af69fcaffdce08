//! Merges by an operator under load, and by placement after the data is deleted.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use tests::{Cluster, Load, Options, eventually};

/// The longest time until 1,000 empty regions are one. It usually takes less than 20 seconds.
const MERGED_WITHIN: Duration = Duration::from_secs(120);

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
    // The first merge has to bring the copies together.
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
async fn a_thousand_regions_become_one_after_their_keys_are_deleted() -> Result<()> {
    // Regions merge up to a quarter of this size, so they become one only if their sizes follow the deletion.
    let configuration = "region_split_size = \"16MiB\"".to_owned();
    let cluster = Cluster::start(Options { configuration, ..Options::default() }).await?;
    cluster.whole(3).await?;
    let keys: Vec<String> = (0..1_000).map(|number| format!("key-{number:04}")).collect();
    cluster.split_at(&keys[1..]).await?;
    let client = cluster.client().await?;
    client.batch_put(keys.iter().map(|key| (key.clone(), "x".repeat(10_000)))).await?;
    client.put("stays", "here").await?;
    cluster.sheaf("setting set merge_after 10s --yes", 0).await?;
    client.batch_delete(keys).await?;
    let deleted = Instant::now();
    region_ids(&cluster, 1).await?;
    println!("1,000 regions are one {:.1?} after the deletion", deleted.elapsed());
    ensure!(client.get("stays").await?.is_some_and(|value| value == "here"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn empty_regions_merge_while_a_purge_passes_through_them() -> Result<()> {
    let cluster = Cluster::start(Options { stores: 1, ..Options::default() }).await?;
    cluster.split_at(&["b", "c", "d"].map(String::from)).await?;
    region_ids(&cluster, 4).await?;
    cluster.sheaf("setting set merge_after 10s --yes", 0).await?;
    let client = cluster.client().await?;
    eventually("one region", MERGED_WITHIN, async || {
        client.delete_range(types::KeyRange::new("a", "z")).await?;
        ensure!(cluster.regions().await?.len() == 1);
        Ok(())
    })
    .await
}

/// Waits until there are `count` regions, and returns their ids in the order of their keys.
async fn region_ids(cluster: &Cluster, count: usize) -> Result<Vec<u64>> {
    let mut ids = Vec::new();
    eventually("the regions", MERGED_WITHIN, async || {
        ids = cluster.regions().await?.into_iter().filter_map(|view| Some(view.region?.id)).collect();
        ensure!(ids.len() == count, "there are {} regions", ids.len());
        Ok(())
    })
    .await?;
    Ok(ids)
}
