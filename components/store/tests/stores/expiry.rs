//! The removal of expired values (decision 0044).

use std::time::Duration;

use store::RequestContext;
use types::{Answer, ClusterVersion, Command, KeyRange, Pair, Query, RegionId, Scan, StoreId};

use crate::{
    FIRST,
    clocks::{DAY_MS, exists, put_for, set_all_ahead},
    cluster::{CHILD, Cluster, STORES, led_on},
};

/// Returns the number of stores that have a row for a key.
fn replicas(cluster: &Cluster, key: &str) -> usize {
    cluster.stores().into_iter().filter(|id| cluster.stored(*id, key).is_some()).count()
}

fn pass(cluster: &mut Cluster, seconds: u64) {
    cluster.pass(Duration::from_secs(seconds));
}

#[test]
fn values_leave_every_replica_of_a_region_that_sleeps_each_after_its_expiry() {
    let mut cluster = Cluster::three_voters();
    for (key, ttl_seconds) in [("early", 10), ("late", 40), ("lasting", 0)] {
        put_for(&mut cluster, key, ttl_seconds);
    }
    let mut replicas_after = |seconds| {
        pass(&mut cluster, seconds);
        ["early", "late", "lasting"].map(|key| replicas(&cluster, key))
    };
    assert_eq!([9, 6, 24, 11].map(&mut replicas_after), [[3, 3, 3], [0, 3, 3], [0, 3, 3], [0, 0, 3]]);
    let index = cluster.last_index(FIRST);
    pass(&mut cluster, 100);
    assert_eq!(cluster.last_index(FIRST), index, "nothing is left to do");
    assert!(cluster.status(FIRST, RegionId::FIRST).unwrap().is_asleep);
}

#[test]
fn a_removal_survives_a_split_another_leader_and_a_power_loss() {
    let mut cluster = Cluster::three_voters();
    ["a", "z"].into_iter().for_each(|key| put_for(&mut cluster, key, 20));
    pass(&mut cluster, 5);
    cluster.admin(FIRST, cluster.split_at(FIRST, "m", 7)).unwrap();
    cluster.admin(FIRST, led_on(STORES[1])).unwrap();
    cluster.lose_power(&STORES, &STORES);
    pass(&mut cluster, 5);
    assert!(cluster.leader(CHILD).is_some());
    assert_eq!(["a", "z"].map(|key| replicas(&cluster, key)), [3, 3]);
    pass(&mut cluster, 20);
    assert_eq!(["a", "z"].map(|key| replicas(&cluster, key)), [0, 0]);
}

#[test]
fn a_value_that_is_renewed_between_the_search_and_the_removal_stays() {
    let mut cluster = Cluster::three_voters();
    cluster.hang(FIRST, "remover");
    ["lock", "old"].into_iter().for_each(|key| put_for(&mut cluster, key, 1));
    pass(&mut cluster, 5);
    cluster.hang(FIRST, "raft-0");
    let renewal = cluster.start_put(FIRST, "lock", "renewed");
    cluster.resume(FIRST, "remover");
    cluster.settle();
    cluster.resume(FIRST, "raft-0");
    cluster.finish(renewal).unwrap();
    pass(&mut cluster, 1);
    assert_eq!(["lock", "old"].map(|key| replicas(&cluster, key)), [3, 0]);
}

#[test]
fn nothing_is_removed_by_a_time_to_which_all_clocks_have_just_jumped() {
    let mut cluster = Cluster::three_voters();
    put_for(&mut cluster, "lock", 3_600);
    set_all_ahead(&mut cluster, DAY_MS);
    assert!(!exists(&mut cluster, "lock"));
    STORES.into_iter().for_each(|id| cluster.store(id).remove_expired(FIRST));
    pass(&mut cluster, 60);
    set_all_ahead(&mut cluster, 0);
    assert!(exists(&mut cluster, "lock"));
}

