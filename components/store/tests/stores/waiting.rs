//! Requests that wait in queues, and clients that stop waiting for their answers.

use std::{
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use store::{Error, Proposal, ReadRequest, RequestContext, Responder, Result};
use types::{
    Answer, Command, CompareAndSwap, KeyRange, Outcome, Pair, PlacementTxn, Query, RegionId, Request, Term,
};

use crate::{
    FIRST,
    cluster::{Cluster, Pending},
};

/// The most writes that a region proposes at one time.
const BATCH_WRITES: usize = 4_096;

/// A client that can disconnect.
#[derive(Clone, Default)]
struct Client {
    has_left: Arc<AtomicBool>,
    timeout: Option<Duration>,
    is_light: bool,
}

impl Client {
    fn leave(&self) {
        self.has_left.store(true, Ordering::Relaxed);
    }

    fn context(&self) -> RequestContext {
        RequestContext {
            region_id: RegionId::FIRST,
            timeout: self.timeout,
            is_light: self.is_light,
            ..RequestContext::default()
        }
    }

    fn responder<T: Send + 'static>(&self) -> (Pending<T>, Responder<T>) {
        let pending = Pending::<T>::default();
        let client = (Arc::clone(&self.has_left), Arc::clone(&pending));
        let answer = |(_, pending): (_, Pending<T>), result: Result<T>, _| {
            let earlier = pending.lock().expect("no test panics here").replace(result);
            assert!(earlier.is_none(), "a request has one answer");
        };
        (pending, Responder::for_client(client, |(has_left, _)| has_left.load(Ordering::Relaxed), answer))
    }

    fn put(&self, cluster: &Cluster, key: &'static str) -> Pending<Outcome> {
        self.write(cluster, Command::Put(pair(key)))
    }

    fn write(&self, cluster: &Cluster, command: Command) -> Pending<Outcome> {
        let request = Request::from(command);
        let (pending, responder) = self.responder();
        cluster.store(FIRST).submit(vec![Proposal { context: self.context(), request, responder }]);
        pending
    }

    fn get(&self, cluster: &Cluster, key: &'static str) -> Pending<Answer> {
        self.read(cluster, Query::Get { key: Bytes::from_static(key.as_bytes()) })
    }

    fn read(&self, cluster: &Cluster, query: Query) -> Pending<Answer> {
        let (pending, responder) = self.responder();
        cluster.store(FIRST).read(vec![ReadRequest { context: self.context(), query, responder }]);
        pending
    }
}

fn pair(key: impl Into<Bytes>) -> Pair {
    Pair { key: key.into(), value: Bytes::from_static(b"1"), ttl_seconds: 0 }
}

fn answer_of<T>(pending: &Mutex<Option<Result<T>>>) -> Result<T> {
    pending.lock().expect("no test panics here").take().expect("it is answered")
}

fn is_busy<T>(pending: &Mutex<Option<Result<T>>>) -> bool {
    matches!(answer_of(pending), Err(Error::Busy { .. }))
}

#[test]
fn a_request_whose_client_has_left_is_dropped_before_it_is_begun() {
    let mut cluster = Cluster::with_stores(1);
    let client = Client::default();
    let (put, get) = (client.put(&cluster, "a"), client.get(&cluster, "a"));
    client.leave();
    cluster.settle();
    assert!(is_busy(&put) && is_busy(&get));
    assert_eq!(cluster.stored(FIRST, "a"), None);
}

#[test]
fn a_request_that_waited_for_as_long_as_its_client_does_is_dropped() {
    let mut cluster = Cluster::with_stores(1);
    let client = Client { timeout: Some(Duration::from_millis(100)), ..Client::default() };
    for (wait_ms, is_done) in [(99, true), (100, false)] {
        ["raft-0", "read-0"].iter().for_each(|actor| cluster.hang(FIRST, actor));
        let (put, get) = (client.put(&cluster, "a"), client.get(&cluster, "a"));
        cluster.advance(Duration::from_millis(wait_ms));
        ["raft-0", "read-0"].iter().for_each(|actor| cluster.resume(FIRST, actor));
        cluster.settle();
        assert_eq!((is_busy(&put), is_busy(&get)), (!is_done, !is_done), "after {wait_ms} ms");
    }
}

