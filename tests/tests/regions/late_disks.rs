//! Stores that start before their disks are mounted, and stores that an operator wants to remove too early.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use client::Client;
use futures::future::try_join_all;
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

/// Returns a cluster of four stores and eight regions with three copies, so that each pair of stores is the majority of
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

/// Starts two stores before their disks are mounted, and again when the disks are there, without any action of an
/// operator.
async fn mount_late(late: [usize; 2]) -> Result<()> {
    let mut cluster = spread_cluster().await?;
    let mut old_ids = Vec::new();
    for at in late {
        old_ids.push(cluster.store_id(at).await?);
    }
    let (group, _) = cluster.region(PLACEMENT).await?;
    let lost_voters = group.peers.iter().filter(|peer| old_ids.contains(&peer.store_id)).count();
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

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn any_two_disks_may_be_mounted_late() -> Result<()> {
    // The tests run concurrently, because nearly all of their time is a wait until silent stores count as dead.
    let pairs = (0..STORES).flat_map(|first| (first + 1..STORES).map(move |second| [first, second]));
    let tries = pairs.map(async |late| mount_late(late).await.with_context(|| format!("stores {late:?}")));
    try_join_all(tries).await?;
    Ok(())
}

/// Two stores with healthy disks are down, and an operator tries to remove them.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stores_that_regions_need_cannot_be_forgotten() -> Result<()> {
    let mut cluster = spread_cluster().await?;
    // The placement group needs two of its three voters.
    let (group, leader) = cluster.region(PLACEMENT).await?;
    let is_voter = |id: u64| group.peers.iter().any(|peer| peer.store_id == id);
    let (mut voter, mut other) = (None, None);
    for at in 0..STORES {
        let id = cluster.store_id(at).await?;
        match is_voter(id) {
            true if id != leader => voter = Some((at, id)),
            true => {}
            false => other = Some((at, id)),
        }
    }
    let down = [voter.context("a voter")?, other.context("a store without a voter")?];
    for (at, _) in down {
        cluster.kill(at)?;
    }
    let address = cluster.addresses()[cluster.answering().next().context("a store")?].clone();
    for (_, id) in down {
        eventually("the verb to be refused", TIMEOUT, async || {
            let output = Cluster::run(&["store", "forget", &id.to_string(), "--yes", "--addr", &address])?;
            let said = String::from_utf8(output.stderr)?;
            ensure!(output.status.code() == Some(5), "it is not refused: {said}");
            ensure!(said.contains("have no majority without it"), "{said}");
            Ok(())
        })
        .await?;
    }
    for (at, _) in down {
        cluster.spawn(at)?;
    }
    check_keys(&cluster).await
}
