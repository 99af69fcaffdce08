//! `sheaf status` of a cluster that loses stores.

use std::time::Duration;

use anyhow::{Result, ensure};
use tests::{Cluster, Options, Verb, eventually};

const TIMEOUT: Duration = Duration::from_secs(60);

/// Asks a store for the status, and checks that it calls none of the running stores silent.
async fn status_at(cluster: &Cluster, at: usize, running: &[usize]) -> Result<Verb> {
    let addresses = cluster.addresses();
    let status = Verb::run(&["status", "--addr", &addresses[at]]).await?;
    for at in running {
        let is_called_silent = status.output.lines().any(|line| {
            let words: Vec<_> = line.split_whitespace().collect();
            words.contains(&addresses[*at].as_str())
                && (words.contains(&"down") || line.starts_with("warning"))
        });
        ensure!(!is_called_silent, "{} runs: {}", addresses[*at], status.output);
    }
    Ok(status)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn status_fails_while_regions_have_no_majority() -> Result<()> {
    let mut cluster = Cluster::start(Options::default()).await?;
    let whole = status_at(&cluster, 0, &[0, 1, 2]).await?;
    assert_eq!(whole.code, Some(0), "{whole:?}");
    assert!(whole.output.contains("Every region can be read and written"), "{whole:?}");

    // The first store has bootstrapped the cluster, and leads placement as long as it lives.
    cluster.kill(0)?;
    eventually("the others to go on", TIMEOUT, async || {
        let status = status_at(&cluster, 1, &[1, 2]).await?;
        ensure!(status.code == Some(0), "{status:?}");
        Ok(())
    })
    .await?;

    cluster.kill(1)?;
    eventually("the status to show the loss", TIMEOUT, async || {
        let lost = status_at(&cluster, 2, &[2]).await?;
        ensure!(lost.code == Some(10), "{lost:?}");
        ensure!(lost.output.contains("1 of 1 regions can be neither read nor written"), "{lost:?}");
        Ok(())
    })
    .await?;

    cluster.spawn(0)?;
    eventually("a majority to be there again", TIMEOUT, async || {
        let status = status_at(&cluster, 0, &[0, 2]).await?;
        ensure!(status.code == Some(0), "{status:?}");
        Ok(())
    })
    .await
}
