//! Reads that need the disk wait apart from the others.

use types::{Answer, Command, KeyRange, Pair, Query, Scan};

use crate::{FIRST, cluster::Cluster, get, value};

/// Returns a store whose cache lacks the key "a", and has the key "b".
fn half_cold() -> Cluster {
    let mut cluster = Cluster::with_stores(1);
    for key in ["a", "b"] {
        cluster.put(FIRST, key, "old").expect("the store takes writes");
    }
    cluster.disk(FIRST).0.set_cold(true);
    cluster
}

#[test]
fn a_get_that_waits_for_the_disk_delays_no_hit_and_shows_the_moment_at_which_it_began() {
    let mut cluster = half_cold();
    cluster.hang(FIRST, "disk-read-0");
    let miss = cluster.start_read(FIRST, get("a"));
    assert_eq!(cluster.read(FIRST, get("b")), value("old"));
    cluster.put(FIRST, "a", "new").unwrap();
    assert_eq!(*miss.lock().unwrap(), None);
    cluster.resume(FIRST, "disk-read-0");
    assert_eq!(cluster.finish(miss), value("old"));
    assert_eq!(cluster.store(FIRST).disk_use().missed_read_count, 1);
}

#[test]
fn a_scan_that_takes_long_delays_no_get_and_repeats_no_pair() {
    let mut cluster = half_cold();
    cluster.hang(FIRST, "disk-read-1");
    let scan = Scan { range: KeyRange::ALL, limit: 9, is_key_only: true, is_reverse: true };
    let scan = cluster.start_read(FIRST, Query::Scan(scan));
    assert_eq!(["a", "b"].map(|key| cluster.read(FIRST, get(key))), [value("old"), value("old")]);
    assert_eq!(*scan.lock().unwrap(), None);
    cluster.resume(FIRST, "disk-read-1");
    assert_eq!(
        cluster.finish(scan),
        Ok(Answer::Pairs(vec![("b".into(), "".into()), ("a".into(), "".into())]))
    );
}

#[test]
fn a_ttl_query_that_misses_the_cache_tells_the_longest_life_from_an_endless_one() {
    let mut cluster = half_cold();
    let ttl =
        |cluster: &mut Cluster, key: &'static str| cluster.read(FIRST, Query::KeyTtl { key: key.into() });
    assert_eq!(["a", "c"].map(|key| ttl(&mut cluster, key)), [Some(0), None].map(|it| Ok(Answer::Ttl(it))));
    let context = store::RequestContext { region_id: types::RegionId::FIRST, ..Default::default() };
    let pair = Pair { key: "a".into(), value: "new".into(), ttl_seconds: 1 << 40 };
    cluster.submit(FIRST, context, Command::Put(pair)).unwrap();
    assert!(matches!(ttl(&mut cluster, "a"), Ok(Answer::Ttl(Some(left))) if left > 1 << 39));
    assert_eq!(cluster.store(FIRST).disk_use().missed_read_count, 3);
}
