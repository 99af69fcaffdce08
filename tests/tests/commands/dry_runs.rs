//! The refusals that dry runs foresee, and the dry runs of the commands that need no `--yes`.

use std::{fs, path::Path, process::Stdio};

use anyhow::{Context, Result, ensure};
use bench::{Launch, Process};
use tests::{Cluster, Options, Verb, eventually};
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    process::Command,
};

use super::{DONE, END_TIMEOUT, REFUSED};

/// Starts a store, which ends when it is dropped.
pub(super) fn start(folder: &Path, address: &str, join: &[String]) -> Result<Process> {
    let data_dir = folder.join(address.replace('.', "-"));
    Process::new(Launch::store(Verb::command()?.into_std(), address, &data_dir, join))
}

/// Repeats a command until it exits with this code, and prints this text.
pub(super) async fn prints(line: &str, code: i32, text: &str) -> Result<()> {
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
async fn a_dry_init_checks_the_stores_and_initialises_nothing() -> Result<()> {
    let (folder, first, second) = (tempfile::tempdir()?, tests::free_address()?, tests::free_address()?);
    let join = [first.clone(), second.clone()];
    let _first = start(folder.path(), &first, &join)?;
    prints(&format!("init --addr {first} --dry-run"), 5, &second).await?;
    let _second = start(folder.path(), &second, &join)?;
    // One of them forwards the request to the other.
    for address in [&first, &second] {
        prints(
            &format!("init --addr {address} --keys keyspaces --dry-run"),
            0,
            "creates a cluster on 2 stores",
        )
        .await?;
    }
    prints(&format!("init --addr {first}"), 0, "is initialized").await?;
    prints(&format!("init --addr {first} --keys keyspaces --dry-run"), 5, "never changes").await
}

#[tokio::test]
async fn init_waits_for_stores_that_have_not_started() -> Result<()> {
    let (folder, join) = (tempfile::tempdir()?, [tests::free_address()?, tests::free_address()?]);
    let line = format!("init --addr {} --wait-for 2 --timeout", join[0]);
    prints(&format!("{line} 100ms"), 3, "no store answers").await?;
    let mut init = Verb::command()?.args(line.split(' ')).arg("3min").stderr(Stdio::piped()).spawn()?;
    let mut progress = BufReader::new(init.stderr.take().context("its errors")?).lines();
    let mut stores = Vec::new();
    for address in &join {
        while !progress.next_line().await?.context("it has not waited")?.contains(address) {}
        stores.push(start(folder.path(), address, &join)?);
    }
    ensure!(init.wait().await?.success());
    drop(stores);
    Ok(())
}

/// `script` gives the command a terminal, and types the answer.
#[tokio::test]
async fn a_terminal_asks_before_a_change_and_only_yes_makes_it() -> Result<()> {
    let cluster = Cluster::start(Options { stores: 1, ..Options::default() }).await?;
    let client = cluster.client().await?;
    client.put("key", "value").await?;
    let delete = format!("{} key delete key", tests::binary()?.display());
    for (answer, code, is_kept) in [("", REFUSED, true), ("no", REFUSED, true), ("Y", DONE, false)] {
        let mut command = Command::new("sh");
        command
            .args(["-c", &format!("echo {answer} | script --quiet --return --command '{delete}' /dev/null")]);
        let ended = command.env("SHEAF_CLUSTER", cluster.addresses().join(",")).output().await?;
        let text = String::from_utf8(ended.stdout)?;
        ensure!(text.contains("[y/N]") && ended.status.code() == code, "{answer:?}: {text}");
        ensure!(client.get("key").await?.is_some() == is_kept, "{answer:?}: {text}");
    }
    Ok(())
}

#[tokio::test]
async fn a_single_store_waits_for_init() -> Result<()> {
    let (folder, address) = (tempfile::tempdir()?, tests::free_address()?);
    let _store = start(folder.path(), &address, &[])?;
    prints(&format!("init --addr {address} --dry-run"), 0, "creates a cluster on 1 store").await?;
    prints(&format!("init --addr {address}"), 0, "is initialized").await?;
    prints(
        &format!("init --addr {address} --wait-for 2 --timeout 1s"),
        7,
        "before 2 stores had their replicas",
    )
    .await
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
    let unasked = cluster.sheaf("bench load --keys 10 --regions 2 --allow-debug", 5).await?.error;
    assert!(unasked.contains("2 regions") && unasked.contains("--yes"), "{unasked}");
    assert_eq!(cluster.json("key count", 0).await?["keys"], 0);
    assert_eq!(cluster.regions().await?.len(), 1);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dry_run_gets_the_refusal_of_the_real_run() -> Result<()> {
    let mut cluster = Cluster::start(Options { has_tls: true, ..Options::default() }).await?;
    cluster.settle(3).await?;
    cluster.split_at(&["g".to_owned(), "m".to_owned()]).await?;
    cluster.whole(3).await?;
    let far_merge = format!("region merge 2 --with {}", cluster.json("region find z", 0).await?["id"]);
    for (line, reason) in [
        ("setting set replace_after 1s", "name 10s to"),
        ("setting set leader_zones moon", "no store is in zone"),
        (far_merge.as_str(), "are not neighbours"),
        ("role revoke operator", "the last operator"),
        ("store forget 1", "is alive and has replicas"),
    ] {
        // A new placement leader needs the reports of all stores before it judges them.
        eventually(line, END_TIMEOUT, async || {
            let foreseen = cluster.sheaf(&format!("{line} --dry-run"), 5).await?.error;
            let real = cluster.sheaf(&format!("{line} --yes"), 5).await?.error;
            ensure!(foreseen.contains(reason) && real.ends_with(&foreseen), "{foreseen}{real}");
            Ok(())
        })
        .await?;
    }

    let lost = cluster.store_id(1).await?;
    cluster.kill(1)?;
    cluster.kill(2)?;
    for flag in ["--dry-run", "--yes"] {
        eventually("the advice for a lost majority", END_TIMEOUT, async || {
            let error = cluster.sheaf(&format!("store forget {lost} {flag}"), 5).await?.error;
            ensure!(error.contains("sheaf recover plan") && !error.contains("drain"), "{error}");
            Ok(())
        })
        .await?;
    }
    Ok(())
}
