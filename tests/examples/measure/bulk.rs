//! A large transaction of client-go beside raw batch puts. The cluster has keyspaces, so that it takes both.

use std::path::PathBuf;

use anyhow::{Result, ensure};
use client::KeyMode;
use tests::Cluster;
use tokio::process::Command;

#[derive(clap::Args)]
pub(crate) struct Options {
    /// The program of tests/clients/go/bulk, which `make bench-bulk` builds.
    go: PathBuf,
}

pub(crate) async fn measure(options: &Options) -> Result<()> {
    let stores = tests::Options { keys: KeyMode::Keyspaces, ..tests::Options::default() };
    let cluster = Cluster::start(stores).await?;
    let mut program = Command::new(std::path::absolute(&options.go)?);
    let status = program.args(cluster.addresses()).kill_on_drop(true).status().await?;
    ensure!(status.success(), "the Go client has failed: {status}");
    Ok(())
}
