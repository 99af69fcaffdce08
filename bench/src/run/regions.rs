//! The regions of a run, and the split of the keyspace before it.

use std::collections::BTreeMap;

use anyhow::{Context, Result, anyhow, ensure};
use bytes::Bytes;
use client::{Client, KeyRange};
use tokio::time::{Instant, sleep, timeout};
use types::{PeerIdentity, Region, StoreId};

use crate::{
    cluster::Cluster,
    limits::{CLUSTER_WAIT_MAX, SCATTER_PAUSE, SCATTER_WAIT_MIN, SCATTER_WAIT_PER_REGION, SPREAD_WAIT_MAX},
    report::Phase,
    system::System,
    wait::poll_for,
    workload::Workload,
};

/// The least share of regions that each store must lead, in per cent of an even share.
const SHARE_PERCENT_MIN: usize = 80;

/// The number of leaders by which a store of TiKV may stay short of its share. PD does not balance more finely unless it is told to.
const TIKV_SLACK: usize = 7;

/// A region, with its leader if placement knows it.
type Led = (Region, Option<PeerIdentity>);

/// Splits the keyspace as the workload wants it, and waits until every store leads its share.
pub(super) async fn divide(client: &Client, cluster: &Cluster, workload: &Workload) -> Result<[Phase; 2]> {
    let started = Instant::now();
    // PD counts a key at which a region begins already as unfinished.
    let (mut keys, present) = (workload.boundaries(), boundaries(client, workload).await?);
    keys.retain(|key| present.binary_search(key).is_err());
    if !keys.is_empty() {
        let percent = client.split(keys).await.context("split the keyspace")?.finished_percent;
        let seconds = started.elapsed().as_secs_f64();
        ensure!(
            percent == 100,
            "only {percent} % of the splits are finished after {seconds:.1} s: look for the reason in the stores' logs"
        );
    }
    let divided = started.elapsed();
    let check = |regions: &[Led], wanted: u64| {
        let wanted = usize::try_from(wanted).unwrap_or(usize::MAX);
        check_spread(regions, wanted, cluster.stores.len(), slack(cluster)).map_err(|reason| anyhow!(reason))
    };
    if cluster.spawned.is_some() {
        let is_spread = async || check(&all_regions(client, KeyRange::ALL).await?, workload.region_count);
        poll_for(SPREAD_WAIT_MAX, is_spread)
            .await
            .context("wait until every store leads its share of the regions")?;
    }
    // Balancing spreads all regions of the cluster, and not a part of them. If this fails too, the verdict says so.
    let time =
        SCATTER_WAIT_MIN + SCATTER_WAIT_PER_REGION * u32::try_from(workload.region_count).unwrap_or(u32::MAX);
    let scatter = async {
        loop {
            let regions = active_regions(client, workload).await.unwrap_or_default();
            if check(&regions, workload.active_count).is_ok() {
                break;
            }
            cluster.scatter(&Vec::from_iter(regions.iter().map(|(region, _)| region.id.0))).await;
            sleep(SCATTER_PAUSE).await;
        }
    };
    drop(timeout(time.min(SPREAD_WAIT_MAX), Box::pin(scatter)).await);
    Ok([Phase::new("split", divided), Phase::new("spread", started.elapsed() - divided)])
}

/// Returns the way in which the leaders of the workload's regions are not spread, if placement answers.
pub(super) async fn find_imbalance(
    client: &Client,
    cluster: &Cluster,
    workload: &Workload,
) -> Option<String> {
    let mut regions = active_regions(client, workload).await.ok()?;
    // A region that is splitting or moving has no leader for a moment.
    regions.retain(|(_, leader)| leader.is_some());
    check_spread(&regions, 0, cluster.stores.len(), slack(cluster)).err()
}

/// Returns the regions that get requests.
async fn active_regions(client: &Client, workload: &Workload) -> client::Result<Vec<Led>> {
    let mut regions = all_regions(client, workload.range()).await?;
    let keys = workload.active_keys();
    regions.retain(|(Region { range, .. }, _)| {
        keys.get(keys.partition_point(|key| *key < range.start_key))
            .is_some_and(|key| range.contains_key(key))
            || workload.active_count == workload.region_count
    });
    Ok(regions)
}

