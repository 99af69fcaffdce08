//! Two processes on copies of one data directory. They would vote twice, so one of them must end.

use std::{fs, path::Path, time::Duration};

use anyhow::{Context, Result, ensure};
use prost::Message;
use proto::raft::{Hello, HelloRequest, HelloResponse};
use tempfile::TempDir;
use tests::{Cluster, Options, Verb, eventually, free_address, unary};
use tonic::transport::Channel;

use super::messages::HELLO;

const TIMEOUT: Duration = Duration::from_secs(60);

fn copy(from: &Path, to: &Path) -> Result<()> {
    fs::create_dir(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?.path();
        let to = to.join(entry.file_name().context("a file has a name")?);
        if entry.is_dir() {
            copy(&entry, &to)?;
        } else {
            fs::copy(&entry, &to)?;
        }
    }
    Ok(())
}

/// Returns the Hello of a store.
pub(crate) async fn who_is(channel: &Channel) -> Result<Hello> {
    let answer = unary(channel, HELLO, HelloRequest::default().encode_to_vec()).await?;
    HelloResponse::decode(answer)?.hello.context("an answer")
}

/// Returns a cluster whose third store is down, a copy of that store's data directory, and an address for a process on
/// the copy.
async fn copied() -> Result<(Cluster, TempDir, String)> {
    let mut cluster = Cluster::start(Options::default()).await?;
    cluster.client().await?.put("before", "1").await?;
    cluster.kill(2)?;
    let folder = TempDir::new()?;
    copy(cluster.data_dir(2), &folder.path().join("copy"))?;
    Ok((cluster, folder, free_address()?))
}

async fn start_copy(folder: &TempDir, address: &str, join: &str) -> Result<Verb> {
    let data_dir = folder.path().join("copy").display().to_string();
    Verb::run(&["start", "--data-dir", &data_dir, "--addr", address, "--join", join]).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_of_a_store_that_runs_does_not_start() -> Result<()> {
    let (mut cluster, folder, address) = copied().await?;
    cluster.spawn(2)?;
    eventually("the store to run again", TIMEOUT, async || {
        ensure!(who_is(&cluster.channel(2).await?).await?.store_id != 0);
        Ok(())
    })
    .await?;
    let addresses = cluster.addresses();
    let refused = start_copy(&folder, &address, &addresses.join(",")).await?;
    assert_eq!(refused.code, Some(5), "{refused:?}");
    for named in [&address, &addresses[2]] {
        assert!(refused.error.contains(named), "{named}: {refused:?}");
    }
    assert!(cluster.try_wait(2)?.is_none(), "the store itself runs on");
    let client = cluster.client().await?;
    client.put("after", "2").await?;
    assert_eq!(client.get("before").await?.as_deref(), Some(&b"1"[..]));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn of_two_copies_that_start_together_one_goes_on() -> Result<()> {
    let (mut cluster, folder, address) = copied().await?;
    let (addresses, copy_address) = (cluster.addresses(), address.clone());
    let join = addresses.join(",");
    let copy = tokio::spawn(async move { start_copy(&folder, &copy_address, &join).await });
    cluster.spawn(2)?;
    let mut has_original_ended = false;
    eventually("one of the two to end", TIMEOUT, async || {
        has_original_ended = has_original_ended || cluster.try_wait(2)?.is_some();
        ensure!(has_original_ended || copy.is_finished());
        Ok(())
    })
    .await?;
    let said = if has_original_ended {
        ensure!(!copy.is_finished(), "both have ended");
        cluster.log(2)
    } else {
        let ended = copy.await??;
        assert_eq!(ended.code, Some(5), "{ended:?}");
        ended.error
    };
    let message =
        said.lines().find(|line| line.contains("a copy of its data directory")).context(said.clone())?;
    for named in [&address, &addresses[2]] {
        assert!(message.contains(named), "{named}: {message}");
    }
    cluster.client().await?.put("after", "2").await?;
    Ok(())
}
