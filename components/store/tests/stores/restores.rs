//! The fence of a restore holds whatever happens to its region.

use std::time::Duration;

use store::{Error, Lane, RequestContext, Result};
use types::{Command, CompareAndSwap, KeyRange, Outcome, Pair, Query, RegionId, Request, Scan, SessionStamp};

use crate::{
    CHILD, FIRST,
    cluster::{Cluster, STORES, led_on},
    merges::{merge_of, two_regions},
};

const OWNER: u64 = 7;

fn submit(cluster: &mut Cluster, region_id: RegionId, request: Request) -> Result<Outcome> {
    let leader = cluster.leader(region_id).expect("it is led");
    let pending =
        cluster.start_request(leader, RequestContext { region_id, ..RequestContext::default() }, request);
    cluster.finish(pending)
}

fn fence(least_owner: u64) -> Request {
    Command::Fence { range: KeyRange::new("m", ""), least_owner, closed: None }.into()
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
fn a_fence_outlives_a_merge() {
    let mut cluster = two_regions(STORES[1]);
    assert_eq!(
        cluster.store(STORES[1]).led_parts(&KeyRange::new("a", "x")),
        [(CHILD, KeyRange::new("m", "x"))]
    );
    assert_eq!(submit(&mut cluster, CHILD, fence(OWNER)), Ok(Outcome::Done));
    assert_eq!(cluster.admin(FIRST, merge_of(&cluster, 8).expect("both are led")), Ok(()));
    check_fenced(&mut cluster, RegionId::FIRST);
}

/// Closes the keys from "x" on.
fn close(least_owner: u64) -> Request {
    let closed = Some(Box::new(KeyRange::new("x", "")));
    Command::Fence { range: KeyRange::new("x", ""), least_owner, closed }.into()
}

#[test]
fn a_fence_closes_no_range_until_version_5_is_active() {
    let mut cluster = Cluster::unfinalized(1);
    assert_eq!(submit(&mut cluster, RegionId::FIRST, fence(OWNER)), Ok(Outcome::Done));
    assert!(matches!(submit(&mut cluster, RegionId::FIRST, close(OWNER)), Err(Error::Busy { .. })));
    cluster.finalize();
    assert_eq!(submit(&mut cluster, RegionId::FIRST, close(OWNER)), Ok(Outcome::Done));
}

pub(crate) fn is_closed<T>(result: Result<T>) -> bool {
    matches!(result, Err(Error::Invalid(text)) if text.contains("a restore of these keys has not ended"))
}

fn scan(start_key: &'static str, end_key: &'static str) -> Scan {
    Scan { range: KeyRange::new(start_key, end_key), limit: 9, is_key_only: false, is_reverse: false }
}

/// Tries each kind of request on the key "z", and on "n" or keys around it, which are in the same region.
fn check_closed(cluster: &mut Cluster, region_id: RegionId, is_meant: bool) {
    let leader = cluster.leader(region_id).expect("it is led");
    for (name, end_key, is_refused) in [("z", "", is_meant), ("n", "x", false)] {
        let (key, range) = (bytes::Bytes::from(name), KeyRange::new("n", end_key));
        let pair = Pair { key: key.clone(), value: "new".into(), ttl_seconds: 0 };
        let swap = CompareAndSwap { key: key.clone(), expected: None, replacement: None, ttl_seconds: 0 };
        for command in [
            Command::Put(pair.clone()),
            Command::BatchPut { pairs: vec![Pair { key: "o".into(), ..pair.clone() }, pair] },
            Command::Delete { key: key.clone() },
            Command::BatchDelete { keys: vec!["o".into(), key.clone()] },
            Command::DeleteRange { range: range.clone() },
            Command::CompareAndSwap(swap),
        ] {
            let result = submit(cluster, region_id, command.clone().into());
            assert!(if is_refused { is_closed(result) } else { result.is_ok() }, "{command:?}");
        }
        for query in [
            Query::Get { key: key.clone() },
            Query::KeyTtl { key: key.clone() },
            Query::BatchGet { keys: vec!["o".into(), key] },
            Query::Scan(scan("n", end_key)),
            Query::BatchScan { scans: vec![scan("n", "o"), scan("o", end_key)] },
            Query::Checksum { ranges: vec![range] },
        ] {
            let result = cluster.read_of(leader, region_id, query.clone());
            assert!(if is_refused { is_closed(result) } else { result.is_ok() }, "{query:?}");
        }
    }
}

#[test]
fn a_closed_range_refuses_clients_after_a_snapshot_lost_power_and_a_split() {
    let mut cluster = Cluster::with_stores(3);
    assert_eq!(submit(&mut cluster, RegionId::FIRST, close(OWNER)), Ok(Outcome::Done));
    check_closed(&mut cluster, RegionId::FIRST, true);
    assert_eq!(submit(&mut cluster, RegionId::FIRST, put(OWNER)), Ok(Outcome::Done));
    assert!(is_closed(submit(&mut cluster, RegionId::FIRST, put(OWNER + 1))), "any client can name an owner");
    cluster.grow_to_three_voters();
    assert!(is_closed(cluster.read_replica(STORES[1], Query::Get { key: "z".into() })));
    assert_eq!(cluster.admin(FIRST, led_on(STORES[2])), Ok(()));
    check_closed(&mut cluster, RegionId::FIRST, true);
    assert_eq!(cluster.admin(STORES[2], cluster.split_at(STORES[2], "m", 9)), Ok(()));
    cluster.advance(Duration::from_secs(1));
    check_closed(&mut cluster, CHILD, true);
    cluster.lose_power(&STORES, &STORES);
    cluster.advance(Duration::from_secs(10));
    check_closed(&mut cluster, CHILD, true);
    assert_eq!(STORES.map(|store| cluster.stored(store, "z")), STORES.map(|_| Some(b"7".to_vec())));
    let leader = cluster.leader(RegionId::FIRST).expect("it is led");
    assert!(cluster.read(leader, Query::Scan(scan("", ""))).is_ok(), "the scan ends with its region");
}

#[test]
fn a_closed_range_outlives_a_merge_and_late_fences_neither_open_nor_close_it() {
    let mut cluster = two_regions(STORES[1]);
    assert_eq!(submit(&mut cluster, CHILD, close(OWNER)), Ok(Outcome::Done));
    assert_eq!(cluster.admin(FIRST, merge_of(&cluster, 8).expect("both are led")), Ok(()));
    for (request, is_meant) in [(fence(OWNER), true), (fence(OWNER + 1), false), (close(OWNER), false)] {
        assert_eq!(submit(&mut cluster, RegionId::FIRST, request), Ok(Outcome::Done));
        check_closed(&mut cluster, RegionId::FIRST, is_meant);
    }
    assert!(!cluster.store(FIRST).may_be_closed(RegionId::FIRST), "reads look at the fence no more");
}

#[test]
fn a_write_from_before_the_range_closed_keeps_its_answer() {
    let mut cluster = Cluster::with_stores(1);
    cluster.store(FIRST).note_timestamp(9);
    let write = |sequence| {
        let session =
            Some(SessionStamp { client_id: 5, sequence, low_water_mark: 1, is_part: false, holder: 0 });
        Request { session, ..put(0) }
    };
    for request in [write(1), close(OWNER), write(1)] {
        assert_eq!(submit(&mut cluster, RegionId::FIRST, request), Ok(Outcome::Done));
    }
    assert!(is_closed(submit(&mut cluster, RegionId::FIRST, write(2))));
}

#[test]
fn a_read_whose_snapshot_is_from_before_the_end_of_a_restore_is_refused() {
    let mut cluster = Cluster::three_voters();
    assert_eq!(submit(&mut cluster, RegionId::FIRST, close(OWNER)), Ok(Outcome::Done));
    cluster.advance(Duration::from_secs(1));
    let follower = STORES[1];
    // The first read from a follower would wait for its committed entries.
    assert!(is_closed(cluster.read_replica(follower, Query::Get { key: "z".into() })));
    cluster.hang(follower, "apply-0");
    for request in [put(OWNER), fence(OWNER + 1)] {
        assert_eq!(submit(&mut cluster, RegionId::FIRST, request), Ok(Outcome::Done));
    }
    cluster.advance(crate::COMMIT_WAIT);
    cluster.run_behind_next_snapshot(follower, "apply-0");
    let any_state = types::ReplicaRead { token: Some(types::Token::default()), staleness_max: None };
    let context = RequestContext {
        region_id: RegionId::FIRST,
        replica_read: Some(any_state),
        ..RequestContext::default()
    };
    let (sender, answer) = std::sync::mpsc::channel();
    let responder = store::Responder::new(move |result| drop(sender.send(result)));
    cluster.store(follower).read(vec![store::ReadRequest {
        context,
        query: Query::Get { key: "z".into() },
        responder,
    }]);
    cluster.settle();
    assert!(!cluster.store(follower).may_be_closed(RegionId::FIRST), "the follower has applied the end");
    assert!(is_closed(answer.try_recv().expect("it is answered")));
}
