//! Requests that go to one key.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use tests::{Cluster, Options, eventually};
use tokio::task::JoinSet;

const TIMEOUT: Duration = Duration::from_secs(120);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn check_names_a_hot_key_which_splits_nothing() -> Result<()> {
    let cluster = Cluster::start(Options::default()).await?;
    let (client, mut readers) = (cluster.client().await?, JoinSet::new());
    // A large value counts as many requests, so a busy machine makes enough of them.
    client.put("key-00", vec![b'v'; 64 << 10]).await?;
    for _ in 0..4 {
        let client = client.clone();
        readers.spawn(async move {
            loop {
                drop(client.get("key-00").await);
                tokio::time::sleep(Duration::from_millis(3)).await;
            }
        });
    }
    eventually("`check` to name the key", TIMEOUT, async || {
        let said = cluster.sheaf("check --only speed", 11).await?.output;
        said.contains("mostly to the key \"key-00\"").then_some(()).context(said)
    })
    .await?;
    ensure!(cluster.regions().await?.len() == 1);
    Ok(())
}
