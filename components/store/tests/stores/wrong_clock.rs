//! One wrong clock, while the stores that could outvote it are down.

use std::time::Duration;

use store::{Error, RequestContext, StoreMessage, SupportMessage};
use types::{Answer, Command, CompareAndSwap, Outcome, Pair, Query, Reason, RegionId, StoreId, WallTime};

use crate::{
    FIRST,
    clocks::{DAY_MS, put_for},
    cluster::{Cluster, STORES},
    get, value,
};

const WRONG: StoreId = STORES[1];
const THIRD: StoreId = STORES[2];

/// Longer than any wait for a clock to settle.
const WHILE: Duration = Duration::from_secs(30);

fn with_lock() -> Cluster {
    let mut cluster = Cluster::three_voters();
    put_for(&mut cluster, "lock", 3_600);
    cluster
}

fn set_ahead(cluster: &mut Cluster, id: StoreId, millis: i64) {
    cluster.parts(id).1.set_wall_ahead(millis);
    cluster.pass(WHILE);
}

/// Restarts a store, which still counts the stopped one as a member.
fn restart(cluster: &mut Cluster, id: StoreId, ahead_ms: i64) {
    cluster.restart_with_wall_ahead(id, ahead_ms);
    cluster.store(id).set_stores(STORES.to_vec());
}

fn off_clocks(cluster: &Cluster) -> Vec<StoreId> {
    let is_off = |id: &StoreId| cluster.store(*id).condition().unfitness.has(Reason::ClockOff);
    cluster.stores().into_iter().filter(is_off).collect()
}

/// Checks that every store goes by the right time, and that exactly these know their clocks to be wrong.
fn check(cluster: &mut Cluster, wrong: &[StoreId]) {
    for id in cluster.stores() {
        assert_eq!(cluster.read_replica(id, get("lock")), value("owner"), "store {id}");
        let ttl = cluster.read_replica(id, Query::KeyTtl { key: "lock".into() });
        assert!(matches!(ttl, Ok(Answer::Ttl(Some(3_000..=3_600)))), "store {id}: {ttl:?}");
        assert_eq!(cluster.store(id).now().wall.0 / 3_600_000, cluster.store(FIRST).now().wall.0 / 3_600_000);
    }
    let (key, replacement) = ("lock".into(), Some("thief".into()));
    let swap = Command::CompareAndSwap(CompareAndSwap { key, expected: None, replacement, ttl_seconds: 0 });
    let leader = cluster.leader(RegionId::FIRST).expect("a store leads");
    let context = RequestContext { region_id: RegionId::FIRST, ..RequestContext::default() };
    assert!(matches!(cluster.submit(leader, context, swap), Ok(Outcome::Swapped { is_swapped: false, .. })));
    assert_eq!(off_clocks(cluster), wrong);
}

#[test]
fn a_clock_is_known_to_be_wrong_whether_it_jumps_before_or_after_another_store_stops() {
    for (error_ms, is_before) in [(DAY_MS, true), (-DAY_MS, true), (DAY_MS, false), (-DAY_MS, false)] {
        let mut cluster = with_lock();
        set_ahead(&mut cluster, WRONG, if is_before { error_ms } else { 0 });
        cluster.kill(THIRD);
        set_ahead(&mut cluster, WRONG, error_ms);
        check(&mut cluster, &[WRONG]);
        assert_eq!(cluster.leader(RegionId::FIRST), Some(FIRST));
        set_ahead(&mut cluster, WRONG, 0);
        check(&mut cluster, &[]);
    }
}

#[test]
fn a_store_that_was_cut_off_from_all_others_still_knows_that_its_clock_is_wrong() {
    let mut cluster = with_lock();
    cluster.kill(THIRD);
    cluster.cut(WRONG);
    set_ahead(&mut cluster, WRONG, DAY_MS);
    cluster.heal(WRONG);
    cluster.pass(WHILE);
    check(&mut cluster, &[WRONG]);
}

