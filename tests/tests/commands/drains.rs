//! A drain as an operation.

use anyhow::{Context, Result, ensure};
use tests::{Cluster, Options, eventually};

use crate::END_TIMEOUT;

/// Begins to drain store 3, and returns the id that the command prints.
async fn begin(cluster: &Cluster) -> Result<u64> {
    let output = cluster.sheaf("store drain 3 --yes --detach", 0).await?.output;
    Ok(output.split_once("sheaf op wait ").context("the next command")?.1.trim().parse()?)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_drain_is_listed_cancelled_and_awaited_by_its_id() -> Result<()> {
    let mut cluster = Cluster::start(Options { has_tls: true, ..Options::default() }).await?;
    cluster.whole(3).await?;
    let stuck = begin(&cluster).await?;
    assert_eq!(begin(&cluster).await?, stuck);
    (0..3).try_for_each(|at| cluster.kill(at))?;
    (0..3).try_for_each(|at| cluster.spawn(at))?;
    eventually("the drain to outlast a restart, and to name its obstacle", END_TIMEOUT, async || {
        let listed = &cluster.json("op list --store 3", 0).await?["operations"][0];
        ensure!(listed["id"] == stuck && listed["by"] == "operator", "{listed}");
        ensure!(listed["reason"].to_string().contains("add a store"), "{listed}");
        Ok(())
    })
    .await?;
    cluster.sheaf(&format!("op wait {stuck} --timeout 1s"), 7).await?;
    cluster.sheaf(&format!("op cancel {stuck} --yes"), 0).await?;
    assert!(cluster.sheaf(&format!("op wait {stuck}"), 1).await?.error.contains("is cancelled"));
    assert_ne!(cluster.json("store show 3", 0).await?["state"], "draining");

    let second = begin(&cluster).await?;
    assert_ne!(second, stuck);
    cluster.add_store()?;
    assert!(cluster.sheaf(&format!("op wait {second}"), 0).await?.output.starts_with("store 3 is empty"));
    assert!(cluster.sheaf("region list --store 3", 0).await?.output.starts_with("0 regions"));
    cluster.whole(3).await?;
    cluster.sheaf("store drain 3 --undo --yes", 0).await?;
    assert_eq!(cluster.json(&format!("op show {second}"), 0).await?["state"], "done");
    Ok(())
}
