//! Reads from any replica: with a token of an earlier answer, and with a bound on their staleness.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use bytes::Bytes;
use raft::MessageBody;
use store::{Error, Lane, Proposal, ReadRequest, RequestContext, Responder, Result, StoreMessage};
use types::{Answer, Command, Index, Outcome, Pair, RegionId, ReplicaRead, Request, StoreId, Token};

use crate::{
    CHILD, FIRST,
    cluster::{Cluster, Pending},
    get,
    merges::{merge_of, two_regions},
    value,
};

const SECOND: StoreId = StoreId(1_001);
const THIRD: StoreId = StoreId(1_002);

/// An answer with its token.
type Shown<T> = Pending<(T, Option<Token>)>;

fn shown<T: Send + 'static>() -> (Shown<T>, Responder<T>) {
    let pending: Shown<T> = Arc::new(Mutex::new(None));
    let answer = |pending: Shown<T>, result: Result<T>, token| {
        *pending.lock().expect("no test panics here") = Some(result.map(|result| (result, token)));
    };
    (Arc::clone(&pending), Responder::for_client(pending, |_| false, answer))
}

/// Writes to a region and returns the token of the answer.
fn put(cluster: &mut Cluster, region_id: RegionId, key: &'static str, value: &'static str) -> Token {
    let leader = cluster.leader(region_id).expect("the region is led");
    let (pending, responder) = shown();
    let context = RequestContext { region_id, wants_token: true, ..RequestContext::default() };
    let pair = Pair { key: Bytes::from(key), value: Bytes::from(value), ttl_seconds: 0 };
    let request = Request::from(Command::Put(pair));
    cluster.store(leader).submit(vec![Proposal { context, request, responder }]);
    let (outcome, token) = cluster.finish(pending).expect("the leader writes");
    assert_eq!(outcome, Outcome::Done);
    token.expect("every write has a token")
}

fn start_read(
    cluster: &mut Cluster,
    to: StoreId,
    region_id: RegionId,
    key: &'static str,
    read: ReplicaRead,
) -> Shown<Answer> {
    let (pending, responder) = shown();
    let context = RequestContext { region_id, replica_read: Some(read), ..RequestContext::default() };
    cluster.store(to).read(vec![ReadRequest { context, query: get(key), responder }]);
    cluster.settle();
    pending
}

fn read(
    cluster: &mut Cluster,
    to: StoreId,
    region_id: RegionId,
    key: &'static str,
    token: Token,
) -> Result<Answer> {
    let read = ReplicaRead { token: Some(token), staleness_max: None };
    let pending = start_read(cluster, to, region_id, key, read);
    cluster.finish(pending).map(|(answer, shown)| {
        assert!(shown.is_some_and(|shown| shown.includes(&token)), "{shown:?} is older than {token:?}");
        answer
    })
}

/// Returns the number of requests for a read index.
fn question_count(cluster: &Cluster) -> usize {
    let is_question = |message: &StoreMessage| matches!(message, StoreMessage::Raft(envelope) if matches!(envelope.message.body, MessageBody::ReadIndexRequest { .. }));
    cluster.sent.iter().filter(|(_, message)| is_question(message)).count()
}

#[test]
fn followers_learn_of_a_commit_at_once_only_if_clients_read_from_them() {
    let mut cluster = Cluster::three_voters();
    let lag = |cluster: &Cluster| cluster.commit_index(FIRST).since(cluster.commit_index(THIRD));
    assert_eq!(cluster.put(FIRST, "a", "1"), Ok(Outcome::Done));
    assert_eq!(lag(&cluster), 1);
    cluster.advance(crate::COMMIT_WAIT);
    assert_eq!(lag(&cluster), 0, "a heartbeat has brought it");
    put(&mut cluster, RegionId::FIRST, "a", "2");
    assert_eq!(lag(&cluster), 0);
}

