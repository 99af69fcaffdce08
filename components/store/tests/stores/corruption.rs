//! Corruption of one region is reported with that region. A failure of the whole disk is not called corruption.

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    time::Duration,
};

use bytes::Bytes;
use engine::{KvBatch, mem::Fault};
use kv::keys;
use raft::{Echo, MessageBody};
use store::{Error, RequestContext};
use types::{Chain, Command, CompareAndSwap, LogPosition, Outcome, RegionId, StoreId};

use crate::{
    FIRST,
    cluster::{CHILD, Cluster},
    faulty::three_voters,
    get,
    logs::Lines,
    value,
};

const SECOND: Duration = Duration::from_secs(1);

/// Returns one store on which region 2 has the key "a", and [`CHILD`] has "x".
fn two_regions() -> Cluster {
    let mut cluster = Cluster::with_stores(1);
    assert_eq!(cluster.admin(FIRST, cluster.split_at(FIRST, "m", 1)), Ok(()));
    cluster.advance(SECOND);
    assert_eq!(cluster.put(FIRST, "a", "1"), Ok(Outcome::Done));
    assert_eq!(cluster.put_to(CHILD, "x", "1"), Ok(Outcome::Done));
    cluster
}

/// Overwrites a row with bytes that no codec accepts.
fn spoil(cluster: &Cluster, key: &[u8]) {
    let mut batch = KvBatch::new();
    batch.put(&[key], &[b"\xff\xff\xff"]);
    cluster.disk(FIRST).1.write(&batch).expect("memory does not fail");
}

/// Returns the regions of the errors that `action` logs.
fn reported(action: impl FnOnce()) -> Vec<RegionId> {
    let region_of = |line: &String| {
        assert!(line.contains("store::error_handler"), "one module reports all corruption: {line}");
        let id = line.split(' ').find_map(|word| word.strip_prefix("region=")?.parse().ok());
        RegionId(id.expect("the line has a region"))
    };
    Lines::of(action).iter().filter(|line| line.contains("ERROR")).map(region_of).collect()
}

/// Returns the reported regions, and the reason for which `action` ends a store.
pub(crate) fn ended(action: impl FnOnce()) -> (Vec<RegionId>, String) {
    let mut reason = String::new();
    let regions = reported(|| {
        // The cluster's `Fatal` port panics.
        let panic = catch_unwind(AssertUnwindSafe(action)).expect_err("the store ends");
        let text = panic.downcast_ref::<String>().expect("the panic has a text");
        text.strip_prefix("the store stops: ").expect("the port has panicked").clone_into(&mut reason);
    });
    (regions, reason)
}

/// Asserts that `action` ends a store for corruption of a region, with a reason that goes on with `cause`.
fn assert_ends(region_id: RegionId, cause: &str, action: impl FnOnce()) {
    let (regions, reason) = ended(action);
    assert_eq!(regions, [region_id], "{reason}");
    let expected = format!("the data of region {region_id} on this store is corrupt: {cause}");
    assert!(reason.starts_with(&expected), "{reason}");
}

#[test]
fn a_value_that_a_read_cannot_decode_is_reported_once_and_the_store_goes_on() {
    let mut cluster = two_regions();
    spoil(&cluster, &keys::join(keys::user_key(b"x")));
    let regions = reported(|| {
        for _ in 0..2 {
            let answer = cluster.read_of(FIRST, CHILD, get("x"));
            assert!(matches!(&answer, Err(Error::Refused(text)) if text.contains("corrupted")), "{answer:?}");
        }
    });
    assert_eq!(regions, [CHILD]);
    assert_eq!(cluster.read(FIRST, get("a")), value("1"));
}

#[test]
fn a_value_that_apply_cannot_decode_ends_the_store() {
    let mut cluster = two_regions();
    spoil(&cluster, &keys::join(keys::user_key(b"x")));
    let swap = CompareAndSwap { key: Bytes::from("x"), expected: None, replacement: None, ttl_seconds: 0 };
    let context = RequestContext { region_id: CHILD, ..RequestContext::default() };
    assert_ends(CHILD, "apply entries: value of key", || {
        drop(cluster.submit(FIRST, context, Command::CompareAndSwap(swap)));
    });
}

