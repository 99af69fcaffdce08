//! The progress of a connection within a large message.

use std::{
    io::{self, IoSlice},
    pin::{Pin, pin},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    task::{Context, Poll},
    time::Duration,
};

use futures::future::{Either, select};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::TcpStream,
    time::sleep,
};
use types::size::PROGRESS_BYTES_MIN;

use crate::{Stream, silence::Silence};

/// The most unsent bytes in a socket. With the system's megabytes, writes would tell nothing about the wire, and a ping would wait
/// behind them until a working connection counts as broken.
const UNSENT_BYTES_MAX: u32 = 64 << 10;

/// The counts of the bytes that connections have sent and received. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct Meter(Arc<Counts>);

#[derive(Debug, Default)]
struct Counts {
    sent_bytes: AtomicU64,
    received_bytes: AtomicU64,
}

struct Metered {
    stream: Box<dyn Stream>,
    meter: Meter,
    silence: Option<Silence>,
}

impl Meter {
    /// Returns the same connection, whose bytes this meter counts. It fails if nothing arrives for `timeout`.
    #[must_use]
    pub fn attach(self, stream: Box<dyn Stream>, timeout: Option<Duration>) -> Box<dyn Stream> {
        Box::new(Metered { stream, meter: self, silence: timeout.map(Silence::new) })
    }

    /// Returns a number that rises while data leaves. The buffer of a connection that is stuck lets it rise only a few times.
    #[must_use]
    pub fn progress(&self) -> u64 {
        self.sent_bytes() / u64::from(UNSENT_BYTES_MAX / 2)
    }

    #[must_use]
    pub fn received_bytes(&self) -> u64 {
        self.0.received_bytes.load(Ordering::Relaxed)
    }

    #[must_use]
    pub fn sent_bytes(&self) -> u64 {
        self.0.sent_bytes.load(Ordering::Relaxed)
    }

    /// Returns the result of work on the connection, or `None` after its [silence](Meter::silence).
    pub async fn timeout<T>(&self, time: Duration, work: impl Future<Output = T>) -> Option<T> {
        match select(pin!(work), pin!(self.silence(time))).await {
            Either::Left((result, _)) => Some(result),
            Either::Right(_) => None,
        }
    }

    /// Waits for `time`, and again for as long as that brings progress in either direction.
    pub async fn silence(&self, time: Duration) {
        let bytes = || self.sent_bytes() + self.received_bytes();
        loop {
            let before = bytes();
            sleep(time).await;
            if bytes() - before < PROGRESS_BYTES_MIN {
                return;
            }
        }
    }

    fn count(&self, written: Poll<io::Result<usize>>) -> Poll<io::Result<usize>> {
        if let Poll::Ready(Ok(bytes)) = written {
            self.0.sent_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
        }
        written
    }
}

/// Lets a socket send small writes at once, and take large ones only as fast as the wire does.
pub fn limit_buffering(stream: &TcpStream) -> io::Result<()> {
    // Without this option, as in some sandboxes, the connection only shows less of its progress.
    #[cfg(target_os = "linux")]
    drop(socket2::SockRef::from(stream).set_tcp_notsent_lowat(UNSENT_BYTES_MAX));
    stream.set_nodelay(true)
}

impl Metered {
    /// Ends a wait on a silent connection. HTTP/2 may stop reading while it cannot write, so every wait needs this.
    fn bound<T>(&mut self, cx: &mut Context<'_>, poll: Poll<io::Result<T>>) -> Poll<io::Result<T>> {
        match &mut self.silence {
            Some(silence) if poll.is_pending() => silence.poll(cx, self.meter.received_bytes()).map(Err),
            Some(_) | None => poll,
        }
    }
}

impl AsyncRead for Metered {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        to: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = to.filled().len();
        let read = Pin::new(&mut self.stream).poll_read(cx, to);
        self.meter.0.received_bytes.fetch_add((to.filled().len() - before) as u64, Ordering::Relaxed);
        self.bound(cx, read)
    }
}

impl AsyncWrite for Metered {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write(cx, bytes);
        let written = self.meter.count(written);
        self.bound(cx, written)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write_vectored(cx, parts);
        let written = self.meter.count(written);
        self.bound(cx, written)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let flushed = Pin::new(&mut self.stream).poll_flush(cx);
        self.bound(cx, flushed)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let closed = Pin::new(&mut self.stream).poll_shutdown(cx);
        self.bound(cx, closed)
    }
}
