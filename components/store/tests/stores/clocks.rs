//! Clocks that the tests move, and the expiry of values when all of them are wrong.

use std::{
    sync::{
        Arc,
        atomic::{AtomicI64, AtomicU64, Ordering},
    },
    time::Duration,
};

use actor::Clock;
use store::{Lane, RequestContext, SnapshotMessage, StoreMessage};
use types::{
    Answer, ClusterVersion, Command, CompareAndSwap, Instant, Outcome, Pair, Query, RegionId, SessionStamp,
    StoreId, WallTime,
};

use crate::{
    cluster::{Cluster, STORES, led_on},
    get,
};

pub(crate) const DAY_MS: i64 = 86_400_000;

/// The time that all clocks follow, in nanoseconds.
#[derive(Default)]
pub(crate) struct TrueTime(AtomicU64);

impl TrueTime {
    pub(crate) fn pass(&self, duration: Duration) {
        let nanos = u64::try_from(duration.as_nanos()).expect("it is short");
        self.0.fetch_add(nanos, Ordering::Relaxed);
    }

    pub(crate) fn now(&self) -> Instant {
        Instant(self.0.load(Ordering::Relaxed))
    }
}

/// The clocks of a store's machine.
#[derive(Default)]
pub(crate) struct MachineClock {
    time: Arc<TrueTime>,
    /// The time that both clocks have missed during pauses of the machine, in nanoseconds.
    missed: AtomicU64,
    wall_ahead_ms: AtomicI64,
}

impl MachineClock {
    pub(crate) fn new(time: Arc<TrueTime>) -> Arc<MachineClock> {
        Arc::new(MachineClock { time, ..MachineClock::default() })
    }

    /// Sets the error of the wall clock.
    pub(crate) fn set_wall_ahead(&self, millis: i64) {
        self.wall_ahead_ms.store(millis, Ordering::Relaxed);
    }

    /// Lets both clocks miss a pause of the machine.
    pub(crate) fn miss(&self, duration: Duration) {
        let nanos = u64::try_from(duration.as_nanos()).expect("it is short");
        self.missed.fetch_add(nanos, Ordering::Relaxed);
    }
}

impl Clock for MachineClock {
    fn monotonic(&self) -> Instant {
        Instant(self.time.now().0 - self.missed.load(Ordering::Relaxed))
    }

    fn wall(&self) -> WallTime {
        // The clock begins so late that no test can set it below zero.
        let right_ms = 10_000_000_000 + self.monotonic().0 / 1_000_000;
        WallTime(right_ms.saturating_add_signed(self.wall_ahead_ms.load(Ordering::Relaxed)))
    }
}

/// Sets the error of all wall clocks, and waits until every store goes by it.
pub(crate) fn set_all_ahead(cluster: &mut Cluster, millis: i64) {
    STORES.into_iter().for_each(|id| cluster.parts(id).1.set_wall_ahead(millis));
    cluster.pass(Duration::from_secs(15));
}

fn leader(cluster: &Cluster) -> StoreId {
    cluster.leader(RegionId::FIRST).expect("a store leads")
}

fn submit(cluster: &mut Cluster, command: Command) -> Outcome {
    let context = RequestContext { region_id: RegionId::FIRST, ..RequestContext::default() };
    cluster.submit(leader(cluster), context, command).expect("the region takes writes")
}

pub(crate) fn put_for(cluster: &mut Cluster, key: &'static str, ttl_seconds: u64) {
    submit(cluster, Command::Put(Pair { key: key.into(), value: "owner".into(), ttl_seconds }));
}

fn swap(key: &'static str, expected: &'static str, replacement: &'static str) -> Command {
    let (expected, replacement) = (Some(expected.into()), Some(replacement.into()));
    Command::CompareAndSwap(CompareAndSwap { key: key.into(), expected, replacement, ttl_seconds: 3_600 })
}

/// Returns whether a key exists, on which a get at each store and a compare-and-swap must agree.
pub(crate) fn exists(cluster: &mut Cluster, key: &'static str) -> bool {
    let reads = STORES.map(|id| cluster.read_replica(id, get(key)));
    let Outcome::Swapped { previous, .. } = submit(cluster, swap(key, "nobody", "")) else {
        panic!("no swap")
    };
    assert!(reads.iter().all(|read| *read == Ok(Answer::Value(previous.clone()))), "{reads:?}, {previous:?}");
    previous.is_some()
}

fn assert_new_values_expire_on_time(cluster: &mut Cluster) {
    put_for(cluster, "short", 3);
    assert_eq!(
        cluster.read(leader(cluster), Query::KeyTtl { key: "short".into() }),
        Ok(Answer::Ttl(Some(3)))
    );
    cluster.pass(Duration::from_secs(2));
    assert!(exists(cluster, "short"));
    cluster.pass(Duration::from_secs(2));
    assert!(!exists(cluster, "short"));
}