#[test]
fn the_first_read_from_a_follower_shows_the_entries_that_it_has_gathered() {
    let mut cluster = Cluster::three_voters();
    for text in ["1", "2", "3", "4"] {
        assert_eq!(cluster.put(FIRST, "a", text), Ok(Outcome::Done));
    }
    assert_eq!(cluster.stored(THIRD, "a"), None, "it gathers");
    let any_state = ReplicaRead { token: Some(Token::default()), staleness_max: None };
    let pending = start_read(&mut cluster, THIRD, RegionId::FIRST, "a", any_state);
    assert_eq!(cluster.finish(pending).map(|(answer, _)| answer), value("3"));
}

#[test]
fn a_replica_answers_without_its_leader_once_it_has_what_the_client_has_seen() {
    let mut cluster = Cluster::three_voters();
    let token = put(&mut cluster, RegionId::FIRST, "a", "1");
    assert_eq!(token.index, cluster.last_index(FIRST));
    cluster.sent.clear();
    for store in [SECOND, THIRD, FIRST] {
        assert_eq!(read(&mut cluster, store, RegionId::FIRST, "a", token), value("1"), "store {store}");
    }
    assert_eq!(question_count(&cluster), 0);

    // A replica that hears of no commit is behind. Its answer would be old, so it waits, and then refuses.
    cluster.hang(THIRD, "raft-0");
    let token = put(&mut cluster, RegionId::FIRST, "a", "2");
    let since = cluster.now();
    assert_eq!(
        read(&mut cluster, THIRD, RegionId::FIRST, "a", token),
        Err(Error::DataNotReady(RegionId::FIRST))
    );
    let waited = cluster.now().since(since);
    assert!(waited >= Duration::from_millis(100) && waited < Duration::from_millis(200), "{waited:?}");
    let pending = start_read(
        &mut cluster,
        THIRD,
        RegionId::FIRST,
        "a",
        ReplicaRead { token: Some(token), staleness_max: None },
    );
    cluster.resume(THIRD, "raft-0");
    assert_eq!(
        cluster.finish(pending).map(|(answer, _)| answer),
        value("2"),
        "it goes on when the replica is there"
    );
}

/// Also behind a crash, which takes back what the follower had applied and not flushed.
#[test]
fn a_token_outlives_leaders_restarts_and_snapshots() {
    let mut cluster = Cluster::three_voters();
    let token = put(&mut cluster, RegionId::FIRST, "a", "1");
    cluster.advance(Duration::from_millis(200));
    cluster.restart(THIRD);
    assert!(cluster.last_index(THIRD) < token.index, "the restart has taken something back");
    cluster.advance(Duration::from_secs(1));
    assert_eq!(read(&mut cluster, THIRD, RegionId::FIRST, "a", token), value("1"));

    // The log that the third store would need is gone when it returns.
    cluster.cut(THIRD);
    for _ in 0..200 {
        put(&mut cluster, RegionId::FIRST, "b", "later");
    }
    let token = put(&mut cluster, RegionId::FIRST, "a", "2");
    cluster.advance(Duration::from_secs(1));
    cluster.sent.clear();
    cluster.heal(THIRD);
    cluster.advance(Duration::from_secs(3));
    assert!(cluster.sent.iter().any(|(lane, _)| *lane == Lane::Snapshot), "it gets a snapshot");
    assert_eq!(read(&mut cluster, THIRD, RegionId::FIRST, "a", token), value("2"));

    // No replica needs a leader for it.
    cluster.cut(FIRST);
    assert_eq!(read(&mut cluster, SECOND, RegionId::FIRST, "a", token), value("2"));
}

