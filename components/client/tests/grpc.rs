//! Tests of the client over sockets, against a cluster in this process that produces faults on request.

#![allow(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "it runs on sockets and measures time"
)]

mod fake;

use std::time::Duration;

use bytes::Bytes;
use client::{
    Cause, Client, Error, KeyRange, Options, ReadFrom, SessionOptions, Ttl,
    core::{Reply, RetryPolicy, Work},
};
use fake::{CLUSTER_ID, Cluster, Fault};
use types::{Outcome, Pair, RegionId, StoreId};

async fn connect(cluster: &Cluster, retry: RetryPolicy) -> Client {
    let seeds = cluster.state().seeds();
    let options = Options { retry, ..Options::default() };
    Client::connect_with(&seeds[..1], options).await.expect("the fake cluster answers")
}

fn text(pairs: &[(Bytes, Bytes)]) -> String {
    let text = |bytes: &Bytes| String::from_utf8(bytes.to_vec()).expect("values are text");
    pairs.iter().map(|(key, value)| format!("{}={} ", text(key), text(value))).collect()
}

#[tokio::test]
async fn every_request_over_three_regions_and_stores() {
    let cluster = Cluster::start(3, &["", "h", "p"]).await;
    let client = connect(&cluster, RetryPolicy::default()).await;
    assert_eq!(client.cluster_id().0, CLUSTER_ID);
    assert_eq!(client.endpoints().len(), 3);

    client.put("a", "1").await.expect("the fake cluster answers");
    client
        .batch_put([("k", "2"), ("z", "3"), ("b", "4"), ("k", "5")])
        .await
        .expect("the fake cluster answers");
    assert_eq!(client.get("k").await.expect("the fake cluster answers").as_deref(), Some(&b"5"[..]));
    assert_eq!(client.get("x").await.expect("the fake cluster answers"), None);
    assert_eq!(
        text(&client.batch_get(["z", "a", "nothing"]).await.expect("the fake cluster answers")),
        "a=1 z=3 "
    );
    assert_eq!(
        text(&client.scan(KeyRange::ALL, 100).await.expect("the fake cluster answers")),
        "a=1 b=4 k=5 z=3 "
    );
    assert_eq!(
        text(&client.scan(KeyRange::new("b", "z"), 100).await.expect("the fake cluster answers")),
        "b=4 k=5 "
    );
    assert_eq!(
        text(&client.scan_reverse(KeyRange::ALL, 3).await.expect("the fake cluster answers")),
        "z=3 k=5 b=4 "
    );
    assert_eq!(
        text(&client.scan_reverse(KeyRange::new("", "h"), 9).await.expect("the fake cluster answers")),
        "b=4 a=1 "
    );
    assert_eq!(client.scan_keys(KeyRange::new("", "h"), 1).await.expect("the fake cluster answers"), ["a"]);
    assert_eq!(client.ttl("a").await.expect("the fake cluster answers"), Ttl::Never);
    assert_eq!(client.ttl("x").await.expect("the fake cluster answers"), Ttl::Absent);
    let checksum = client.checksum(KeyRange::ALL).await.expect("the fake cluster answers");
    assert_eq!((checksum.checksum, checksum.total_pairs, checksum.total_bytes), (0b1_1100, 4, 8));

    let swap = client
        .compare_and_swap("a", Some("0".into()), Some("9".into()))
        .await
        .expect("the fake cluster answers");
    assert_eq!((swap.is_swapped, swap.previous.as_deref()), (false, Some(&b"1"[..])));
    let swap = client.compare_and_swap("a", Some("1".into()), None).await.expect("the fake cluster answers");
    assert!(swap.is_swapped);
    assert_eq!(client.get("a").await.expect("the fake cluster answers"), None);

    client.delete("b").await.expect("the fake cluster answers");
    client.batch_delete(["z"]).await.expect("the fake cluster answers");
    client.put_with_ttl("y", "6", Duration::from_millis(1_500)).await.expect("the fake cluster answers");
    assert_eq!(text(&client.scan(KeyRange::ALL, 100).await.expect("the fake cluster answers")), "k=5 y=6 ");
    client.delete_range(KeyRange::new("c", "")).await.expect("the fake cluster answers");
    assert!(cluster.state().pairs.is_empty());
    assert_eq!(client.find_region("k").await.expect("the fake cluster answers").id, RegionId(3));
}