/// Returns the keys at which the regions of the workload begin, without the first region's.
pub(super) async fn boundaries(client: &Client, workload: &Workload) -> Result<Vec<Bytes>> {
    let regions = poll_for(CLUSTER_WAIT_MAX, async || Ok(all_regions(client, workload.range()).await?));
    let regions = regions.await.context("list the regions")?;
    Ok(regions.into_iter().skip(1).map(|(region, _)| region.range.start_key).collect())
}

async fn all_regions(client: &Client, mut range: KeyRange) -> client::Result<Vec<Led>> {
    let mut regions: Vec<Led> = Vec::new();
    loop {
        let page = client.regions(range.clone()).await?;
        let end_key = page.last().map(|(region, _)| region.range.end_key.clone()).unwrap_or_default();
        regions.extend(page);
        if end_key.is_empty() || !range.contains_key(&end_key) {
            return Ok(regions);
        }
        range.start_key = end_key;
    }
}

fn slack(cluster: &Cluster) -> usize {
    if cluster.system == System::Tikv && cluster.spawned.is_none() { TIKV_SLACK } else { 0 }
}

/// Returns an error that names what is missing, unless all wanted regions exist, each has a leader, and each store
/// leads its share but for `slack` regions.
fn check_spread(
    regions: &[Led],
    wanted: usize,
    store_count: usize,
    slack: usize,
) -> std::result::Result<(), String> {
    let mut led: BTreeMap<StoreId, usize> = BTreeMap::new();
    for leader in regions.iter().filter_map(|(_, leader)| *leader) {
        *led.entry(leader.store_id).or_default() += 1;
    }
    let led_count: usize = led.values().sum();
    if regions.len() < wanted || led_count < regions.len() {
        return Err(format!("{} of {wanted} regions exist, {led_count} have a leader", regions.len()));
    }
    let share = (regions.len() / store_count * SHARE_PERCENT_MIN / 100).saturating_sub(slack);
    let leading_count = store_count.min(regions.len()).saturating_sub(if share == 0 { slack } else { 0 });
    let is_short = led.len() < leading_count || led.values().any(|count| *count < share);
    if !is_short {
        return Ok(());
    }
    let counts: Vec<_> = led.iter().map(|(store, count)| format!("store {store} {count}")).collect();
    Err(format!(
        "the leaders of {} regions are not spread evenly over {store_count} stores: {}",
        regions.len(),
        counts.join(", ")
    ))
}

#[cfg(test)]
mod tests {
    use types::{Epoch, PeerId, PeerRole, RegionId};

    use super::*;

    fn led_by(stores: &[u64]) -> Vec<Led> {
        let region = |(id, store): (u64, &u64)| {
            let peer = PeerIdentity { id: PeerId(id), store_id: StoreId(*store), role: PeerRole::Voter };
            let region =
                Region { id: RegionId(id), range: KeyRange::ALL, epoch: Epoch::FIRST, peers: vec![peer] };
            (region, (*store != 0).then_some(peer))
        };
        (1..).zip(stores).map(region).collect()
    }

    #[test]
    fn leaders_are_spread_when_each_store_has_its_share() {
        for (stores, wanted, is_spread) in [
            (&[1, 2, 3][..], 3, true),
            (&[1, 2, 3], 4, false),
            (&[1, 2, 0], 3, false),
            (&[1, 1, 2], 3, false),
            (&[1, 2], 2, true),
            (&[1, 1, 1, 1, 2, 2, 2, 2, 3, 3, 3, 3], 12, true),
            (&[1, 1, 1, 1, 1, 2, 2, 2, 2, 3, 3, 3], 12, true),
            (&[1, 1, 1, 1, 1, 2, 2, 2, 2, 2, 3, 3], 12, false),
        ] {
            let checked = check_spread(&led_by(stores), wanted, 3, 0);
            assert_eq!(checked.is_ok(), is_spread, "{stores:?}: {checked:?}");
        }
        let by_one_store = |count| check_spread(&led_by(&vec![1; count]), count, 3, TIKV_SLACK).is_ok();
        assert!(by_one_store(9) && !by_one_store(90));
    }
}
