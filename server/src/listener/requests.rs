//! The memory of arriving requests.
//!
//! A gRPC message begins with its length. So the store reserves memory for a large message, or refuses it, before its bytes arrive. A
//! message must keep moving: a client that stopped in the middle would hold its memory for ever. And a slow one ends when others need
//! its memory.

use std::{
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};

use axum::body::{Bytes, HttpBody};
use http_body::Frame;
use tokio::time::{Sleep, sleep};
use tonic::Status;
use transport::REQUEST_BYTES_MAX;

use super::memory::{HeldBytes, Stall};

/// The longest time in which a request, or a stream's message, must be complete or bring this many further bytes.
const ARRIVAL_TIMEOUT: Duration = Duration::from_secs(10);
const ARRIVAL_BYTES_MIN: usize = 256 << 10;

/// The time after which a message that is still arriving counts as slow, and the interval at which it then checks whether it
/// must yield.
const SLOW_AFTER: Duration = Duration::from_secs(5);
const YIELD_PAUSE: Duration = Duration::from_millis(250);

/// The interval at which a stream without room for its next message checks again.
const ROOM_PAUSE: Duration = Duration::from_millis(10);

/// Bytes before each gRPC message: a flag for compression, and the length.
pub(super) const PREFIX_BYTES: usize = 5;

/// The number of messages in the body of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Messages {
    One,
    Many,
}

/// The body of a gRPC request.
pub(super) struct ArrivingBody<B> {
    body: B,
    messages: Messages,
    cursor: Cursor,
    held: HeldBytes,
    /// The held bytes of the message that is arriving.
    current_bytes: usize,
    /// The held bytes of messages that the service has taken since its last request for more.
    taken_bytes: usize,
    kept: Option<Kept>,
    deadline: Option<Pin<Box<Sleep>>>,
    /// The bytes that have come since the deadline was set.
    arrived_bytes: usize,
    /// The next time at which the arriving message may have to yield.
    yield_check: Option<Pin<Box<Sleep>>>,
}

/// Bytes that have arrived and wait.
enum Kept {
    /// The end of the only message. They wait for the end of the request, so that the service does not hold the decoded message until
    /// then.
    Last(Bytes),
    /// The beginning of a message for which there is no room.
    Unreserved { bytes: Bytes, message_bytes: usize, pause: Pin<Box<Sleep>>, stall: Stall },
}

/// The position of the next byte in its message.
#[derive(Debug, Default)]
struct Cursor {
    prefix: [u8; PREFIX_BYTES],
    prefix_bytes: usize,
    /// The bytes of the message, once its prefix is there.
    message_bytes: usize,
    /// The bytes of the message that have not come yet.
    missing_bytes: usize,
}

