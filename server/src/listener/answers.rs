//! The memory of answers on their way to clients.
//!
//! An answer waits in the network's buffers until the client reads it. Each frame holds the reservation of its own bytes, so the
//! last buffer that drops the frame releases them. If a client reads nothing for a while, the store closes the connection, and so
//! drops all its answers.

use std::{
    collections::BTreeMap,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    task::{Context, Poll, ready},
    time::{Duration, Instant},
};

use axum::body::{Body, Bytes, HttpBody};
use http::HeaderMap;
use http_body::{Frame, SizeHint};
use parking_lot::Mutex;
use store::Account;
use tonic::{Code, Status};

use super::memory::{ConnectionMemory, HeldBytes};

/// The store closes a connection if the client has read nothing of some stream's answers for this long.
const UNREAD_TIMEOUT: Duration = Duration::from_secs(30);

/// The most bytes that go to the network in one piece. The next piece shows that the client still reads.
const PIECE_BYTES_MAX: usize = 256 << 10;

/// The streams of a connection with answers that the client has not read.
#[derive(Default)]
pub(super) struct Unread {
    streams: Mutex<BTreeMap<u64, UnreadStream>>,
    next_stream: AtomicU64,
}

struct UnreadStream {
    frame_count: usize,
    /// The last time at which the client read something.
    since: Instant,
}

/// Memory that a service has reserved for an answer in advance. Without it, an answer is refused if there is no room when it
/// leaves.
#[derive(Clone)]
pub(crate) struct Admitted(Option<Arc<HeldBytes>>);

/// The body of a response.
pub(super) struct LeavingBody {
    body: Body,
    memory: Arc<ConnectionMemory>,
    unread: Arc<Unread>,
    stream: u64,
    admitted: Option<Admitted>,
    /// The rest of the frame that is being sent.
    rest: Bytes,
}

/// A frame that holds its reservation until the network has sent it.
struct LeavingFrame {
    bytes: Bytes,
    _held: HeldBytes,
    unread: Arc<Unread>,
    stream: u64,
}

impl Unread {
    fn new_stream(&self) -> u64 {
        self.next_stream.fetch_add(1, Ordering::Relaxed)
    }

    /// Notes that a frame of a stream is on its way.
    fn on_frame(&self, stream: u64) {
        let mut streams = self.streams.lock();
        let waiting =
            streams.entry(stream).or_insert_with(|| UnreadStream { frame_count: 0, since: Instant::now() });
        waiting.frame_count += 1;
    }

    /// Notes that the client has read a part of a frame.
    fn on_piece(&self, stream: u64) {
        if let Some(waiting) = self.streams.lock().get_mut(&stream) {
            waiting.since = Instant::now();
        }
    }

    /// Notes that the client has read a frame, or that the stream has ended.
    fn on_frame_left(&self, stream: u64) {
        let mut streams = self.streams.lock();
        let Some(waiting) = streams.get_mut(&stream) else { return };
        waiting.frame_count -= 1;
        waiting.since = Instant::now();
        if waiting.frame_count == 0 {
            streams.remove(&stream);
        }
    }

    /// Returns once the client has read nothing of a stream's answers for too long.
    pub(super) async fn timed_out(&self) {
        loop {
            let left = UNREAD_TIMEOUT.saturating_sub(self.longest_wait());
            if left.is_zero() {
                return;
            }
            tokio::time::sleep(left).await;
        }
    }

    fn longest_wait(&self) -> Duration {
        self.streams.lock().values().map(|waiting| waiting.since.elapsed()).max().unwrap_or_default()
    }
}

impl Admitted {
    /// Makes the reservation of one answer.
    pub(crate) fn room(held: HeldBytes) -> Admitted {
        Admitted(Some(Arc::new(held)))
    }

    /// Makes the mark of a service that reserves memory for its answers itself.
    pub(crate) fn counted() -> Admitted {
        Admitted(None)
    }
}

impl LeavingBody {
    pub(super) fn new(
        body: Body,
        memory: Arc<ConnectionMemory>,
        unread: Arc<Unread>,
        admitted: Option<Admitted>,
    ) -> LeavingBody {
        let stream = unread.new_stream();
        LeavingBody { body, memory, unread, stream, admitted, rest: Bytes::new() }
    }

    /// Reserves memory for a frame. Returns `None` if there is no room.
    fn hold(&mut self, bytes: Bytes) -> Option<Bytes> {
        let is_admitted = self.admitted.is_some();
        if let Some(admitted) = &mut self.admitted {
            // The frame takes over the reservation of its answer.
            admitted.0 = None;
        }
        let mut held = self.memory.hold(Account::Answers);
        if !held.grow(bytes.len()) && !is_admitted {
            return None;
        }
        self.unread.on_frame(self.stream);
        let frame =
            LeavingFrame { bytes, _held: held, unread: Arc::clone(&self.unread), stream: self.stream };
        Some(Bytes::from_owner(frame))
    }

