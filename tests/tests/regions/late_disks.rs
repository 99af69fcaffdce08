//! Stores that start before their disks are mounted.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use client::Client;

use tests::{Cluster, Options, eventually};

const TIMEOUT: Duration = Duration::from_secs(120);
/// The time after the return of the disks in which everything is served again.
const BACK_WITHIN: Duration = Duration::from_secs(30);
const STORES: usize = 4;
const KEYS: u64 = 80;
const PLACEMENT: u64 = 1;

fn key(number: u64) -> String {
    format!("{number:02}")
}

/// Returns a cluster of four stores and eight regions with three replicas, so that each pair of stores is the majority of
/// some region. Each tenth of each region has a key.
async fn spread_cluster() -> Result<Cluster> {
    let cluster = Cluster::start(Options { stores: STORES, ..Options::default() }).await?;
    cluster.settle(3).await?;
    cluster.split_at(&(1..8).map(|part| key(part * 10)).collect::<Vec<_>>()).await?;
    let mut store_ids = Vec::new();
    for at in 0..STORES {
        store_ids.push(cluster.store_id(at).await?);
    }
    for (at, view) in cluster.regions().await?.into_iter().enumerate() {
        let region = view.region.context("a region")?;
        let wanted: Vec<u64> = store_ids.iter().copied().filter(|id| *id != store_ids[at % STORES]).collect();
        if region.peers.iter().any(|peer| !wanted.contains(&peer.store_id)) {
            cluster.move_peers(region.id, &wanted).await?;
        }
    }
    cluster.whole(3).await?;
    let client = cluster.client().await?;
    for number in 0..KEYS {
        client.put(key(number), format!("value {number}")).await?;
    }
    cluster.set_balancing(true).await?;
    Ok(cluster)
}

async fn check_keys(cluster: &Cluster) -> Result<()> {
    let addresses: Vec<String> = cluster.answering().map(|at| cluster.addresses()[at].clone()).collect();
    let mut next = 0;
    eventually("every key to be read", BACK_WITHIN, async || {
        let client = Client::connect(&addresses).await?;
        while next < KEYS {
            let found = client.get(key(next)).await?;
            ensure!(found == Some(format!("value {next}").into()), "{next}: {found:?}");
            next += 1;
        }
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_disks_of_placements_majority_may_be_mounted_late() -> Result<()> {
    mount_late(2).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_disks_of_a_regions_majority_may_be_mounted_late() -> Result<()> {
    mount_late(1).await
}

/// Starts two stores before their disks are mounted, and again when the disks are there, without any action of an
/// operator. `lost_voters` of the two are voters of the placement group.
async fn mount_late(lost_voters: usize) -> Result<()> {
    let mut cluster = spread_cluster().await?;
    let (group, _) = cluster.region(PLACEMENT).await?;
    let voters = Vec::from_iter(group.peers.iter().map(|peer| peer.store_id));
    let others = (1..=STORES as u64).filter(|id| !voters.contains(id));
    let old_ids = Vec::from_iter(voters[..lost_voters].iter().copied().chain(others).take(2));
    let late = [cluster.find_store(old_ids[0]).await?, cluster.find_store(old_ids[1]).await?];
    for at in late {
        cluster.unmount(at)?;
        cluster.spawn(at)?;
    }
    // Without a majority of the placement group, the stores get no id. Otherwise both get ids, and the peers that
    // regions lack.
    let words = if lost_voters == 2 { "not registered yet" } else { "joined a cluster" };
    eventually("the stores without disks", TIMEOUT, async || {
        late.iter().try_for_each(|at| {
            ensure!(cluster.log(*at).contains(words), "store {at} has not {words}");
            Ok(())
        })
    })
    .await?;
    if lost_voters < 2 {
        eventually("copies on them", TIMEOUT, async || {
            let stores = cluster.stores().await?.into_iter().filter_map(|view| view.store);
            let new_ids: Vec<u64> =
                stores.filter(|row| row.replaces_store_id != 0).map(|row| row.id).collect();
            let regions = cluster.regions().await?.into_iter().filter_map(|view| view.region);
            let peers: Vec<u64> = regions.flat_map(|region| region.peers).map(|peer| peer.store_id).collect();
            ensure!(new_ids.iter().any(|id| peers.contains(id)), "{new_ids:?} have no peers");
            Ok(())
        })
        .await?;
    }
    for at in late {
        cluster.mount(at)?;
        cluster.spawn(at)?;
    }
    check_keys(&cluster).await?;
    for (at, old_id) in late.into_iter().zip(old_ids) {
        eventually("the old id at its address", TIMEOUT, async || {
            ensure!(cluster.store_id(at).await? == old_id, "store {at} has another id than {old_id}");
            Ok(())
        })
        .await?;
    }
    check_keys(&cluster).await?;
    cluster.whole(3).await
}
