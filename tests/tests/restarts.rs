//! Planned restarts: what a store says while it stops and opens, and when the next one may stop.

use std::{fs, process::Command, time::Duration};

use anyhow::{Context, Result, ensure};
use client::core::RetryPolicy;
use proto::{kvrpcpb as kv, tikvpb::tikv_client::TikvClient};
use rustix::process::Signal;
use script::by_tier;
use tests::{Cluster, Load, Options, Verb, eventually};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};

const TIMEOUT: Duration = Duration::from_secs(60);
const REFUSED: i32 = 5;
const TIMED_OUT: i32 = 7;

/// Without sessions the client repeats no write whose answer is lost.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_write_is_lost_or_unanswered_in_rolling_restarts() -> Result<()> {
    let mut cluster = Cluster::start(Options::default()).await?;
    cluster.split_at(&(1..10).map(|at| format!("key-{at}")).collect::<Vec<_>>()).await?;
    let client = cluster.client_with(RetryPolicy { has_sessions: false, ..RetryPolicy::default() }).await?;
    let load = Load::start(client, 8, 24);
    for at in (0..3).cycle().take(by_tier(3, 9)) {
        load.run_for(300).await?;
        cluster.restart(at).await?;
    }
    let tally = load.finish().await?;
    ensure!(tally.failed == 0 && tally.undetermined == 0, "{tally:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stopping_store_names_the_new_leader_and_ends_with_goaway() -> Result<()> {
    const GOAWAY: u8 = 7;
    let mut cluster = Cluster::start(Options::default()).await?;
    cluster.settle(3).await?;
    cluster.client().await?.put("key", "value").await?;
    let at = cluster.leader().await?;
    let region = cluster.first_region().await?.region.context("a region")?;
    let context =
        kv::Context { region_id: region.id, region_epoch: region.region_epoch, ..kv::Context::default() };
    let get = kv::RawGetRequest { context: Some(context), key: "key".into(), ..kv::RawGetRequest::default() };
    let mut store = TikvClient::new(cluster.channel(at).await?);
    // The preface of HTTP/2, and an empty frame of settings. The answer shows that the store has accepted the connection.
    let mut bare = TcpStream::connect(&cluster.addresses()[at]).await?;
    bare.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0").await?;
    next_frame(&mut bare).await?;
    let mut batches = store.batch_commands(futures::stream::pending()).await?.into_inner();

    cluster.signal(at, Signal::TERM)?;
    let mut redirect_count = 0;
    while let Ok(answer) = store.raw_get(get.clone()).await {
        match answer.into_inner().region_error {
            None => ensure!(redirect_count == 0, "the store leads again"),
            Some(error) => {
                redirect_count += usize::from(error.not_leader.is_some_and(|it| it.leader.is_some()))
            }
        }
    }
    ensure!(redirect_count > 1, "the store has ended with its leadership");
    while next_frame(&mut bare).await.context("the connection has ended without GOAWAY")? != GOAWAY {}
    let end = batches.message().await.expect_err("the stream ends with a status");
    ensure!(end.metadata().contains_key(proto::NOT_BEGUN), "{end}");
    ensure!(cluster.wait(at)?.success());
    Ok(())
}

/// Reads a frame of HTTP/2, and returns its type.
async fn next_frame(stream: &mut TcpStream) -> Result<u8> {
    let mut head = [0; 9];
    stream.read_exact(&mut head).await?;
    stream.read_exact(&mut vec![0; u32::from_be_bytes([0, head[0], head[1], head[2]]) as usize]).await?;
    Ok(head[3])
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_opening_store_says_so_and_commands_ask_the_next_one() -> Result<()> {
    let mut cluster = Cluster::start(Options::default()).await?;
    cluster.stop(0).await?;
    // The store cannot open a pipe that has no reader, so it stays in this phase.
    let lock = cluster.data_dir(0).join("log/in-use");
    fs::remove_file(&lock)?;
    ensure!(Command::new("mkfifo").arg(&lock).status()?.success());
    cluster.spawn(0)?;
    eventually("the store to listen", TIMEOUT, async || cluster.get(0, "/livez").await.map(drop)).await?;

    let ready = cluster.get_as("operator", 0, "/readyz").await?;
    ensure!(ready.status == 503 && ready.body.contains("the store is opening its data"), "{ready:?}");
    let mut store = TikvClient::new(cluster.channel(0).await?);
    let refusal = store.raw_get(kv::RawGetRequest::default()).await.expect_err("it is opening");
    ensure!(refusal.message() == "the store is opening its data", "{refusal}");
    ensure!(refusal.metadata().contains_key(proto::NOT_BEGUN));
    let alone = Verb::run(&["status", "--addr", &cluster.addresses()[0]]).await?;
    ensure!(
        alone.code == Some(10) && alone.error.contains("is opening") && !alone.error.contains("init"),
        "{alone:?}"
    );
    eventually("an answer of another store", TIMEOUT, async || cluster.sheaf("status", 0).await.map(drop))
        .await?;

    // The store needs one more second for its data, and a command that knows no other store waits for it.
    let open = async {
        tokio::time::sleep(Duration::from_secs(1)).await;
        Ok(fs::File::open(&lock)?)
    };
    let put = ["key", "put", "k", "v", "--yes", "--addr", &cluster.addresses()[0]];
    let (put, _reader) = futures::try_join!(Verb::run(&put), open)?;
    ensure!(put.code == Some(0), "{put:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_store_may_not_stop_until_another_one_is_back() -> Result<()> {
    let mut cluster = Cluster::start(Options::default()).await?;
    let (stopped, next) = (cluster.store_id(0).await?, cluster.store_id(1).await?);
    cluster.sheaf("store ok-to-stop 99 --wait", 4).await?;
    cluster.stop(0).await?;
    let question = format!("store ok-to-stop {next}");
    let answer = cluster.json(&question, REFUSED).await?;
    ensure!(
        answer["may_stop"] == false && answer["regions_in_need"] == serde_json::json!([1, 2]),
        "{answer}"
    );
    cluster.sheaf(&format!("{question} --wait --timeout 200ms"), TIMED_OUT).await?;
    cluster.sheaf(&format!("store ok-to-stop {stopped} --wait"), 0).await?;

    let client = cluster.client().await?;
    client.batch_put((0..1_000).map(|at| (format!("key-{at}"), vec![7; 10_000]))).await?;
    cluster.spawn(0)?;
    cluster.stop(1).await?;
    client.put("key", "value").await?;
    Ok(())
}
