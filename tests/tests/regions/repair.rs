//! Stores that an operator removes from their cluster.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use tests::{Cluster, Load, Options, eventually};

const TIMEOUT: Duration = Duration::from_secs(120);
const KEYS: u64 = 12;
const CLIENTS: u64 = 8;

fn ends_as_removed(cluster: &mut Cluster, at: usize) -> Result<()> {
    let status = cluster.wait(at)?;
    let log = cluster.log(at);
    ensure!(status.code() == Some(1) && log.contains("was removed from its cluster"), "{status}: {log}");
    Ok(())
}

/// Begins to drain a store.
fn drain(id: u64, address: &str) -> Result<()> {
    Cluster::run_well(&["store", "drain", &id.to_string(), "--detach", "--yes", "--addr", address])
}

fn forget(id: u64, address: &str) -> Result<()> {
    Cluster::run_well(&["store", "forget", &id.to_string(), "--yes", "--addr", address])
}

/// Checks that a store is not forgotten, and that the text contains these words.
fn refused(id: u64, address: &str, words: &str) -> Result<()> {
    let output = Cluster::run(&["store", "forget", &id.to_string(), "--yes", "--addr", address])?;
    let said = String::from_utf8(output.stderr)?;
    ensure!(output.status.code() == Some(5) && said.contains(words), "{words:?} is missing in {said}");
    Ok(())
}

/// A store is dead, and no other takes its address. An operator drains it and removes it. Then any other store may be
/// lost, and the removed one never returns under its id.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dead_store_is_drained_and_forgotten() -> Result<()> {
    let mut cluster = Cluster::start(Options { stores: 4, ..Options::default() }).await?;
    cluster.whole(3).await?;
    let load = Load::start(cluster.client().await?, CLIENTS, KEYS);
    load.run_for(300).await?;
    let dead = cluster.leader().await?;
    let (id, others) = (cluster.store_id(dead).await?, cluster.addresses());
    let other = others[(dead + 1) % others.len()].clone();
    eventually("the store to count as alive", TIMEOUT, async || {
        refused(id, &other, "is alive and has replicas")
    })
    .await?;

    cluster.kill(dead)?;
    eventually("the store to count as silent", TIMEOUT, async || {
        refused(id, &other, "their replicas are not replaced yet")
    })
    .await?;
    drain(id, &other)?;
    eventually("the store to be empty and forgotten", TIMEOUT, async || forget(id, &other)).await?;
    forget(id, &other).context("it is so already")?;
    cluster.whole(3).await?;
    load.run_for(300).await?;

    cluster.spawn(dead)?;
    ends_as_removed(&mut cluster, dead)?;
    cluster.whole(3).await?;
    let next = (0..others.len()).find(|at| *at != dead).unwrap_or_default();
    cluster.kill(next)?;
    load.run_for(1_000).await?;
    println!("{:?}", load.finish().await?);
    Ok(())
}

/// A store is drained and removed while it runs. It learns of its removal, and ends.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_empty_store_that_is_forgotten_ends() -> Result<()> {
    let mut cluster = Cluster::start(Options { stores: 4, ..Options::default() }).await?;
    cluster.settle(3).await?;
    let leaving = cluster.leader().await?;
    let id = cluster.store_id(leaving).await?;
    let other = cluster.addresses()[(leaving + 1) % 4].clone();
    drain(id, &other)?;
    eventually("the store to be empty and forgotten", TIMEOUT, async || forget(id, &other)).await?;
    ends_as_removed(&mut cluster, leaving)?;
    cluster.whole(3).await?;
    cluster.client().await?.put("after", "all").await?;
    Ok(())
}
