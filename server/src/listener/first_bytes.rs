//! A socket that reports its first bytes.

use std::{
    io,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use net::Stream;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::connections::Connection;

/// Bytes that show the protocol of the other side: the preface of HTTP/2 has as many. Shorter requests of HTTP/1.1 are answered at
/// once.
const PREFACE_BYTES: usize = 24;

/// The socket of a connection.
pub(super) struct FirstBytes {
    stream: Box<dyn Stream>,
    connection: Arc<Connection>,
    /// Bytes of the preface that are still to come.
    missing_bytes: usize,
}

impl FirstBytes {
    pub(super) fn new(stream: Box<dyn Stream>, connection: Arc<Connection>) -> FirstBytes {
        FirstBytes { stream, connection, missing_bytes: PREFACE_BYTES }
    }
}

impl AsyncRead for FirstBytes {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let filled_before = buffer.filled().len();
        let poll = Pin::new(&mut this.stream).poll_read(context, buffer);
        if this.missing_bytes > 0 {
            let read_bytes = buffer.filled().len() - filled_before;
            this.missing_bytes = this.missing_bytes.saturating_sub(read_bytes);
            if this.missing_bytes == 0 {
                this.connection.on_first_bytes();
            }
        }
        poll
    }
}

impl AsyncWrite for FirstBytes {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.get_mut().stream).poll_write(context, bytes)
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().stream).poll_flush(context)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().stream).poll_shutdown(context)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffers: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.get_mut().stream).poll_write_vectored(context, buffers)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }
}
