//! Backups and restores between real clusters, through a directory or a real S3 server.

mod bucket;
mod consent;
mod continuous;
mod empty_key;
mod encryption;
mod faults;
mod golden;
mod instant;
mod limits;
mod loads;
mod notice;
mod owners;
mod relocation;
mod requests;
mod restores;
mod s3;
pub(crate) mod standby;
mod times;

use std::{
    fs,
    path::{Path, PathBuf},
    process::Stdio,
    time::Duration,
};

use anyhow::{Context, Result, ensure};
use client::{Checksum, KeyMode, KeyRange};
use tests::{Cluster, Options, Verb, eventually};
use tokio::{
    process::{Child, Command},
    time::timeout,
};

use crate::disks::{key, value};

const TIMEOUT: Duration = Duration::from_secs(120);

/// The pairs of a filled cluster, which make 8 MiB in eight regions.
const KEY_COUNT: u64 = 2_048;
const VALUE_BYTES: usize = 4 << 10;

async fn start(stores: usize) -> Result<Cluster> {
    Cluster::start(Options { stores, ..Options::default() }).await
}

async fn filled(stores: usize) -> Result<Cluster> {
    filled_as(KeyMode::Raw, stores).await
}

async fn filled_as(keys: KeyMode, stores: usize) -> Result<Cluster> {
    let cluster = Cluster::start(Options { stores, keys, ..Options::default() }).await?;
    let client = cluster.client().await?;
    for first in (0..KEY_COUNT).step_by(256) {
        client
            .batch_put((first..first + 256).map(|number| (key(number), value(number, VALUE_BYTES))))
            .await?;
    }
    cluster.split_at(&(1..8).map(|at| format!("key-{:06}", at * 256)).collect::<Vec<_>>()).await?;
    cluster.settle(stores.min(3)).await?;
    Ok(cluster)
}

async fn sum(cluster: &Cluster) -> Result<Checksum> {
    Ok(cluster.client().await?.checksum(KeyRange::ALL).await?)
}

/// Returns the path of a repository beside the stores' directories.
fn repository_of(cluster: &Cluster) -> String {
    cluster.folder().join("backups").display().to_string()
}

/// Returns the chunks below a repository, in the order of their names.
fn chunks(repository: impl AsRef<Path>) -> Vec<PathBuf> {
    let backups = fs::read_dir(repository.as_ref().join("chunks")).into_iter().flatten().flatten();
    let files = backups.flat_map(|backup| fs::read_dir(backup.path())).flatten().flatten();
    let mut chunks: Vec<_> =
        files.filter(|file| file.file_name().len() == 64).map(|file| file.path()).collect();
    chunks.sort();
    chunks
}

async fn await_chunk(repository: impl AsRef<Path>) -> Result<()> {
    eventually("a chunk", TIMEOUT, async || chunks(&repository).first().map(drop).context("there is none"))
        .await
}

/// Starts `sheaf` with no other variables than these.
fn spawn(line: &str, variables: &[(&str, String)]) -> Result<Child> {
    let mut command = Verb::command()?;
    command.args(line.split_whitespace()).env_clear().envs(variables.iter().cloned());
    Ok(command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?)
}

fn cluster_variable(cluster: &Cluster) -> [(&'static str, String); 1] {
    [("SHEAF_CLUSTER", cluster.addresses().join(","))]
}

/// Waits for a command, which must exit with `code`.
async fn end(child: Child, code: i32) -> Result<Verb> {
    let output = timeout(TIMEOUT, child.wait_with_output()).await??;
    let ended = Verb {
        code: output.status.code(),
        output: String::from_utf8(output.stdout)?,
        error: String::from_utf8(output.stderr)?,
    };
    ensure!(ended.code == Some(code), "it should exit with {code}: {ended:?}");
    Ok(ended)
}

/// Runs a command that needs no cluster.
async fn alone(line: &str, code: i32) -> Result<Verb> {
    end(spawn(line, &[])?, code).await.with_context(|| line.to_owned())
}
