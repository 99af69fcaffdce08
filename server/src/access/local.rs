//! The only users with whom a store without TLS and without `--insecure` talks: its own, and root.
//!
//! Such a store listens on the loopback interface, so the other end of each connection is a socket of the same kernel. The
//! store asks for the owner of that socket through `sock_diag(7)`, as `ss` does.

use std::{
    fs,
    io::{self, Read},
    net::{IpAddr, SocketAddr},
    sync::LazyLock,
};

use rustix::{io::Errno, process::geteuid};
use socket2::{SockRef, Socket, Type};

use super::caller::Proof;

/// Numbers of Linux's interface, under their names there.
const AF_INET: u8 = 2;
const AF_INET6: u8 = 10;
const AF_NETLINK: i32 = 16;
const IPPROTO_TCP: u8 = 6;
const NETLINK_SOCK_DIAG: i32 = 4;
const SOCK_DIAG_BY_FAMILY: u16 = 20;
const NLM_F_REQUEST: u16 = 1;
const LOOPBACK_IFINDEX: u32 = 1;
const DEFAULT_OVERFLOWUID: u32 = 65_534;

/// The states of a socket that is connected, and may still read: `ESTABLISHED`, `FIN_WAIT1` and `FIN_WAIT2`.
const CONNECTED_STATES: &[u8] = &[1, 4, 5];
const LISTENING_STATES: &[u8] = &[10];

/// The size of `nlmsghdr` with `inet_diag_req_v2`.
const QUESTION_BYTES: u32 = 72;

/// The size of `nlmsghdr` with `inet_diag_msg`, and the places of the fields that count. A failure has its number in place of the
/// second struct.
const ANSWER_BYTES: usize = 88;
const TYPE_AT: usize = 4;
const ERROR_AT: usize = 16;
const STATE_AT: usize = 17;
const USER_AT: usize = 80;
const INODE_AT: usize = 84;

/// The id under which this process sees all users that its user namespace does not map; `None` if it maps all.
static UNMAPPED_USER: LazyLock<Option<u32>> = LazyLock::new(|| {
    let read = |path| fs::read_to_string(path).unwrap_or_default();
    let maps_all = read("/proc/self/uid_map").split_whitespace().nth(2) == Some("4294967295");
    (!maps_all).then(|| read("/proc/sys/kernel/overflowuid").trim().parse().unwrap_or(DEFAULT_OVERFLOWUID))
});

/// Returns the evidence for the caller of an accepted connection. `None`: the caller has left, or the store has no file left to ask.
pub(crate) fn prove_local_user(stream: &SockRef<'_>) -> Option<Proof> {
    let [own, other] = [stream.local_addr(), stream.peer_addr()].map(|address| address.ok()?.as_socket());
    let owner = owner_of(other?, own?, CONNECTED_STATES);
    // After a reset, the socket that was found may be a later one with the same port.
    stream.peer_addr().ok()?;
    let own_user = geteuid().as_raw();
    let (name, cause) = match owner {
        Ok(None) => return None,
        Ok(user) if user == *UNMAPPED_USER => {
            ("unknown user".to_owned(), "its user namespace cannot identify the caller".to_owned())
        }
        Ok(Some(user)) if [own_user, 0].contains(&user) => return Some(Proof::NotNeeded),
        Ok(Some(user)) => (format!("user {user}"), format!("the caller is user {user}")),
        Err(error) if matches!(Errno::from_io_error(&error), Some(Errno::MFILE | Errno::NFILE)) => {
            return None;
        }
        Err(error) => {
            ("unknown user".to_owned(), format!("the kernel does not name the caller (sock_diag: {error})"))
        }
    };
    let text = format!(
        "the store serves only its own user ({own_user}) and root, and {cause}: call as one of them, or start the store with \
         --certs, or with --insecure to serve everybody"
    );
    Some(Proof::OtherUser { name, text })
}

/// Refuses a listener of another user, who may have taken the port of a stopped store.
pub(super) fn check_listener(address: SocketAddr) -> io::Result<()> {
    // No connection has the port zero, so the kernel finds the listener.
    let owner = owner_of(address, SocketAddr::new(address.ip(), 0), LISTENING_STATES)?;
    if owner != *UNMAPPED_USER && owner.is_some_and(|user| [geteuid().as_raw(), 0].contains(&user)) {
        return Ok(());
    }
    let text = "neither the store's user nor root listens there: run all stores as one user, or with --certs";
    Err(io::Error::new(io::ErrorKind::PermissionDenied, text))
}