impl<B> ArrivingBody<B>
where
    B: HttpBody<Data = Bytes> + Unpin,
    B::Error: Into<axum::BoxError>,
{
    pub(super) fn new(body: B, messages: Messages, held: HeldBytes) -> ArrivingBody<B> {
        ArrivingBody {
            body,
            messages,
            cursor: Cursor::default(),
            held,
            current_bytes: 0,
            taken_bytes: 0,
            kept: None,
            deadline: None,
            arrived_bytes: 0,
            yield_check: None,
        }
    }

    /// Passes `bytes` on, unless they must wait.
    fn on_data(&mut self, bytes: Bytes) -> Result<Option<Bytes>, Status> {
        let is_complete = self.cursor.advance(&bytes);
        self.arrived_bytes += bytes.len();
        if is_complete || self.arrived_bytes >= ARRIVAL_BYTES_MIN {
            (self.deadline, self.arrived_bytes) = (None, 0);
        }
        if is_complete {
            self.yield_check = None;
            self.taken_bytes += std::mem::take(&mut self.current_bytes);
        }
        if self.messages == Messages::One && is_complete {
            self.kept = Some(Kept::Last(bytes));
            return Ok(None);
        }
        // A message that is compressed or too large is counted while it is rewritten. Else the decoder refuses it at once.
        let message_bytes = self.cursor.message_bytes;
        let is_rewritten = self.cursor.prefix[0] != 0 || message_bytes > REQUEST_BYTES_MAX;
        let is_counted = self.current_bytes > 0 || !self.cursor.is_inside() || is_rewritten;
        if is_counted {
            return Ok(Some(bytes));
        }
        let bytes_max = self.held.bytes_max();
        if message_bytes as u64 > bytes_max {
            return Err(Status::resource_exhausted(format!(
                "the request has {message_bytes} bytes, and this store's memory_limit allows {bytes_max}: divide it"
            )));
        }
        if self.reserve(message_bytes) {
            return Ok(Some(bytes));
        }
        let stall = if self.messages == Messages::Many { self.held.stall() } else { None };
        let Some(stall) = stall else {
            let text =
                format!("the store is busy: it has no memory for a request of {message_bytes} bytes now");
            crate::stats::refusals::count_overload(1);
            return Err(Status::unavailable(text));
        };
        self.kept =
            Some(Kept::Unreserved { bytes, message_bytes, pause: Box::pin(sleep(ROOM_PAUSE)), stall });
        Ok(None)
    }

    fn reserve(&mut self, message_bytes: usize) -> bool {
        let is_reserved = self.held.grow(message_bytes);
        if is_reserved {
            self.current_bytes = message_bytes;
        }
        is_reserved
    }

    /// Returns the waiting bytes, once they can go on.
    fn poll_kept(&mut self, kept: Kept, context: &mut Context<'_>) -> Poll<Result<Bytes, Status>> {
        match kept {
            Kept::Last(bytes) => match self.poll_end(context) {
                Poll::Ready(result) => Poll::Ready(result.map(|()| bytes)),
                Poll::Pending => {
                    self.kept = Some(Kept::Last(bytes));
                    Poll::Pending
                }
            },
            Kept::Unreserved { bytes, message_bytes, mut pause, stall } => {
                while pause.as_mut().poll(context).is_ready() {
                    if self.reserve(message_bytes) {
                        return Poll::Ready(Ok(bytes));
                    }
                    pause = Box::pin(sleep(ROOM_PAUSE));
                }
                self.kept = Some(Kept::Unreserved { bytes, message_bytes, pause, stall });
                Poll::Pending
            }
        }
    }

    /// Returns `Ready` when the request has ended.
    fn poll_end(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Status>> {
        while !self.body.is_end_stream() {
            match ready!(Pin::new(&mut self.body).poll_frame(context)) {
                None => break,
                Some(Ok(frame)) if frame.data_ref().is_some_and(|bytes| !bytes.is_empty()) => {
                    return Poll::Ready(Err(Status::invalid_argument(
                        "the request has more than one message",
                    )));
                }
                Some(Ok(_)) => {}
                Some(Err(error)) => return Poll::Ready(Err(Status::from_error(error.into()))),
            }
        }
        Poll::Ready(Ok(()))
    }

    /// Returns an error if too few bytes have arrived for too long, or if a slow message must yield.
    fn poll_deadline(&mut self, context: &mut Context<'_>) -> Poll<Status> {
        if self.messages == Messages::Many && !self.cursor.is_inside() {
            return Poll::Pending;
        }
        while self.current_bytes > 0
            && self
                .yield_check
                .get_or_insert_with(|| Box::pin(sleep(SLOW_AFTER)))
                .as_mut()
                .poll(context)
                .is_ready()
        {
            if self.held.on_slow_upload() {
                crate::stats::refusals::count_overload(1);
                let text = "the store is busy: the request arrives slowly, and others need its memory";
                return Poll::Ready(Status::unavailable(text));
            }
            self.yield_check = Some(Box::pin(sleep(YIELD_PAUSE)));
        }
        let deadline = self.deadline.get_or_insert_with(|| Box::pin(sleep(ARRIVAL_TIMEOUT)));
        ready!(deadline.as_mut().poll(context));
        let text = format!("the request was not complete after {ARRIVAL_TIMEOUT:?}");
        Poll::Ready(Status::deadline_exceeded(text))
    }

    fn poll_data(&mut self, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        loop {
            if let Some(kept) = self.kept.take() {
                return self.poll_kept(kept, context).map(|result| Some(result.map(Frame::data)));
            }
            let frame = match ready!(Pin::new(&mut self.body).poll_frame(context)) {
                None => return Poll::Ready(None),
                Some(Ok(frame)) => frame,
                Some(Err(error)) => return Poll::Ready(Some(Err(Status::from_error(error.into())))),
            };
            match frame.into_data().map(|bytes| self.on_data(bytes)) {
                Ok(Ok(Some(bytes))) => return Poll::Ready(Some(Ok(Frame::data(bytes)))),
                Ok(Ok(None)) => {}
                Ok(Err(status)) => return Poll::Ready(Some(Err(status))),
                Err(trailers) => return Poll::Ready(Some(Ok(trailers))),
            }
        }
    }
}

impl<B> HttpBody for ArrivingBody<B>
where
    B: HttpBody<Data = Bytes> + Unpin,
    B::Error: Into<axum::BoxError>,
{
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let this = self.get_mut();
        if this.messages == Messages::Many {
            // The service asks for more, so it has decoded the earlier bytes.
            this.held.shrink(std::mem::take(&mut this.taken_bytes));
        }
        match this.poll_data(context) {
            Poll::Pending => this.poll_deadline(context).map(|status| Some(Err(status))),
            ready => ready,
        }
    }

    fn is_end_stream(&self) -> bool {
        self.kept.is_none() && self.body.is_end_stream()
    }
}

