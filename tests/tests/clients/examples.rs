//! The programs of clients.md, watch.md and tour.md in the manual, which scripts/examples.sh has taken from those pages.

use std::{convert::Infallible, process::Stdio, time::Duration};

use anyhow::{Context, Result, ensure};
use client::{Bytes, KeyRange};
use http::Response;
use http_body_util::Empty;
use hyper::service::service_fn;
use hyper_util::{
    rt::{TokioExecutor, TokioIo},
    server::conn::auto::Builder,
};
use rustix::process::Signal;
use tests::{Cluster, Options, eventually};
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    net::TcpListener,
    process::Command,
    time::timeout,
};

use super::{TIMEOUT, installed};

fn program(names: &[&str], addresses: &[String]) -> Result<Command> {
    let words =
        names.iter().map(|name| installed(&format!("examples/{name}"))).collect::<Result<Vec<_>>>()?;
    let mut command = Command::new(&words[0]);
    command.args(&words[1..]).args(addresses).env_remove("SHEAF_CERTS").kill_on_drop(true);
    Ok(command)
}

/// Runs a program on a cluster without TLS and on one with it. It must write its apple and print `line`, if there is one.
async fn run(names: &[&str], line: Option<&str>) -> Result<()> {
    for has_tls in [false, true] {
        let cluster = Cluster::start(Options { has_tls, ..Options::default() }).await?;
        cluster.sheaf("feed create locks --prefix lock/ --yes", 0).await?;
        let mut command = program(names, &cluster.addresses())?;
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

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn python_splits_moves_waits_and_handles_refusals() -> Result<()> {
    let cluster = Cluster::start(Options { stores: 4, ..Options::default() }).await?;
    cluster.settle(3).await?;
    let old = Vec::from_iter(cluster.region(2).await?.0.peers.iter().map(|peer| peer.store_id));
    let spare_id = (1..=4).find(|id| !old.contains(id)).context("a spare store")?;
    let spare = cluster.find_store(spare_id).await?;
    let start = |store_ids: &[u64]| {
        let words = [cluster.addresses()[(spare + 1) % 4].clone(), "m".to_owned()];
        let words = Vec::from_iter(words.into_iter().chain(store_ids.iter().map(u64::to_string)));
        anyhow::Ok(
            program(&["python/bin/python", "move.py"], &words)?
                .stdout(Stdio::piped())
                .stderr(Stdio::piped())
                .spawn()?,
        )
    };
    // Another move of the region runs until its store goes on.
    cluster.signal(spare, Signal::STOP)?;
    let running = cluster.move_peers(2, &[old[0], old[1], spare_id]).await?;
    eventually("the new replica", TIMEOUT, async || {
        ensure!(cluster.region(2).await?.0.peers.len() == 4);
        Ok(())
    })
    .await?;
    let mut mover = start(&old)?;
    let mut lines = BufReader::new(mover.stdout.take().context("its output")?).lines();
    assert_eq!(timeout(TIMEOUT, lines.next_line()).await??, Some(format!("waiting for operation {running}")));
    cluster.signal(spare, Signal::CONT)?;
    let ended = timeout(TIMEOUT, mover.wait_with_output()).await??;
    ensure!(ended.status.success(), "{ended:?}");
    let right = cluster.regions().await?.remove(1).region.context("a region")?;
    ensure!(
        right.peers.len() == 3 && right.peers.iter().all(|peer| old.contains(&peer.store_id)),
        "{right:?}"
    );

    let refused = timeout(TIMEOUT, start(&[1, 2, 99])?.wait_with_output()).await??;
    ensure!(String::from_utf8_lossy(&refused.stderr).starts_with("refused, STORE_NOT_FOUND"), "{refused:?}");
    Ok(())
}

/// Returns the address of a server that ends every call with `INTERNAL`, as a proxy does whose store has died.
async fn broken_proxy() -> Result<String> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let address = listener.local_addr()?.to_string();
    let service = service_fn(async |_| {
        let response =
            Response::builder().header("content-type", "application/grpc").header("grpc-status", "13");
        Ok::<_, Infallible>(response.body(Empty::<Bytes>::new()).expect("the headers are valid"))
    });
    tokio::spawn(async move {
        while let Ok((socket, _)) = listener.accept().await {
            let builder = Builder::new(TokioExecutor::new());
            tokio::spawn(builder.serve_connection(TokioIo::new(socket), service).into_owned());
        }
    });
    Ok(address)
}

/// Runs a watcher, and changes keys after its store has frozen. It must print `first` before that, and `last` after the
/// changes and after an expiry.
async fn watch(names: &[&str], first: &str, last: [&str; 2]) -> Result<()> {
    let cluster = Cluster::start(Options::default()).await?;
    cluster.whole(3).await?;
    let client = cluster.client().await?;
    client.batch_put([("user/1", "a"), ("user/2", "b"), ("user/3", "c")]).await?;
    cluster.sheaf("feed create users --prefix user/ --yes", 0).await?;
    let addresses = [vec![broken_proxy().await?], cluster.addresses()].concat();
    let mut watcher = program(names, &addresses)?.stdout(Stdio::piped()).spawn()?;
    let mut lines = BufReader::new(watcher.stdout.take().context("its output")?).lines();
    let mut next = async || timeout(TIMEOUT, lines.next_line()).await??.context("the program has ended");
    assert_eq!(next().await?, first);
    cluster.signal(0, Signal::STOP)?;
    eventually("the changes", TIMEOUT, async || {
        client.delete("user/1").await?;
        client.delete_range(KeyRange::new("user/3", "")).await?;
        Ok(client.batch_put([("other", "x"), ("user/4", "d")]).await.map(drop)?)
    })
    .await?;
    while next().await? != last[0] {}
    client.put_with_ttl("user/2", "brief", Duration::from_secs(1)).await?;
    while next().await? != last[1] {}
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn go_watches() -> Result<()> {
    watch(&["watch-go"], "watching", [r#"PUT "user/4" "d""#, r#"DELETE "user/2" """#]).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn python_keeps_a_cache() -> Result<()> {
    let first = "[(b'user/1', b'a'), (b'user/2', b'b'), (b'user/3', b'c')]";
    watch(
        &["python/bin/python", "cache.py"],
        first,
        ["[(b'user/2', b'b'), (b'user/4', b'd')]", "[(b'user/4', b'd')]"],
    )
    .await
}
