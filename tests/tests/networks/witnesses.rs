//! A store returns from a snapshot of its disk while the only store that knows its later writes is away.

use std::{fs, process::Command};

use anyhow::{Result, ensure};
use rustix::process::Signal;
use tests::{Cluster, Options, eventually};

use super::{REFUSED, TIMEOUT};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_store_says_that_it_votes_without_its_witness_and_the_advised_recovery_works() -> Result<()> {
    let mut cluster = Cluster::start(Options::default()).await?;
    cluster.settle(3).await?;
    // A follower may not know that its last entry is committed, and would let the other history replace it.
    cluster.transfer_leader(2, 0).await?;
    let (witness, older) = (cluster.store_id(0).await?, cluster.store_id(1).await?);
    let (directory, image) = (cluster.data_dir(1).to_owned(), cluster.folder().join("image"));
    let put = async |cluster: &Cluster, key: &'static str| {
        eventually("a write", TIMEOUT, async || Ok(cluster.client().await?.put(key, "value").await?)).await
    };
    cluster.signal(1, Signal::STOP)?;
    ensure!(Command::new("cp").arg("-a").args([&directory, &image]).status()?.success());
    cluster.signal(1, Signal::CONT)?;
    cluster.kill(2)?;
    put(&cluster, "acknowledged").await?;
    cluster.kill(1)?;
    cluster.signal(0, Signal::STOP)?;
    fs::remove_dir_all(&directory)?;
    fs::rename(image, &directory)?;
    cluster.spawn(1)?;
    cluster.spawn(2)?;

    put(&cluster, "of another history").await?;
    eventually("the warnings", TIMEOUT, async || {
        let said = cluster.sheaf("status", 0).await?.output;
        ensure!(
            said.contains(&format!("store {older} votes, but store {witness} could not confirm")),
            "{said}"
        );
        ensure!(cluster.log(1).contains(&format!("witnesses=[{witness}]")), "{}", cluster.log(1));
        Ok(())
    })
    .await?;

    cluster.signal(0, Signal::CONT)?;
    ensure!(!cluster.wait(1)?.success());
    cluster.spawn(1)?;
    ensure!(cluster.wait(1)?.code() == Some(REFUSED));
    ensure!(cluster.log(1).contains("sheaf explain older-copy"), "{}", cluster.log(1));

    let plan = cluster.folder().join("plan.json").display().to_string();
    eventually("the advice", TIMEOUT, async || {
        let said = cluster.sheaf("status", 10).await?.output;
        ensure!(said.contains("sheaf explain older-copy"), "{said}");
        Ok(())
    })
    .await?;
    cluster.kill(2)?;
    for line in [format!("recover plan --out {plan}"), format!("recover apply {plan} --yes")] {
        eventually(&line, TIMEOUT, async || cluster.sheaf(&line, 0).await.map(drop)).await?;
    }
    assert_eq!(cluster.client().await?.get("acknowledged").await?, Some("value".into()));
    put(&cluster, "recovered").await
}
