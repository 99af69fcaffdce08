//! The load that a store counts for its regions.

use store::{RegionLoad, RequestContext};
use types::{Command, KeyRange, Query, RegionId, Scan, StoreId};

use super::{FIRST, cluster::Cluster};

const SECOND: StoreId = StoreId(1_001);

#[test]
fn a_write_counts_on_its_leader_and_a_read_where_it_is_answered() {
    let mut cluster = Cluster::three_voters();
    let [leader, other_consumer, follower] = [FIRST, FIRST, SECOND].map(|id| cluster.store(id).meter_load());
    let get = || Query::Get { key: "key".into() };
    cluster.put(FIRST, "key", "value").expect("it leads");
    cluster.put(FIRST, "k", "v").expect("it leads");
    cluster.put(SECOND, "key", "refused").expect_err("it follows");
    cluster.read(FIRST, get()).expect("it leads");
    cluster.read_replica(SECOND, get()).expect("it has a copy");

    let read = RegionLoad { read_count: 1, read_bytes: 5, ..RegionLoad::default() };
    let written_bytes = ("keyvalue".len() + "kv".len() + 2 * kv::limits::PAIR_OVERHEAD_BYTES) as u64;
    let both = RegionLoad { write_count: 2, written_bytes, ..read };
    assert_eq!(follower.take(), [(RegionId::FIRST, read)].into());
    assert_eq!(leader.take(), [(RegionId::FIRST, both)].into());
    assert_eq!(leader.take(), [].into());
    assert_eq!(other_consumer.take(), [(RegionId::FIRST, both)].into());
}

#[test]
fn a_scan_of_many_slices_counts_once() {
    let mut cluster = Cluster::with_much_memory();
    let value = "v".repeat(100_000);
    for at in 10..50 {
        cluster.put(FIRST, &at.to_string(), &value).expect("it leads");
    }
    let meter = cluster.store(FIRST).meter_load();
    let scan = Scan { range: KeyRange::ALL, limit: 100, is_key_only: false, is_reverse: false };
    cluster.read(FIRST, Query::Scan(scan)).expect("it leads");
    let load = RegionLoad { read_count: 1, read_bytes: 40 * 100_002, ..RegionLoad::default() };
    assert_eq!(meter.take(), [(RegionId::FIRST, load)].into());
}

#[test]
fn a_purge_and_an_empty_scan_only_pass_through_and_a_missed_get_does_not() {
    let mut cluster = Cluster::with_stores(1);
    cluster.put(FIRST, "key", "value").expect("it leads");
    let meter = cluster.store(FIRST).meter_load();
    let context = RequestContext { region_id: RegionId::FIRST, ..RequestContext::default() };
    cluster
        .submit(FIRST, context, Command::DeleteRange { range: KeyRange::new("a", "z") })
        .expect("it leads");
    let scan = Scan { range: KeyRange::ALL, limit: 100, is_key_only: false, is_reverse: false };
    cluster.read(FIRST, Query::Scan(scan)).expect("it leads");
    cluster.read(FIRST, Query::Get { key: "key".into() }).expect("it leads");
    let load = meter.take()[&RegionId::FIRST];
    assert_eq!((load.write_count, load.read_count, load.passing_count), (1, 2, 2));
}
