//! Clients that do not read their answers, or keep their streams after large ones.

use std::time::Duration;

use anyhow::{Result, ensure};
use bytes::Bytes;
use futures::{StreamExt, stream};
use prost::Message;
use proto::{
    kvrpcpb::{self as kv, RawBatchGetRequest, RawScanRequest},
    pdpb::{QueryRegionRequest, pd_client::PdClient},
    tikvpb::{
        BatchCommandsRequest,
        batch_commands_request::{Request, request::Cmd},
        tikv_client::TikvClient,
    },
};
use tests::{Cluster, eventually, region_context, streamed};

use super::watch::{Watch, small_stores};

/// The `memory_limit` of the stores.
const LIMIT_BYTES: u32 = 256 << 20;

const TIMEOUT: Duration = Duration::from_secs(60);

fn batch(command: Cmd, count: u32) -> BatchCommandsRequest {
    let (requests, request_ids) =
        (vec![Request { cmd: Some(command) }; count as usize], (1..=count.into()).collect());
    BatchCommandsRequest { requests, request_ids, ..BatchCommandsRequest::default() }
}

/// Sends a message with `count` copies of a command. Its stream stays open until the store has refused all answers that do not
/// fit into its memory.
async fn ask_and_never_read(cluster: &Cluster, command: Cmd, count: u32, answer_bytes: u32) -> Result<()> {
    let bytes = Bytes::from(batch(command, count).encode_to_vec());
    ensure!(bytes.len() < 16 << 10, "it is a small request");
    let leader = cluster.leader().await?;
    let channel = cluster.channel(leader).await?;
    let [before] = cluster.metrics(leader, ["sheaf_server_refused_total"]).await?;
    let requests = stream::iter([bytes]).chain(stream::pending());
    let answers = streamed(&channel, "/tikvpb.Tikv/BatchCommands", requests).await?;
    eventually("the store to refuse the answers", TIMEOUT, async || {
        let [refused] = cluster.metrics(leader, ["sheaf_server_refused_total"]).await?;
        ensure!(refused - before >= f64::from(count - LIMIT_BYTES / answer_bytes), "{refused} are refused");
        Ok(())
    })
    .await?;
    drop(answers);
    Ok(())
}

/// Returns the context for the region of a key.
pub(crate) async fn context_of(cluster: &Cluster, key: &'static str) -> Result<Option<kv::Context>> {
    let region = cluster.client().await?.find_region(key).await?;
    Ok(Some(region_context(&region)))
}

/// Writes pairs whose keys begin with `pair-`.
pub(crate) async fn fill(cluster: &Cluster, count: usize, value_bytes: usize) -> Result<()> {
    let client = cluster.client().await?;
    for first in (0..count).step_by(1_000) {
        let pairs = (first..first + 1_000).map(|at| (format!("pair-{at:05}"), vec![7; value_bytes]));
        client.batch_put(pairs).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn large_answers_that_nobody_reads_are_refused() -> Result<()> {
    let cluster = small_stores(3).await?;
    cluster.client().await?.put("large", vec![7; 4 << 20]).await?;
    let context = context_of(&cluster, "large").await?;
    let get = RawBatchGetRequest { context, keys: vec!["large".into(); 15], ..RawBatchGetRequest::default() };
    let watch = Watch::start(&cluster).await?;
    watch.during(&cluster, ask_and_never_read(&cluster, Cmd::RawBatchGet(get), 100, 60 << 20)).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn long_scans_that_nobody_reads_are_refused() -> Result<()> {
    let cluster = small_stores(3).await?;
    fill(&cluster, 20_000, 1_000).await?;
    let context = context_of(&cluster, "pair-").await?;
    let scan = RawScanRequest { context, limit: 20_000, ..RawScanRequest::default() };
    let watch = Watch::start(&cluster).await?;
    watch.during(&cluster, ask_and_never_read(&cluster, Cmd::RawScan(scan), 120, 20_000_000)).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn idle_streams_keep_no_memory_of_their_large_answers() -> Result<()> {
    let cluster = small_stores(1).await?;
    cluster.client().await?.put("large", vec![7; 4 << 20]).await?;
    let context = context_of(&cluster, "large").await?;
    let get = RawBatchGetRequest { context, keys: vec!["large".into(); 5], ..RawBatchGetRequest::default() };
    let message = batch(Cmd::RawBatchGet(get), 1);
    let mut store = TikvClient::new(cluster.channel(0).await?).max_decoding_message_size(usize::MAX);
    let read_and_stay = async {
        let mut streams = Vec::new();
        for _ in 0..30 {
            let requests = stream::iter([message.clone()]).chain(stream::pending());
            let mut answers = store.batch_commands(requests).await?.into_inner();
            ensure!(answers.message().await?.is_some_and(|it| it.encoded_len() > 20 << 20), "no values");
            streams.push(answers);
        }
        Ok(streams)
    };
    Watch::start(&cluster).await?.during(&cluster, read_and_stay).await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn idle_streams_keep_no_memory_of_their_routes() -> Result<()> {
    let cluster = small_stores(1).await?;
    cluster.split_at(&Vec::from_iter((0..400).map(|number| format!("{number:04}").repeat(2_000)))).await?;
    let keys = (1..=400).map(|number| format!("{number:04}").into()).collect();
    let message = QueryRegionRequest { keys, ..QueryRegionRequest::default() };
    let mut store = PdClient::new(cluster.channel(0).await?).max_decoding_message_size(usize::MAX);
    let read_and_stay = async {
        let mut streams = Vec::new();
        for _ in 0..90 {
            let requests = stream::iter([message.clone()]).chain(stream::pending());
            let mut answers = store.query_region(requests).await?.into_inner();
            ensure!(answers.message().await?.is_some_and(|it| it.encoded_len() > 6 << 20), "no routes");
            streams.push(answers);
        }
        Ok(streams)
    };
    Watch::start(&cluster).await?.during(&cluster, read_and_stay).await.map(drop)
}