#[test]
fn a_write_in_the_log_is_done_though_its_client_has_left() {
    let mut cluster = Cluster::with_stores(1);
    let client = Client { timeout: Some(Duration::from_millis(10)), ..Client::default() };
    cluster.hang(FIRST, "log-writer");
    let put = client.put(&cluster, "a");
    cluster.settle();
    client.leave();
    cluster.advance(Duration::from_millis(20));
    cluster.resume(FIRST, "log-writer");
    cluster.settle();
    assert_eq!(answer_of(&put), Ok(Outcome::Done));
    assert_eq!(cluster.stored(FIRST, "a").as_deref(), Some(b"1".as_slice()));
}

#[test]
fn a_write_that_waits_for_half_a_second_is_refused_and_one_in_the_log_is_not() {
    let mut cluster = Cluster::with_stores(1);
    let client = Client::default();
    cluster.hang(FIRST, "log-writer");
    let logged = client.put(&cluster, "a");
    cluster.settle();
    let waiting = client.put(&cluster, "b");
    cluster.advance(Duration::from_millis(499));
    assert!(waiting.lock().expect("no test panics here").is_none());
    cluster.advance(Duration::from_millis(1));
    assert!(is_busy(&waiting));
    cluster.resume(FIRST, "log-writer");
    cluster.settle();
    assert_eq!(answer_of(&logged), Ok(Outcome::Done));
    assert_eq!(cluster.stored(FIRST, "b"), None);
}

/// More writes wait than the region can take in one turn, and the oldest has waited for a tenth of a second. A new
/// write would time out in the queue.
#[test]
fn a_write_of_an_overloaded_region_is_refused_at_once() {
    const MORE_THAN_A_BATCH: usize = BATCH_WRITES + 1;
    let mut cluster = Cluster::with_much_memory();
    let client = Client::default();
    cluster.hang(FIRST, "log-writer");
    client.put(&cluster, "a");
    cluster.settle();
    let waiting: Vec<_> = (0..MORE_THAN_A_BATCH).map(|_| client.put(&cluster, "b")).collect();
    let is_refused_at_once = |cluster: &mut Cluster| {
        let put = client.put(cluster, "c");
        cluster.settle();
        put.lock().expect("no test panics here").is_some()
    };
    cluster.advance(Duration::from_millis(99));
    assert!(!is_refused_at_once(&mut cluster), "a burst");
    cluster.advance(Duration::from_millis(1));
    assert!(!is_refused_at_once(&mut cluster), "the region sees only now that its queue is slow");
    assert!(is_refused_at_once(&mut cluster));
    cluster.advance(Duration::from_millis(400));
    assert!(waiting.iter().all(|write| is_busy(write)), "their time is over");
    assert!(!is_refused_at_once(&mut cluster), "there is room again");
    (0..MORE_THAN_A_BATCH).for_each(|_| drop(client.put(&cluster, "b")));
    cluster.settle();
    assert!(is_refused_at_once(&mut cluster), "the overload goes on, so the next burst has no grace");
}

#[test]
fn small_writes_of_a_light_client_pass_an_overload() {
    let mut cluster = Cluster::with_much_memory();
    let (flood, light) = (Client::default(), Client { is_light: true, ..Client::default() });
    cluster.hang(FIRST, "log-writer");
    flood.put(&cluster, "a");
    cluster.settle();
    let oldest = light.put(&cluster, "oldest");
    (0..3 * BATCH_WRITES).for_each(|_| drop(flood.put(&cluster, "b")));
    cluster.advance(Duration::from_millis(100));
    flood.put(&cluster, "the region sees now that its queue is slow");
    cluster.settle();

    assert!(is_busy(&flood.put(&cluster, "c")));
    let large = Command::Put(Pair { value: vec![7; 2 << 10].into(), ..pair("c") });
    assert!(is_busy(&light.write(&cluster, large)));
    let newest = light.put(&cluster, "newest");
    // Only one more turn reaches the log before the time of the waiting writes is over.
    cluster.hang(FIRST, "apply-0");
    cluster.resume(FIRST, "log-writer");
    cluster.advance(Duration::from_millis(500));
    cluster.resume(FIRST, "apply-0");
    cluster.settle();
    assert_eq!([answer_of(&oldest), answer_of(&newest)], [Ok(Outcome::Done), Ok(Outcome::Done)]);
}

