//! A store with 32 places, of which clients may take 28.

use futures::FutureExt;

use super::{
    CallerKind::{Client, StoreOrOperator},
    group::IDLE_TIME_MIN,
    *,
};

struct Store {
    connections: Arc<Connections>,
    open: Vec<Connection>,
    /// It begins before all connections, so none is idle until a test moves it.
    now: Instant,
}

impl Store {
    /// Returns a store at which host 1 has all places of clients.
    fn full() -> Store {
        let mut store =
            Store { connections: Connections::new(32, 1 << 30), open: Vec::new(), now: Instant::now() };
        assert_eq!(store.call(1, Client, 40), 28);
        store
    }

    /// Opens connections with one request each, and closes those that they evict. Returns the number of admitted ones.
    fn call(&mut self, host: u8, kind: CallerKind, count: usize) -> usize {
        let mut admitted_count = 0;
        for _ in 0..count {
            let mut connection = self.connections.open([10, 0, 0, host].into()).expect("it is accepted");
            connection.welcome(Some(format!("app-{host}")));
            connection.on_first_bytes();
            if connection.find_place(kind, self.now) {
                self.open.push(connection);
                admitted_count += 1;
            }
            self.open.retain(|connection| !is_evicted(connection));
        }
        admitted_count
    }
}

fn is_evicted(connection: &Connection) -> bool {
    connection.usage.evicted().now_or_never().is_some()
}

#[test]
fn hosts_that_want_more_than_there_is_get_even_shares() {
    let mut store = Store::full();
    assert_eq!(store.call(2, Client, 1), 1);
    let report = store.connections.report();
    assert_eq!((report.count, report.caller_count, &*report.caller), (28, 27, "\"app-1\" at 10.0.0.1"));
    assert_eq!((store.call(2, Client, 40), store.call(1, Client, 40)), (13, 0));
    store.open.clear();
    assert!(store.connections.table.lock().hosts.is_empty());
}

#[test]
fn idle_connections_yield_to_their_own_host_and_busy_ones_and_lanes_stay() {
    let mut store = Store::full();
    let (lane, busy) = (store.open.remove(0), store.open.remove(0));
    lane.on_lane();
    let _call = busy.usage.begin_call();
    store.now = Instant::now() + IDLE_TIME_MIN;
    assert_eq!(store.call(1, Client, 26), 26);
    assert_eq!((store.open.len(), is_evicted(&lane), is_evicted(&busy)), (26, false, false));
}

#[test]
fn operators_always_get_in_and_leave_half_of_the_reserve() {
    let mut store = Store::full();
    assert_eq!((store.call(1, StoreOrOperator, 40), store.open.len()), (40, 30));
    assert_eq!(store.call(2, Client, 1), 1);
}

#[test]
fn connections_without_a_role_evict_no_client_and_keep_none_out() {
    let mut store = Store::full();
    let strangers: Vec<_> = (0..40).filter_map(|_| store.connections.open([10, 0, 0, 2].into())).collect();
    strangers.iter().for_each(Connection::on_first_bytes);
    assert!(strangers.len() == 4 && strangers.iter().all(|it| it.admits(StoreOrOperator)));
    assert!(!store.open.iter().any(is_evicted));
    assert_eq!(store.call(3, Client, 1), 1);
    assert_eq!(strangers.iter().filter(|it| is_evicted(it)).count(), 1);
}

#[test]
fn little_memory_lowers_the_limit() {
    assert_eq!(Connections::new(16_384, 128 << 20).open_max, 2_048);
}