#[test]
fn a_child_has_what_its_parent_had_and_the_parent_lacks_what_the_child_got() {
    let mut cluster = Cluster::three_voters();
    let of_parent = put(&mut cluster, RegionId::FIRST, "z", "1");
    let split = cluster.split_at(FIRST, "m", 7);
    cluster.advance(Duration::from_millis(200));
    // The third store knows nothing of the split.
    cluster.cut(THIRD);
    assert_eq!(cluster.admin(FIRST, split), Ok(()));
    cluster.advance(Duration::from_millis(200));
    let child = cluster.status(SECOND, CHILD).expect("it is born");
    assert!(child.applied.index < of_parent.index, "its log is shorter than the parent's");
    assert_eq!(read(&mut cluster, SECOND, CHILD, "z", of_parent), value("1"));

    let of_child = put(&mut cluster, CHILD, "z", "2");
    assert_eq!(read(&mut cluster, SECOND, CHILD, "z", of_child), value("2"));
    let refused = read(&mut cluster, THIRD, RegionId::FIRST, "z", of_child);
    assert_eq!(refused, Err(Error::DataNotReady(RegionId::FIRST)), "it still takes the key for its own");
    assert_eq!(read(&mut cluster, THIRD, RegionId::FIRST, "z", of_parent), value("1"), "that much it has");
}

#[test]
fn a_merged_region_has_what_its_source_had_and_the_source_lacks_what_came_later() {
    let mut cluster = two_regions(SECOND);
    for _ in 0..20 {
        put(&mut cluster, CHILD, "y", "earlier");
    }
    let of_source = put(&mut cluster, CHILD, "z", "2");
    // The third store takes part in the source's end, but its target learns nothing of it.
    cluster.lose(|_, to, message| {
        to == THIRD && matches!(message, StoreMessage::Raft(sent) if sent.region_id == RegionId::FIRST)
    });
    let merge = merge_of(&cluster, 8).expect("both are led");
    assert_eq!(cluster.admin(FIRST, merge), Ok(()));
    cluster.advance(Duration::from_millis(200));
    let merged = cluster.status(SECOND, RegionId::FIRST).expect("it goes on");
    assert!(merged.applied.index < of_source.index, "its log is shorter than the source's");
    assert_eq!(read(&mut cluster, SECOND, RegionId::FIRST, "z", of_source), value("2"));

    let of_merged = put(&mut cluster, RegionId::FIRST, "z", "3");
    assert_eq!(read(&mut cluster, SECOND, RegionId::FIRST, "z", of_merged), value("3"));
    assert_eq!(cluster.find_region(THIRD, "z"), Some(CHILD));
    assert_eq!(read(&mut cluster, THIRD, CHILD, "z", of_merged), Err(Error::DataNotReady(CHILD)));
    cluster.lose_nothing();
    cluster.advance(Duration::from_secs(3));
    assert_eq!(read(&mut cluster, THIRD, RegionId::FIRST, "z", of_merged), value("3"));
}

/// A client of another cluster, or a liar, costs a read that waits for a moment.
#[test]
fn a_token_of_the_future_is_refused_after_a_while() {
    let mut cluster = Cluster::three_voters();
    let token = put(&mut cluster, RegionId::FIRST, "a", "1");
    let future = Token { index: Index(token.index.0 + 1_000), ..token };
    for store in cluster.stores() {
        let refused = read(&mut cluster, store, RegionId::FIRST, "a", future);
        assert_eq!(refused, Err(Error::DataNotReady(RegionId::FIRST)), "store {store}");
        let is_soon = |deadline| deadline < cluster.now() + Duration::from_millis(100);
        assert!(
            !cluster.deadline(store, "apply-0").is_some_and(is_soon),
            "the applier of store {store} waits for no read"
        );
    }
}

#[test]
fn a_read_within_a_bound_asks_the_leader_once_in_that_time() {
    let mut cluster = Cluster::three_voters_with_leases();
    let bound = ReplicaRead { token: None, staleness_max: Some(Duration::from_secs(1)) };
    let get = |cluster: &mut Cluster| {
        let pending = start_read(cluster, THIRD, RegionId::FIRST, "a", bound);
        cluster.finish(pending).map(|(answer, _)| answer)
    };
    put(&mut cluster, RegionId::FIRST, "a", "1");
    cluster.sent.clear();
    for _ in 0..10 {
        assert_eq!(get(&mut cluster), value("1"));
    }
    assert_eq!(question_count(&cluster), 1);

    // It goes on without the leader until the bound has passed, and no longer.
    cluster.cut(THIRD);
    put(&mut cluster, RegionId::FIRST, "a", "2");
    assert_eq!(get(&mut cluster), value("1"));
    cluster.advance(Duration::from_secs(1));
    let refused = get(&mut cluster);
    assert!(matches!(refused, Err(Error::ReadIndexNotReady(_) | Error::NotLeader { .. })), "{refused:?}");
    cluster.heal(THIRD);
    cluster.advance(Duration::from_secs(1));
    assert_eq!(get(&mut cluster), value("2"));
}