/// Returns the user who owns the socket from `source` to `target`; `None` if it is in none of these states.
fn owner_of(source: SocketAddr, target: SocketAddr, states: &[u8]) -> io::Result<Option<u32>> {
    // The kernel answers before `send` returns.
    let mut kernel =
        Socket::new(AF_NETLINK.into(), Type::DGRAM.nonblocking(), Some(NETLINK_SOCK_DIAG.into()))?;
    kernel.send(&question(source, target))?;
    let mut answer = [0; ANSWER_BYTES];
    let size = kernel.read(&mut answer)?;
    let number = |at: usize| u32::from_ne_bytes(std::array::from_fn(|place| answer[at + place]));
    if size < ANSWER_BYTES || !answer[TYPE_AT..].starts_with(&SOCK_DIAG_BY_FAMILY.to_ne_bytes()) {
        return Err(io::Error::from_raw_os_error(number(ERROR_AT).cast_signed().wrapping_neg()));
    }
    // A closed socket has no inode, and seems to be root's. For one that is gone, the kernel returns any listener at its port.
    let is_open = number(INODE_AT) != 0 && states.contains(&answer[STATE_AT]);
    Ok(is_open.then(|| number(USER_AT)))
}

fn question(source: SocketAddr, target: SocketAddr) -> Vec<u8> {
    // The kernel files a socket of IPv6 with a mapped address under IPv4.
    let [(family, source_ip), (_, target_ip)] =
        [source, target].map(|address| match address.ip().to_canonical() {
            IpAddr::V4(ip) => (AF_INET, (u128::from(ip.to_bits()) << 96).to_be_bytes()),
            IpAddr::V6(ip) => (AF_INET6, ip.octets()),
        });
    let (sequence_and_sender, all_states, no_cookie) = ([0; 8], [0xff; 4], [0xff; 8]);
    [
        &QUESTION_BYTES.to_ne_bytes()[..],
        &SOCK_DIAG_BY_FAMILY.to_ne_bytes(),
        &NLM_F_REQUEST.to_ne_bytes(),
        &sequence_and_sender,
        &[family, IPPROTO_TCP, 0, 0],
        &all_states,
        &source.port().to_be_bytes(),
        &target.port().to_be_bytes(),
        &source_ip,
        &target_ip,
        &LOOPBACK_IFINDEX.to_ne_bytes(),
        &no_cookie,
    ]
    .concat()
}

#[cfg(test)]
mod tests {
    use std::net::{Shutdown, TcpListener, TcpStream};

    use super::*;

    /// Returns both ends of a connection, the caller's first.
    fn connect(listened: &str, called: &str) -> (TcpStream, TcpStream) {
        let listener = TcpListener::bind((listened, 0)).unwrap();
        let caller = TcpStream::connect((called, listener.local_addr().unwrap().port())).unwrap();
        (caller, listener.accept().unwrap().0)
    }

    fn is_served(accepted: &TcpStream) -> bool {
        matches!(prove_local_user(&accepted.into()), Some(Proof::NotNeeded))
    }

    #[test]
    fn the_own_user_is_known_in_each_family_of_addresses() {
        let mut pairs = vec![("127.0.0.1", "127.0.0.1"), ("127.0.0.7", "127.0.0.7")];
        if TcpListener::bind("[::1]:0").is_ok() {
            pairs.extend([
                ("::1", "::1"),
                ("127.0.0.1", "::ffff:127.0.0.1"),
                ("::ffff:127.0.0.1", "127.0.0.1"),
            ]);
        }
        for (listened, called) in pairs {
            let (caller, accepted) = connect(listened, called);
            assert!(is_served(&accepted), "{called} to {listened}");
            let listener = TcpListener::bind((listened, 0)).unwrap();
            let address = SocketAddr::new(called.parse().unwrap(), listener.local_addr().unwrap().port());
            check_listener(address).unwrap_or_else(|error| panic!("{called} to {listened}: {error}"));
            caller.shutdown(Shutdown::Write).unwrap();
            assert!(is_served(&accepted), "{called} to {listened}, after its last request");
        }
    }

    #[test]
    fn a_caller_that_has_closed_its_socket_is_not_taken_for_root() {
        let (caller, mut accepted) = connect("127.0.0.1", "127.0.0.1");
        drop(caller);
        assert_eq!(accepted.read(&mut [0]).unwrap(), 0);
        assert!(!is_served(&accepted));
    }

    #[test]
    fn a_listener_at_the_callers_port_is_not_taken_for_the_caller() {
        let listeners = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
        let [source, target] = listeners.each_ref().map(|listener| listener.local_addr().unwrap());
        assert_eq!(owner_of(source, target, CONNECTED_STATES).unwrap(), None);
    }
}
