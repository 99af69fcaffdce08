//! Reads stay linearizable while real stores and links fail, machines pause, and regions change.

use std::time::Duration;

use anyhow::{Context, Result};

use rustix::process::Signal;
use tests::{Cluster, FaultyMachines, Machines, Options, eventually};

use super::{Bench, TIMEOUT};

/// The length of a fault. It outlasts an election, so that a former leader has a successor.
const FAULT_TIME: Duration = Duration::from_secs(2);

#[test]
fn reads_stay_linearizable_through_kills_stops_one_way_cuts_splits_merges_and_moves() -> Result<()> {
    Machines::run(4, async |machines| {
        let mut cluster = Cluster::start(machines.options()).await?;
        cluster.whole(3).await?;
        let bench = Bench::begin_verified(&cluster).await?;
        for _ in 0..script::by_tier(1, 4) {
            for is_inbound in [true, false] {
                let (_, leader) = busy_region(&cluster).await?;
                for is_blocked in [true, false] {
                    for other in (0..4).filter(|other| *other != leader) {
                        let (from, to) = if is_inbound { (other, leader) } else { (leader, other) };
                        machines.set_blocked(from, to, is_blocked)?;
                    }
                    tokio::time::sleep(FAULT_TIME).await;
                }
            }
            let (_, leader) = busy_region(&cluster).await?;
            cluster.signal(leader, Signal::STOP)?;
            tokio::time::sleep(FAULT_TIME).await;
            cluster.signal(leader, Signal::CONT)?;

            let (region, leader) = busy_region(&cluster).await?;
            cluster.kill(leader)?;
            cluster.spawn(leader)?;
            for change in
                [format!("region merge {region} --yes"), format!("region split {region} --parts 2 --yes")]
            {
                eventually(&change, TIMEOUT, async || cluster.sheaf(&change, 0).await.map(drop)).await?;
            }
            let (region, leader) = busy_region(&cluster).await?;
            let mut others = Vec::new();
            for other in (0..4).filter(|other| *other != leader) {
                others.push(cluster.store_id(other).await?);
            }
            cluster.ended(cluster.move_peers(region, &others).await?).await?;
        }
        bench.end_verified().await
    })
}

/// The leader of keys and the leader of timestamps pause in turn.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reads_stay_linearizable_while_leaders_pause_with_their_clocks() -> Result<()> {
    let mut machines = FaultyMachines::start(Options::default()).await?;
    for at in 0..3 {
        machines.allow_pauses(at).await?;
    }
    machines.cluster.whole(3).await?;
    let bench = Bench::begin_verified(&machines.cluster).await?;
    for turn in 0..script::by_tier(4, 40) {
        let (_, mut leader) = busy_region(&machines.cluster).await?;
        if turn % 2 == 1 {
            leader = machines.cluster.leader().await?;
        }
        machines.pause(leader, FAULT_TIME).await?;
    }
    bench.end_verified().await
}

/// Returns a region with keys of the load, and the place of its leader.
async fn busy_region(cluster: &Cluster) -> Result<(u64, usize)> {
    let mut found = (0, 0);
    eventually("a leader", TIMEOUT, async || {
        let id = cluster
            .regions()
            .await?
            .get(1)
            .and_then(|view| view.region.as_ref())
            .context("no second region")?
            .id;
        found = (id, cluster.leader_of(id).await?);
        Ok(())
    })
    .await?;
    Ok(found)
}
