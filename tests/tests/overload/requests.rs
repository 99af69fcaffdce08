//! Requests that are larger than they look, or never end.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use futures::{StreamExt, future::join_all, stream};
use proto::Message;
use tests::{EncodedBatch, streamed, unary, unfinished};
use tokio::time::timeout;
use tonic::Code;

use super::watch::{Watch, small_stores};

/// The time in which each message must be refused, or have ended by itself.
const OVER_WITHIN: Duration = Duration::from_secs(60);

/// Returns empty items of a repeated field, which take two bytes each on the wire and some hundred in memory.
fn empty_items(field: u8, bytes: usize) -> Bytes {
    [field << 3 | 2, 0].repeat(bytes / 2).into()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn small_messages_that_would_be_large_in_memory_are_refused() -> Result<()> {
    let cluster = small_stores(3).await?;
    let watch = Watch::start(&cluster).await?;
    let channel = cluster.channel(cluster.leader().await?).await?;
    let attack = async {
        for bytes in [4 << 20, 16 << 20] {
            let status = unary(&channel, "/tikvpb.Tikv/RawBatchPut", empty_items(2, bytes)).await;
            let status = status.expect_err("a million pairs");
            ensure!(status.code() == Code::InvalidArgument && status.message().contains("fewer"), "{status}");
            for (method, field) in
                [("/tikvpb.Tikv/BatchCommands", 1), ("/sheaf.raft.v1.StoreTransport/Lane", 3)]
            {
                // The stream stays open, so that its end does not end the request.
                let message = stream::iter([empty_items(field, bytes)]).chain(stream::pending());
                let ended = match streamed(&channel, method, message).await {
                    Ok(mut answers) => timeout(OVER_WITHIN, answers.message()).await?,
                    Err(status) => Err(status),
                };
                let status = ended.expect_err("a million items");
                ensure!(status.code() == Code::InvalidArgument, "{method}: {status}");
            }
        }
        Ok(())
    };
    watch.during(&cluster, attack).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_request_that_cannot_be_decoded_ends_its_stream_after_all_answers() -> Result<()> {
    let cluster = small_stores(1).await?;
    let (empty, cut_short) = (Bytes::new(), Bytes::from_static(&[0x7a, 9]));
    let batch = EncodedBatch { items: vec![empty.clone(), cut_short, empty], request_ids: vec![1, 2, 3] };
    let message = stream::iter([batch.encode_to_vec().into()]).chain(stream::pending());
    let mut answers = streamed(&cluster.channel(0).await?, "/tikvpb.Tikv/BatchCommands", message).await?;
    let mut answered = Vec::new();
    let status = loop {
        match timeout(OVER_WITHIN, answers.message()).await? {
            Ok(answer) => answered.extend(EncodedBatch::decode(answer.context("no status")?)?.request_ids),
            Err(status) => break status,
        }
    };
    assert_eq!((answered, status.code()), (vec![1, 2, 3], Code::InvalidArgument));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn requests_that_never_end_are_dropped() -> Result<()> {
    let cluster = small_stores(3).await?;
    let watch = Watch::start(&cluster).await?;
    let channel = cluster.channel(cluster.leader().await?).await?;
    let attack = async {
        let requests = (0..32).map(|_| unfinished(&channel, "/tikvpb.Tikv/RawPut", 64 << 20, 63 << 20));
        for ended in join_all(requests).await {
            ensure!(ended?.code() != Code::Ok, "it was not complete");
        }
        Ok(())
    };
    watch.during(&cluster, attack).await
}
