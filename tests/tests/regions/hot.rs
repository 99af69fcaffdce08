//! Requests that go to one region.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use client::Client;
use tests::{Cluster, Options, eventually};
use tokio::task::JoinSet;

const TIMEOUT: Duration = Duration::from_secs(120);

/// Reads keys in turns until it is dropped. A large value counts as many requests, so a busy machine makes enough of them.
async fn read(client: Client, key_count: usize) -> Result<JoinSet<()>> {
    let keys: Vec<_> = (0..key_count).map(|number| format!("key-{number:02}")).collect();
    client.batch_put(keys.iter().map(|key| (key.clone(), vec![b'v'; 64 << 10]))).await?;
    let mut readers = JoinSet::new();
    for _ in 0..4 {
        let (client, keys) = (client.clone(), keys.clone());
        readers.spawn(async move {
            for at in (0..).step_by(7) {
                drop(client.get(keys[at % keys.len()].clone()).await);
                tokio::time::sleep(Duration::from_millis(3)).await;
            }
        });
    }
    Ok(readers)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_hot_region_is_split_and_its_parts_are_led_by_all_stores() -> Result<()> {
    let cluster = Cluster::start(Options::default()).await?;
    cluster.sheaf("setting set balance_by load,splits --yes", 0).await?;
    let _readers = read(cluster.client().await?, 60).await?;
    eventually("all stores to lead", TIMEOUT, async || {
        let counts = cluster.status().await?.leader_counts;
        ensure!(counts.values().all(|count| *count > 0), "{counts:?}");
        Ok(())
    })
    .await?;
    let events = cluster.sheaf("events", 0).await?.output;
    ensure!(
        events.contains("is split to spread its load") && events.contains("against a mean of"),
        "{events}"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn check_names_a_hot_key_which_splits_nothing() -> Result<()> {
    let cluster = Cluster::start(Options::default()).await?;
    let _readers = read(cluster.client().await?, 1).await?;
    eventually("`check` to name the key", TIMEOUT, async || {
        let said = cluster.sheaf("check --only speed", 11).await?.output;
        said.contains("mostly to the key \"key-00\"").then_some(()).context(said)
    })
    .await?;
    ensure!(cluster.regions().await?.len() == 1);
    Ok(())
}
