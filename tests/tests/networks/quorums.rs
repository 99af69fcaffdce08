//! The operator's commands judge a region by the replicas that can reach each other.

use anyhow::{Result, ensure};
use tests::{Cluster, Machines, eventually};

use super::{REFUSED, TIMEOUT};

#[test]
fn the_store_that_connects_the_other_two_is_neither_stopped_nor_removed() -> Result<()> {
    Machines::run(3, async |machines| {
        let mut cluster = Cluster::start(machines.options()).await?;
        cluster.settle(3).await?;
        for region_id in [1, 2] {
            cluster.transfer_leader(region_id, 0).await?;
        }
        let (hub, spoke) = (cluster.store_id(0).await?, cluster.store_id(2).await?);
        machines.set_blocked(1, 2, true)?;
        eventually("a refusal for the link", TIMEOUT, async || {
            let said = cluster.sheaf(&format!("store ok-to-stop {hub}"), REFUSED).await?.output;
            ensure!(said.contains(&format!("do not reach store {spoke}")), "{said}");
            let said = cluster.sheaf(&format!("region remove-peer 2 --on {hub} --dry-run"), 10).await?;
            ensure!(said.error.contains("cannot reach each other"), "{said:?}");
            Ok(())
        })
        .await?;

        // A rolling restart may begin with another store, and waits there for the link.
        cluster.stop(2).await?;
        cluster.spawn(2)?;
        eventually("the store to catch up, and to miss its link", TIMEOUT, async || {
            ensure!(cluster.log(2).contains("some stores have not confirmed"));
            cluster.whole(3).await
        })
        .await?;
        ensure!(cluster.get(2, "/readyz").await.is_err());
        machines.set_blocked(1, 2, false)?;
        cluster.ready(2).await?;
        cluster.stop(0).await?;
        Ok(cluster.client().await?.put("key", "value").await?)
    })
}
