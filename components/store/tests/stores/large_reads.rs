//! Scans and checksums for which their region is too large.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use bytes::Bytes;
use store::{Error, ReadRequest, RequestContext, Responder, Result};
use types::{Answer, KeyRange, Query, RegionId, Scan, StoreId};

use crate::{
    FIRST,
    clocks::TrueTime,
    cluster::{CHILD, Cluster, Pending},
};

/// Writes 10 MiB under the keys "00" to "39".
fn fill(cluster: &mut Cluster) {
    for number in 0..40 {
        cluster.put(FIRST, &format!("{number:02}"), &"v".repeat(256 << 10)).expect("it is written");
        cluster.advance(Duration::from_millis(200));
    }
}

fn filled() -> Cluster {
    let mut cluster = Cluster::with_large_regions(1);
    fill(&mut cluster);
    cluster
}

fn scan(is_reverse: bool) -> Query {
    Query::Scan(Scan { range: KeyRange::ALL, limit: 10_240, is_key_only: false, is_reverse })
}

fn count(result: Result<Answer>) -> Result<u64> {
    result.map(|answer| match answer {
        Answer::Pairs(pairs) => pairs.len() as u64,
        Answer::Checksum { total_pairs, .. } => total_pairs,
        Answer::Value(_) | Answer::Ttl(_) | Answer::Txn(_) => panic!("{answer:?}"),
    })
}

fn wanted_keys(cluster: &mut Cluster) -> Vec<Bytes> {
    cluster.advance(Duration::from_millis(10));
    cluster.take_oversized().into_iter().flat_map(|region| region.keys).collect()
}

/// Lets time pass whenever a disk reader asks whether its client has left, which it does before each slice.
struct SlowSlices {
    time: Arc<TrueTime>,
    each: Duration,
    /// The slices after which the client leaves; `None` until a disk reader has the read.
    left_count: Mutex<Option<u64>>,
}

impl SlowSlices {
    fn has_left(self: &Arc<Self>) -> bool {
        let mut left_count = self.left_count.lock().expect("no test panics here");
        let Some(count) = *left_count else { return false };
        self.time.pass(self.each);
        *left_count = Some(count.saturating_sub(1));
        count == 0
    }
}

/// Reads a checksum of which each slice takes `each`, for a client that leaves after `slices_max` of them.
fn slow_checksum(cluster: &mut Cluster, each: Duration, slices_max: u64) -> Result<u64> {
    let slices = Arc::new(SlowSlices { time: cluster.true_time(), each, left_count: Mutex::new(None) });
    let pending = Pending::default();
    let answered = Arc::clone(&pending);
    let answer = move |_, result, _| *answered.lock().expect("no test panics here") = Some(result);
    let responder = Responder::for_client(Arc::clone(&slices), SlowSlices::has_left, answer);
    let context = RequestContext { region_id: RegionId::FIRST, ..RequestContext::default() };
    let query = Query::Checksum { ranges: vec![KeyRange::ALL] };
    cluster.hang(FIRST, "disk-read-1");
    cluster.store(FIRST).read(vec![ReadRequest { context, query, responder }]);
    cluster.advance(Duration::from_millis(10));
    *slices.left_count.lock().expect("no test panics here") = Some(slices_max);
    cluster.resume(FIRST, "disk-read-1");
    count(cluster.finish(pending))
}

#[test]
fn a_scan_that_outgrows_an_answer_has_its_region_split_so_that_the_next_attempt_fits() {
    for (is_reverse, key, region_id, pair_count) in
        [(false, "16", RegionId::FIRST, 16), (true, "27", CHILD, 13)]
    {
        let mut cluster = filled();
        let refused = count(cluster.read(FIRST, scan(is_reverse)));
        assert!(matches!(refused, Err(Error::Busy { .. })), "{refused:?}");
        assert_eq!(wanted_keys(&mut cluster), [key]);
        let split = cluster.split_at(FIRST, key, 7);
        assert_eq!(cluster.admin(FIRST, split), Ok(()));
        cluster.advance(Duration::from_secs(1));
        assert_eq!(count(cluster.read_of(FIRST, region_id, scan(is_reverse))), Ok(pair_count));
    }
}

