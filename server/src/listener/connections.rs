//! The limit of open connections. Each takes a file, and a store whose engines cannot open their next file ends.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::Duration,
};

use metrics::{counter, gauge};
use telemetry::names;

use crate::stats::refusals;

/// The longest wait for the first bytes of a connection. Then it is closed.
const FIRST_BYTES_TIMEOUT: Duration = Duration::from_secs(10);

/// The longest time in a reserved place without a request of a store or an operator. Both send one at once.
const RESERVED_TIMEOUT: Duration = Duration::from_secs(2);

/// One of this many places is reserved for other stores and operators.
const RESERVED_PART: usize = 8;

/// The open connections of a store, and their limit.
pub(crate) struct Connections {
    open: AtomicUsize,
    open_max: usize,
    /// A warning has been logged since fewer than half of the places were taken.
    has_warned: AtomicBool,
}

/// The place of one connection. Dropping it frees the place.
pub(super) struct Connection {
    connections: Arc<Connections>,
    /// All places of clients were taken when it came.
    is_reserved: bool,
    is_admitted: AtomicBool,
    pub(super) meter: net::Meter,
}

/// The sender of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CallerKind {
    Client,
    StoreOrOperator,
}

impl Connections {
    /// Makes a limit of `open_max` connections.
    pub(crate) fn new(open_max: usize) -> Arc<Connections> {
        Arc::new(Connections { open: AtomicUsize::new(0), open_max, has_warned: AtomicBool::new(false) })
    }

    /// Takes a place for a connection. Returns `None` if none is free.
    pub(super) fn open(connections: &Arc<Connections>) -> Option<Connection> {
        let open_before = connections.open.fetch_add(1, Ordering::AcqRel);
        // It exists before the check, so that a refusal frees the place.
        let connection = Connection {
            connections: Arc::clone(connections),
            is_reserved: open_before >= connections.client_max(),
            is_admitted: AtomicBool::new(false),
            meter: net::Meter::default(),
        };
        gauge!(names::SERVER_CONNECTIONS).set(open_before as f64 + 1.0);
        if open_before < connections.open_max {
            return Some(connection);
        }
        connections.on_refused();
        None
    }

    fn client_max(&self) -> usize {
        self.open_max - self.open_max / RESERVED_PART
    }

    fn on_refused(&self) {
        counter!(names::SERVER_CONNECTIONS_REFUSED).increment(1);
        refusals::count_overload(1);
        if !self.has_warned.swap(true, Ordering::AcqRel) {
            tracing::warn!(
                connections_max = self.open_max,
                "connections are refused: the store has as many as its limit of open files allows; raise it \
                 (`ulimit -n`, LimitNOFILE=), or have clients share connections"
            );
        }
    }
}

impl Connection {
    /// Notes that the first bytes have come.
    pub(super) fn on_first_bytes(&self) {
        if !self.is_reserved {
            self.is_admitted.store(true, Ordering::Release);
        }
    }

    /// Returns whether a request may be answered. A client's request may not if its connection has a reserved place.
    pub(super) fn admits(&self, caller_kind: CallerKind) -> bool {
        if self.is_admitted.load(Ordering::Acquire) {
            return true;
        }
        let has_room = self.connections.open.load(Ordering::Acquire) <= self.connections.client_max();
        let is_admitted = caller_kind == CallerKind::StoreOrOperator || has_room;
        if is_admitted {
            self.is_admitted.store(true, Ordering::Release);
        } else {
            self.connections.on_refused();
        }
        is_admitted
    }

    /// Returns when the connection must be closed, because no request has come that entitles it to its place.
    pub(super) async fn not_admitted(&self) {
        tokio::time::sleep(if self.is_reserved { RESERVED_TIMEOUT } else { FIRST_BYTES_TIMEOUT }).await;
        if self.is_admitted.load(Ordering::Acquire) {
            std::future::pending().await
        }
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        let open = self.connections.open.fetch_sub(1, Ordering::AcqRel) - 1;
        gauge!(names::SERVER_CONNECTIONS).set(open as f64);
        if open < self.connections.open_max / 2 {
            self.connections.has_warned.store(false, Ordering::Release);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn open(connections: &Arc<Connections>, count: usize) -> Vec<Connection> {
        (0..count).map(|_| Connections::open(connections).expect("there is room")).collect()
    }

    #[test]
    fn the_last_places_are_for_other_stores_and_operators() {
        let connections = Connections::new(16);
        let clients = open(&connections, 14);
        assert!(clients.iter().all(|connection| !connection.is_reserved));
        clients.iter().for_each(Connection::on_first_bytes);
        let mut late = open(&connections, 2);
        late.iter().for_each(Connection::on_first_bytes);
        assert!(!late[0].admits(CallerKind::Client), "no place is left for clients");
        assert!(late[1].admits(CallerKind::StoreOrOperator));
        assert!(Connections::open(&connections).is_none());
        assert!(clients[0].admits(CallerKind::Client), "it has its place");
        drop(late.pop());
        drop(clients);
        assert!(late[0].admits(CallerKind::Client), "others have left");
        drop(late);
        assert_eq!(connections.open.load(Ordering::Acquire), 0);
    }
}