#[tokio::test]
async fn a_moved_leader_and_a_split_region_are_followed() {
    let cluster = Cluster::start(3, &[""]).await;
    let client = connect(&cluster, RetryPolicy::default()).await;
    client.put("k", "1").await.expect("the fake cluster answers");
    let lookups = cluster.state().lookup_count;

    cluster.state().leaders.insert(RegionId(2), StoreId(3));
    client.put("k", "2").await.expect("the fake cluster answers");
    cluster.state().split("m");
    client.put("k", "3").await.expect("the fake cluster answers");
    client.put("z", "4").await.expect("the fake cluster answers");
    assert_eq!(text(&client.scan(KeyRange::ALL, 9).await.expect("the fake cluster answers")), "k=3 z=4 ");
    assert_eq!(cluster.state().lookup_count, lookups, "the stores' answers say it all");

    cluster.state().faults.extend([Fault::NoHint, Fault::Busy(20)]);
    client.put("k", "5").await.expect("the fake cluster answers");
    assert_eq!(cluster.state().lookup_count, lookups + 1, "without a hint placement is asked");
}

#[tokio::test]
async fn a_session_reads_from_every_store_and_falls_back_on_the_leader() {
    let cluster = Cluster::start(3, &[""]).await;
    let client = connect(&cluster, RetryPolicy::default()).await;
    let session = client.session(SessionOptions { read_from: ReadFrom::Any, ..SessionOptions::default() });
    session.put("k", "1").await.expect("the fake cluster answers");
    for _ in 0..9 {
        assert_eq!(session.get("k").await.expect("a store answers").as_deref(), Some(&b"1"[..]));
    }
    let counts = || cluster.state().read_counts.values().copied().collect::<Vec<_>>();
    assert_eq!(counts(), [3, 3, 3]);

    cluster.state().behind.extend([StoreId(2), StoreId(3)]);
    for _ in 0..9 {
        assert_eq!(session.get("k").await.expect("the leader answers").as_deref(), Some(&b"1"[..]));
    }
    assert_eq!(counts(), [12, 3, 3], "the leader answers its own share and that of the others");

    // The first answer behind a split comes from the leader, which tells the client of it.
    cluster.state().behind.clear();
    cluster.state().split("m");
    session.put("k", "2").await.expect("the fake cluster answers");
    assert_eq!(session.get("k").await.expect("a store answers").as_deref(), Some(&b"2"[..]));
    assert_eq!(text(&session.scan(KeyRange::ALL, 9).await.expect("a store answers")), "k=2 ");
}

/// If no region is known, as after a start, requests on many regions share their lookups. The same holds for
/// requests on many regions whose leaders were on a lost store; then the client replaces only the doubtful routes.
#[tokio::test]
async fn one_lookup_serves_requests_on_many_regions() {
    let starts: Vec<&'static str> = (0..300).map(|at| &*format!("{at:03}").leak()).collect();
    let cluster = Cluster::start(3, &[&[""], &starts[1..]].concat()).await;
    let client = connect(&cluster, RetryPolicy::default()).await;
    let puts = || futures::future::join_all(starts.iter().map(|key| client.put(*key, "1")));
    assert!(puts().await.iter().all(Result::is_ok));
    let lookups = cluster.state().lookup_count;
    assert!(lookups <= 6, "{lookups} lookups of 300 regions");

    cluster.state().leaders.values_mut().for_each(|store| *store = StoreId(store.0 % 3 + 1));
    cluster.state().faults.extend(std::iter::repeat_n(Fault::NoHint, 300));
    assert!(puts().await.iter().all(Result::is_ok));
    let lookups = cluster.state().lookup_count - lookups;
    assert!((1..=30).contains(&lookups), "{lookups} lookups of 300 regions that are led from elsewhere");
}