    fn next_piece(&mut self) -> Frame<Bytes> {
        self.memory.usage.on_answer();
        let piece_bytes = self.rest.len().min(PIECE_BYTES_MAX);
        Frame::data(self.rest.split_to(piece_bytes))
    }
}

impl HttpBody for LeavingBody {
    type Data = Bytes;
    type Error = axum::BoxError;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::BoxError>>> {
        let this = self.get_mut();
        if !this.rest.is_empty() {
            this.unread.on_piece(this.stream);
            return Poll::Ready(Some(Ok(this.next_piece())));
        }
        let frame = match ready!(Pin::new(&mut this.body).poll_frame(context)) {
            None => return Poll::Ready(None),
            Some(Ok(frame)) => frame,
            Some(Err(error)) => return Poll::Ready(Some(Err(error.into()))),
        };
        let bytes = match frame.into_data() {
            Ok(bytes) if !bytes.is_empty() => bytes,
            Ok(empty) => return Poll::Ready(Some(Ok(Frame::data(empty)))),
            Err(mut trailers) => {
                trailers.trailers_mut().into_iter().for_each(correct_status);
                return Poll::Ready(Some(Ok(trailers)));
            }
        };
        match this.hold(bytes) {
            Some(bytes) => {
                this.rest = bytes;
                Poll::Ready(Some(Ok(this.next_piece())))
            }
            None => {
                let status =
                    Status::unavailable("the store is busy: too many answers wait for their clients");
                let mut trailers = HeaderMap::new();
                status.add_header(&mut trailers)?;
                Poll::Ready(Some(Ok(Frame::trailers(trailers))))
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        self.rest.is_empty() && self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        // The server asks only before the first frame, for the header with the length.
        self.body.size_hint()
    }
}

/// Gives a message that is too large the code that gRPC prescribes. tonic says `OUT_OF_RANGE`, as does a watch that has fallen behind.
pub(super) fn correct_status(headers: &mut HeaderMap) {
    if headers
        .get(Status::GRPC_STATUS)
        .is_some_and(|code| Code::from_bytes(code.as_bytes()) == Code::OutOfRange)
        && Status::from_header_map(headers)
            .is_some_and(|status| status.message().contains("message length too large"))
    {
        headers.insert(Status::GRPC_STATUS, (Code::ResourceExhausted as i32).into());
    }
}

impl AsRef<[u8]> for LeavingFrame {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Drop for LeavingFrame {
    fn drop(&mut self) {
        self.unread.on_frame_left(self.stream);
    }
}

#[cfg(test)]
mod tests {
    use futures::{FutureExt, future::poll_fn};

    use super::*;
    use crate::connections::Usage;

    /// Returns an answer of three pieces.
    fn answer(unread: &Arc<Unread>) -> LeavingBody {
        let body = Body::from(vec![7; 3 * PIECE_BYTES_MAX]);
        LeavingBody::new(
            body,
            ConnectionMemory::new(Arc::default(), Usage::new(Arc::default(), 0)),
            Arc::clone(unread),
            None,
        )
    }

    /// Takes the next piece, as the network does when the client has read the last one.
    async fn take_piece(body: &mut LeavingBody) {
        let piece = poll_fn(|context| Pin::new(&mut *body).poll_frame(context)).await;
        assert!(piece.expect("a piece is left").expect("memory does not fail").is_data());
    }

    /// Makes all pending answers older, and returns whether the connection has timed out.
    fn is_timed_out_after(unread: &Unread, time: Duration) -> bool {
        for waiting in unread.streams.lock().values_mut() {
            waiting.since = waiting.since.checked_sub(time).expect("an instant may lie in the past");
        }
        unread.timed_out().now_or_never().is_some()
    }

    #[tokio::test]
    async fn a_client_times_out_if_it_reads_nothing_of_one_stream() {
        let unread = Arc::default();
        let (mut stuck, mut read) = (answer(&unread), answer(&unread));
        take_piece(&mut stuck).await;
        take_piece(&mut read).await;
        assert!(!is_timed_out_after(&unread, UNREAD_TIMEOUT / 2));
        take_piece(&mut read).await;
        assert!(is_timed_out_after(&unread, UNREAD_TIMEOUT / 2));
    }

    #[tokio::test]
    async fn a_client_that_reads_slowly_or_has_read_everything_does_not_time_out() {
        let unread = Arc::default();
        let mut body = answer(&unread);
        for _ in 0..3 {
            take_piece(&mut body).await;
            assert!(!is_timed_out_after(&unread, UNREAD_TIMEOUT / 2));
        }
        drop(body);
        assert!(!is_timed_out_after(&unread, UNREAD_TIMEOUT));
    }
}
