//! Connections that can be cut. Clients and other stores reach each store through a proxy in front of it.
//!
//! Data on a cut connection wait, and arrive when it is restored, as with TCP over a network that loses all packets for
//! a while. A new connection during a cut is accepted, and stays silent.
//!
//! The proxies can also lose answers: the store has carried the requests out, and the client finds its connection broken.

use std::{
    collections::BTreeMap,
    fs,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use anyhow::{Context, Result};
use bytes::BytesMut;
use futures::FutureExt;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{
        TcpListener, TcpStream,
        tcp::{OwnedReadHalf, OwnedWriteHalf},
    },
    sync::{mpsc, oneshot, watch},
    task::JoinHandle,
};

const BUFFER_BYTES: usize = 64 * 1024;
/// The most connections in one query to the system.
const CONNECTIONS_MAX: usize = 1_024;
/// While answers are lost, one of this many reads from a store ends its connection.
const ANSWERS_PER_LOSS: u64 = 61;
const LISTEN_ATTEMPTS_MAX: usize = 1_000;
const LISTEN_INTERVAL: Duration = Duration::from_millis(5);

/// The proxies of a cluster.
pub(crate) struct Wires {
    shared: Arc<Shared>,
    unknown: mpsc::UnboundedSender<Unknown>,
}

struct Shared {
    /// The proxy of each running store.
    wires: Mutex<BTreeMap<usize, Wire>>,
    /// The stores that are cut off, as bits.
    cut: watch::Sender<u64>,
    losses: Losses,
}

/// The loss of answers to clients, of a bit, and of time.
#[derive(Default)]
struct Losses {
    is_on: AtomicBool,
    answer_count: AtomicU64,
    /// Bytes of which a bit flips, once, on their way to a store.
    flip: Mutex<Option<(usize, &'static [u8])>>,
    /// The store, or `None` for all clients, whose data wait for this time.
    distance: Mutex<(Option<usize>, Duration)>,
}

struct Wire {
    process: u32,
    /// The task that accepts connections.
    accepting: JoinHandle<()>,
}

/// A connection whose owner is not known yet.
struct Unknown {
    ports: Ports,
    /// Gets the store that has opened the connection, or `None` if it was another process.
    begun_by: oneshot::Sender<Option<usize>>,
}

/// The two ports of a connection on this machine.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Ports {
    from: u16,
    to: u16,
}

impl Wires {
    pub(crate) fn new() -> Wires {
        let shared = Arc::new(Shared {
            wires: Mutex::default(),
            cut: watch::Sender::new(0),
            losses: Losses::default(),
        });
        let (unknown, asked) = mpsc::unbounded_channel();
        tokio::spawn(identify(Arc::clone(&shared), asked));
        Wires { shared, unknown }
    }

    /// Starts the proxy of a store's new process, which forwards connections from `address` to `target`.
    pub(crate) fn lay(&self, store: usize, process: u32, address: &str, target: &str) -> Result<()> {
        let listener = listen(address).with_context(|| format!("listen on {address}"))?;
        let to = listener.local_addr()?.port();
        let (unknown, cut, target) = (self.unknown.clone(), self.shared.cut.subscribe(), target.to_owned());
        let shared = Arc::clone(&self.shared);
        let accepting = tokio::spawn(async move {
            while let Ok((socket, from)) = listener.accept().await {
                let (begun_by, known) = oneshot::channel();
                let ports = Ports { from: from.port(), to };
                // A failed send means that the cluster has ended.
                drop(unknown.send(Unknown { ports, begun_by }));
                let cut = Cut { to: store, from: known.shared(), cut: cut.clone() };
                let (target, shared) = (target.clone(), Arc::clone(&shared));
                tokio::spawn(async move { carry(socket, target, cut, &shared.losses).await });
            }
        });
        let wire = Wire { process, accepting };
        self.shared.wires.lock().expect("no task panics under the lock").insert(store, wire);
        Ok(())
    }

    /// Stops the proxy of a store whose process has ended. Its port then refuses connections.
    pub(crate) fn lift(&self, store: usize) {
        if let Some(wire) = self.shared.wires.lock().expect("no task panics under the lock").remove(&store) {
            wire.accepting.abort();
        }
    }