/// A client whose writes have no numbers.
async fn connect_without_sessions(cluster: &Cluster) -> Client {
    connect(cluster, RetryPolicy { has_sessions: false, ..RetryPolicy::default() }).await
}

#[tokio::test]
async fn a_lost_answer_is_asked_for_again() {
    let cluster = Cluster::start(2, &["", "m"]).await;
    let client = connect(&cluster, RetryPolicy::default()).await;
    client.put("k", "0").await.expect("the fake cluster answers");
    for fault in [Fault::ApplyAndBreak, Fault::Break, Fault::Undetermined] {
        cluster.state().faults.push_back(fault);
        client.put("k", "1").await.expect("the put is repeated");
    }
    cluster.state().faults.push_back(Fault::ApplyAndBreak);
    let swap = client.compare_and_swap("k", Some("1".into()), Some("2".into())).await;
    let swap = swap.expect("the compare-and-swap is repeated");
    assert!(swap.is_swapped, "the answer is that of the first attempt");
    cluster.state().faults.push_back(Fault::ApplyAndBreak);
    client.batch_put([("a", "3"), ("z", "3")]).await.expect("the batch is repeated");
    assert_eq!(cluster.state().answers.len(), 7, "each call to a region is one write");
}

/// The caller's deadline ends while the store is silent. Another client writes, and then the caller asks again.
#[tokio::test]
async fn a_write_that_runs_again_tells_whether_it_has_happened() {
    let cluster = Cluster::start(1, &[""]).await;
    let client = connect(&cluster, RetryPolicy::default()).await;
    client.put("k", "0").await.expect("the fake cluster answers");
    let work = Work::Put(Pair { key: "k".into(), value: "1".into(), ttl_seconds: 0 });
    let mut write = client.begin(work);
    cluster.state().faults.extend([Fault::ApplyAndBreak, Fault::Silence]);
    assert!(tokio::time::timeout(Duration::from_millis(300), write.run()).await.is_err());
    client.put("k", "2").await.expect("the fake cluster answers");
    write.run().await.expect("the store knows the answer");
    assert_eq!(write.run().await, Ok(Reply::Written(Outcome::Done)));
    assert_eq!(client.get("k").await.expect("the fake cluster answers").as_deref(), Some(&b"2"[..]));
}

#[tokio::test]
async fn the_outcome_of_a_write_is_told_as_it_is() {
    let cluster = Cluster::start(1, &[""]).await;
    let client = connect_without_sessions(&cluster).await;
    client.put("k", "0").await.expect("the fake cluster answers");

    for fault in [Fault::ApplyAndBreak, Fault::Break, Fault::Undetermined] {
        cluster.state().faults.push_back(fault.clone());
        let error = client.put("k", "1").await.unwrap_err();
        assert!(error.is_undetermined(), "{fault:?}: {error}");
        // The client connects again by itself.
        client.put("k", "2").await.expect("the fake cluster answers");
    }
    cluster.state().faults.push_back(Fault::Break);
    assert_eq!(
        client.get("k").await.expect("the fake cluster answers").as_deref(),
        Some(&b"2"[..]),
        "reads are repeated"
    );
    cluster.state().faults.push_back(Fault::Break);
    let swap = client.compare_and_swap("k", None, None).await;
    assert!(swap.unwrap_err().is_undetermined());
    let error = client.put("", "v").await.unwrap_err();
    assert!(matches!(error, Error::Failed(Cause::Refused(_))), "{error}");
}

#[tokio::test]
async fn a_write_that_the_store_has_not_begun_is_repeated() {
    let cluster = Cluster::start(1, &[""]).await;
    let client = connect_without_sessions(&cluster).await;
    cluster.state().faults.push_back(Fault::Stop);
    client.put("k", "1").await.expect("the second attempt succeeds");
    cluster.state().faults.push_back(Fault::Stop);
    let swap = client.compare_and_swap("k", Some("1".into()), Some("2".into())).await;
    assert!(swap.expect("the second attempt succeeds").is_swapped);
    assert!(cluster.state().faults.is_empty());
}