#[test]
fn a_store_that_ends_applies_no_entry_behind_the_failed_one() {
    let mut cluster = two_regions();
    spoil(&cluster, &keys::join(keys::user_key(b"a")));
    let swap = CompareAndSwap { key: Bytes::from("a"), expected: None, replacement: None, ttl_seconds: 0 };
    let context = RequestContext { region_id: RegionId::FIRST, ..RequestContext::default() };
    let appliers = ["apply-0", "apply-1"];
    for applier in appliers {
        cluster.hang(FIRST, applier);
    }
    let _swap = cluster.start_submit(FIRST, context, Command::CompareAndSwap(swap));
    cluster.advance(Duration::from_millis(10));
    let put = cluster.start_put(FIRST, "b", "1");
    cluster.advance(Duration::from_millis(10));
    cluster.fuse(FIRST).allow_stop();
    for applier in appliers {
        cluster.resume(FIRST, applier);
    }
    let answer = cluster.finish(put);
    assert!(matches!(answer, Err(Error::Undetermined(text)) if text.contains("is corrupt")), "{answer:?}");
    assert!(cluster.fuse(FIRST).is_dead());
}

#[test]
fn an_entry_that_cannot_be_read_ends_the_store() {
    let mut cluster = two_regions();
    // Nothing is flushed from here on, so the next run applies these entries again.
    cluster.hang(FIRST, "upkeep");
    assert_eq!(cluster.put_to(CHILD, "x", "2"), Ok(Outcome::Done));
    let index = cluster.status(FIRST, CHILD).expect("it lives here").last.index;
    assert_eq!(cluster.put_to(CHILD, "x", "3"), Ok(Outcome::Done));
    let disk = cluster.kill(FIRST);
    assert!(disk.corrupt_entry(CHILD, index, &mut |_| 0));
    assert_ends(CHILD, "read the log", || {
        cluster.revive(FIRST, disk);
        cluster.advance(5 * SECOND);
    });
}

#[test]
fn a_row_that_a_split_cannot_decode_ends_the_store() {
    let mut cluster = Cluster::with_stores(1);
    spoil(&cluster, &keys::region_state_key(RegionId::FIRST));
    assert_ends(RegionId::FIRST, "split a region: read: corrupted data of region 2: the region row", || {
        drop(cluster.admin(FIRST, cluster.split_at(FIRST, "m", 1)));
        cluster.advance(SECOND);
    });
}

#[test]
fn a_row_without_which_an_earlier_range_is_unknown_is_reported_and_the_store_goes_on() {
    let mut cluster = two_regions();
    spoil(&cluster, &keys::region_state_key(CHILD));
    assert_eq!(reported(|| assert_eq!(cluster.store(FIRST).range_at(CHILD, 1), None)), [CHILD]);
    assert_eq!(cluster.read_of(FIRST, CHILD, get("x")), value("1"));
}

#[test]
fn a_log_that_differs_from_its_leaders_is_reported_and_the_store_goes_on() {
    let (mut cluster, third) = (three_voters(), StoreId(1_002));
    let last = cluster.status(FIRST, RegionId::FIRST).expect("it leads").last;
    let prev = LogPosition { chain: Chain(1), ..last };
    let body = MessageBody::Append { prev, entries: Vec::new(), commit: last.index, echo: Echo::default() };
    let append = cluster.message(FIRST, third, body);
    assert_eq!(reported(|| cluster.receive(third, FIRST, append)), [RegionId::FIRST]);
}

#[test]
fn a_failed_write_ends_the_store_and_blames_no_region() {
    for (fault, doing) in [(Fault::LogSync, "write the log: "), (Fault::KvWrite, "write the data: ")] {
        let mut cluster = two_regions();
        cluster.disk(FIRST).0.fail_next(fault);
        let (regions, reason) = ended(|| drop(cluster.put_to(CHILD, "x", "2")));
        assert!(regions.is_empty() && reason.starts_with(doing), "{regions:?}: {reason}");
    }
}

#[test]
fn a_failed_write_of_a_split_is_no_corruption() {
    let mut cluster = Cluster::with_stores(1);
    // The applier writes when it reaches the command. The write that fails is the next one, behind the record.
    let appliers = ["apply-0", "apply-1"];
    for applier in appliers {
        cluster.hang(FIRST, applier);
    }
    let _split = cluster.start_admin(FIRST, cluster.split_at(FIRST, "m", 1));
    cluster.advance(Duration::from_millis(10));
    cluster.hang(FIRST, "log-writer");
    for applier in appliers {
        cluster.resume(FIRST, applier);
    }
    cluster.advance(Duration::from_millis(10));
    cluster.disk(FIRST).0.fail_next(Fault::KvWrite);
    let (regions, reason) = ended(|| {
        cluster.resume(FIRST, "log-writer");
        cluster.advance(SECOND);
    });
    assert!(
        regions.is_empty() && reason.starts_with("split a region (region 2): write"),
        "{regions:?}: {reason}"
    );
}

#[test]
fn an_error_of_the_state_machine_keeps_the_engines_cause() {
    let error = kv::Error::from(engine::Error::TooManyFiles { action: engine::DiskAction::Read });
    assert!(error.to_string().ends_with(engine::TOO_MANY_FILES), "{error}");
}
