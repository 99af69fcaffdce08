//! All stores move to new addresses at once, so no address book has a right entry.

use std::time::Duration;

use anyhow::{Result, ensure};
use tests::{Cluster, Options, Verb, eventually};

const TIMEOUT: Duration = Duration::from_secs(60);
const PARTIAL: i32 = 6;
const UNAVAILABLE: i32 = 10;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_operator_introduces_stores_that_have_lost_one_another() -> Result<()> {
    let mut cluster = Cluster::start(Options { has_tls: true, ..Options::default() }).await?;
    cluster.whole(3).await?;
    cluster.client().await?.put("key", "value").await?;
    (0..3).try_for_each(|at| cluster.kill(at))?;
    (0..3).try_for_each(|at| cluster.readdress(at))?;
    (0..2).try_for_each(|at| cluster.spawn(at))?;
    eventually("the stores to start alone", TIMEOUT, async || {
        cluster.sheaf("status", UNAVAILABLE).await.map(drop)
    })
    .await?;

    // The command names the store that it cannot find, and repairs the books of the others.
    eventually("both stores to answer", TIMEOUT, async || {
        let error = cluster.sheaf("store introduce --yes", PARTIAL).await?.error;
        ensure!(error.contains("add its address to --addr"), "{error}");
        Ok(())
    })
    .await?;
    serves(&cluster).await?;

    cluster.spawn(2)?;
    eventually("all stores to answer", TIMEOUT, async || {
        cluster.sheaf("store introduce --yes", 0).await.map(drop)
    })
    .await?;
    cluster.whole(3).await?;
    // The repair lasts, and a majority now needs the third store.
    (0..3).try_for_each(|at| cluster.kill(at))?;
    (1..3).try_for_each(|at| cluster.spawn(at))?;
    serves(&cluster).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_store_of_another_cluster_enters_no_address_book() -> Result<()> {
    let single = || Cluster::start(Options { stores: 1, ..Options::default() });
    let (one, other) = (single().await?, single().await?);
    let addresses = [one.addresses(), other.addresses()].concat().join(",");
    let ended = Verb::run(&["store", "introduce", "--yes", "--addr", &addresses]).await?;
    ensure!(ended.code == Some(PARTIAL) && ended.error.contains("does not belong to cluster"), "{ended:?}");
    Ok(())
}

async fn serves(cluster: &Cluster) -> Result<()> {
    eventually("the cluster to serve", TIMEOUT, async || {
        let client = cluster.client().await?;
        client.put("other", "value").await?;
        ensure!(client.get("key").await?.as_deref() == Some(b"value".as_slice()));
        Ok(())
    })
    .await
}
