//! The history of changes ends only when it must.

use super::*;

const LIFE: Duration = Duration::from_secs(20);

fn fill_disk_briefly(cluster: &mut Cluster, id: StoreId) {
    cluster.set_free_bytes(id, 1);
    cluster.pass(12 * SECOND);
    assert_eq!(journal_bytes(cluster, id), 0);
    cluster.set_free_bytes(id, 1 << 40);
    cluster.pass(12 * SECOND);
}

fn set_short_life(cluster: &Cluster) {
    let feeds = Feeds { revision: FEED, list: vec![Feed { id: FEED, ..Feed::default() }] };
    cluster.stores().into_iter().for_each(|id| cluster.store(id).set_feeds(&feeds, Some(LIFE)));
}

/// Lets a consumer wait for ten minutes by placement's clock, and for several lives by that of the stores.
fn wait_in_vain(cluster: &mut Cluster, consumer: &mut Consumer) {
    for minutes in 1..=10 {
        assert!(matches!(consumer.drain(cluster), Err(WatchError::Unavailable(_))));
        set_time(cluster, minutes);
    }
    cluster.pass(2 * SECOND);
}

#[test]
fn a_watch_falls_behind_only_when_the_last_replica_has_trimmed() {
    let mut cluster = with_feed(KeyRange::ALL);
    let [mut first, mut second, mut third, mut last] =
        [(); 4].map(|()| Consumer::begin(&mut cluster, KeyRange::new("x", "")));
    ["1", "2"].into_iter().for_each(|value| run(&mut cluster, CHILD, put("z", value)));
    fill_disk_briefly(&mut cluster, STORES[1]);
    lead(&mut cluster, CHILD, STORES[1]);
    run(&mut cluster, CHILD, put("z", "3"));
    assert_eq!(first.drain(&mut cluster).as_deref(), Ok("z=1 z=2 z=3"));

    // The rows now lie in the parent of the region with the keys.
    merge(&mut cluster);
    let child = split(&mut cluster, "x");
    run(&mut cluster, child, put("z", "4"));
    assert_eq!(second.drain(&mut cluster).as_deref(), Ok("z=1 z=2 z=3 z=4"));
    fill_disk_briefly(&mut cluster, FIRST);
    [RegionId::FIRST, child].into_iter().for_each(|id| lead(&mut cluster, id, FIRST));
    assert_eq!(third.drain(&mut cluster).as_deref(), Ok("z=1 z=2 z=3 z=4"));
    fill_disk_briefly(&mut cluster, STORES[2]);
    assert!(matches!(last.drain(&mut cluster), Err(WatchError::FellBehind(_))));
}

#[test]
fn a_replica_that_lags_gives_no_page() {
    let mut cluster = with_feed(KeyRange::ALL);
    let mut consumer = Consumer::begin(&mut cluster, KeyRange::new("m", ""));
    run(&mut cluster, CHILD, put("z", "1"));
    fill_disk_briefly(&mut cluster, STORES[1]);
    lead(&mut cluster, CHILD, STORES[1]);
    [FIRST, STORES[2]].into_iter().for_each(|id| cluster.hang(id, "apply-0"));
    run(&mut cluster, CHILD, put("z", "2"));
    consumer.watch(&mut cluster, |_, _, _| {});
    [FIRST, STORES[2]].into_iter().for_each(|id| cluster.resume(id, "apply-0"));
    assert_eq!(consumer.drain(&mut cluster).as_deref(), Ok("z=1 z=2"));
}

#[test]
fn a_watch_does_not_wait_for_the_rows_of_a_dead_store() {
    let mut cluster = with_feed(KeyRange::ALL);
    let mut consumer = Consumer::begin(&mut cluster, KeyRange::ALL);
    run(&mut cluster, CHILD, put("z", "1"));
    cluster.pass(SECOND);
    cluster.kill(STORES[2]);
    set_time(&cluster, 120);
    cluster.pass(15 * SECOND);
    assert!(matches!(consumer.drain(&mut cluster), Err(WatchError::FellBehind(_))));
}

#[test]
fn changes_behind_a_lock_do_not_age() {
    let mut cluster = with_feed(KeyRange::ALL);
    set_short_life(&cluster);
    let mut consumer = Consumer::begin(&mut cluster, KeyRange::ALL);
    let commit = prewrite(&mut cluster, CHILD, "z", MutationKind::Put, "long");
    cluster.pass(SECOND / 4);
    run(&mut cluster, RegionId::FIRST, put("a", "1"));
    wait_in_vain(&mut cluster, &mut consumer);
    assert!(STORES.iter().all(|id| journal_bytes(&cluster, *id) > 0));
    assert!(cluster.store(STORES[2]).journal_use().held_for >= Some(Duration::from_mins(8)));
    run(&mut cluster, CHILD, commit);
    assert_eq!(consumer.drain(&mut cluster).as_deref(), Ok("z=long a=1"));
    cluster.pass(LIFE + 2 * SECOND);
    assert_eq!(STORES.map(|id| journal_bytes(&cluster, id)), [0; 3]);
    assert_eq!(cluster.store(STORES[2]).journal_use().held_for, None);
}

#[test]
fn changes_beside_a_region_without_a_leader_do_not_age() {
    let mut cluster = with_feed(KeyRange::ALL);
    set_short_life(&cluster);
    let mut consumer = Consumer::begin(&mut cluster, KeyRange::ALL);
    run(&mut cluster, RegionId::FIRST, put("a", "1"));
    cluster.pass(SECOND);
    STORES.into_iter().for_each(|id| cluster.cut(id));
    wait_in_vain(&mut cluster, &mut consumer);
    STORES.into_iter().for_each(|id| cluster.heal(id));
    cluster.pass(10 * SECOND);
    assert_eq!(consumer.drain(&mut cluster).as_deref(), Ok("a=1"));
}

#[test]
fn consumers_have_time_to_return_after_an_outage_of_all_stores() {
    let mut cluster = with_feed(KeyRange::ALL);
    let mut consumer = Consumer::begin(&mut cluster, KeyRange::ALL);
    run(&mut cluster, CHILD, put("z", "1"));
    cluster.pass(SECOND);
    set_time(&cluster, 120);
    cluster.lose_power(&STORES, &STORES);
    set_feed(&cluster, KeyRange::ALL);
    cluster.pass(30 * SECOND);
    assert_eq!(consumer.drain(&mut cluster).as_deref(), Ok("z=1"));
    cluster.pass(100 * SECOND);
    assert_eq!(STORES.map(|id| journal_bytes(&cluster, id)), [0; 3]);
}

#[test]
fn timestamps_that_jump_ahead_do_not_age_the_changes() {
    let mut cluster = with_feed(KeyRange::ALL);
    let set_days_ahead = |cluster: &Cluster, days: u64| {
        let time = WallTime(cluster.store(FIRST).now().wall.0 + days * 86_400_000);
        *cluster.placement.last_timestamp.lock().unwrap() = Some(Timestamp::at(time).0);
    };
    set_days_ahead(&cluster, 0);
    let mut consumer = Consumer::begin(&mut cluster, KeyRange::ALL);
    run(&mut cluster, CHILD, put("z", "1"));
    set_days_ahead(&cluster, 2);
    cluster.pass(5 * SECOND);
    assert_eq!(consumer.drain(&mut cluster).as_deref(), Ok("z=1"));
}
