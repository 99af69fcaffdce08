//! The one port of a store: gRPC over HTTP/2, and pages over HTTP/1.1.

mod answers;
mod discard;
mod first_bytes;
mod guard;
mod handshake;
mod memory;
mod requests;
mod rewrite;
mod unbuffered;

use std::{
    io,
    net::{Ipv4Addr, Ipv6Addr, SocketAddr},
    pin::pin,
    sync::Arc,
    time::Duration,
};

use axum::Router;
use hyper_util::{
    rt::{TokioExecutor, TokioIo, TokioTimer},
    server::conn::auto::Builder,
    service::TowerToHyperService,
};
use tokio::{
    net::{TcpListener, TcpSocket, TcpStream, lookup_host},
    runtime::Handle,
    task::JoinSet,
    time::{sleep, timeout},
};

pub(crate) use self::{
    answers::Admitted,
    memory::{ConnectionMemory, HeldBytes, PendingRequests},
    unbuffered::{Encoded, Unbuffered},
};
use self::{answers::Unread, first_bytes::FirstBytes, guard::Guard};
use crate::{
    connections::{Connection, Usage},
    state::{Phase, State},
};

/// The most bytes in flight in one stream, of another store's lane or of a client's batches. They are in memory before they are
/// counted. A gigabit link sends them in 30 ms.
const STREAM_WINDOW_BYTES: u32 = 4 << 20;

/// The same of a whole connection.
const CONNECTION_WINDOW_BYTES: u32 = 8 << 20;

/// The most concurrent requests of one connection; clients hold further ones back. A stream takes 17 KiB while its request is on the
/// way, and clients send nearly everything through a few long streams.
const STREAMS_MAX: u32 = 1_024;

/// The limits of a connection without a role.
const STRANGER_STREAMS_MAX: u32 = 8;
const STRANGER_WINDOW_BYTES: u32 = 64 << 10;

/// The most bytes of an HTTP/2 frame: more than the default of 16 KiB, because batches are large.
const FRAME_BYTES_MAX: u32 = 256 << 10;

/// The most bytes that a stream may have written and not sent.
const SEND_BUFFER_BYTES: usize = 2 << 20;

/// The time after which a silent connection is probed.
const PING_INTERVAL: Duration = Duration::from_secs(20);

/// The longest wait for the answer to a probe. Then the connection is closed.
const PING_TIMEOUT: Duration = Duration::from_secs(20);

/// The longest time for the head of an HTTP/1.1 request.
const HEAD_TIMEOUT: Duration = Duration::from_secs(10);

/// The most connections that wait to be accepted; the kernel lowers it to `net.core.somaxconn`. Any further caller, also
/// another store, retries only after a second. The default of 128 is too small for the clients of a store that restarts.
const BACKLOG_MAX: u32 = 4_096;

/// The pause after a failed accept, which means too many open files.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// The time after GOAWAY in which calls may end. The streams of timestamps and lanes never end by themselves.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(300);

/// The most times that an evicted connection gets that time again, while its client waits for answers.
const CLOSE_EXTENSIONS_MAX: usize = 9;

/// Listens at the first address of `host:port` that this machine has. `[::]` means all addresses, also without IPv6.
pub(crate) async fn bind(address: &str) -> io::Result<TcpListener> {
    let listen = |address: SocketAddr| {
        let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
        // A store that restarts must not wait until the kernel has forgotten its old connections.
        socket.set_reuseaddr(true)?;
        if address.ip() == Ipv6Addr::UNSPECIFIED {
            socket2::SockRef::from(&socket).set_only_v6(false)?;
        }
        socket.bind(address)?;
        socket.listen(BACKLOG_MAX)
    };
    let mut bound = Err(io::Error::new(io::ErrorKind::NotFound, format!("{address} has no address")));
    for resolved in lookup_host(address).await? {
        let lacks_family = resolved.ip() == Ipv6Addr::UNSPECIFIED && TcpSocket::new_v6().is_err();
        let resolved = if lacks_family { (Ipv4Addr::UNSPECIFIED, resolved.port()).into() } else { resolved };
        bound = bound.or_else(|_| listen(resolved));
    }
    bound
}

