//! Stores that should lead no region for a while, because their disks are full or stuck, or their clocks are wrong.

use std::time::Duration;

use store::{Error, LeaderPreference, RequestContext, StoreMessage};
use types::{Answer, Command, CompareAndSwap, Outcome, Pair, RegionId, StoreId};

use crate::{
    FIRST,
    cluster::{Cluster, STORES, led_on},
    get, value,
};

const DAY_MS: i64 = 86_400_000;
const HOUR_SECONDS: u64 = 3_600;

/// Free space below the reserve, but above half of it.
const SCARCE_BYTES: u64 = 200 << 20;

fn three_voters() -> Cluster {
    let mut cluster = Cluster::three_voters();
    assert_eq!(cluster.put(FIRST, "a", "1"), Ok(Outcome::Done));
    cluster.advance(Duration::from_millis(200));
    cluster
}

fn may_lead(cluster: &Cluster, id: StoreId) -> bool {
    cluster.parts(id).0.may_lead()
}

fn submit(cluster: &mut Cluster, to: StoreId, command: Command) -> store::Result<Outcome> {
    let context = RequestContext { region_id: RegionId::FIRST, ..RequestContext::default() };
    cluster.submit(to, context, command)
}

fn put_for(cluster: &mut Cluster, to: StoreId, key: &'static str, ttl_seconds: u64) {
    let pair = Pair { key: key.into(), value: "1".into(), ttl_seconds };
    assert_eq!(submit(cluster, to, Command::Put(pair)), Ok(Outcome::Done));
}

/// Waits until another store than the first one leads, and returns it.
fn successor(cluster: &mut Cluster) -> StoreId {
    for _ in 0..300 {
        cluster.advance(Duration::from_millis(10));
        if let Some(leader) = cluster.leader(RegionId::FIRST).filter(|leader| *leader != FIRST) {
            return leader;
        }
    }
    panic!("the first store still leads after three seconds");
}

#[test]
fn a_store_whose_disk_is_full_leads_nothing() {
    let mut cluster = three_voters();
    cluster.is_forgetful = true;
    cluster.set_free_bytes(FIRST, 0);
    let next = successor(&mut cluster);
    assert!(!may_lead(&cluster, FIRST));
    for _ in 0..60 {
        cluster.pass(Duration::from_secs(1));
        assert_eq!(cluster.leader(RegionId::FIRST), Some(next));
        assert_eq!(cluster.put(next, "a", "2"), Ok(Outcome::Done), "a majority has room");
    }
    // After the store has had space for a while, placement gives it leaderships again.
    cluster.set_free_bytes(FIRST, u64::MAX);
    cluster.pass(Duration::from_secs(5));
    assert!(!may_lead(&cluster, FIRST));
    cluster.pass(Duration::from_secs(10));
    assert!(may_lead(&cluster, FIRST));
}

#[test]
fn where_most_disks_are_full_reads_and_deletions_go_on() {
    let mut cluster = three_voters();
    STORES.into_iter().for_each(|id| cluster.set_free_bytes(id, SCARCE_BYTES));
    cluster.advance(Duration::from_secs(2));
    let leader = cluster.leader(RegionId::FIRST).expect("a store leads all the same");
    assert!(matches!(cluster.put(leader, "a", "2"), Err(Error::DiskFull(_))));
    assert_eq!(cluster.read(leader, get("a")), value("1"));
    assert_eq!(submit(&mut cluster, leader, Command::Delete { key: "a".into() }), Ok(Outcome::Done));
    assert_eq!(cluster.read(leader, get("a")), Ok(Answer::Value(None)));
    // Only one store has space. It leads, and refuses writes with the reason that the others could not store them.
    cluster.set_free_bytes(STORES[2], u64::MAX);
    cluster.advance(Duration::from_secs(2));
    assert_eq!(cluster.leader(RegionId::FIRST), Some(STORES[2]));
    let refused = cluster.put(STORES[2], "a", "2");
    assert!(matches!(refused, Err(Error::DiskFull(full)) if full != STORES[2]), "{refused:?}");
    cluster.set_free_bytes(STORES[1], u64::MAX);
    cluster.advance(Duration::from_secs(1));
    assert_eq!(cluster.put(STORES[2], "a", "2"), Ok(Outcome::Done));
}

/// The data engine can stall while the log and the heartbeats go on, or the disk can hang under both engines.
#[test]
fn a_store_that_finishes_no_write_leads_nothing() {
    for actor in ["apply-0", "log-writer"] {
        let mut cluster = three_voters();
        cluster.hang(FIRST, actor);
        let _stuck = cluster.start_put(FIRST, "a", "1");
        let next = successor(&mut cluster);
        assert_eq!(cluster.put(next, "a", "2"), Ok(Outcome::Done), "{actor}");
        // Without a log the store loses its leases sooner than it judges itself.
        cluster.pass(Duration::from_secs(1));
        assert!(!may_lead(&cluster, FIRST), "{actor}");
        cluster.resume(FIRST, actor);
        cluster.pass(Duration::from_secs(12));
        assert!(may_lead(&cluster, FIRST), "{actor}");
        assert_eq!(cluster.leader(RegionId::FIRST), Some(next), "{actor}");
    }
}

