//! The programs of clients.md and watch.md in the manual, which scripts/examples.sh has taken from those pages.

use std::process::Stdio;

use anyhow::{Context, Result, ensure};
use client::KeyRange;
use tests::{Cluster, Options, eventually};
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    process::Command,
    time::timeout,
};

use super::{TIMEOUT, installed};

fn program(names: &[&str], cluster: &Cluster) -> Result<Command> {
    let words =
        names.iter().map(|name| installed(&format!("examples/{name}"))).collect::<Result<Vec<_>>>()?;
    let mut command = Command::new(&words[0]);
    command.args(&words[1..]).args(cluster.addresses()).env_remove("SHEAF_CERTS").kill_on_drop(true);
    Ok(command)
}

/// Runs a program on a cluster without TLS and on one with it. It must write its apple and print `line`, if there is one.
async fn run(names: &[&str], line: Option<&str>) -> Result<()> {
    for has_tls in [false, true] {
        let cluster = Cluster::start(Options { has_tls, ..Options::default() }).await?;
        let mut command = program(names, &cluster)?;
        if has_tls {
            cluster.cert("client app")?;
            command.env("SHEAF_CERTS", cluster.certs("app"));
        }
        let ended = timeout(TIMEOUT, command.output()).await??;
        let output = String::from_utf8_lossy(&ended.stdout);
        ensure!(ended.status.success(), "{ended:?}");
        ensure!(line.is_none_or(|line| output.lines().any(|printed| printed == line)), "{output}");
        ensure!(cluster.client().await?.get("fruit/apple").await? == Some("red".into()));
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rust_built_outside_the_checkout() -> Result<()> {
    run(&["example-rust"], None).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn go() -> Result<()> {
    run(&["example-go"], Some("fruit/apple is red")).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn python() -> Result<()> {
    run(&["python/bin/python", "example.py"], Some("fruit/apple is red")).await
}

/// Runs a watcher, and changes keys after its store has died. It must print `first` before that, and `last` after it.
async fn watch(names: &[&str], first: &str, last: &str) -> Result<()> {
    let mut cluster = Cluster::start(Options::default()).await?;
    cluster.whole(3).await?;
    let client = cluster.client().await?;
    client.batch_put([("user/1", "a"), ("user/2", "b"), ("user/3", "c")]).await?;
    cluster.sheaf("feed create users --prefix user/ --yes", 0).await?;
    let mut watcher = program(names, &cluster)?.stdout(Stdio::piped()).spawn()?;
    let mut lines = BufReader::new(watcher.stdout.take().context("its output")?).lines();
    let mut next = async || timeout(TIMEOUT, lines.next_line()).await??.context("the program has ended");
    assert_eq!(next().await?, first);
    cluster.kill(0)?;
    eventually("the changes", TIMEOUT, async || {
        client.delete("user/1").await?;
        client.delete_range(KeyRange::new("user/3", "")).await?;
        Ok(client.batch_put([("other", "x"), ("user/4", "d")]).await.map(drop)?)
    })
    .await?;
    while next().await? != last {}
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn go_watches() -> Result<()> {
    watch(&["watch-go"], "watching", r#"PUT "user/4" "d""#).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn python_keeps_a_cache() -> Result<()> {
    let first = "[(b'user/1', b'a'), (b'user/2', b'b'), (b'user/3', b'c')]";
    watch(&["python/bin/python", "cache.py"], first, "[(b'user/2', b'b'), (b'user/4', b'd')]").await
}