impl Cursor {
    /// Returns whether a message has begun and is not complete.
    fn is_inside(&self) -> bool {
        self.prefix_bytes > 0
    }

    /// Advances by `bytes`. Returns whether they completed a message.
    fn advance(&mut self, mut bytes: &[u8]) -> bool {
        let mut is_complete = false;
        while !bytes.is_empty() {
            if self.prefix_bytes < PREFIX_BYTES {
                self.prefix[self.prefix_bytes] = bytes[0];
                self.prefix_bytes += 1;
                bytes = &bytes[1..];
                if self.prefix_bytes == PREFIX_BYTES {
                    let [_, length @ ..] = self.prefix;
                    self.message_bytes = u32::from_be_bytes(length) as usize;
                    self.missing_bytes = self.message_bytes;
                }
            } else {
                let taken_bytes = self.missing_bytes.min(bytes.len());
                self.missing_bytes -= taken_bytes;
                bytes = &bytes[taken_bytes..];
            }
            if self.prefix_bytes == PREFIX_BYTES && self.missing_bytes == 0 {
                *self = Cursor::default();
                is_complete = true;
            }
        }
        is_complete
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use axum::body::{Body, to_bytes};
    use futures::{StreamExt, future::join_all, stream};
    use store::Account;

    use super::*;
    use crate::{connections::Usage, listener::memory::ConnectionMemory};

    fn message(bytes: usize) -> Vec<u8> {
        let length = u32::try_from(bytes).expect("it is small").to_be_bytes();
        [&[0], &length[..], &vec![7; bytes]].concat()
    }

    /// Sends 4 MiB in 16 parts, again and again until the store takes them. Returns the number of refusals.
    async fn upload(memory: &Arc<ConnectionMemory>, part_time: Duration) -> usize {
        let bytes = Bytes::from(message(4 << 20));
        for refusal_count in 0..1_000 {
            let parts = Vec::from_iter(bytes.chunks(bytes.len().div_ceil(16)).map(|it| bytes.slice_ref(it)));
            let parts = stream::iter(parts.into_iter().enumerate()).then(move |(at, part)| async move {
                sleep(part_time * u32::from(at > 0)).await;
                Ok::<_, Status>(part)
            });
            let body =
                ArrivingBody::new(Body::from_stream(parts), Messages::One, memory.hold(Account::Requests));
            if to_bytes(Body::new(body), usize::MAX).await.is_ok() {
                return refusal_count;
            }
            sleep(Duration::from_secs(1)).await;
        }
        panic!("the request never gets in");
    }

    #[tokio::test(start_paused = true)]
    async fn slow_uploads_of_many_connections_yield_to_a_quick_one_and_arrive_later() {
        for is_one_host in [true, false] {
            let (store, host) = (ConnectionMemory::for_tests(64 << 20), Arc::default());
            let connect =
                || store.beside(Usage::new(if is_one_host { Arc::clone(&host) } else { Arc::default() }, 0));
            let (slow, quick) = ([(); 4].map(|()| connect()), connect());
            let quick_upload = async {
                sleep(Duration::from_millis(20_500)).await;
                upload(&quick, Duration::ZERO).await
            };
            let slow_uploads = join_all(slow.iter().map(|it| upload(it, Duration::from_secs(8))));
            let (refusal_count, _) = tokio::join!(quick_upload, slow_uploads);
            assert!(refusal_count <= 6, "{refusal_count} refusals");
        }
    }

    #[test]
    fn the_cursor_finds_where_messages_end_however_they_are_cut() {
        let messages = [message(3), message(0), message(300)].concat();
        for size in 1..messages.len() {
            let mut cursor = Cursor::default();
            let parts = messages.chunks(size);
            let count = parts.clone().count();
            let ends: Vec<bool> = parts.map(|part| cursor.advance(part)).collect();
            assert!(ends[count - 1] && !cursor.is_inside(), "in parts of {size}");
        }
        let mut cursor = Cursor::default();
        assert!(cursor.advance(&messages[..20]), "two are complete");
        assert!(cursor.is_inside());
        assert_eq!((cursor.message_bytes, cursor.missing_bytes), (300, 298));
    }
}