    /// Begins or ends the loss of answers to clients.
    pub(crate) fn lose_answers(&self, is_on: bool) {
        self.shared.losses.is_on.store(is_on, Ordering::Relaxed);
    }

    pub(crate) fn flip(&self, store: usize, bytes: &'static [u8]) {
        *self.shared.losses.flip.lock().expect("no task panics under the lock") = Some((store, bytes));
    }

    pub(crate) fn set_distance(&self, far: Option<usize>, round_trip: Duration) {
        *self.shared.losses.distance.lock().expect("no task panics under the lock") = (far, round_trip / 2);
    }

    /// Cuts a store off from all other processes, or connects it again.
    pub(crate) fn set_cut(&self, store: usize, is_cut: bool) {
        self.shared.cut.send_modify(|cut| *cut = *cut & !(1 << store) | u64::from(is_cut) << store);
    }
}

/// Determines the owners of connections. The system lists them only together with all other connections of the machine,
/// which can take longer than a store waits for a new connection. So one query serves all connections that have arrived
/// in the meantime, on a thread of its own, and a connection waits for it only while a store is cut off, or clients are far.
async fn identify(shared: Arc<Shared>, mut asked: mpsc::UnboundedReceiver<Unknown>) {
    let mut round = Vec::new();
    while asked.recv_many(&mut round, CONNECTIONS_MAX).await > 0 {
        let ports: Vec<Ports> = round.iter().map(|unknown| unknown.ports).collect();
        let wires = Arc::clone(&shared);
        let found = tokio::task::spawn_blocking(move || wires.find_stores(&ports)).await.unwrap_or_default();
        for unknown in round.drain(..) {
            // The connection may have ended.
            unknown.begun_by.send(found.get(&unknown.ports).copied()).unwrap_or_default();
        }
    }
}

impl Shared {
    /// Returns the stores whose processes own the sockets between these ports. Sockets of other processes are left out.
    fn find_stores(&self, ports: &[Ports]) -> BTreeMap<Ports, usize> {
        let processes: Vec<(usize, u32)> = {
            let wires = self.wires.lock().expect("no task panics under the lock");
            wires.iter().map(|(store, wire)| (*store, wire.process)).collect()
        };
        let inodes = inodes(ports);
        let mut stores = BTreeMap::new();
        for (store, process) in processes {
            for file in fs::read_dir(format!("/proc/{process}/fd")).into_iter().flatten().flatten() {
                let target = fs::read_link(file.path()).unwrap_or_default();
                let inode = target.to_str().and_then(|it| it.strip_prefix("socket:[")?.strip_suffix(']'));
                if let Some(ports) = inode.and_then(|inode| inodes.get(inode)) {
                    stores.insert(*ports, store);
                }
            }
        }
        stores
    }
}

/// Returns a listener for an address. An earlier listener may still be closing.
fn listen(address: &str) -> std::io::Result<TcpListener> {
    let mut result = std::net::TcpListener::bind(address);
    for _ in 0..LISTEN_ATTEMPTS_MAX {
        if result.is_ok() {
            break;
        }
        std::thread::sleep(LISTEN_INTERVAL);
        result = std::net::TcpListener::bind(address);
    }
    let listener = result?;
    listener.set_nonblocking(true)?;
    TcpListener::from_std(listener)
}

/// Returns the inodes of the sockets between these ports of this machine.
fn inodes(wanted: &[Ports]) -> BTreeMap<String, Ports> {
    let table = fs::read_to_string("/proc/net/tcp").unwrap_or_default();
    let port = |address: &str| u16::from_str_radix(address.rsplit_once(':')?.1, 16).ok();
    let sockets = table.lines().filter_map(|line| {
        let words: Vec<_> = line.split_whitespace().collect();
        let ports = Ports { from: port(words.get(1)?)?, to: port(words.get(2)?)? };
        Some((ports, *words.get(9)?))
    });
    let found = sockets.filter(|(ports, _)| wanted.contains(ports));
    found.map(|(ports, inode)| (inode.to_owned(), ports)).collect()
}

