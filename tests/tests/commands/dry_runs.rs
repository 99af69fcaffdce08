//! The dry runs of the commands that need no `--yes`.

use std::{fs, path::Path, process::Stdio};

use anyhow::{Result, ensure};
use tests::{Cluster, Options, Verb, eventually};
use tokio::process::{Child, Command};

use crate::END_TIMEOUT;

/// Starts a store, which ends when it is dropped.
fn start(folder: &Path, address: &str, flag: &str) -> Result<Child> {
    let mut command = Command::new(tests::binary()?);
    command.args(["start", "--addr", address, flag, "--data-dir"]).arg(folder.join(address));
    Ok(command.stdout(Stdio::null()).stderr(Stdio::null()).kill_on_drop(true).spawn()?)
}

/// Repeats a command until it exits with this code, and prints this text.
async fn prints(line: &str, code: i32, text: &str) -> Result<()> {
    eventually(line, END_TIMEOUT, async || {
        let ended = Verb::run(&line.split(' ').collect::<Vec<_>>()).await?;
        ensure!(
            ended.code == Some(code) && (ended.output.contains(text) || ended.error.contains(text)),
            "{ended:?}"
        );
        Ok(())
    })
    .await
}

#[tokio::test]
async fn a_dry_init_checks_the_stores_and_founds_nothing() -> Result<()> {
    let (folder, first, second) = (tempfile::tempdir()?, tests::free_address()?, tests::free_address()?);
    let join = format!("--join={first},{second}");
    let _first = start(folder.path(), &first, &join)?;
    prints(&format!("init --addr {first} --dry-run"), 5, &second).await?;
    let _second = start(folder.path(), &second, &join)?;
    // One of them forwards the request to the other.
    for address in [&first, &second] {
        prints(&format!("init --addr {address} --keys keyspaces --dry-run"), 0, "begins on 2 stores").await?;
    }
    prints(&format!("init --addr {first}"), 0, "is initialized").await?;
    prints(&format!("init --addr {first} --keys keyspaces --dry-run"), 5, "never changes").await
}

#[tokio::test]
async fn a_single_store_waits_for_init() -> Result<()> {
    let (folder, address) = (tempfile::tempdir()?, tests::free_address()?);
    let _store = start(folder.path(), &address, "--single")?;
    prints(&format!("init --addr {address} --dry-run"), 0, "begins on 1 store").await?;
    prints(&format!("init --addr {address}"), 0, "is initialized").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dry_runs_leave_certificates_and_keys_alone() -> Result<()> {
    let cluster = Cluster::start(Options { stores: 1, has_tls: true, ..Options::default() }).await?;
    let files = || {
        ["ca.key", "ca.crt", "operator/tls.key", "ada/tls.key"].map(|name| fs::read(cluster.certs(name)).ok())
    };
    let before = files();
    for (verb, code, text) in [
        ("ca", 5, "has a CA already"),
        ("ca --rotate", 0, "replaces"),
        ("operator operator --renew", 0, "replaces"),
        ("reader ada", 0, "creates"),
    ] {
        prints(&format!("cert {verb} --dry-run --dir {}", cluster.certs("").display()), code, text).await?;
    }
    ensure!(files() == before, "a dry run has written a file");

    let shown = cluster.sheaf("bench load --keys 10 --regions 2 --dry-run", 0).await?.output;
    assert!(shown.contains("10 keys") && shown.contains("2 regions"), "{shown}");
    assert_eq!(cluster.json("key count", 0).await?["keys"], 0);
    assert_eq!(cluster.regions().await?.len(), 1);
    Ok(())
}
