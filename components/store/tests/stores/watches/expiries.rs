//! Expiries as changes. Each region also has a large value, so that no search would be worth the space that it frees.

use std::ops::ControlFlow;

use types::ClusterVersion;

use super::*;
use crate::merges::two_regions_on;

fn brief(key: &str, ttl_seconds: u64) -> Command {
    Command::Put(Pair { key: key.to_owned().into(), value: "v".into(), ttl_seconds })
}

fn with_large_values(cluster: Cluster) -> Cluster {
    let mut cluster = two_regions_on(cluster, STORES[1]);
    set_time(&cluster, 0);
    for (region_id, key) in [(RegionId::FIRST, "a"), (CHILD, "z")] {
        run(&mut cluster, region_id, put(key, &"v".repeat(100_000)));
    }
    cluster
}

fn watch_all(cluster: &mut Cluster) -> Consumer {
    set_feed(cluster, KeyRange::ALL);
    Consumer::begin(cluster, KeyRange::ALL)
}

/// Returns the changes up to a time that lies these seconds ahead, sorted.
fn changes_after(cluster: &mut Cluster, consumer: &mut Consumer, seconds: u32) -> String {
    cluster.pass(seconds * SECOND);
    let changes = consumer.drain(cluster).expect("it is served");
    let mut changes = Vec::from_iter(changes.split(' '));
    changes.sort_unstable();
    changes.join(" ")
}

#[test]
fn keys_from_before_the_feed_expire_in_a_region_that_sleeps_and_nowhere_else() {
    let mut cluster = with_large_values(Cluster::with_stores(3));
    for (region_id, key, ttl_seconds) in [(RegionId::FIRST, "b", 5), (CHILD, "n", 20), (CHILD, "o", 100)] {
        run(&mut cluster, region_id, brief(key, ttl_seconds));
    }
    // Such a search finds that too little will expire to search again.
    cluster.store(STORES[1]).remove_expired(STORES[1]);
    cluster.pass(SECOND);
    set_feed(&cluster, KeyRange::new("m", ""));
    let mut consumer = Consumer::begin(&mut cluster, KeyRange::new("m", ""));
    assert_eq!(changes_after(&mut cluster, &mut consumer, 12), "");
    assert_eq!(changes_after(&mut cluster, &mut consumer, 9), "-n");
    assert_eq!(changes_after(&mut cluster, &mut consumer, 70), "");
    assert!(cluster.status(STORES[1], CHILD).unwrap().is_asleep);
    assert_eq!(changes_after(&mut cluster, &mut consumer, 11), "-o");
    assert!(cluster.stored(FIRST, "b").is_some(), "a region outside of the feed is not searched");
}

#[test]
fn a_replica_that_cannot_read_an_expired_value_goes_into_quarantine_and_keeps_no_journal_without_it() {
    let mut cluster = with_large_values(Cluster::with_stores(3));
    let mut consumer = watch_all(&mut cluster);
    run(&mut cluster, RegionId::FIRST, brief("b", 8));
    assert_eq!(changes_after(&mut cluster, &mut consumer, 3), "b=v");
    crate::quarantine::overwrite(&cluster, STORES[2], "b", b"\xff\xff\xff");
    assert_eq!(changes_after(&mut cluster, &mut consumer, 9), "-b");
    let is_quarantined = |store| cluster.status(store, RegionId::FIRST).unwrap().is_quarantined;
    assert_eq!(STORES.map(is_quarantined), [false, false, true]);
}

#[test]
fn a_lock_that_is_renewed_costs_no_search_and_no_entry_until_it_expires() {
    let mut cluster = with_large_values(Cluster::with_stores(3));
    let mut consumer = watch_all(&mut cluster);
    run(&mut cluster, RegionId::FIRST, brief("lock", 8));
    assert_eq!(changes_after(&mut cluster, &mut consumer, 3), "lock=v");
    cluster.hang(FIRST, "remover");
    let index = cluster.last_index(FIRST);
    for _ in 0..10 {
        run(&mut cluster, RegionId::FIRST, brief("lock", 5));
        cluster.pass(2 * SECOND);
    }
    assert_eq!(cluster.last_index(FIRST).since(index), 10);
    assert_eq!(changes_after(&mut cluster, &mut consumer, 5), format!("-lock{}", " lock=v".repeat(10)));
    assert_eq!(cluster.last_index(FIRST).since(index), 11);
}