#[test]
fn a_checksum_that_does_not_end_in_time_has_its_region_split_at_each_few_seconds_of_work() {
    let (mut cluster, slice_time) = (filled(), Duration::from_secs(3));
    assert_eq!(slow_checksum(&mut cluster, Duration::from_secs(2), u64::MAX), Ok(40));
    assert!(slow_checksum(&mut cluster, Duration::from_millis(10), 5).is_err());
    assert_eq!(wanted_keys(&mut cluster), [""; 0], "one was complete, and the other has hardly worked");
    assert!(slow_checksum(&mut cluster, slice_time, 5).is_err());
    assert_eq!(wanted_keys(&mut cluster), ["08", "16"], "its client has left");
    let mut cluster = filled();
    let refused = slow_checksum(&mut cluster, 2 * slice_time, u64::MAX);
    assert!(matches!(refused, Err(Error::Busy { .. })), "{refused:?}");
    assert_eq!(wanted_keys(&mut cluster).len(), 5, "the store's own time is over");
}

#[test]
fn an_answer_that_no_split_would_help_is_refused_for_good() {
    let mut cluster = filled();
    let keys = (0..40).map(|number| format!("{number:02}").into()).collect();
    let short = Scan { range: KeyRange::new("00", "08"), limit: 9, is_key_only: false, is_reverse: false };
    for query in [Query::BatchGet { keys }, Query::BatchScan { scans: vec![short; 5] }] {
        let refused = count(cluster.read(FIRST, query));
        assert!(matches!(&refused, Err(Error::Invalid(text)) if text.contains("fewer")), "{refused:?}");
    }
    assert_eq!(wanted_keys(&mut cluster), [""; 0]);
}

#[test]
fn an_answer_of_tiny_pairs_is_refused_by_the_memory_that_it_holds() {
    let mut cluster = Cluster::with_large_regions(1);
    for number in 0..100 {
        cluster.put(FIRST, &format!("{number:02}"), "").expect("it is written");
    }
    let all = Scan { range: KeyRange::ALL, limit: 100, is_key_only: true, is_reverse: false };
    let mut ask =
        |range_count| count(cluster.read(FIRST, Query::BatchScan { scans: vec![all.clone(); range_count] }));
    assert_eq!(ask(100), Ok(10_000));
    // On the wire these pairs would have less than 2 MiB.
    let refused = ask(1_000);
    assert!(matches!(&refused, Err(Error::Invalid(text)) if text.contains("fewer")), "{refused:?}");
}

#[test]
fn no_region_is_split_for_a_client_that_asks_for_less() {
    let mut cluster = filled();
    let pending = Pending::default();
    let answered = Arc::clone(&pending);
    let responder =
        Responder::new(move |result| *answered.lock().expect("no test panics here") = Some(result));
    let context = RequestContext { region_id: RegionId::FIRST, can_page: true, ..RequestContext::default() };
    cluster.store(FIRST).read(vec![ReadRequest { context, query: scan(false), responder }]);
    assert!(matches!(count(cluster.finish(pending)), Err(Error::Invalid(_))));
    assert_eq!(wanted_keys(&mut cluster), [""; 0]);
}

#[test]
fn a_follower_sends_such_a_scan_to_the_leader_which_alone_can_split() {
    let mut cluster = Cluster::with_large_regions(3);
    cluster.is_forgetful = true;
    cluster.grow_to_three_voters();
    fill(&mut cluster);
    let refused = count(cluster.read_replica(StoreId(1_001), scan(false)));
    assert_eq!(refused, Err(Error::DataNotReady(RegionId::FIRST)));
}
