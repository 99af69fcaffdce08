#![allow(clippy::disallowed_methods, reason = "I/O shell: sockets, files and time-outs")]
//! Connections, and how they are secured.
//!
//! Stores, clients and the command line open every connection here, with their [`Credentials`]. [`Tls`] holds the
//! certificates of a process, and tells which [`Certificate`] the other side has. The server decides what its holder may do.

mod arrivals;
mod certificate;
mod flaw;
mod meter;
mod pem;
mod race;
mod resolver;
mod silence;
mod tls;

use std::{
    io,
    net::{IpAddr, SocketAddr},
    path::Path,
    sync::Arc,
    time::Duration,
};

use hyper_util::rt::TokioIo;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    time::timeout,
};
use tonic::transport::{Channel, Endpoint};

pub use self::{
    arrivals::Arrivals,
    certificate::Certificate,
    flaw::Flaw,
    meter::{Meter, limit_buffering},
    pem::{read_key, read_pem},
    race::check_callees,
    resolver::resolve,
    tls::{Accepted, CA_FILE, CERTIFICATE_FILE, Chain, KEY_FILE, Tls},
};

/// The longest wait of a ping on a connection that is not silent: a window of 16 MiB at 128 kbit/s.
const QUEUED_PING_TIMEOUT: Duration = Duration::from_secs(1_024);

/// A connection, with or without TLS.
pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

/// The security of the connections of this process.
#[derive(Clone, Debug, Default)]
pub enum Credentials {
    /// Plaintext, on the loopback interface only.
    #[default]
    Loopback,
    /// Plaintext everywhere: `--insecure`.
    Insecure,
    /// TLS with certificates on both sides: `--certs`.
    Tls(Arc<Tls>),
}

/// The times and sizes of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// The time for each round trip that opens it. The lookup of a name has no limit.
    pub connect_timeout: Duration,
    /// Bytes on the way, of one stream and of all of them, before the receiver has taken them.
    pub window_bytes: u32,
    /// The connection is probed after this time without a frame.
    pub ping_interval: Duration,
    /// The connection is broken if no byte arrives for this time after a probe.
    pub ping_timeout: Duration,
}

/// Plaintext is not allowed at an address.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{address} is not a loopback address, and without TLS everybody who can reach it can read and change everything"
)]
pub struct CredentialsError {
    pub address: SocketAddr,
}

/// The reason why a connection was not opened.
#[derive(Debug, thiserror::Error)]
pub enum DialError {
    /// The operating system, or the credentials, refused it.
    #[error("connect to {address}: {source}")]
    Io { address: String, source: io::Error },
    #[error("connect to {address}: no answer within {after:?}")]
    TimedOut { address: String, after: Duration },
    /// The other side does not speak HTTP/2.
    #[error("connect to {address}: {source}")]
    Handshake { address: String, source: tonic::transport::Error },
}

impl DialError {
    /// Returns whether the handshake of TLS has failed, which no retry mends.
    #[must_use]
    pub fn is_of_tls(&self) -> bool {
        matches!(self, DialError::Io { source, .. } if source.kind() == io::ErrorKind::InvalidData)
    }

    /// Returns whether no process listens at any address of the name.
    #[must_use]
    pub fn is_refused(&self) -> bool {
        matches!(self, DialError::Io { source, .. } if source.kind() == io::ErrorKind::ConnectionRefused)
    }
}

impl Limits {
    fn silence_max(&self) -> Duration {
        self.ping_interval + self.ping_timeout
    }
}

impl Default for Limits {
    /// The limits of a client's connection.
    fn default() -> Limits {
        Limits {
            connect_timeout: Duration::from_secs(1),
            window_bytes: 16 << 20,
            ping_interval: Duration::from_secs(10),
            ping_timeout: Duration::from_secs(3),
        }
    }
}