/// Accepts connections, as many at one time as the limit allows. Returns when the store has closed them all.
pub(crate) async fn serve(listener: TcpListener, router: Router, state: Arc<State>, handshakes: Handle) {
    let (mut open, mut closing) = (JoinSet::new(), pin!(state.reached(Phase::Closing)));
    loop {
        // An evicted connection keeps its file until it has closed. New ones wait in the backlog meanwhile.
        let has_file = open.len() <= state.connections.open_max;
        let accepted = tokio::select! {
            accepted = listener.accept(), if has_file => accepted,
            Some(_) = open.join_next() => continue,
            () = &mut closing => break,
        };
        match accepted {
            Ok((stream, address)) => {
                // A listener for both families sees an address of IPv4 as one of IPv6.
                let address = SocketAddr::new(address.ip().to_canonical(), address.port());
                // Without a place the stream is closed at once, so that its file is free again.
                if let Some(connection) = state.connections.open(address.ip()) {
                    open.spawn(serve_connection(
                        (stream, address),
                        connection,
                        router.clone(),
                        Arc::clone(&state),
                        handshakes.clone(),
                    ));
                }
            }
            Err(error) => {
                tracing::warn!(name: telemetry::THROTTLED, error = %error, "a connection was not accepted");
                sleep(ACCEPT_PAUSE).await;
            }
        }
    }
    drop(listener);
    if timeout(CLOSE_TIMEOUT, async { while open.join_next().await.is_some() {} }).await.is_err() {
        open.shutdown().await;
    }
}

async fn serve_connection(
    (stream, address): (TcpStream, SocketAddr),
    mut connection: Connection,
    router: Router,
    state: Arc<State>,
    handshakes: Handle,
) {
    let usage = Arc::clone(&connection.usage);
    let mut admission = pin!(sleep(connection.admission_timeout()));
    let greeted = tokio::select! {
        greeted = handshake::greet(&state, &handshakes, stream, address) => greeted,
        () = &mut admission => None,
        () = usage.evicted() => None,
    };
    let Some(handshake::Greeted { stream, caller, chain }) = greeted else { return };
    if caller.is_welcome() {
        connection.welcome(caller.certificate().map(|certificate| certificate.name.clone()));
    }
    let connection = Arc::new(connection);
    let memory = ConnectionMemory::new(Arc::clone(&state.memory), Arc::clone(&usage));
    let builder = builder(caller.is_welcome());
    let stream = FirstBytes::new(connection.meter.clone().attach(stream, None), Arc::clone(&connection));
    let unread = Arc::new(Unread::default());
    let guard = Guard::new(
        (router, Arc::clone(&state)),
        Arc::clone(&caller),
        Arc::clone(&connection),
        memory,
        Arc::clone(&unread),
    );
    let mut served = pin!(builder.serve_connection(TokioIo::new(stream), TowerToHyperService::new(guard)));
    let serving = async {
        tokio::select! {
            ended = served.as_mut() => return ended,
            // GOAWAY tells the client which of its calls were not accepted, so that it can repeat them elsewhere.
            () = state.reached(Phase::Closing) => served.as_mut().graceful_shutdown(),
            () = usage.evicted() => served.as_mut().graceful_shutdown(),
        }
        served.await
    };
    let not_admitted = async {
        admission.await;
        if connection.is_admitted() {
            std::future::pending::<()>().await;
        }
    };
    tokio::select! {
        ended = serving => {
            if let Err(error) = ended {
                tracing::debug!(%error, "a connection ended");
            }
        }
        () = handshake::lapsed(&state, &caller, &chain) => tracing::debug!("a connection has lost its rights"),
        () = after_eviction(&usage) => tracing::debug!("closed an evicted connection"),
        () = not_admitted => tracing::debug!("closed a connection that sent no request"),
        () = unread.timed_out() => tracing::debug!("a connection was closed whose client does not read its answers"),
    }
}

fn builder(is_welcome: bool) -> Builder<TokioExecutor> {
    let mut builder = Builder::new(TokioExecutor::new());
    builder
        .http2()
        .timer(TokioTimer::new())
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .max_concurrent_streams(STREAMS_MAX)
        .max_frame_size(FRAME_BYTES_MAX)
        .max_send_buf_size(SEND_BUFFER_BYTES)
        .keep_alive_interval(PING_INTERVAL)
        .keep_alive_timeout(PING_TIMEOUT);
    if is_welcome {
        // Calls that time out during a pause of the store arrive together with their cancellation. The default closes the
        // connection after 20 of them, and so fails the calls that still wait.
        builder.http2().max_pending_accept_reset_streams(STREAMS_MAX as usize);
    } else {
        builder
            .http2()
            .max_concurrent_streams(STRANGER_STREAMS_MAX)
            .initial_connection_window_size(STRANGER_WINDOW_BYTES);
    }
    builder.http1().timer(TokioTimer::new()).header_read_timeout(HEAD_TIMEOUT);
    builder
}

/// Returns when an evicted connection has had the time to send its last answers.
async fn after_eviction(usage: &Usage) {
    usage.evicted().await;
    for _ in 0..=CLOSE_EXTENSIONS_MAX {
        let was_busy = usage.is_busy();
        sleep(CLOSE_TIMEOUT).await;
        if !was_busy && !usage.is_busy() {
            return;
        }
    }
}