#[test]
fn a_wall_clock_that_is_wrong_for_a_moment_ends_no_value() {
    let mut cluster = Cluster::with_stores(3);
    put_for(&mut cluster, FIRST, "a", HOUR_SECONDS);
    cluster.parts(FIRST).1.set_wall_ahead(2 * DAY_MS);
    assert_eq!(cluster.put(FIRST, "b", "1"), Ok(Outcome::Done));
    cluster.advance(Duration::from_secs(1));
    assert_eq!(cluster.put(FIRST, "b", "2"), Ok(Outcome::Done));
    cluster.parts(FIRST).1.set_wall_ahead(0);
    cluster.advance(Duration::from_secs(1));
    let expected = Some("1".into());
    let swap = CompareAndSwap {
        key: "a".into(),
        expected,
        replacement: Some("2".into()),
        ttl_seconds: HOUR_SECONDS,
    };
    let swapped = submit(&mut cluster, FIRST, Command::CompareAndSwap(swap));
    assert!(matches!(swapped, Ok(Outcome::Swapped { is_swapped: true, .. })), "{swapped:?}");
    // The other stores begin with a snapshot.
    cluster.grow_to_three_voters();
    cluster.advance(Duration::from_millis(200));
    for store in STORES {
        assert_eq!(cluster.read_replica(store, get("a")), value("2"), "{store}");
    }
}

#[test]
fn a_store_whose_clock_is_wrong_leads_nothing_and_writes_right_times() {
    for ahead_ms in [2 * DAY_MS, -2 * DAY_MS, 700] {
        let mut cluster = three_voters();
        cluster.parts(FIRST).1.set_wall_ahead(ahead_ms);
        put_for(&mut cluster, FIRST, "brief", 10);
        put_for(&mut cluster, FIRST, "long", HOUR_SECONDS);
        let next = successor(&mut cluster);
        assert!(!may_lead(&cluster, FIRST));
        cluster.pass(Duration::from_secs(5));
        for store in STORES {
            assert_eq!(cluster.read_replica(store, get("brief")), value("1"), "{store}, {ahead_ms} ms ahead");
        }
        cluster.pass(Duration::from_secs(7));
        for store in STORES {
            assert_eq!(cluster.read_replica(store, get("brief")), Ok(Answer::Value(None)), "{store}");
            assert_eq!(cluster.read_replica(store, get("long")), value("1"), "{store}");
        }
        assert_eq!(cluster.leader(RegionId::FIRST), Some(next));
        cluster.parts(FIRST).1.set_wall_ahead(0);
        cluster.pass(Duration::from_secs(15));
        assert!(may_lead(&cluster, FIRST));
    }
}

/// The store hears only one other store, whose time is confirmed.
#[test]
fn a_store_that_starts_with_a_wrong_clock_ends_no_value() {
    let [_, second, third] = STORES;
    let mut cluster = three_voters();
    put_for(&mut cluster, FIRST, "long", HOUR_SECONDS);
    assert_eq!(cluster.admin(FIRST, led_on(second)), Ok(()));
    cluster.advance(Duration::from_millis(200));
    cluster.cut_link(third, FIRST);
    cluster.restart_with_wall_ahead(FIRST, 2 * DAY_MS);
    cluster.advance(Duration::from_secs(5));
    assert_eq!(cluster.read_replica(FIRST, get("long")), value("1"));
}

/// The region clock stands still while there are no writes, and the next write sets it right.
#[test]
fn a_value_that_is_written_after_a_long_silence_lives_as_long_as_it_should() {
    let mut cluster = three_voters();
    cluster.parts(FIRST).2.pass(Duration::from_secs(30 * 86_400));
    cluster.advance(Duration::from_secs(2));
    let leader = cluster.leader(RegionId::FIRST).expect("a store leads");
    put_for(&mut cluster, leader, "brief", 10);
    cluster.pass(Duration::from_secs(9));
    assert_eq!(cluster.read(leader, get("brief")), value("1"));
    cluster.pass(Duration::from_secs(2));
    assert_eq!(cluster.read(leader, get("brief")), Ok(Answer::Value(None)));
}

/// A hypervisor pauses the machine. None of the machine's clocks shows the pause, but the heartbeats of other stores do.
#[test]
fn a_lease_ends_with_a_pause_that_no_clock_of_the_machine_shows() {
    let mut cluster = Cluster::three_voters_with_leases();
    assert_eq!(cluster.put(FIRST, "a", "1"), Ok(Outcome::Done));
    cluster.advance(Duration::from_millis(200));
    assert_eq!(cluster.read(FIRST, get("a")), value("1"));
    // Messages of other leaders arrive late.
    cluster.lose(|_, to, message| to == FIRST && matches!(message, StoreMessage::Raft(_)));
    let pause = Duration::from_secs(3);
    cluster.stall(FIRST, pause);
    let next = successor_of_paused(&cluster);
    cluster.parts(FIRST).1.miss(pause);
    assert_eq!(cluster.put(next, "a", "2"), Ok(Outcome::Done));
    let read = cluster.start_read(FIRST, get("a"));
    cluster.advance(Duration::from_millis(100));
    let answer = read.lock().expect("no test panics here").take();
    assert_ne!(answer, Some(value("1")), "a stale read");
}

fn successor_of_paused(cluster: &Cluster) -> StoreId {
    let leaders = cluster.leaders(RegionId::FIRST);
    leaders.into_iter().find(|leader| *leader != FIRST).expect("another store leads meanwhile")
}

#[test]
fn the_store_in_the_zone_that_should_lead_wins_the_election() {
    for (preferred, other) in [(STORES[1], STORES[2]), (STORES[2], STORES[1])] {
        let mut cluster = Cluster::three_voters();
        cluster.store(preferred).set_leader_preference(LeaderPreference::Here);
        cluster.store(other).set_leader_preference(LeaderPreference::Elsewhere);
        cluster.advance(Duration::from_millis(300));
        cluster.kill(FIRST);
        cluster.advance(Duration::from_secs(3));
        assert_eq!(cluster.leader(RegionId::FIRST), Some(preferred));
    }
}
