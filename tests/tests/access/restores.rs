//! The roles that a restore brings into a new cluster with the old certificates.

use std::fs;

use anyhow::{Context, Result, ensure};
use rustix::process::{Pid, Signal, kill_process};
use tests::{Cluster, Verb, eventually};

use super::{TIMEOUT, start};

async fn check_refused(cluster: &Cluster, name: &str, key: &str) -> Result<()> {
    eventually("the refusal", TIMEOUT, async || {
        cluster.sheaf_as(name, &format!("key get {key}"), 5).await.map(drop)
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_keeps_callers_revoked_and_limited_and_locks_out_no_operator_or_store() -> Result<()> {
    let (source, target) = (start(1).await?, start(3).await?);
    target.cert("client shop")?;
    source.cert("operator ada")?;
    source.client().await?.batch_put([("card", "secret"), ("shop/a", "own")]).await?;
    for change in [
        "revoke client",
        "grant shop client --prefix shop/",
        "grant reader operator",
        "revoke store-2",
        "revoke operator",
    ] {
        let line = format!("role {change} --yes");
        eventually(change, TIMEOUT, async || source.sheaf_as("ada", &line, 0).await.map(drop)).await?;
    }
    let vault = source.folder().join("vault").display().to_string();
    source.sheaf_as("ada", &format!("backup create {vault}"), 0).await?;

    let restored = target.sheaf(&format!("backup restore {vault} --yes"), 0).await?;
    for name in ["client", "shop", "reader"] {
        check_refused(&target, name, "card").await?;
    }
    ensure!(target.sheaf_as("shop", "key get shop/a", 0).await?.output.contains("own"));
    ensure!(restored.output.contains("not restored: reader (operator)"), "{restored:?}");
    ensure!(
        ["operator", "store-2"]
            .iter()
            .all(|name| restored.error.contains(&format!("role of {name} is none"))),
        "{restored:?}"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_of_some_keys_opens_no_others() -> Result<()> {
    let (source, target) = (start(1).await?, start(1).await?);
    source.client().await?.put("shop/a", "own").await?;
    target.client().await?.put("card", "secret").await?;
    for change in ["grant reader client", "grant client client --prefix shop/"] {
        let line = format!("role {change} --yes");
        eventually(change, TIMEOUT, async || source.sheaf(&line, 0).await.map(drop)).await?;
    }
    let vault = source.folder().join("vault").display().to_string();
    source.sheaf(&format!("backup create {vault}"), 0).await?;

    let line = format!("backup restore {vault} --prefix shop/ --yes");
    let refused = target.sheaf(&line, 5).await?.error;
    ensure!(refused.contains("beyond the restored keys: reader (client)\n"), "{refused}");
    target.sheaf("role grant reader reader --yes", 0).await?;
    eventually("the restore", TIMEOUT, async || target.sheaf(&line, 0).await.map(drop)).await?;
    check_refused(&target, "client", "card").await?;
    check_refused(&target, "reader", "card").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_to_a_time_has_the_revocations_since_its_backup() -> Result<()> {
    let (source, target) = (start(1).await?, start(1).await?);
    let (vault, log) =
        (source.folder().join("vault").display().to_string(), source.folder().join("follow.log"));
    let mut follow = Verb::command()?;
    follow
        .args(["backup", "follow", &vault, "--addr", &source.addresses()[0], "--certs"])
        .arg(source.certs("operator"));
    let mut follow = follow.stdout(fs::File::create(&log)?).spawn()?;
    eventually("the backup", TIMEOUT, async || {
        fs::read_to_string(&log)?.contains("Saving changes").then_some(()).context("it is not complete")
    })
    .await?;
    source.sheaf("role revoke client --yes", 0).await?;
    source.client().await?.put("card", "secret").await?;
    kill_process(Pid::from_raw(follow.id().context("it runs")?.try_into()?).context("an id")?, Signal::TERM)?;
    ensure!(follow.wait().await?.success());

    target.sheaf(&format!("backup restore {vault} --at latest --yes"), 0).await?;
    ensure!(target.sheaf("key get card", 0).await?.output.contains("secret"));
    check_refused(&target, "client", "card").await
}
