//! The store's rules for lease reads. Each test fails without its rule. (The Raft core has the rules for the length of
//! a lease and for promises.)

use std::time::Duration;

use types::{Outcome, RegionId, StoreId};

use crate::{
    CHILD, FIRST,
    cluster::{Cluster, led_on, to_peers},
    get, value,
};

const OTHERS: [StoreId; 2] = [StoreId(1_001), StoreId(1_002)];

fn three_voters_with(key: &'static str, text: &'static str) -> Cluster {
    let mut cluster = Cluster::three_voters_with_leases();
    assert_eq!(cluster.put(FIRST, key, text), Ok(Outcome::Done));
    cluster.advance(Duration::from_millis(200));
    cluster
}

#[test]
fn a_read_waits_until_what_was_committed_at_its_arrival_is_applied() {
    let mut confirming = Cluster::with_stores(3);
    confirming.grow_to_three_voters();
    [confirming, three_voters_with("a", "1")].into_iter().for_each(read_behind_a_hanging_applier);
}

fn read_behind_a_hanging_applier(mut cluster: Cluster) {
    for actor in ["apply-0", "apply-1"] {
        cluster.hang(FIRST, actor);
    }
    let before = cluster.commit_index(FIRST);
    let write = cluster.start_put(FIRST, "a", "2");
    cluster.advance(Duration::from_millis(10));
    assert!(cluster.commit_index(FIRST) > before);
    // Another client may have read the write from another peer, so no later read may miss it.
    let read = cluster.start_read(FIRST, get("a"));
    cluster.advance(Duration::from_millis(10));
    assert!(read.lock().expect("no test panics here").is_none(), "answered from before the write");
    for actor in ["apply-0", "apply-1"] {
        cluster.resume(FIRST, actor);
    }
    assert_eq!(cluster.finish(read), value("2"));
    assert_eq!(cluster.finish(write), Ok(Outcome::Done));
}

#[test]
fn a_lease_that_ends_while_the_snapshot_is_taken_proves_nothing() {
    let mut cluster = three_voters_with("a", "1");
    OTHERS.into_iter().for_each(|store| cluster.cut(store));
    assert_eq!(cluster.read(FIRST, get("a")), value("1"), "the lease goes on for a while");
    // By the time the snapshot exists, the other stores may have elected a leader and acknowledged writes.
    cluster.snapshots_take(Duration::from_secs(1));
    let read = cluster.start_read(FIRST, get("a"));
    cluster.snapshots_take(Duration::ZERO);
    assert!(cluster.finish(read).is_err(), "nobody confirms that the first store still leads");
}

/// Other stores can accept writes to the child's keys as soon as the split is committed. Until this store has applied
/// the split, it answers no read under its lease, not even one that it has already admitted.
#[test]
fn no_lease_read_is_served_while_a_split_is_committed_and_not_applied() {
    let mut cluster = three_voters_with("z", "1");
    // This store must keep its leadership while its applier and its disk hang.
    cluster.restart_with_election_timeout(FIRST, Duration::from_secs(5));
    cluster.advance(Duration::from_secs(3));
    lead_on(&mut cluster, FIRST);
    cluster.hang(FIRST, "apply-0");
    let write = cluster.start_put(FIRST, "z", "2");
    cluster.advance(Duration::from_millis(5));
    let read = cluster.start_read(FIRST, get("z"));
    let split = cluster.split_at(FIRST, "m", 7);
    let split = cluster.start_admin(FIRST, split);
    let before = cluster.commit_index(FIRST);
    cluster.advance(Duration::from_millis(5));
    assert_eq!(cluster.commit_index(FIRST), before.next(), "the split is committed");
    // The applier reaches the split, but its record does not become durable.
    cluster.hang(FIRST, "log-writer");
    cluster.resume(FIRST, "apply-0");
    // The other stores have time to elect a leader of the child, while this store still leads the parent.
    for _ in 0..20 {
        cluster.advance(Duration::from_millis(100));
        assert!(read.lock().expect("no test panics here").is_none(), "answered under the lease");
        assert!(split.lock().expect("no test panics here").is_none());
    }
    assert_eq!(cluster.finish(write), Ok(Outcome::Done));
    let child_leader = cluster.leader(CHILD).expect("the others have elected somebody");
    assert_ne!(child_leader, FIRST);
    assert_eq!(cluster.put_to(CHILD, "z", "3"), Ok(Outcome::Done));
    cluster.resume(FIRST, "log-writer");
    let misplaced = cluster.finish(read);
    assert!(misplaced.is_err(), "the key is the child's: {misplaced:?}");
    assert_eq!(cluster.finish(split), Ok(()));
    // The store that should have led the child's first term is too late, and follows.
    cluster.advance(Duration::from_secs(1));
    assert_eq!(cluster.leader(CHILD), Some(child_leader));
}

/// A rolling restart has changed a setting on one store only. With either value on the leader, its lease ends before
/// the promises of the other stores.
#[test]
fn a_lease_ends_in_time_where_stores_have_other_election_timeouts() {
    for (changed, timeout_ms) in [(FIRST, 5_000), (OTHERS[0], 500), (OTHERS[1], 60_000)] {
        let mut cluster = three_voters_with("a", "old");
        cluster.restart_with_election_timeout(changed, Duration::from_millis(timeout_ms));
        cluster.advance(Duration::from_secs(3));
        lead_on(&mut cluster, FIRST);
        assert_eq!(cluster.put(FIRST, "a", "old"), Ok(Outcome::Done));
        cluster.advance(Duration::from_millis(200));
        // The other stores do not hear the first one, but clients do.
        cluster.cut(FIRST);
        let next = (0..400).find_map(|_| {
            cluster.advance(Duration::from_millis(10));
            cluster.leaders(RegionId::FIRST).into_iter().find(|store| *store != FIRST)
        });
        let next = next.expect("another store leads, too");
        assert_eq!(cluster.put(next, "a", "new"), Ok(Outcome::Done));
        assert_ne!(
            cluster.read(FIRST, get("a")),
            value("old"),
            "{changed} has {timeout_ms} ms: a stale read"
        );
    }
}

/// Transfers the leadership of the first region to this store, if another one has it.
fn lead_on(cluster: &mut Cluster, store: StoreId) {
    let leader = cluster.leader(RegionId::FIRST).expect("a store leads");
    if leader != store {
        assert_eq!(cluster.admin(leader, led_on(store)), Ok(()));
        cluster.advance(Duration::from_millis(300));
    }
    assert_eq!(cluster.leader(RegionId::FIRST), Some(store));
}

/// `Wire::send` compares each outgoing message with the read workers' state. A change of peers is the case in which the
/// order matters.
#[test]
fn read_workers_know_a_commit_index_before_it_leaves_the_store() {
    let mut cluster = three_voters_with("a", "1");
    let compared = cluster.compared_commits();
    assert_eq!(cluster.admin(FIRST, led_on(OTHERS[0])), Ok(()));
    cluster.advance(Duration::from_secs(1));
    assert_eq!(cluster.put(OTHERS[0], "a", "2"), Ok(Outcome::Done));
    let peers = cluster.region(OTHERS[0]).peers[1..].to_vec();
    let action = to_peers(peers, 2);
    assert_eq!(cluster.admin(OTHERS[0], action), Ok(()));
    cluster.advance(Duration::from_secs(1));
    assert_eq!(cluster.region(OTHERS[0]).peers.len(), 2);
    assert!(cluster.compared_commits() > compared, "commit indexes have left the store");
}
