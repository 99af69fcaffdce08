//! The fence of a restore holds whatever happens to its region.

use std::time::Duration;

use store::{Error, Lane, RequestContext, Result};
use types::{ClusterVersion, Command, KeyRange, Outcome, Pair, RegionId, Request};

use crate::{
    CHILD, FIRST,
    cluster::{Cluster, STORES, led_on},
    merges::{merge_of, two_regions_at},
};

const OWNER: u64 = 7;

fn submit(cluster: &mut Cluster, region_id: RegionId, request: Request) -> Result<Outcome> {
    let leader = cluster.leader(region_id).expect("it is led");
    let pending =
        cluster.start_request(leader, RequestContext { region_id, ..RequestContext::default() }, request);
    cluster.finish(pending)
}

fn fence(least_owner: u64) -> Request {
    Command::Fence { range: KeyRange::new("m", ""), least_owner }.into()
}

fn put(owner: u64) -> Request {
    Request {
        owner,
        ..Command::Put(Pair { key: "z".into(), value: owner.to_string().into(), ttl_seconds: 0 }).into()
    }
}

fn check_fenced(cluster: &mut Cluster, region_id: RegionId) {
    for passing in [fence(1), put(0), put(OWNER)] {
        assert_eq!(submit(cluster, region_id, passing), Ok(Outcome::Done));
    }
    let delete =
        Request { owner: OWNER - 1, ..Command::DeleteRange { range: KeyRange::new("m", "") }.into() };
    for former in [put(OWNER - 1), delete] {
        assert!(
            matches!(submit(cluster, region_id, former), Err(Error::Invalid(text)) if text.contains("another command"))
        );
    }
    cluster.advance(Duration::from_secs(1));
    assert_eq!(STORES.map(|store| cluster.stored(store, "z")), STORES.map(|_| Some(b"7".to_vec())));
}

#[test]
fn a_fence_outlives_a_snapshot_lost_power_and_a_split() {
    let mut cluster = Cluster::with_stores(3);
    assert_eq!(submit(&mut cluster, RegionId::FIRST, fence(OWNER)), Ok(Outcome::Done));
    cluster.grow_to_three_voters();
    assert!(cluster.sent.iter().any(|(lane, _)| *lane == Lane::Snapshot));
    assert_eq!(cluster.admin(FIRST, led_on(STORES[2])), Ok(()));
    check_fenced(&mut cluster, RegionId::FIRST);
    assert_eq!(cluster.admin(STORES[2], cluster.split_at(STORES[2], "m", 9)), Ok(()));
    cluster.lose_power(&STORES, &STORES);
    cluster.advance(Duration::from_secs(10));
    check_fenced(&mut cluster, CHILD);
    assert!(submit(&mut cluster, RegionId::FIRST, fence(OWNER)).is_err(), "it no longer has these keys");
}

#[test]
fn a_fence_needs_version_3_and_outlives_a_merge() {
    let mut cluster = two_regions_at(ClusterVersion(2), STORES[1]);
    assert!(
        [fence(OWNER), put(OWNER)].into_iter().all(|request| submit(&mut cluster, CHILD, request).is_err())
    );
    cluster.upgrade(ClusterVersion::LATEST);
    assert_eq!(
        cluster.store(STORES[1]).led_parts(&KeyRange::new("a", "x")),
        [(CHILD, KeyRange::new("m", "x"))]
    );
    assert_eq!(submit(&mut cluster, CHILD, fence(OWNER)), Ok(Outcome::Done));
    assert_eq!(cluster.admin(FIRST, merge_of(&cluster, 8).expect("both are led")), Ok(()));
    check_fenced(&mut cluster, RegionId::FIRST);
}