#[tokio::test]
async fn repeated_writes_succeed_where_that_was_asked_for() {
    let cluster = Cluster::start(1, &[""]).await;
    let retry = RetryPolicy { has_sessions: false, retry_idempotent: true, ..RetryPolicy::default() };
    let client = connect(&cluster, retry).await;
    cluster.state().faults.extend([Fault::ApplyAndBreak, Fault::Undetermined, Fault::Break]);
    client.put("k", "1").await.expect("the fake cluster answers");
    cluster.state().faults.push_back(Fault::Break);
    assert!(client.compare_and_swap("k", None, None).await.unwrap_err().is_undetermined());
}

#[tokio::test]
async fn a_silent_store_is_not_waited_for() {
    let cluster = Cluster::start(1, &[""]).await;
    let call_timeout = Duration::from_millis(150);
    let retry = RetryPolicy { call_timeout, has_sessions: false, ..RetryPolicy::default() };
    let client = connect(&cluster, retry).await;
    cluster.state().faults.push_back(Fault::Silence);
    let started = std::time::Instant::now();
    assert!(client.put("k", "1").await.unwrap_err().is_undetermined());
    assert!(started.elapsed() >= Duration::from_millis(150));
    cluster.state().faults.push_back(Fault::Silence);
    assert_eq!(client.get("k").await.expect("the fake cluster answers"), None);
}

#[tokio::test]
async fn a_call_leaves_a_silent_store_once_another_one_leads() {
    let cluster = Cluster::start(2, &[""]).await;
    // The request would end before its call times out.
    let retry = RetryPolicy { call_timeout: Duration::from_secs(3_600), ..RetryPolicy::default() };
    let client = connect(&cluster, retry).await;
    cluster.state().faults.push_back(Fault::Silence);
    let elect = async {
        while !cluster.state().faults.is_empty() {
            tokio::task::yield_now().await;
        }
        cluster.state().leaders.insert(types::RegionId(2), types::StoreId(2));
    };
    tokio::join!(client.put("k", "1"), elect).0.expect("the new leader takes the write");
    assert_eq!(cluster.state().write_count, 1);
}

#[tokio::test]
async fn what_never_left_has_not_happened() {
    let cluster = Cluster::start(2, &[""]).await;
    let retry = RetryPolicy { backoffs_max: 3, ..RetryPolicy::default() };
    let client = connect(&cluster, retry).await;
    // No process listens on port 1.
    for address in cluster.state().addresses.values_mut() {
        *address = "127.0.0.1:1".to_owned();
    }
    for _ in 0..2 {
        let error = client.put("k", "1").await.unwrap_err();
        assert!(matches!(error, Error::TimedOutBeforeSending(Cause::NotSent(_))), "{error}");
    }
    let error = client.compare_and_swap("k", None, None).await.unwrap_err();
    assert!(matches!(error, Error::TimedOutBeforeSending(Cause::NotSent(_))), "{error}");
}

#[tokio::test]
async fn without_a_cluster_there_is_no_client() {
    let error = Client::connect(&["127.0.0.1:1"]).await.err().unwrap();
    assert!(matches!(error, Error::TimedOutBeforeSending(Cause::Placement(_))), "{error}");
    let error = Client::connect(&["192.0.2.1:20160"]).await.err().unwrap();
    assert!(error.to_string().contains("is not a loopback address"), "{error}");
}