#[test]
fn a_busy_follower_applies_in_bulk_until_a_client_reads_from_it() {
    let mut cluster = Cluster::three_voters();
    let put_many = |cluster: &mut Cluster| {
        (1..=6).for_each(|value| assert_eq!(cluster.put(FIRST, "a", &value.to_string()), Ok(Outcome::Done)));
    };
    put_many(&mut cluster);
    // The last append has brought the commit of the fifth put.
    assert!([SECOND, THIRD].iter().all(|id| cluster.stored(*id, "a").as_deref() < Some(b"5")));
    // A read with so old a token asks no leader.
    let token = Token::new(&cluster.region(THIRD), types::LogPosition::default());
    assert!(read(&mut cluster, THIRD, RegionId::FIRST, "a", token).is_ok());
    assert_eq!(cluster.stored(THIRD, "a").as_deref(), Some(b"5".as_slice()));
    put_many(&mut cluster);
    assert_eq!(cluster.stored(THIRD, "a").as_deref(), Some(b"5".as_slice()));
    cluster.advance(crate::COMMIT_WAIT);
    assert_eq!(
        cluster.stored(SECOND, "a").as_deref(),
        Some(b"6".as_slice()),
        "the last commit ends the wait"
    );
}

#[test]
fn a_linearizable_read_at_a_follower_does_not_wait_for_a_late_commit_index() {
    let mut cluster = Cluster::three_voters();
    cluster.hang(THIRD, "log-writer");
    assert_eq!(cluster.put(FIRST, "a", "1"), Ok(Outcome::Done));
    // The heartbeat that confirms the read cannot commit the put there: the follower has not acknowledged it yet.
    let read = cluster.start_read_at_replica(THIRD, crate::get("a"));
    cluster.settle();
    cluster.resume(THIRD, "log-writer");
    cluster.settle();
    assert_eq!(read.lock().unwrap().take(), Some(value("1")));
}

#[test]
fn followers_catch_up_when_a_cut_confirms_its_regions() {
    let mut cluster = Cluster::three_voters();
    (1..=3).for_each(|value| assert_eq!(cluster.put(FIRST, "a", &value.to_string()), Ok(Outcome::Done)));
    assert_eq!(cluster.stored(THIRD, "a"), None);
    for store in cluster.stores() {
        assert_eq!(cluster.store(store).cut(types::CutStep::Confirm, 1).log_ends.len(), 1);
    }
    cluster.settle();
    assert_eq!(cluster.stored(THIRD, "a").as_deref(), Some(b"3".as_slice()));
    (4..=6).for_each(|value| assert_eq!(cluster.put(FIRST, "a", &value.to_string()), Ok(Outcome::Done)));
    assert_eq!(cluster.stored(THIRD, "a").as_deref(), Some(b"5".as_slice()), "nothing is gathered meanwhile");
}

#[test]
fn a_sleeping_replica_remembers_that_clients_read_from_it() {
    let mut cluster = Cluster::three_voters();
    cluster.advance(Duration::from_secs(60));
    assert_eq!(cluster.asleep_count(THIRD), 1);
    let token = Token::new(&cluster.region(THIRD), types::LogPosition::default());
    assert!(read(&mut cluster, THIRD, RegionId::FIRST, "a", token).is_ok());
    (1..=3).for_each(|value| assert_eq!(cluster.put(FIRST, "a", &value.to_string()), Ok(Outcome::Done)));
    assert_eq!([SECOND, THIRD].map(|id| cluster.stored(id, "a")), [None, Some(b"2".to_vec())]);
}