#[test]
fn an_expiry_survives_a_merge_a_split_a_power_loss_and_another_leader() {
    let mut cluster = with_large_values(Cluster::with_stores(3));
    for (key, ttl_seconds) in [("n", 10), ("o", 20), ("p", 45), ("q", 60)] {
        run(&mut cluster, CHILD, brief(key, ttl_seconds));
    }
    run(&mut cluster, RegionId::FIRST, brief("b", 20));
    let mut consumer = watch_all(&mut cluster);
    cluster.pass(4 * SECOND);
    merge(&mut cluster);
    assert_eq!(changes_after(&mut cluster, &mut consumer, 8), "-n");
    let child = split(&mut cluster, "m");
    assert_eq!(changes_after(&mut cluster, &mut consumer, 10), "-b -o");
    cluster.lose_power(&STORES, &STORES);
    set_feed(&cluster, KeyRange::ALL);
    assert_eq!(changes_after(&mut cluster, &mut consumer, 25), "-p");
    let leader = cluster.leader(child).unwrap();
    let next = STORES.into_iter().find(|id| *id != leader).unwrap();
    assert_eq!(cluster.admin_of(leader, child, led_on(next)), Ok(()));
    assert_eq!(changes_after(&mut cluster, &mut consumer, 15), "-q");
}

#[test]
fn a_replica_that_has_got_its_keys_by_a_snapshot_announces_their_expiry() {
    let mut cluster = Cluster::with_stores(3);
    set_time(&cluster, 0);
    run(&mut cluster, RegionId::FIRST, put("a", &"v".repeat(100_000)));
    run(&mut cluster, RegionId::FIRST, brief("b", 20));
    let mut consumer = watch_all(&mut cluster);
    cluster.grow_to_three_voters();
    assert_eq!(cluster.admin(FIRST, led_on(STORES[2])), Ok(()));
    assert_eq!(changes_after(&mut cluster, &mut consumer, 21), "-b");
}

#[test]
fn more_keys_expire_than_a_timetable_holds() {
    let mut cluster = with_large_values(Cluster::with_stores(3));
    let mut consumer = watch_all(&mut cluster);
    let key = |number: u64| format!("n{number:05}{}", "k".repeat(4_000));
    let key_count = cluster.ledger(FIRST).limit_bytes() / 8 / 4_000 * 2;
    for number in 0..key_count {
        run(&mut cluster, CHILD, brief(&key(number), 10 + number % 10));
    }
    cluster.is_forgetful = true;
    let changes = changes_after(&mut cluster, &mut consumer, 23);
    assert_eq!(changes.split(' ').filter(|it| it.starts_with('-')).count() as u64, key_count);
}

#[test]
fn an_expiry_is_no_change_until_version_5_is_active() {
    let mut cluster = with_large_values(Cluster::unfinalized(3));
    let mut consumer = watch_all(&mut cluster);
    [brief("n", 1), brief("o", 15)].into_iter().for_each(|command| run(&mut cluster, CHILD, command));
    cluster.pass(2 * SECOND);
    cluster.store(STORES[1]).remove_expired(STORES[1]);
    assert_eq!(changes_after(&mut cluster, &mut consumer, 2), "n=v o=v");
    assert_eq!(STORES.map(|id| cluster.stored(id, "n")), [None, None, None]);
    cluster.finalize();
    assert_eq!(changes_after(&mut cluster, &mut consumer, 13), "-o");
}

#[test]
fn a_value_of_version_1_goes_without_a_change_because_a_replica_may_lack_it() {
    let mut cluster = with_large_values(Cluster::with_stores(3));
    cluster.apply_old_entries(CHILD, ClusterVersion(1), [brief("n", 20).into()]);
    assert!(cluster.stored(FIRST, "n").is_some());
    let mut consumer = watch_all(&mut cluster);
    assert_eq!(changes_after(&mut cluster, &mut consumer, 25), "");
    assert_eq!(cluster.stored(FIRST, "n"), None);
}

#[test]
fn a_replica_that_applies_a_put_and_its_removal_in_one_round_writes_the_same_row() {
    let mut cluster = with_large_values(Cluster::with_stores(3));
    run(&mut cluster, CHILD, brief("p", 1));
    cluster.pass(SECOND);
    ["apply-0", "apply-1"].into_iter().for_each(|actor| cluster.hang(STORES[2], actor));
    run(&mut cluster, CHILD, brief("n", 1));
    cluster.pass(SECOND);
    set_feed(&cluster, KeyRange::ALL);
    cluster.pass(4 * SECOND);
    ["apply-0", "apply-1"].into_iter().for_each(|actor| cluster.resume(STORES[2], actor));
    cluster.pass(SECOND);
    let [first, second, third] = STORES.map(|id| {
        let mut rows = Vec::new();
        let scanned = cluster.disk(id).1.snapshot().scan(&[0], &[0xff], false, &mut |key, value| {
            rows.extend(kv::journal::parse_row_key(key).map(|(position, _)| (position, value.to_vec())));
            ControlFlow::Continue(())
        });
        scanned.map(|()| rows).unwrap()
    });
    assert_eq!(first.len(), 1);
    assert_eq!([&second, &third], [&first; 2]);
}