impl Credentials {
    /// Returns credentials without TLS. Off the loopback interface they work only if `is_insecure_allowed`.
    #[must_use]
    pub fn plaintext(is_insecure_allowed: bool) -> Credentials {
        if is_insecure_allowed { Credentials::Insecure } else { Credentials::Loopback }
    }

    /// Returns TLS with the files of the folder `certs`, or plaintext without one.
    pub fn load(certs: Option<&Path>, is_insecure_allowed: bool) -> Result<Credentials, Flaw> {
        let Some(folder) = certs else { return Ok(Credentials::plaintext(is_insecure_allowed)) };
        Ok(Credentials::Tls(Arc::new(Tls::load(folder)?)))
    }

    #[must_use]
    pub fn tls(&self) -> Option<&Arc<Tls>> {
        match self {
            Credentials::Tls(tls) => Some(tls),
            Credentials::Loopback | Credentials::Insecure => None,
        }
    }

    /// Returns whether a connection from or to `address` is allowed.
    pub fn check(&self, address: SocketAddr) -> Result<(), CredentialsError> {
        match self {
            Credentials::Loopback if !address.ip().is_loopback() => Err(CredentialsError { address }),
            Credentials::Loopback | Credentials::Insecure | Credentials::Tls(_) => Ok(()),
        }
    }

    /// Returns the URL of the process that listens at `host:port`.
    #[must_use]
    pub fn url(&self, address: &str) -> String {
        match self {
            Credentials::Loopback | Credentials::Insecure => format!("http://{address}"),
            Credentials::Tls(_) => format!("https://{address}"),
        }
    }

    /// Connects to the first address of `host:port` that answers, without delay for small writes.
    /// With TLS it also returns the certificate of the other side.
    pub async fn connect(&self, address: &str) -> io::Result<(Box<dyn Stream>, Option<Certificate>)> {
        race::connect(self, address, resolve(address).await?).await
    }

    /// Opens one HTTP/2 connection to `host:port`. The channel ends with it.
    pub async fn dial(
        &self,
        address: &str,
        limits: &Limits,
    ) -> Result<(Channel, Option<Certificate>), DialError> {
        self.dial_metered(address, limits, Meter::default()).await
    }

    /// Opens a connection like [`Credentials::dial`], and counts its bytes.
    pub async fn dial_metered(
        &self,
        address: &str,
        limits: &Limits,
        meter: Meter,
    ) -> Result<(Channel, Option<Certificate>), DialError> {
        let address = address_of(address);
        let timed_out = || DialError::TimedOut { address: address.to_owned(), after: limits.connect_timeout };
        let (stream, certificate) = self
            .connect_within(address, limits)
            .await
            .map_err(|source| DialError::Io { address: address.to_owned(), source })?
            .ok_or_else(timed_out)?;
        let mut stream = Some(TokioIo::new(meter.attach(stream, Some(limits.silence_max()))));
        let connector = tower::service_fn(move |_: http::Uri| {
            let stream = stream.take();
            async move { stream.ok_or_else(|| io::Error::from(io::ErrorKind::NotConnected)) }
        });
        let failed = |source| DialError::Handshake { address: address.to_owned(), source };
        let endpoint = self.endpoint(address, limits).map_err(failed)?;
        timeout(limits.connect_timeout, endpoint.connect_with_connector(connector))
            .await
            .map_err(|_| timed_out())?
            .map_err(failed)
            .map(|channel| (channel, certificate))
    }

    /// Returns a channel to `host:port`, or to the URL of one. Its first call opens the connection, and so does the first one after
    /// a break. It must be called on a runtime.
    ///
    /// # Errors
    ///
    /// If the address is malformed, or not allowed.
    pub fn channel(&self, address: &str) -> Result<Channel, String> {
        self.channel_metered(address, Meter::default())
    }