#[tokio::test]
async fn requests_that_come_up_together_leave_together() {
    let cluster = Cluster::start(1, &[""]).await;
    let client = connect(&cluster, RetryPolicy::default()).await;
    client.put("k", "0").await.expect("the fake cluster answers");
    let sizes_before = cluster.state().message_sizes.len();
    let puts = (0..300).map(|number| {
        let client = client.clone();
        tokio::spawn(async move { client.put(format!("k{number}"), "v").await })
    });
    for put in puts.collect::<Vec<_>>() {
        put.await.expect("the fake cluster answers").unwrap();
    }
    let state = cluster.state();
    assert_eq!(state.pairs.len(), 301);
    let sizes = &state.message_sizes[sizes_before..];
    assert_eq!(sizes.iter().sum::<usize>(), 300);
    assert!(sizes.len() <= 10, "{sizes:?}");
}

#[tokio::test]
async fn a_checksum_may_take_longer_than_other_calls() {
    let cluster = Cluster::start(1, &[""]).await;
    let call_timeout = Duration::from_millis(500);
    cluster.state().checksum_delay = 2 * call_timeout;
    let client = connect(&cluster, RetryPolicy { call_timeout, ..RetryPolicy::default() }).await;
    client.checksum(KeyRange::ALL).await.expect("a slow store is not a silent one");
}

#[tokio::test]
async fn a_checksum_for_which_the_stores_are_too_slow_comes_from_scans() {
    let cluster = Cluster::start(1, &["", "1234"]).await;
    cluster.state().checksum_delay = Duration::from_secs(3_600);
    let (call_timeout, operation_timeout) = (Duration::from_millis(400), Duration::from_secs(4));
    let client =
        connect(&cluster, RetryPolicy { call_timeout, operation_timeout, ..RetryPolicy::default() }).await;
    // Each pair has the text whose CRC-64/XZ the catalogues list, and an even number of them cancel out.
    client.batch_put((1..8).map(|at| "123456789".split_at(at))).await.unwrap();
    let twins = (10..30).flat_map(|at| [(format!("k{at}"), "vv"), (format!("k{at}v"), "v")]);
    client.batch_put(twins).await.unwrap();
    let sum = client.checksum(KeyRange::ALL).await.unwrap();
    assert_eq!((sum.checksum, sum.total_pairs, sum.total_bytes), (0x995d_c9bb_df19_39fa, 47, 7 * 9 + 40 * 5));
}

/// The first value fills a call by itself, and the store refuses the first call once.
#[tokio::test]
async fn the_last_value_of_a_repeated_key_wins() {
    let cluster = Cluster::start(1, &[""]).await;
    let client = connect(&cluster, RetryPolicy::default()).await;
    cluster.state().faults.push_back(Fault::Busy(1));
    let pairs = [("k", Bytes::from(vec![b'1'; client::limits::BATCH_BYTES_MAX])), ("k", Bytes::from("last"))];
    client.batch_put(pairs).await.expect("the fake cluster answers");
    assert_eq!(cluster.state().pairs[&b"k"[..]].len(), "last".len());
}

#[tokio::test]
async fn requests_that_wait_for_placement_end_at_their_deadline() {
    let cluster = Cluster::start(3, &[""]).await;
    let client = connect(&cluster, RetryPolicy::default()).await;
    cluster.state().is_placement_silent = true;
    tokio::time::pause();
    let started = tokio::time::Instant::now();
    let requests =
        (0..64).map(
            async |at| if at % 2 == 0 { client.put("k", "1").await } else { client.get("k").await.map(drop) },
        );
    for result in futures::future::join_all(requests).await {
        assert!(matches!(result, Err(Error::TimedOutBeforeSending(Cause::Placement(_)))), "{result:?}");
    }
    assert_eq!(started.elapsed().as_secs(), 20);
}

#[tokio::test]
async fn a_client_learns_of_a_store_that_joins_later() {
    let cluster = Cluster::start(1, &[""]).await;
    let retry = RetryPolicy {
        backoffs_max: 1_000,
        operation_timeout: Duration::from_secs(60),
        ..RetryPolicy::default()
    };
    let client = connect(&cluster, retry).await;
    cluster.serve(StoreId(2), ([127, 0, 0, 1], 0).into()).await;
    cluster.state().retired.insert(StoreId(1));
    client.put("a", "1").await.expect("the new store knows the region");
}
