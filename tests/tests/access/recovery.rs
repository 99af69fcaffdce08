//! Roles and settings in the recovery of a lost majority.

use anyhow::{Result, ensure};
use proto::pdpb::{GetMembersRequest, pd_client::PdClient};
use tests::{Cluster, eventually};

use super::{TIMEOUT, channel, start};

async fn check_revoked(cluster: &Cluster, at: usize) -> Result<()> {
    let answer =
        PdClient::new(channel(cluster, "client", at)?).get_members(GetMembersRequest::default()).await;
    ensure!(answer.as_ref().is_err_and(|status| status.message().contains("revoked")), "{answer:?}");
    Ok(())
}

/// The third store has the only surviving replica of placement, and has missed the changes. The fourth one knows them.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_recovery_keeps_the_roles_and_settings_that_any_survivor_knew() -> Result<()> {
    let mut cluster = start(3).await?;
    cluster.settle(3).await?;
    let fourth = cluster.add_store()?;
    cluster.ready(fourth).await?;
    cluster.stop(2).await?;
    for change in ["setting set replace_after 7h --yes", "role revoke client --yes"] {
        eventually(change, TIMEOUT, async || cluster.sheaf(change, 0).await.map(drop)).await?;
    }
    eventually("the revocation", TIMEOUT, async || check_revoked(&cluster, fourth).await).await?;
    cluster.kill(0)?;
    cluster.kill(1)?;
    cluster.spawn(2)?;

    let file = cluster.folder().join("plan.json").display().to_string();
    let plan = format!("recover plan --out {file}");
    eventually("ten seconds of silence", TIMEOUT, async || cluster.sheaf(&plan, 0).await.map(drop)).await?;
    ensure!(check_revoked(&cluster, 2).await.is_err(), "the third store has missed the revocation");
    let applied = cluster.sheaf(&format!("recover apply {file} --yes"), 0).await?.output;
    for at in [2, fourth] {
        check_revoked(&cluster, at).await?;
    }
    ensure!(applied.contains("sheaf role list"), "{applied}");

    // A new store has only placement's word.
    let fifth = cluster.add_store()?;
    cluster.ready(fifth).await?;
    check_revoked(&cluster, fifth).await?;
    ensure!(cluster.sheaf("setting get replace_after", 0).await?.output.contains("7h"));
    cluster.sheaf("role grant client client --yes", 0).await?;
    eventually("a later grant", TIMEOUT, async || {
        Ok(cluster.client_as("client").await?.put("key", "value").await?)
    })
    .await
}
