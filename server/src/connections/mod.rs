//! The limit of open connections, and its division among hosts.
//!
//! Each connection takes a file and some memory, and a store whose engines cannot open their next file ends. But with a limit
//! alone, one application that leaks connections would lock all others out. So at the limit a new connection evicts one of the
//! host that has the most.
//!
//! ```text
//!   accept ──▶ waiting ── a caller with a role gets a place ──▶ admitted ── another store opens a lane ──▶ lane
//!                 └─────────────────▶ evicted ◀────────────────────┘
//! ```
//!
//! A connection evicts only within the group that it enters, so a stranger never ends a client's connection. Nothing evicts a lane.
//!
//! # Caveats
//! A host is an IP address. Applications behind one proxy share their part, and only their idle connections yield to each other.

mod group;
mod usage;

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use metrics::{counter, gauge};
use parking_lot::Mutex;
use proto::admin::ConnectionUse;
use telemetry::names;

pub(crate) use self::usage::{LastTime, StoreMemory, Usage};
use self::{
    group::{ConnectionId, Group},
    usage::HostMemory,
};
use crate::stats::refusals;

/// The bytes of requests and answers that every connection may hold without a reservation: a call and its small answers. A store
/// takes one connection for each such part of `memory_limit`.
pub(crate) const OWN_BYTES_MIN: usize = 64 << 10;

/// The longest wait for the first bytes of a connection. Then it is closed.
const FIRST_BYTES_TIMEOUT: Duration = Duration::from_secs(10);

/// The longest time in a reserved place without an admitted request. Stores and operators send one at once.
const RESERVED_TIMEOUT: Duration = Duration::from_secs(2);

/// One of this many places is reserved for other stores, for operators, and for connections that come and go.
const RESERVED_PART: usize = 8;

/// The open connections of a store, and their limit.
pub(crate) struct Connections {
    pub(crate) open_max: usize,
    memory_limit_bytes: u64,
    table: Mutex<Table>,
}

/// Every open connection is in exactly one of the four sets.
#[derive(Default)]
struct Table {
    waiting: Group,
    admitted: Group,
    lanes: BTreeSet<ConnectionId>,
    evicted: BTreeSet<ConnectionId>,
    hosts: BTreeMap<IpAddr, Host>,
    last_serial: u64,
}

#[derive(Default)]
struct Host {
    open_count: usize,
    /// The number of its connections by the name of their certificate.
    names: BTreeMap<String, usize>,
    memory: Arc<HostMemory>,
}

/// The place of one connection. Dropping it frees the place.
pub(crate) struct Connection {
    connections: Arc<Connections>,
    id: ConnectionId,
    /// The name of its certificate.
    name: Option<String>,
    /// Its caller has a role, or needs none.
    is_welcome: bool,
    /// All places of clients were taken when it came.
    is_reserved: bool,
    is_admitted: AtomicBool,
    pub(crate) usage: Arc<Usage>,
    pub(crate) meter: net::Meter,
}

/// The sender of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CallerKind {
    Client,
    StoreOrOperator,
}

impl Connections {
    /// Makes the limit of a store that has `file_count` open files for connections.
    pub(crate) fn new(file_count: usize, memory_limit_bytes: u64) -> Arc<Connections> {
        let open_max =
            file_count.min(usize::try_from(memory_limit_bytes).unwrap_or(usize::MAX) / OWN_BYTES_MIN);
        Arc::new(Connections { open_max, memory_limit_bytes, table: Mutex::default() })
    }

    /// Takes a place for a connection. Returns `None` if none is free. The place may be that of an evicted connection which is
    /// still open, so the listener must not accept while it has more than `open_max`.
    pub(crate) fn open(self: &Arc<Self>, address: IpAddr) -> Option<Connection> {
        let mut table = self.table.lock();
        let open_count = table.open_count();
        if open_count - table.evicted.len() >= self.open_max {
            let Some(id) = table.waiting.evict(Some(address), Instant::now()) else {
                self.on_refused(&table);
                return None;
            };
            table.on_evicted(id);
        }
        table.last_serial += 1;
        let id = (address, table.last_serial);
        let host = table.hosts.entry(address).or_default();
        let usage = Usage::new(Arc::clone(&host.memory), host.open_count);
        host.open_count += 1;
        table.waiting.insert(id, Arc::clone(&usage));
        gauge!(names::SERVER_CONNECTIONS).set(table.open_count() as f64);
        Some(Connection {
            connections: Arc::clone(self),
            id,
            name: None,
            is_welcome: false,
            is_reserved: open_count >= self.client_max(),
            is_admitted: AtomicBool::new(false),
            usage,
            meter: net::Meter::default(),
        })
    }

    /// Returns the use of the limits, with the hosts that take the most.
    pub(crate) fn report(&self) -> ConnectionUse {
        let table = self.table.lock();
        let (caller_count, caller) = table.largest(|host| host.open_count as u64);
        let (memory_caller_bytes, memory_caller) = table.largest(|host| host.memory.reserved_bytes());
        ConnectionUse {
            count: table.open_count() as u64,
            limit: self.client_max() as u64,
            caller,
            caller_count,
            memory_caller,
            memory_caller_bytes,
            memory_limit_bytes: self.memory_limit_bytes,
        }
    }

    fn client_max(&self) -> usize {
        self.open_max - self.open_max / RESERVED_PART
    }

