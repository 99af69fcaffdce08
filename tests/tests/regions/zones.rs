//! A whole zone dies under load, and returns.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use tests::{Cluster, Load, Options, eventually};

const TIMEOUT: Duration = Duration::from_secs(120);

const LABELS: [&str; 6] = ["zone=a", "zone=a", "zone=b", "zone=b", "zone=c", "zone=c"];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_region_outlives_a_zone_which_leads_again_when_it_returns() -> Result<()> {
    let mut cluster =
        Cluster::start(Options { stores: 6, labels: LABELS.to_vec(), ..Options::default() }).await?;
    let mut zones = BTreeMap::new();
    for (at, label) in LABELS.into_iter().enumerate() {
        zones.insert(cluster.store_id(at).await?, label);
    }
    let keys: Vec<String> = (0..12).map(|number| format!("key-{number:02}")).collect();
    cluster.split_at(&keys[1..]).await?;
    let unknown = cluster.sheaf("setting set leader_zones d --yes", 5).await?;
    ensure!(unknown.error.contains("no store is in zone"), "{unknown:?}");
    cluster.sheaf("setting set leader_zones a --yes", 0).await?;
    wait_for_zones(&cluster, &zones).await?;
    cluster.set_balancing(false).await?;
    wait_for_zones(&cluster, &zones).await?;
    let before: Vec<_> = cluster.regions().await?.into_iter().map(|view| view.region).collect();

    let client = cluster.client().await?;
    let load = Load::over(client.clone(), 8, keys.clone());
    load.run_for(500).await?;
    cluster.kill(0)?;
    cluster.kill(1)?;
    load.run_for(500).await?;
    for key in &keys {
        client.put(format!("{key}-without-a"), "written").await?;
    }

    cluster.spawn(0)?;
    cluster.spawn(1)?;
    let returned = Instant::now();
    wait_for_zones(&cluster, &zones).await?;
    println!("the zone leads again after {:.1?}", returned.elapsed());
    ensure!(cluster.regions().await?.into_iter().map(|view| view.region).eq(before), "a copy has moved");
    load.finish().await.map(drop)
}

/// Waits until nothing moves, and every region has a copy in each zone and its leader in zone a.
async fn wait_for_zones(cluster: &Cluster, zones: &BTreeMap<u64, &str>) -> Result<()> {
    eventually("the regions to follow the zones", TIMEOUT, async || {
        ensure!(cluster.sheaf("op list", 0).await?.output.starts_with("No operation"), "regions move");
        for view in cluster.regions().await? {
            let peers = view.region.context("a region")?.peers;
            let used: BTreeSet<_> = peers.iter().map(|peer| zones[&peer.store_id]).collect();
            let leader = peers.iter().find(|peer| peer.id == view.leader_peer_id).context("a leader")?;
            ensure!((peers.len(), used.len(), zones[&leader.store_id]) == (3, 3, "zone=a"), "{peers:?}");
        }
        Ok(())
    })
    .await
}
