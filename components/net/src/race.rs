//! The race between the addresses of one name, after Happy Eyeballs (RFC 8305).
//!
//! A name may have addresses of both families, and some of them may be dead or silent. The attempts begin one after the
//! other and run side by side. The first connection wins, and the other attempts end.
//!
//! # Caveats
//!
//! Without TLS an address wins when it accepts the connection, even if its process then says nothing.

use std::{io, net::SocketAddr, sync::OnceLock, time::Duration};

use futures::{StreamExt, stream::FuturesUnordered};
use tokio::{net::TcpStream, time::timeout};

use crate::{Certificate, Credentials, Stream, limit_buffering};

/// The head start of an attempt. Most connections are open by then, so the next address gets none.
const HEAD_START_MAX: Duration = Duration::from_millis(100);

/// The time within which all attempts begin: half of the time that a store allows for a connection.
const STARTS_WITHIN: Duration = Duration::from_millis(250);

/// The most addresses of a name that are tried. Each attempt takes a file descriptor.
const ADDRESSES_MAX: usize = 32;

static CALLEE_CHECK: OnceLock<fn(SocketAddr) -> io::Result<()>> = OnceLock::new();

pub(crate) type Connection = (Box<dyn Stream>, Option<Certificate>);

/// The kind of a failed attempt. The caller gets the error of the last kind, so a name counts as refused only if none of its
/// addresses could still have a process behind it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Failure {
    /// This machine has no way to the address, such as one of a family that it lacks.
    NoRoute,
    Refused,
    /// The address was silent, or the credentials forbid it.
    Unknown,
    /// A process listens, and the handshake has failed.
    Handshake,
}

/// Lets every later connection of this process pass a check before its first byte. Only the first call counts.
pub fn check_callees(check: fn(SocketAddr) -> io::Result<()>) {
    CALLEE_CHECK.get_or_init(|| check);
}

/// Connects to the first of the addresses of `name` that answers. It fails only when every attempt has failed.
pub(crate) async fn connect(
    credentials: &Credentials,
    name: &str,
    resolved: Vec<SocketAddr>,
) -> io::Result<Connection> {
    let mut waiting = in_order(resolved).into_iter();
    let head_start =
        HEAD_START_MAX.min(STARTS_WITHIN / u32::try_from(waiting.len().max(1)).unwrap_or(u32::MAX));
    let mut running = FuturesUnordered::new();
    let mut failures = Vec::new();
    loop {
        running.extend(waiting.next().map(|address| attempt(credentials, name, address)));
        let ended = match waiting.len() {
            0 => Ok(running.next().await),
            _ => timeout(head_start, running.next()).await,
        };
        match ended {
            Ok(Some(Ok(connection))) => return Ok(connection),
            Ok(Some(Err(failure))) => failures.push(failure),
            Ok(None) => break,
            // The attempts go on beside the next one.
            Err(_) => {}
        }
    }
    let worst = failures.into_iter().max_by_key(|(failure, _)| *failure).map(|(_, error)| error);
    Err(worst.unwrap_or_else(|| io::Error::new(io::ErrorKind::NotFound, format!("{name} has no address"))))
}

/// Returns each address once, in the resolver's order but with the families in turns: a family often fails as a whole.
fn in_order(resolved: Vec<SocketAddr>) -> Vec<SocketAddr> {
    let is_first_ipv6 = resolved.first().is_some_and(SocketAddr::is_ipv6);
    let mut families = [Vec::new(), Vec::new()];
    for address in resolved {
        let family = &mut families[usize::from(address.is_ipv6() != is_first_ipv6)];
        if !family.contains(&address) {
            family.push(address);
        }
    }
    let pairs = (0..ADDRESSES_MAX).flat_map(|at| families.iter().filter_map(move |family| family.get(at)));
    pairs.copied().take(ADDRESSES_MAX).collect()
}

async fn attempt(
    credentials: &Credentials,
    name: &str,
    address: SocketAddr,
) -> Result<Connection, (Failure, io::Error)> {
    let forbidden = |error| (Failure::Unknown, io::Error::new(io::ErrorKind::PermissionDenied, error));
    credentials.check(address).map_err(forbidden)?;
    let stream = TcpStream::connect(address).await.map_err(|error| (failure_of(&error), error))?;
    CALLEE_CHECK.get().map_or(Ok(()), |check| check(address)).map_err(|error| (Failure::Unknown, error))?;
    limit_buffering(&stream).map_err(|error| (Failure::Handshake, error))?;
    match credentials.tls() {
        Some(tls) => Box::pin(tls.connect(name, stream)).await.map_err(|error| (Failure::Handshake, error)),
        None => Ok((Box::new(stream), None)),
    }
}