/// A region that began in version 1 has no estimate of its expiries.
#[test]
fn values_of_version_1_are_removed_too() {
    let mut cluster = Cluster::three_voters();
    let put = Command::Put(Pair { key: "old".into(), value: "1".into(), ttl_seconds: 10 });
    cluster.apply_old_entries(RegionId::FIRST, ClusterVersion(1), [put.into()]);
    assert_eq!(replicas(&cluster, "old"), 3);
    pass(&mut cluster, 15);
    assert_eq!(replicas(&cluster, "old"), 0);
}

#[test]
fn a_few_expired_values_among_many_others_go_only_on_request() {
    let mut cluster = Cluster::three_voters();
    cluster.put(FIRST, "large", &"x".repeat(10_000)).unwrap();
    put_for(&mut cluster, "small", 1);
    pass(&mut cluster, 30);
    assert_eq!(replicas(&cluster, "small"), 3);
    cluster.store(FIRST).remove_expired(STORES[2]);
    assert_eq!(cluster.store(FIRST).disk_use().regions_left, 1);
    pass(&mut cluster, 1);
    let progress = cluster.store(FIRST).disk_use();
    assert_eq!((replicas(&cluster, "small"), progress.regions_left, progress.regions_failed), (0, 0, 0));
}

#[test]
fn a_full_disk_does_not_hold_the_removal_up() {
    let mut cluster = Cluster::three_voters();
    put_for(&mut cluster, "cached", 10);
    STORES.into_iter().for_each(|id| cluster.set_free_bytes(id, 200 << 20));
    pass(&mut cluster, 2);
    assert!(matches!(cluster.put_to(RegionId::FIRST, "more", "1"), Err(store::Error::DiskFull(_))));
    pass(&mut cluster, 15);
    assert_eq!(replicas(&cluster, "cached"), 0);
}

/// Returns a cluster whose keys `s00` to `s99` have expired, and are too few of the region's bytes for a search.
fn after_a_wave() -> Cluster {
    let mut cluster = Cluster::three_voters();
    cluster.put(FIRST, "large", &"x".repeat(100_000)).expect("it leads");
    for at in 0..100 {
        let context = RequestContext { region_id: RegionId::FIRST, ..RequestContext::default() };
        let pair = Pair { key: format!("s{at:02}").into(), value: "1".into(), ttl_seconds: 5 };
        cluster.submit(FIRST, context, Command::Put(pair)).expect("it leads");
    }
    pass(&mut cluster, 15);
    cluster
}

fn scan_from(cluster: &mut Cluster, store_id: StoreId, start_key: &'static str) {
    let scan = Scan { range: KeyRange::new(start_key, "t"), limit: 1, is_key_only: false, is_reverse: false };
    assert_eq!(cluster.read_replica(store_id, Query::Scan(scan)), Ok(Answer::Pairs(Vec::new())));
}

#[test]
fn many_expired_values_that_a_scan_passes_on_any_replica_are_removed() {
    for store_id in [FIRST, STORES[1]] {
        let mut cluster = after_a_wave();
        scan_from(&mut cluster, store_id, "s90");
        pass(&mut cluster, 10);
        assert_eq!(replicas(&cluster, "s99"), 3, "a few cost less than their removal");
        scan_from(&mut cluster, store_id, "s01");
        pass(&mut cluster, 10);
        assert_eq!(["s00", "s01", "s99"].map(|key| replicas(&cluster, key)), [3, 0, 0]);
    }
}

#[test]
fn a_split_after_the_scan_limits_the_removal_to_the_region() {
    for (split_key, expected) in [("s50", [0, 3]), ("m", [3, 3])] {
        let mut cluster = after_a_wave();
        cluster.put(FIRST, "z", &"x".repeat(100_000)).unwrap();
        scan_from(&mut cluster, FIRST, "s");
        cluster.admin(FIRST, cluster.split_at(FIRST, split_key, 7)).unwrap();
        pass(&mut cluster, 10);
        assert_eq!(["s49", "s50"].map(|key| replicas(&cluster, key)), expected);
    }
}