/// The raft worker of an overloaded store runs seldom. Writes that the store took meanwhile would time out in the queue.
#[test]
fn a_slow_queue_fills_up_to_one_turn_while_its_worker_does_not_run() {
    let mut cluster = Cluster::with_much_memory();
    let client = Client::default();
    cluster.hang(FIRST, "log-writer");
    for _ in 0..3 {
        client.put(&cluster, "a");
        cluster.advance(Duration::from_millis(100));
    }
    cluster.hang(FIRST, "raft-0");
    let writes: Vec<_> = (0..2 * BATCH_WRITES).map(|_| client.put(&cluster, "b")).collect();
    let taken_count =
        writes.iter().filter(|write| write.lock().expect("no test panics here").is_none()).count();
    assert_eq!(taken_count, BATCH_WRITES - 2, "two writes waited already");
    assert!(writes[taken_count..].iter().all(|write| is_busy(write)));
}

#[test]
fn a_leader_proposes_at_most_two_turns_ahead_of_its_applier() {
    for (batch_count, value_bytes) in [(BATCH_WRITES, 1), (1, 3 << 20)] {
        let mut cluster = Cluster::with_much_memory();
        let client = Client::default();
        let put = Command::Put(Pair { value: vec![7; value_bytes].into(), ..pair("a") });
        cluster.hang(FIRST, "apply-0");
        let turns = [(); 3].map(|()| {
            let turn: Vec<_> = (0..batch_count).map(|_| client.write(&cluster, put.clone())).collect();
            cluster.settle();
            turn
        });
        assert!(turns[2].iter().all(|write| write.lock().expect("no test panics here").is_none()));
        cluster.advance(Duration::from_millis(500));
        assert!(turns[2].iter().all(|write| is_busy(write)), "the third turn is not in the log");
        cluster.resume(FIRST, "apply-0");
        cluster.settle();
        turns[..2].iter().flatten().for_each(|write| assert_eq!(answer_of(write), Ok(Outcome::Done)));
    }
}

#[test]
fn a_small_write_follows_large_ones_that_are_slow_to_be_applied() {
    let mut cluster = Cluster::with_much_memory();
    let client = Client::default();
    cluster.hang(FIRST, "apply-0");
    let large = Command::Put(Pair { value: vec![7; 5 << 20].into(), ..pair("a") });
    let [_, second] = [(); 2].map(|()| client.write(&cluster, large.clone()));
    cluster.advance(Duration::from_millis(400));
    let small = client.put(&cluster, "b");
    cluster.advance(Duration::from_millis(500));
    cluster.resume(FIRST, "apply-0");
    cluster.settle();
    assert!(is_busy(&second));
    assert_eq!(answer_of(&small), Ok(Outcome::Done));
}

#[test]
fn small_writes_pass_a_flood_of_large_ones() {
    let mut cluster = Cluster::with_much_memory();
    let client = Client::default();
    let put_large = |cluster: &Cluster, key: &'static str| {
        client.write(cluster, Command::Put(Pair { value: vec![7; 512 << 10].into(), ..pair(key) }))
    };
    cluster.hang(FIRST, "log-writer");
    client.put(&cluster, "a");
    cluster.settle();
    let oldest = put_large(&cluster, "b");
    // This swap succeeds only if it passes the older put.
    let swap = CompareAndSwap { key: "b".into(), expected: None, replacement: None, ttl_seconds: 0 };
    let buried = client.write(&cluster, Command::CompareAndSwap(swap));
    let more_than_a_turn = [(); 8].map(|()| put_large(&cluster, "c"));
    cluster.advance(Duration::from_millis(100));
    client.put(&cluster, "the region sees now that its queue is slow");
    cluster.settle();

    assert!(is_busy(&put_large(&cluster, "d")));
    let late = client.put(&cluster, "e");
    cluster.resume(FIRST, "log-writer");
    cluster.settle();
    assert_eq!(answer_of(&buried), Ok(Outcome::Swapped { is_swapped: true, previous: None }));
    for answer in more_than_a_turn.iter().chain([&oldest, &late]) {
        assert_eq!(answer_of(answer), Ok(Outcome::Done));
    }
}

#[test]
fn a_leader_proposes_nothing_while_its_appliers_are_behind() {
    let mut cluster = Cluster::with_stores(1);
    let client = Client::default();
    cluster.hang(FIRST, "apply-0");
    let first = client.put(&cluster, "a");
    cluster.advance(Duration::from_millis(299));
    let second = client.put(&cluster, "b");
    cluster.advance(Duration::from_millis(1));
    let third = client.put(&cluster, "c");
    cluster.advance(Duration::from_millis(500));
    assert!(is_busy(&third), "it is not in the log");
    let fourth = client.put(&cluster, "d");
    cluster.resume(FIRST, "apply-0");
    cluster.settle();
    for answer in [first, second, fourth] {
        assert_eq!(answer_of(&answer), Ok(Outcome::Done));
    }
    assert_eq!(cluster.stored(FIRST, "c"), None);
}

