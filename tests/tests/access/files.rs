//! The files of a store are private to its user. Else any account of the machine could read past the roles.

use std::{fs, os::unix::fs::symlink, path::Path, process::Command};

use anyhow::{Result, ensure};
use rustix::process::Signal;
use tests::{Cluster, Options, noise};

/// Returns the paths down to a depth on which the group or others have a right.
fn open_paths(path: &Path, depth: &str) -> Result<String> {
    let found = Command::new("find").arg(path).args(["-maxdepth", depth, "-perm", "/077"]).output()?;
    ensure!(found.status.success(), "{found:?}");
    Ok(String::from_utf8(found.stdout)?)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_store_creates_private_files_and_closes_a_directory_that_was_open() -> Result<()> {
    let mut cluster = Cluster::start(Options { stores: 1, ..Options::default() }).await?;
    cluster.client().await?.put("key", noise(1, 100_000)).await?;
    cluster.signal(0, Signal::TERM)?;
    cluster.wait(0)?;
    let (data, other_disk) = (cluster.data_dir(0).to_owned(), cluster.folder().join("other-disk"));
    assert_eq!(open_paths(&data, "9")?, "");

    // As an earlier release has left it, with the log on a disk of its own.
    ensure!(Command::new("chmod").args(["-R", "go+rX"]).arg(&data).status()?.success());
    fs::rename(data.join("log"), &other_disk)?;
    symlink(&other_disk, data.join("log"))?;
    cluster.resume(0).await?;
    for path in [data.join("kv"), data, other_disk] {
        assert_eq!(open_paths(&path, "0")?, "");
    }
    ensure!(cluster.client().await?.get("key").await? == Some(noise(1, 100_000)));
    Ok(())
}
