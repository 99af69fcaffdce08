//! A stream of answers that holds no memory between them. tonic would keep a buffer of the largest one, outside the ledger, until
//! the stream ends.

use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use axum::body::{Body, Bytes, HttpBody};
use futures::{
    StreamExt,
    stream::{BoxStream, Empty, empty},
};
use http::HeaderMap;
use http_body::Frame;
use parking_lot::Mutex;
use proto::checksum;
use tonic::{Response, Status};

/// The body that replaces tonic's. It travels among the extensions of its response.
#[derive(Clone)]
pub(crate) struct Unbuffered(Arc<Mutex<Body>>);

/// A message as it is on the wire.
pub(crate) struct Encoded(Bytes);

/// A message, and something that lives as long.
struct Holding<T> {
    bytes: Bytes,
    _held: T,
}

/// `None` after the trailers.
struct Frames(Option<BoxStream<'static, Result<Encoded, Status>>>);

impl Unbuffered {
    pub(crate) fn response<M>(
        answers: BoxStream<'static, Result<Encoded, Status>>,
    ) -> Response<Empty<Result<M, Status>>> {
        let mut response = Response::new(empty());
        response.extensions_mut().insert(Unbuffered(Arc::new(Mutex::new(Body::new(Frames(Some(answers)))))));
        response
    }

    pub(super) fn install(response: &mut http::Response<Body>) {
        if let Some(Unbuffered(body)) = response.extensions_mut().remove() {
            *response.body_mut() = std::mem::take(&mut *body.lock());
        }
    }
}

impl Encoded {
    /// Makes a message of the bytes that `append` adds to a buffer.
    pub(crate) fn new(has_checksum: bool, append: impl FnOnce(&mut Vec<u8>)) -> Result<Encoded, Status> {
        // A flag for compression, and the length.
        const HEAD_BYTES: usize = 5;
        let start = HEAD_BYTES + if has_checksum { checksum::FIELD_BYTES } else { 0 };
        let mut bytes = vec![0; start];
        append(&mut bytes);
        let len = u32::try_from(bytes.len() - HEAD_BYTES)
            .map_err(|_| Status::internal("an answer exceeds 4 GiB"))?;
        bytes[1..HEAD_BYTES].copy_from_slice(&len.to_be_bytes());
        if has_checksum {
            let field = checksum::field_for(&bytes[start..]);
            bytes[HEAD_BYTES..start].copy_from_slice(&field);
        }
        Ok(Encoded(bytes.into()))
    }

    pub(crate) fn of(message: &impl prost::Message) -> Result<Encoded, Status> {
        Encoded::new(false, |bytes| {
            bytes.reserve_exact(message.encoded_len());
            message.encode_raw(bytes);
        })
    }

    pub(crate) fn size_bytes(&self) -> usize {
        self.0.len()
    }

    /// Keeps something until the message has left for the network, or its stream has ended.
    pub(crate) fn holding(self, held: impl Send + 'static) -> Encoded {
        Encoded(Bytes::from_owner(Holding { bytes: self.0, _held: held }))
    }
}

impl<T> AsRef<[u8]> for Holding<T> {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl HttpBody for Frames {
    type Data = Bytes;
    type Error = axum::BoxError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        let Some(answers) = &mut self.0 else { return Poll::Ready(None) };
        let frame = match ready!(answers.poll_next_unpin(context)).unwrap_or_else(|| Err(Status::ok(""))) {
            Ok(Encoded(bytes)) => Frame::data(bytes),
            Err(status) => {
                let mut trailers = HeaderMap::new();
                status.add_header(&mut trailers)?;
                self.0 = None;
                Frame::trailers(trailers)
            }
        };
        Poll::Ready(Some(Ok(frame)))
    }
}
