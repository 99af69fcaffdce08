//! The rest of a request that the store has answered early.
//!
//! If a request is dropped before its end, h2 resets the stream, and counts frames that are still on their way against the
//! client. After about a thousand it closes the connection, with all other calls on it. So the store reads such a request to its
//! end, while the answer leaves at once. Without h2's limit, a client that reads nothing could queue any number of resets.

use std::{
    future::poll_fn,
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};

use axum::body::{Bytes, HttpBody};
use http_body::Frame;
use tokio::{runtime::Handle, time::timeout};

/// The time in which a client notices the answer and ends its request. Then the stream is reset.
const DISCARD_TIMEOUT: Duration = Duration::from_secs(2);

/// The body of a request. If it is dropped before its end, a task discards the rest.
pub(super) struct DiscardingBody<B: HttpBody<Data = Bytes> + Send + Unpin + 'static> {
    /// `None` after its end.
    body: Option<B>,
    discards: bool,
}

impl<B: HttpBody<Data = Bytes> + Send + Unpin + 'static> DiscardingBody<B> {
    /// Wraps a body. Without `discards`, dropping it resets the stream at once.
    pub(super) fn new(body: B, discards: bool) -> DiscardingBody<B> {
        DiscardingBody { body: Some(body), discards }
    }
}

impl<B: HttpBody<Data = Bytes> + Send + Unpin + 'static> HttpBody for DiscardingBody<B> {
    type Data = Bytes;
    type Error = B::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, B::Error>>> {
        let this = self.get_mut();
        let Some(body) = &mut this.body else { return Poll::Ready(None) };
        let frame = ready!(Pin::new(body).poll_frame(context));
        if frame.is_none() {
            this.body = None;
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.as_ref().is_none_or(HttpBody::is_end_stream)
    }
}

impl<B: HttpBody<Data = Bytes> + Send + Unpin + 'static> Drop for DiscardingBody<B> {
    fn drop(&mut self) {
        if self.discards
            && let Some(mut body) = self.body.take_if(|body| !body.is_end_stream())
            && let Ok(runtime) = Handle::try_current()
        {
            let rest = poll_fn(move |context| {
                while let Some(Ok(_)) = ready!(Pin::new(&mut body).poll_frame(context)) {}
                Poll::Ready(())
            });
            runtime.spawn(timeout(DISCARD_TIMEOUT, rest));
        }
    }
}