#[test]
fn mail_in_front_of_a_worker_counts_as_waiting() {
    let mut cluster = Cluster::with_stores(1);
    let client = Client::default();
    ["raft-0", "read-0"].iter().for_each(|actor| cluster.hang(FIRST, actor));
    let old = (client.put(&cluster, "a"), client.get(&cluster, "a"));
    cluster.advance(Duration::from_millis(500));
    let new = (client.put(&cluster, "b"), client.get(&cluster, "a"));
    ["raft-0", "read-0"].iter().for_each(|actor| cluster.resume(FIRST, actor));
    cluster.settle();
    assert!(is_busy(&old.1));
    assert!(answer_of(&old.0).is_err());
    assert_eq!(answer_of(&new.1), Ok(Answer::Value(None)));
    assert_eq!(answer_of(&new.0), Ok(Outcome::Done));
}

#[test]
fn a_write_of_the_placement_group_waits_for_as_long_as_it_takes() {
    let mut cluster = Cluster::with_stores(1);
    cluster.hang(FIRST, "log-writer");
    let context = RequestContext { region_id: RegionId::PLACEMENT, ..RequestContext::default() };
    let answers = ["a", "b"].map(|row| {
        let writes = vec![(Bytes::from_static(row.as_bytes()), Some(Bytes::new()))];
        let txn = PlacementTxn { term: Term(2), conditions: Vec::new(), writes };
        let request = Request::from(Command::Placement(txn));
        let (pending, responder) = Client::default().responder();
        cluster.store(FIRST).submit(vec![Proposal { context, request, responder }]);
        cluster.settle();
        pending
    });
    cluster.advance(Duration::from_secs(2));
    cluster.resume(FIRST, "log-writer");
    cluster.settle();
    for answer in answers {
        assert_eq!(answer_of(&answer), Ok(Outcome::Placement { is_committed: true }));
    }
}

const PAIR_COUNT: usize = 5_000;

/// Starts a store, and a checksum that takes many slices.
fn start_long_read(client: &Client) -> (Cluster, Pending<Answer>) {
    let mut cluster = Cluster::with_stores(1);
    let pairs = (0..PAIR_COUNT).map(|number| pair(format!("{number:04}"))).collect();
    let filled = client.write(&cluster, Command::BatchPut { pairs });
    cluster.settle();
    assert_eq!(answer_of(&filled), Ok(Outcome::Done));
    let checksum = client.read(&cluster, Query::Checksum { ranges: vec![KeyRange::ALL; 60] });
    (cluster, checksum)
}

/// Sends a get, and calls `act` when its answer arrives.
fn get_and(cluster: &Cluster, act: impl FnOnce() + Send + 'static) {
    let context = Client::default().context();
    let query = Query::Get { key: Bytes::from_static(b"0000") };
    let responder = Responder::new(move |_| act());
    cluster.store(FIRST).read(vec![ReadRequest { context, query, responder }]);
}

#[test]
fn a_get_is_answered_beside_a_long_checksum_which_sees_one_state() {
    let client = Client::default();
    let (mut cluster, checksum) = start_long_read(&client);
    let put = client.put(&cluster, "a");
    let is_beside = Arc::new(AtomicBool::new(false));
    let (seen, beside) = (Arc::clone(&is_beside), Arc::clone(&checksum));
    get_and(&cluster, move || {
        seen.store(beside.lock().expect("no test panics here").is_none(), Ordering::Relaxed);
    });
    cluster.settle();
    assert!(is_beside.load(Ordering::Relaxed));
    assert_eq!(answer_of(&put), Ok(Outcome::Done));
    let answer = answer_of(&checksum).expect("it is answered");
    let pairs_seen = (PAIR_COUNT * 60) as u64;
    assert!(
        matches!(answer, Answer::Checksum { total_pairs, .. } if total_pairs == pairs_seen),
        "{answer:?}"
    );
}

#[test]
fn a_long_read_ends_when_its_client_leaves() {
    let client = Client::default();
    let (mut cluster, checksum) = start_long_read(&client);
    let has_left = Arc::clone(&client.has_left);
    get_and(&cluster, move || has_left.store(true, Ordering::Relaxed));
    cluster.settle();
    assert!(is_busy(&checksum));
}