fn failure_of(error: &io::Error) -> Failure {
    if error.kind() == io::ErrorKind::ConnectionRefused {
        Failure::Refused
    } else if [io::ErrorKind::TimedOut, io::ErrorKind::ConnectionReset].contains(&error.kind()) {
        Failure::Unknown
    } else {
        Failure::NoRoute
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::{TcpListener, TcpSocket};

    use super::*;

    /// Far less than the minutes for which the system waits for a silent address.
    const TIMEOUT: Duration = Duration::from_secs(20);

    /// The sockets behind the addresses of a name.
    #[derive(Default)]
    struct Name {
        addresses: Vec<SocketAddr>,
        dead: Vec<TcpSocket>,
        silent: Vec<(TcpListener, Vec<TcpStream>)>,
    }

    impl Name {
        /// Returns a socket on the loopback interface. A machine without IPv6 gives one of IPv4.
        fn bind(&mut self, is_ipv6: bool) -> TcpSocket {
            let bound = |socket: io::Result<TcpSocket>, address: &str| {
                socket.and_then(|socket| socket.bind(address.parse().unwrap()).map(|()| socket))
            };
            let ipv6 = is_ipv6.then(|| bound(TcpSocket::new_v6(), "[::1]:0").ok()).flatten();
            let socket = ipv6.unwrap_or_else(|| bound(TcpSocket::new_v4(), "127.0.0.1:0").unwrap());
            self.addresses.push(socket.local_addr().unwrap());
            socket
        }

        fn add_live(&mut self, is_ipv6: bool) -> TcpListener {
            self.bind(is_ipv6).listen(8).unwrap()
        }

        fn add_dead(&mut self, is_ipv6: bool) {
            let socket = self.bind(is_ipv6);
            self.dead.push(socket);
        }

        /// Adds a listener whose queue is full, so that the system drops further requests without an answer.
        async fn add_silent(&mut self, is_ipv6: bool) {
            let listener = self.bind(is_ipv6).listen(1).unwrap();
            let (address, mut queued) = (listener.local_addr().unwrap(), Vec::new());
            // Linux queues one connection more than the backlog.
            while queued.len() < if cfg!(target_os = "linux") { 2 } else { 1 } {
                queued.push(TcpStream::connect(address).await.unwrap());
            }
            self.silent.push((listener, queued));
        }

        async fn connect(&self) -> io::Result<Connection> {
            connect(&Credentials::Loopback, "store:1", self.addresses.clone()).await
        }
    }

    #[tokio::test]
    async fn a_live_address_wins_behind_dead_and_silent_ones_of_both_families() {
        for is_live_ipv6 in [false, true] {
            let mut name = Name::default();
            for is_ipv6 in [true, false, true, false] {
                name.add_silent(is_ipv6).await;
                name.add_dead(is_ipv6);
            }
            let live = name.add_live(is_live_ipv6);
            let both = async { tokio::try_join!(name.connect(), live.accept()) };
            assert!(timeout(TIMEOUT, both).await.expect("a silent address holds up the others").is_ok());
        }
    }

    #[tokio::test]
    async fn a_name_is_refused_only_if_no_address_could_still_answer() {
        let mut name = Name::default();
        name.add_dead(true);
        name.add_dead(false);
        let kind_of = |result: io::Result<Connection>| result.err().map(|error| error.kind());
        assert_eq!(kind_of(name.connect().await), Some(io::ErrorKind::ConnectionRefused));
        name.add_silent(false).await;
        name.add_dead(false);
        let mut connecting = Box::pin(name.connect());
        assert!(timeout(2 * STARTS_WITHIN, &mut connecting).await.is_err(), "one address may still answer");
        // It does, when the system repeats its request.
        name.silent[0].0.accept().await.unwrap();
        assert_eq!(kind_of(timeout(TIMEOUT, connecting).await.unwrap()), None);
    }

    #[tokio::test]
    async fn a_name_without_addresses_says_so() {
        let error = Name::default().connect().await.err().unwrap();
        assert_eq!(error.to_string(), "store:1 has no address");
    }

    #[test]
    fn a_missing_route_does_not_hide_a_refusal_and_a_time_out_does() {
        let failure = |kind: io::ErrorKind| failure_of(&kind.into());
        let refused = failure(io::ErrorKind::ConnectionRefused);
        assert!(failure(io::ErrorKind::NetworkUnreachable) < refused);
        assert!(failure(io::ErrorKind::AddrNotAvailable) < refused);
        assert!(failure(io::ErrorKind::TimedOut) > refused);
    }

    #[test]
    fn the_families_take_turns_and_no_address_is_tried_twice() {
        let list =
            |text: &str| text.split(' ').map(|word| word.parse().unwrap()).collect::<Vec<SocketAddr>>();
        assert_eq!(
            in_order(list("[::1]:1 [::1]:2 [::1]:1 [::1]:3 127.0.0.1:4 127.0.0.1:5")),
            list("[::1]:1 127.0.0.1:4 [::1]:2 127.0.0.1:5 [::1]:3")
        );
    }
}