    /// Returns a channel like [`Credentials::channel`], and counts its bytes.
    pub fn channel_metered(&self, address: &str, meter: Meter) -> Result<Channel, String> {
        if address.starts_with("https://") && self.tls().is_none() {
            return Err(format!("{address} needs TLS, and no certificate is given"));
        }
        let address = address_of(address);
        if let Some(address) = literal(address) {
            self.check(address).map_err(|error| error.to_string())?;
        }
        let limits = Limits::default();
        let endpoint = self.endpoint(address, &limits).map_err(|error| format!("{address}: {error}"))?;
        let target = (self.clone(), address.to_owned(), meter);
        let connector = tower::service_fn(move |_: http::Uri| {
            let (credentials, address, meter) = target.clone();
            async move {
                let connected = Box::pin(credentials.connect_within(&address, &limits)).await?;
                connected
                    .map(|(stream, _)| TokioIo::new(meter.attach(stream, Some(limits.silence_max()))))
                    .ok_or_else(|| io::Error::from(io::ErrorKind::TimedOut))
            }
        });
        Ok(endpoint.connect_with_connector_lazy(connector))
    }

    /// Connects like [`Credentials::connect`]. Returns `None` if no address answers in time.
    async fn connect_within(&self, address: &str, limits: &Limits) -> io::Result<Option<race::Connection>> {
        let (resolved, round_trips) = (resolve(address).await?, 1 + u32::from(self.tls().is_some()));
        timeout(limits.connect_timeout * round_trips, race::connect(self, address, resolved))
            .await
            .ok()
            .transpose()
    }

    fn endpoint(&self, address: &str, limits: &Limits) -> Result<Endpoint, tonic::transport::Error> {
        Ok(Endpoint::from_shared(self.url(address))?
            .initial_stream_window_size(limits.window_bytes)
            .initial_connection_window_size(limits.window_bytes)
            .http2_keep_alive_interval(limits.ping_interval)
            .keep_alive_timeout(QUEUED_PING_TIMEOUT)
            .keep_alive_while_idle(true))
    }
}

/// Returns `host:port` of an address that may have a scheme, as PD's clients get it.
#[must_use]
pub fn address_of(url: &str) -> &str {
    url.strip_prefix("http://").or_else(|| url.strip_prefix("https://")).unwrap_or(url)
}

/// Returns an address that needs no resolver.
fn literal(address: &str) -> Option<SocketAddr> {
    let without_port = || Some(SocketAddr::new(address.parse::<IpAddr>().ok()?, 0));
    address.parse().ok().or_else(without_port)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plaintext_leaves_the_machine_only_where_it_is_allowed() {
        let loopback: SocketAddr = "127.0.0.1:20160".parse().expect("an address");
        let outside: SocketAddr = "192.0.2.1:20160".parse().expect("an address");
        assert_eq!(Credentials::plaintext(false).check(loopback), Ok(()));
        assert_eq!(Credentials::plaintext(false).check(outside), Err(CredentialsError { address: outside }));
        assert_eq!(Credentials::plaintext(true).check(outside), Ok(()));
    }

    #[tokio::test]
    async fn channels_to_forbidden_addresses_are_refused_before_the_first_call() {
        for (address, is_local) in [
            ("127.0.0.1:20160", true),
            ("http://localhost:20160", true),
            ("[::1]:20160", true),
            ("10.0.0.1:20160", false),
            ("http://10.0.0.1:20160", false),
        ] {
            assert_eq!(Credentials::Loopback.channel(address).is_ok(), is_local, "{address}");
            assert!(Credentials::Insecure.channel(address).is_ok(), "{address}");
        }
        assert!(Credentials::Insecure.channel("https://localhost:1").is_err());
        assert!(Credentials::Insecure.channel("no address").is_err());
    }

    #[tokio::test]
    async fn an_address_without_a_listener_is_refused() {
        let free = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = free.local_addr().expect("it is bound").to_string();
        drop(free);
        let error =
            Credentials::Loopback.dial(&address, &Limits::default()).await.expect_err("nobody listens");
        assert!(error.is_refused(), "{error}");
    }
}
