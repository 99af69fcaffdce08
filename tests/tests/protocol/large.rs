//! Compressed messages, and messages above the limit.

use std::{
    collections::BTreeMap,
    future::poll_fn,
    io::Write,
    pin::Pin,
    task::{self, Poll},
};

use anyhow::{Context, Result};
use bytes::{Buf, Bytes};
use flate2::{Compression, write::GzEncoder};
use http_body::{Body as _, Frame};
use proto::{
    Message, kvrpcpb as kv,
    tikvpb::{
        BatchCommandsRequest, BatchCommandsResponse, batch_commands_request as batch_request,
        batch_commands_response::response::Cmd as Reply,
    },
};
use tests::{Cluster, Options, streamed};
use tonic::{Code, Status, body::Body, client::GrpcService};

use super::{alone, context_of, put};

const RAW_PUT: &str = "/tikvpb.Tikv/RawPut";
const BATCH_COMMANDS: &str = "/tikvpb.Tikv/BatchCommands";

/// The body of a request.
struct Whole(Option<Bytes>);

impl http_body::Body for Whole {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _: &mut task::Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        Poll::Ready(self.0.take().map(|bytes| Ok(Frame::data(bytes))))
    }
}

/// Sends one message, which it packs with gzip unless the encoding is `identity`. Returns the answers and the status.
async fn call(
    cluster: &Cluster,
    method: &str,
    encoding: &str,
    message: &impl Message,
) -> Result<(Vec<Bytes>, Status)> {
    let (mut message, is_packed) = (message.encode_to_vec(), encoding != "identity");
    if is_packed {
        let mut packer = GzEncoder::new(Vec::new(), Compression::fast());
        packer.write_all(&message)?;
        message = packer.finish()?;
    }
    let body = [&[u8::from(is_packed)], &u32::try_from(message.len())?.to_be_bytes()[..], &message].concat();
    let request = http::Request::post(method)
        .version(http::Version::HTTP_2)
        .header("content-type", "application/grpc")
        .header("grpc-encoding", encoding)
        .body(Body::new(Whole(Some(body.into()))))?;
    let mut channel = cluster.channel(0).await?;
    poll_fn(|context| GrpcService::poll_ready(&mut channel, context)).await?;
    let (head, mut body) = GrpcService::call(&mut channel, request).await?.into_parts();
    let (mut status, mut data) = (Status::from_header_map(&head.headers), Vec::new());
    while status.is_none() {
        let frame =
            poll_fn(|context| Pin::new(&mut body).poll_frame(context)).await.context("a status")??;
        data.extend(frame.data_ref().into_iter().flatten());
        status = frame.trailers_ref().and_then(Status::from_header_map);
    }
    let (mut data, mut answers) = (Bytes::from(data), Vec::new());
    while data.try_get_u8().is_ok() {
        let length = data.get_u32() as usize;
        answers.push(data.split_to(length));
    }
    Ok((answers, status.context("a status")?))
}