#[test]
fn values_outlive_a_moment_in_which_all_clocks_are_wrong() {
    for error_ms in [DAY_MS, -DAY_MS] {
        let mut cluster = Cluster::three_voters();
        put_for(&mut cluster, "lock", 3_600);
        set_all_ahead(&mut cluster, error_ms);
        assert_eq!(exists(&mut cluster, "lock"), error_ms < 0);
        set_all_ahead(&mut cluster, 0);
        assert!(exists(&mut cluster, "lock"));
        assert_new_values_expire_on_time(&mut cluster);
        let leads = cluster.store(leader(&cluster)).clock_leads();
        let hours = (leads.region_clock_ms + 1_800_000) / 3_600_000;
        assert_eq!((leads.region_count, hours), if error_ms > 0 { (1, 24) } else { (0, 0) });
    }
}

#[test]
fn a_snapshot_keeps_the_values_that_a_wrong_time_hides() {
    let mut cluster = Cluster::three_voters();
    put_for(&mut cluster, "lock", 3_600);
    set_all_ahead(&mut cluster, DAY_MS);
    let behind = STORES.into_iter().find(|id| *id != leader(&cluster)).expect("a follower");
    cluster.cut(behind);
    (0..200).for_each(|_| put_for(&mut cluster, "other", 0));
    cluster.advance(Duration::from_secs(1));
    cluster.sent.clear();
    cluster.heal(behind);
    cluster.advance(Duration::from_secs(3));
    assert!(cluster.sent.iter().any(|(lane, _)| *lane == Lane::Snapshot), "the log did not help any more");
    set_all_ahead(&mut cluster, 0);
    if leader(&cluster) != behind {
        assert_eq!(cluster.admin(leader(&cluster), led_on(behind)), Ok(()));
        cluster.advance(Duration::from_secs(1));
    }
    assert!(exists(&mut cluster, "lock"));
}

#[test]
fn a_get_does_not_miss_a_lock_whose_renewal_then_succeeds() {
    let mut cluster = Cluster::three_voters_with_leases();
    put_for(&mut cluster, "lock", 1);
    cluster.advance(Duration::from_millis(900));
    put_for(&mut cluster, "awake", 0);
    cluster.advance(Duration::from_millis(50));
    let first = leader(&cluster);
    cluster.lose(|_, _, message| matches!(message, StoreMessage::Raft(_)));
    let stamp = SessionStamp { client_id: 1, sequence: 1, low_water_mark: 1, is_part: false, holder: 0 };
    let renewal = cluster.start_submit_as(RegionId::FIRST, stamp, swap("lock", "owner", "renewed"));
    cluster.advance(Duration::from_millis(100));
    assert_eq!(cluster.read(first, get("lock")), Ok(Answer::Value(Some("owner".into()))));
    cluster.lose(|_, _, _| false);
    assert!(matches!(cluster.finish(renewal), Ok(Outcome::Swapped { is_swapped: true, .. })));
    assert_new_values_expire_on_time(&mut cluster);
}

/// The receiver keeps the first copy of a chunk. If a repeated chunk ended at a later key, the next one would skip pairs.
/// A snapshot leaves out only expired values of version 1.
#[test]
fn a_snapshot_loses_nothing_if_values_expire_between_two_copies_of_a_chunk() {
    let mut cluster = Cluster::three_voters();
    cluster.is_forgetful = true;
    let expiry = cluster.now() + Duration::from_secs(60);
    let key = |number: u64| format!("key-{number:02}");
    let puts = (0..60).map(|number| {
        let (value, ttl_seconds) = ("v".repeat(2_048).into(), number % 2 * 60);
        Command::Put(Pair { key: key(number).into(), value, ttl_seconds }).into()
    });
    cluster.apply_old_entries(RegionId::FIRST, ClusterVersion(1), puts);
    // The region clock stays ahead, so the sender's clock decides what has expired.
    set_all_ahead(&mut cluster, DAY_MS);
    put_for(&mut cluster, "other", 0);
    set_all_ahead(&mut cluster, 0);
    let behind = STORES.into_iter().find(|id| *id != leader(&cluster)).expect("a follower");
    cluster.cut(behind);
    (0..200).for_each(|_| put_for(&mut cluster, "other", 0));
    cluster.pass(expiry.since(cluster.now()).saturating_sub(Duration::from_secs(3)));
    // Only the first chunk arrives, and the sender does not learn of it before the values expire.
    let copy_count = Arc::new(AtomicU64::new(0));
    let copies = Arc::clone(&copy_count);
    cluster.lose(move |_, _, message| {
        if let StoreMessage::Snapshot(SnapshotMessage::Chunk(chunk)) = message {
            copies.fetch_add(u64::from(chunk.number == 0), Ordering::Relaxed);
            return chunk.number > 0;
        }
        matches!(message, StoreMessage::Snapshot(SnapshotMessage::Ack(_)))
            && copies.load(Ordering::Relaxed) > 0
    });
    cluster.heal(behind);
    cluster.advance(Duration::from_secs(2));
    assert!(copy_count.load(Ordering::Relaxed) > 0, "the transfer begins before the values expire");
    cluster.advance(Duration::from_secs(3));
    cluster.lose_nothing();
    cluster.advance(Duration::from_secs(4));
    let applied = |id| cluster.status(id, RegionId::FIRST).expect("the region lives here").applied;
    assert_eq!(applied(behind), applied(leader(&cluster)), "the snapshot is in place");
    let lost: Vec<_> =
        (0..60).step_by(2).filter(|number| cluster.stored(behind, &key(*number)).is_none()).collect();
    assert_eq!(lost, [0; 0]);
}