/// The state of one connection: cut or not.
#[derive(Clone)]
struct Cut {
    to: usize,
    /// The store that has opened the connection, if any has.
    from: futures::future::Shared<oneshot::Receiver<Option<usize>>>,
    cut: watch::Receiver<u64>,
}

impl Cut {
    async fn opener(&self) -> Option<usize> {
        self.from.clone().await.unwrap_or_default()
    }

    /// Returns the bits of the stores at both ends.
    async fn mask(&self) -> u64 {
        1 << self.to | self.opener().await.map_or(0, |from| 1 << from)
    }

    /// Waits until the connection is not cut.
    async fn mended(&mut self) {
        if *self.cut.borrow() != 0 {
            let mask = self.mask().await;
            // An error means that the cluster has ended.
            drop(self.cut.wait_for(|cut| cut & mask == 0).await);
        }
    }

    /// Waits until the connection is cut.
    async fn happens(&mut self) {
        let mask = self.mask().await;
        if self.cut.wait_for(|cut| cut & mask != 0).await.is_err() {
            std::future::pending::<()>().await;
        }
    }
}

impl Losses {
    /// Returns false at once if the connection is no long one.
    async fn delay(&self, cut: &Cut) -> bool {
        let (far, delay) = *self.distance.lock().expect("no task panics under the lock");
        let is_long = match far {
            _ if delay.is_zero() => false,
            // A store would not wait as long as it can take to identify its new connection.
            Some(store) => cut.to == store || cut.opener().now_or_never() == Some(far),
            None => cut.opener().await.is_none(),
        };
        if is_long {
            tokio::time::sleep(delay).await;
        }
        is_long
    }

    fn flip_in(&self, to: usize, data: &mut [u8]) {
        self.flip.lock().expect("no task panics under the lock").take_if(|(store, bytes)| {
            let found = data.windows(bytes.len()).position(|it| *store == to && it == *bytes);
            found.inspect(|at| data[*at] ^= 8).is_some()
        });
    }

    /// Returns whether the next answer on a connection is lost. Only connections that are known to be a client's lose answers.
    fn happens(&self, cut: &Cut) -> bool {
        self.is_on.load(Ordering::Relaxed)
            && cut.opener().now_or_never() == Some(None)
            && self.answer_count.fetch_add(1, Ordering::Relaxed) % ANSWERS_PER_LOSS == ANSWERS_PER_LOSS - 1
    }
}

/// Carries one connection from its beginning to its end. Answers to a client may be lost.
async fn carry(socket: TcpStream, target: String, mut cut: Cut, losses: &Losses) {
    cut.mended().await;
    // No process listens on the target, so the new connection ends.
    let Ok(onward) = TcpStream::connect(target).await else { return };
    for stream in [&socket, &onward] {
        drop(stream.set_nodelay(true));
    }
    let (from_reader, from_writer) = socket.into_split();
    let (to_reader, to_writer) = onward.into_split();
    tokio::select! {
        () = pump(from_reader, to_writer, cut.clone(), losses, false) => {}
        () = pump(to_reader, from_writer, cut, losses, true) => {}
    }
}

/// Copies data in one direction until one side closes, or data are lost.
async fn pump(
    mut from: OwnedReadHalf,
    mut to: OwnedWriteHalf,
    mut cut: Cut,
    losses: &Losses,
    is_answer: bool,
) {
    let mut buffer = BytesMut::new();
    loop {
        cut.mended().await;
        if buffer.is_empty() {
            buffer.reserve(BUFFER_BYTES);
            let mut watched = cut.clone();
            tokio::select! {
                biased;
                () = watched.happens() => continue,
                _ = from.read_buf(&mut buffer) => {}
            }
        }
        let mut data = buffer.split_to(buffer.len().min(BUFFER_BYTES));
        // A long link has a deep buffer, so its sender sees nothing of the progress.
        if losses.delay(&cut).await {
            while data.len() == BUFFER_BYTES && matches!(from.try_read_buf(&mut buffer), Ok(1..)) {}
        }
        cut.mended().await;
        losses.flip_in(cut.to, &mut data);
        if (is_answer && losses.happens(&cut)) || data.is_empty() || to.write_all(&data).await.is_err() {
            return;
        }
    }
}