/// Sends puts as one batch. Returns the answer of each.
async fn put_all(
    cluster: &Cluster,
    encoding: &str,
    puts: &[kv::RawPutRequest],
) -> Result<Vec<kv::RawPutResponse>> {
    let requests = puts
        .iter()
        .map(|put| batch_request::Request { cmd: Some(batch_request::request::Cmd::RawPut(put.clone())) });
    let request_ids: Vec<_> = (1..=puts.len() as u64).collect();
    let batch = BatchCommandsRequest { requests: requests.collect(), request_ids, ..Default::default() };
    let (messages, status) = call(cluster, BATCH_COMMANDS, encoding, &batch).await?;
    assert_eq!(status.code(), Code::Ok, "{status}");
    let mut answers = BTreeMap::new();
    for message in messages {
        let message = BatchCommandsResponse::decode(message)?;
        for (id, response) in message.request_ids.into_iter().zip(message.responses) {
            let Some(Reply::RawPut(answer)) = response.cmd else { panic!("{response:?}") };
            assert!(answers.insert(id, answer).is_none(), "request {id} has two answers");
        }
    }
    assert!(answers.keys().eq(&batch.request_ids));
    Ok(answers.into_values().collect())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn gzip_is_accepted_and_another_compression_is_refused() -> Result<()> {
    let cluster = alone(Options::default()).await?;
    let (context, value) = (context_of(&cluster, "a").await?, Bytes::from("value".repeat(200_000)));
    let put = |key| put(context.as_ref(), key, value.clone());
    let (_, status) = call(&cluster, RAW_PUT, "gzip", &put("a")).await?;
    assert_eq!(status.code(), Code::Ok, "{status}");
    put_all(&cluster, "gzip", &[put("b"), put("c")]).await?;
    let (_, status) = call(&cluster, RAW_PUT, "zstd", &put("d")).await?;
    assert_eq!(status.code(), Code::Unimplemented);
    assert_eq!(status.metadata().get("grpc-accept-encoding").context("a list")?, "gzip,identity");
    let found = cluster.client().await?.batch_get(["a", "b", "c", "d"]).await?;
    assert!(found == ["a", "b", "c"].map(|key| (key.into(), value.clone())));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_unpacked_bytes_count_against_the_limit_and_the_ledger() -> Result<()> {
    // A connection may reserve an eighth of `memory_limit`.
    for (limit, code, words) in
        [("1GiB", Code::ResourceExhausted, "unpacked"), ("256MiB", Code::Unavailable, "no memory")]
    {
        let cluster =
            alone(Options { configuration: format!("memory_limit = {limit:?}"), ..Options::default() })
                .await?;
        let context = context_of(&cluster, "a").await?;
        let (_, status) =
            call(&cluster, RAW_PUT, "gzip", &put(context.as_ref(), "a", vec![0; 64 << 20])).await?;
        assert!(status.code() == code && status.message().contains(words), "{status}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_message_that_would_take_the_memory_of_all_writes_is_refused_for_good() -> Result<()> {
    let cluster =
        alone(Options { configuration: "memory_limit = '64MiB'".to_owned(), ..Options::default() }).await?;
    let context = context_of(&cluster, "a").await?;
    let (_, status) =
        call(&cluster, RAW_PUT, "identity", &put(context.as_ref(), "a", vec![0; 40 << 20])).await?;
    assert!(
        status.code() == Code::ResourceExhausted && status.message().contains("memory_limit"),
        "{status}"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_request_of_a_batch_above_the_limit_gets_its_own_answer() -> Result<()> {
    let cluster = alone(Options::default()).await?;
    let (client, context) = (cluster.client().await?, context_of(&cluster, "a").await?);
    let value = Bytes::from(vec![0; 65 << 20]);
    for encoding in ["identity", "gzip"] {
        let put = |at, bytes| put(context.as_ref(), format!("{encoding}-{at:02}"), value.slice(..bytes));
        let puts: Vec<_> = (0..18).map(|at| put(at, 4 << 20)).chain([put(18, value.len())]).collect();
        let answers = put_all(&cluster, encoding, &puts).await?;
        assert!(answers[18].error.contains("67108864 are allowed"), "{:?}", answers[18]);
        let mut reasons = Vec::new();
        for (put, answer) in puts.iter().zip(&answers[..18]) {
            assert_eq!(
                client.get(put.key.clone()).await?.is_some(),
                answer.region_error.is_none(),
                "{answer:?}"
            );
            let busy = answer.region_error.clone().map(|error| error.server_is_busy.context("only busy"));
            reasons.push(busy.transpose()?.map(|busy| busy.reason.contains("no memory for all requests")));
        }
        assert!(reasons[0] != Some(true) && reasons[17] == Some(true), "{reasons:?}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stream_ends_with_resource_exhausted_at_a_message_above_the_limit() -> Result<()> {
    let cluster = alone(Options::default()).await?;
    let message = futures::stream::iter([Bytes::from(vec![0; 65 << 20])]);
    let mut answers = streamed(&cluster.channel(0).await?, "/pdpb.PD/Tso", message).await?;
    assert_eq!(answers.message().await.expect_err("too large").code(), Code::ResourceExhausted);
    Ok(())
}