    fn on_refused(&self, table: &Table) {
        counter!(names::SERVER_CONNECTIONS_REFUSED).increment(1);
        refusals::count_overload(1);
        let largest = table.waiting.largest().max(table.admitted.largest());
        let caller = largest.map(|(_, address)| table.describe(address)).unwrap_or_default();
        tracing::warn!(
            name: telemetry::THROTTLED,
            connections_max = self.open_max,
            "connections are refused: the store is at its limit, and {caller} has the most: sheaf explain connections"
        );
    }
}

impl Table {
    fn open_count(&self) -> usize {
        self.waiting.count() + self.admitted_count() + self.evicted.len()
    }

    fn admitted_count(&self) -> usize {
        self.admitted.count() + self.lanes.len()
    }

    fn on_evicted(&mut self, id: ConnectionId) {
        self.evicted.insert(id);
        counter!(names::SERVER_CONNECTIONS_EVICTED).increment(1);
        let caller = self.describe(id.0);
        tracing::warn!(
            name: telemetry::THROTTLED,
            "connections of {caller} are closed for new ones: the store is at its limit: sheaf explain connections"
        );
    }

    /// Returns the highest figure of any host, and that host.
    fn largest(&self, figure_of: impl Fn(&Host) -> u64) -> (u64, String) {
        let largest = self.hosts.iter().map(|(address, host)| (figure_of(host), *address)).max();
        largest.map(|(figure, address)| (figure, self.describe(address))).unwrap_or_default()
    }

    /// Returns the address of a host, with the certificate that most of its connections have.
    fn describe(&self, address: IpAddr) -> String {
        let names = self.hosts.get(&address).into_iter().flat_map(|host| &host.names);
        match names.max_by_key(|(_, count)| **count) {
            Some((name, _)) => format!("{name:?} at {address}"),
            None => address.to_string(),
        }
    }
}

impl Connection {
    /// Notes that the caller has a role, or needs none. `name` is that of its certificate.
    pub(crate) fn welcome(&mut self, name: Option<String>) {
        if let Some((host, name)) = self.connections.table.lock().hosts.get_mut(&self.id.0).zip(name.clone())
        {
            *host.names.entry(name).or_default() += 1;
        }
        (self.is_welcome, self.name) = (true, name);
    }

    /// Notes that the first bytes have come. They earn a place only if one is free.
    pub(crate) fn on_first_bytes(&self) {
        let mut table = self.connections.table.lock();
        if self.is_welcome && table.admitted_count() < self.connections.client_max() {
            self.admit(&mut table);
        }
    }

    /// Returns whether a request may be answered. A client's request may not if its connection gets no place.
    pub(crate) fn admits(&self, caller_kind: CallerKind) -> bool {
        // A stranger reaches only the health checks, and its connection ends within seconds.
        self.is_admitted.load(Ordering::Acquire)
            || !self.is_welcome
            || self.find_place(caller_kind, Instant::now())
    }

    fn find_place(&self, caller_kind: CallerKind, now: Instant) -> bool {
        let (client_max, open_max) = (self.connections.client_max(), self.connections.open_max);
        let mut table = self.connections.table.lock();
        if table.waiting.contains(self.id) && table.admitted_count() >= client_max {
            let is_client = caller_kind == CallerKind::Client;
            // Clients send health checks too. If those took the whole reserve, no new caller could send its first request.
            let must_evict = !is_client && table.admitted_count() >= client_max.midpoint(open_max);
            match table.admitted.evict((!must_evict).then_some(self.id.0), now) {
                Some(id) => table.on_evicted(id),
                None if is_client => {
                    self.connections.on_refused(&table);
                    return false;
                }
                None => {}
            }
        }
        self.admit(&mut table);
        self.is_admitted.load(Ordering::Acquire)
    }

    fn admit(&self, table: &mut Table) {
        if let Some(usage) = table.waiting.remove(self.id) {
            table.admitted.insert(self.id, usage);
            self.is_admitted.store(true, Ordering::Release);
        }
    }

    /// Notes that the connection carries the messages of another store.
    pub(crate) fn on_lane(&self) {
        let mut table = self.connections.table.lock();
        if table.admitted.remove(self.id).is_some() {
            table.lanes.insert(self.id);
        }
    }

    /// Returns the time after which the connection must be closed, unless it [has a place](Connection::is_admitted).
    pub(crate) fn admission_timeout(&self) -> Duration {
        if self.is_reserved { RESERVED_TIMEOUT } else { FIRST_BYTES_TIMEOUT }
    }

    pub(crate) fn is_admitted(&self) -> bool {
        self.is_admitted.load(Ordering::Acquire)
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        let mut table = self.connections.table.lock();
        let open_count = table.open_count() - 1;
        table.waiting.remove(self.id);
        table.admitted.remove(self.id);
        table.lanes.remove(&self.id);
        table.evicted.remove(&self.id);
        assert_eq!(table.open_count(), open_count, "a connection is in one set");
        gauge!(names::SERVER_CONNECTIONS).set(open_count as f64);
        let host = table.hosts.get_mut(&self.id.0).expect("a host stays while it has a connection");
        host.names.retain(|name, count| {
            *count -= usize::from(self.name.as_ref() == Some(name));
            *count > 0
        });
        host.open_count -= 1;
        if host.open_count == 0 {
            table.hosts.remove(&self.id.0);
        }
    }
}

#[cfg(test)]
mod tests;