#[test]
fn a_store_whose_clocks_have_stood_still_takes_the_time_of_the_only_other_one() {
    let mut cluster = with_lock();
    cluster.kill(THIRD);
    cluster.pass(WHILE);
    for _ in 0..200 {
        cluster.stall(WRONG, Duration::from_millis(100));
        cluster.parts(WRONG).1.miss(Duration::from_millis(100));
    }
    cluster.pass(Duration::from_secs(1));
    let [right, paused] = [FIRST, WRONG].map(|id| cluster.store(id).now().wall.0);
    assert!(right.abs_diff(paused) < 500, "{right} and {paused}");
    assert_eq!(off_clocks(&cluster), [WRONG]);
    set_ahead(&mut cluster, WRONG, 20_000);
    check(&mut cluster, &[]);
}

/// No other store can be elected meanwhile, so the write commits. An answer with a false time shows what the check prevents.
#[test]
fn a_write_that_has_waited_for_a_paused_leader_gets_its_whole_ttl() {
    for is_checked in [true, false] {
        let mut cluster = with_lock();
        cluster.kill(THIRD);
        cluster.pass(WHILE);
        put_for(&mut cluster, "awake", 0);
        cluster.cut(FIRST);
        for _ in 0..200 {
            cluster.stall(FIRST, Duration::from_millis(100));
            cluster.parts(FIRST).1.miss(Duration::from_millis(100));
        }
        cluster.heal(FIRST);
        cluster.alter(move |message| {
            if let (StoreMessage::Support(SupportMessage::Confirmation(answer)), false) =
                (message, is_checked)
            {
                answer.time = Some(WallTime(0));
            }
        });
        let put = Command::Put(Pair { key: "brief".into(), value: "owner".into(), ttl_seconds: 15 });
        let context = RequestContext { region_id: RegionId::FIRST, ..RequestContext::default() };
        let is_written = cluster.submit(FIRST, context, put.clone()).is_ok();
        cluster.pass(Duration::from_secs(5));
        if !is_written {
            assert!(is_checked, "only the wait lets the other store win an election");
            assert_eq!(
                cluster.submit(cluster.leader(RegionId::FIRST).expect("a store leads"), context, put),
                Ok(Outcome::Done)
            );
        }
        assert_eq!(cluster.read_replica(WRONG, get("brief")) == value("owner"), is_checked);
    }
}

#[test]
fn each_of_two_stores_gets_the_time_from_the_other_after_a_restart() {
    for error_ms in [DAY_MS, -DAY_MS, 3_000] {
        let mut cluster = with_lock();
        set_ahead(&mut cluster, WRONG, error_ms);
        cluster.kill(THIRD);
        for (id, error_ms) in [(WRONG, error_ms), (FIRST, 0), (WRONG, error_ms)] {
            restart(&mut cluster, id, error_ms);
            cluster.pass(WHILE);
            check(&mut cluster, &[WRONG]);
        }
    }
}

#[test]
fn two_stores_that_start_with_different_clocks_answer_nothing_until_a_third_decides() {
    let mut cluster = with_lock();
    let disk = cluster.kill(THIRD);
    restart(&mut cluster, FIRST, 0);
    restart(&mut cluster, WRONG, DAY_MS);
    cluster.pass(WHILE);
    for id in [FIRST, WRONG] {
        let read = cluster.read_replica(id, get("lock"));
        assert!(matches!(read, Err(Error::Busy { .. })), "store {id}: {read:?}");
    }
    assert_eq!(off_clocks(&cluster), [FIRST, WRONG], "`check` names them");
    cluster.revive(THIRD, disk);
    cluster.pass(WHILE);
    check(&mut cluster, &[WRONG]);
}

#[test]
fn two_wrong_clocks_of_five_do_not_become_a_majority_when_two_stores_stop() {
    let mut cluster = Cluster::with_stores(5);
    cluster.grow_to_three_voters();
    put_for(&mut cluster, "lock", 3_600);
    [WRONG, THIRD].into_iter().for_each(|id| set_ahead(&mut cluster, id, DAY_MS));
    [1_003, 1_004].into_iter().for_each(|id| drop(cluster.kill(StoreId(id))));
    cluster.pass(WHILE);
    check(&mut cluster, &[WRONG, THIRD]);
}
