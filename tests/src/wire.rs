//! gRPC calls without a client: their context, and arbitrary bytes as messages.

use std::{
    pin::Pin,
    task::{self, Poll},
};

use anyhow::{Context, Result};
use bytes::{Buf, BufMut, Bytes};
use futures::Stream;
use http::uri::PathAndQuery;
use proto::kvrpcpb;
use tonic::{
    Request, Status, Streaming,
    body::Body,
    client::{Grpc, GrpcService},
    codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder},
    transport::Channel,
};
use types::Region;

/// A codec that passes bytes unchanged.
#[derive(Clone, Copy, Default)]
struct Plain;

impl Codec for Plain {
    type Encode = Bytes;
    type Decode = Bytes;
    type Encoder = Plain;
    type Decoder = Plain;

    fn encoder(&mut self) -> Plain {
        Plain
    }

    fn decoder(&mut self) -> Plain {
        Plain
    }
}

impl Encoder for Plain {
    type Item = Bytes;
    type Error = Status;

    fn encode(&mut self, item: Bytes, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        buffer.put(item);
        Ok(())
    }
}

impl Decoder for Plain {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(buffer.copy_to_bytes(buffer.remaining())))
    }
}

/// A `BatchCommandsRequest` or `BatchCommandsResponse` whose items are not decoded.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct EncodedBatch {
    #[prost(bytes = "bytes", repeated, tag = "1")]
    pub items: Vec<Bytes>,
    #[prost(uint64, repeated, tag = "2")]
    pub request_ids: Vec<u64>,
}

/// Returns the context of a request to a region.
#[must_use]
pub fn region_context(region: &Region) -> kvrpcpb::Context {
    kvrpcpb::Context { region_id: region.id.0, region_epoch: Some(region.epoch.into()), ..Default::default() }
}

/// Calls a method with these bytes as its request.
pub async fn unary(
    channel: &Channel,
    method: &'static str,
    request: impl Into<Bytes>,
) -> Result<Bytes, Status> {
    let mut grpc = ready(channel).await?;
    let answer = grpc.unary(Request::new(request.into()), PathAndQuery::from_static(method), Plain).await?;
    Ok(answer.into_inner())
}

/// Opens a stream of a method with these bytes as its requests.
pub async fn streamed(
    channel: &Channel,
    method: &'static str,
    requests: impl Stream<Item = Bytes> + Send + 'static,
) -> Result<Streaming<Bytes>, Status> {
    let mut grpc = ready(channel).await?;
    let answers = grpc.streaming(Request::new(requests), PathAndQuery::from_static(method), Plain).await?;
    Ok(answers.into_inner())
}

async fn ready(channel: &Channel) -> Result<Grpc<Channel>, Status> {
    let mut grpc = Grpc::new(channel.clone());
    grpc.ready().await.map_err(|error| Status::unavailable(error.to_string()))?;
    Ok(grpc)
}

/// Begins a request with a message of `message_bytes`, sends only `sent_bytes` of it, and waits. Returns the store's
/// answer.
pub async fn unfinished(
    channel: &Channel,
    method: &'static str,
    message_bytes: u32,
    sent_bytes: usize,
) -> Result<Status> {
    let mut channel = channel.clone();
    let prefix = [&[0][..], &message_bytes.to_be_bytes()].concat();
    let body = Unfinished { prefix: Some(prefix.into()), left_bytes: sent_bytes };
    let request = http::Request::post(method)
        .version(http::Version::HTTP_2)
        .header("te", "trailers")
        .header("content-type", "application/grpc")
        .body(Body::new(body))?;
    std::future::poll_fn(|context| GrpcService::poll_ready(&mut channel, context)).await?;
    let response = GrpcService::call(&mut channel, request).await?;
    Status::from_header_map(response.headers()).context("it is no refusal")
}

/// A message that ends after its beginning, without the end of the stream.
struct Unfinished {
    prefix: Option<Bytes>,
    left_bytes: usize,
}

impl http_body::Body for Unfinished {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        self: Pin<&mut Self>,
        _: &mut task::Context<'_>,
    ) -> Poll<Option<Result<http_body::Frame<Bytes>, Status>>> {
        static ZEROS: [u8; 64 << 10] = [0; 64 << 10];
        let this = self.get_mut();
        let bytes = this
            .prefix
            .take()
            .unwrap_or_else(|| Bytes::from_static(&ZEROS[..this.left_bytes.min(ZEROS.len())]));
        if bytes.is_empty() {
            return Poll::Pending;
        }
        this.left_bytes = this.left_bytes.saturating_sub(bytes.len());
        Poll::Ready(Some(Ok(http_body::Frame::data(bytes))))
    }
}
