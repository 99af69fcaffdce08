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
use prost::Message;
use tonic::{Response, Status};

/// The body that replaces tonic's. It travels among the extensions of its response.
#[derive(Clone)]
pub(crate) struct Unbuffered(Arc<Mutex<Body>>);

/// `None` after the trailers.
struct Frames<M>(Option<BoxStream<'static, Result<M, Status>>>);

impl Unbuffered {
    pub(crate) fn response<M: Message + 'static>(
        answers: BoxStream<'static, Result<M, Status>>,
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

impl<M: Message> HttpBody for Frames<M> {
    type Data = Bytes;
    type Error = axum::BoxError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        let Some(answers) = &mut self.0 else { return Poll::Ready(None) };
        let frame = match ready!(answers.poll_next_unpin(context)).unwrap_or_else(|| Err(Status::ok(""))) {
            Ok(answer) => {
                // A message begins with a flag for compression, and its length.
                let mut bytes = [&[0][..], &u32::try_from(answer.encoded_len())?.to_be_bytes()[..]].concat();
                bytes.reserve_exact(answer.encoded_len());
                answer.encode(&mut bytes)?;
                Frame::data(bytes.into())
            }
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
