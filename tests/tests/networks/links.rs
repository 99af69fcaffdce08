//! Links that drop large packets, are narrow, or are long.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use rustix::process::Signal;
use script::by_tier;
use tests::{Cluster, Machines, Options, Verb, eventually, noise};

use super::TIMEOUT;

/// Divides the keys into six regions, and returns a key of each once the store at `at` leads some.
async fn spread(cluster: &Cluster, at: usize) -> Result<Vec<String>> {
    let keys: Vec<String> = (0..6).map(|number| format!("key-{number}")).collect();
    cluster.split_at(&keys[1..]).await?;
    await_leaders(cluster, cluster.store_id(at).await?, true).await?;
    Ok(keys)
}

async fn await_leaders(cluster: &Cluster, id: u64, are_there: bool) -> Result<()> {
    eventually("the leaders to move", TIMEOUT, async || {
        let count = cluster.status().await?.leader_counts.get(&id).copied().unwrap_or(0);
        ((count > 0) == are_there).then_some(()).with_context(|| format!("store {id} leads {count} regions"))
    })
    .await
}

#[test]
fn a_store_whose_large_packets_vanish_hands_over_and_its_links_are_named() -> Result<()> {
    Machines::run(3, async |machines| {
        let cluster = Cluster::start(machines.options()).await?;
        let (keys, id) = (spread(&cluster, 2).await?, cluster.store_id(2).await?);
        machines.drop_large_packets(2)?;
        let client = cluster.client().await?;
        let write_all = async || {
            let writes = keys.iter().map(|key| async { client.put(key.clone(), noise(1, 4_096)).await });
            Ok(futures::future::try_join_all(writes).await.map(drop)?)
        };
        eventually("all regions to take large writes", TIMEOUT, write_all).await?;
        eventually("`check` to name a link", TIMEOUT, async || {
            write_all().await?;
            let said = Verb::run(&["check", "--insecure", "--addr", &cluster.addresses()[0]]).await?.output;
            ensure!(
                said.contains(&format!("to store {id} carries heartbeats, and its append lane is stuck")),
                "{said}"
            );
            Ok(())
        })
        .await?;
        ensure!(cluster.log(2).contains("its links carry heartbeats and no entries"), "{}", cluster.log(2));
        Ok(())
    })
}

#[test]
fn a_snapshot_and_a_large_entry_cross_two_megabits_once() -> Result<()> {
    Machines::run(4, async |machines| {
        let mut cluster = Cluster::start(Options { stores: 3, ..machines.options() }).await?;
        cluster.set_balancing(false).await?;
        let (client, value_bytes) = (cluster.client().await?, script::by_tier(2 << 20, 5 << 20));
        client.put("old", noise(1, value_bytes)).await?;
        machines.narrow(3, 2)?;
        let narrow = cluster.add_store()?;
        let leader = cluster.leader().await?;
        let mut stores = Vec::new();
        for at in [leader, (leader + 1) % 3, narrow] {
            stores.push(cluster.store_id(at).await?);
        }
        cluster.ended(cluster.move_peers(2, &stores).await?).await?;
        let names = ["sheaf_snapshot_sent_bytes_total", "sheaf_snapshots_failed_total"];
        let [sent_bytes, failed_count] = cluster.metrics(leader, names).await?;
        assert_eq!(((sent_bytes / value_bytes as f64).round(), failed_count), (1.0, 0.0));

        send_entry_once(&cluster, leader, narrow, value_bytes).await
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lane_stays_open_while_its_ping_waits_behind_a_large_entry() -> Result<()> {
    let cluster = Cluster::start(Options { has_wires: true, ..Options::default() }).await?;
    cluster.settle(3).await?;
    let leader = cluster.leader().await?;
    let far = (leader + 1) % 3;
    cluster.set_distance(Some(far), Duration::from_millis(200))?;
    send_entry_once(&cluster, leader, far, 5 << 20).await?;
    ensure!(!cluster.log(leader).contains("is stuck"), "{}", cluster.log(leader));
    Ok(())
}

async fn send_entry_once(cluster: &Cluster, leader: usize, narrow: usize, value_bytes: usize) -> Result<()> {
    let names = ["sheaf_transport_sent_bytes_total", "sheaf_transport_failures_total"];
    let before = cluster.metrics(leader, names).await?;
    let [received_before] = cluster.metrics(narrow, ["sheaf_transport_received_bytes_total"]).await?;
    cluster.client().await?.put("new", noise(2, value_bytes)).await?;
    eventually("the entry to arrive", TIMEOUT, async || {
        let [received_bytes] = cluster.metrics(narrow, ["sheaf_transport_received_bytes_total"]).await?;
        ensure!(received_bytes > received_before + value_bytes as f64);
        Ok(())
    })
    .await?;
    let after = cluster.metrics(leader, names).await?;
    let copy_count = ((after[0] - before[0]) / value_bytes as f64).round();
    assert_eq!(
        (copy_count, after[1]),
        (2.0, before[1]),
        "one copy for each follower, on the same connection"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_store_that_is_200_ms_away_hands_over_and_connects_again() -> Result<()> {
    let mut cluster =
        Cluster::start(Options { has_wires: true, has_tls: true, ..Options::default() }).await?;
    spread(&cluster, 2).await?;
    cluster.set_distance(Some(2), Duration::from_millis(200))?;
    await_leaders(&cluster, cluster.store_id(2).await?, false).await?;
    eventually("`check` to name the store", TIMEOUT, async || {
        let said = cluster.sheaf("check --only stores", 11).await?.output;
        ensure!(said.contains("its links are much slower"), "{said}");
        Ok(())
    })
    .await?;
    cluster.restart(2).await?;
    cluster.whole(3).await
}

#[test]
fn the_elections_after_a_pause_come_to_an_end_over_two_megabits() -> Result<()> {
    Machines::run(3, async |machines| {
        let cluster = Cluster::start(machines.options()).await?;
        cluster.settle(3).await?;
        let keys = Vec::from_iter((0..by_tier(128, 640)).map(|number| format!("{number:~<8000}")));
        cluster.split_at(&keys).await?;
        cluster.whole(3).await?;
        let await_sleep = async |is_asleep: bool| {
            eventually("the regions to sleep, or to wake", 2 * TIMEOUT, async || {
                let [count] = cluster.metrics(0, ["sheaf_store_sleeping_peers"]).await?;
                ensure!(if is_asleep { count >= keys.len() as f64 } else { count < 2.0 }, "{count} sleep");
                Ok(())
            })
            .await
        };
        await_sleep(true).await?;
        (0..3).try_for_each(|at| machines.narrow(at, 2))?;
        (1..3).try_for_each(|at| cluster.signal(at, Signal::STOP))?;
        await_sleep(false).await?;
        (1..3).try_for_each(|at| cluster.signal(at, Signal::CONT))?;
        await_sleep(true).await
    })
}
