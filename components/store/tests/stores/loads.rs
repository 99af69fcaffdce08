//! Batch puts that travel as files.

use std::time::Duration;

use bytes::Bytes;
use store::{Error, RequestContext, Result, SnapshotMessage, StoreMessage};
use types::{
    Answer, Command, CompareAndSwap, KeyRange, Outcome, Pair, Query, RegionId, ReplicaRead, Request, StoreId,
    Token,
};

use crate::{
    CHILD, FIRST,
    cluster::{Cluster, Pending, STORES},
};

const THIRD: StoreId = STORES[2];
const SECOND: Duration = Duration::from_secs(1);

/// Returns 40 KiB of pairs, which make three chunks.
pub(crate) fn pairs(prefix: &str) -> Vec<Pair> {
    let pair =
        |at| Pair { key: format!("{prefix}{at:02}").into(), value: vec![at; 1_024].into(), ttl_seconds: 0 };
    (0..40).map(pair).collect()
}

pub(crate) fn start_load(cluster: &mut Cluster, request: impl Into<Request>) -> Pending<Outcome> {
    let context = RequestContext { region_id: RegionId::FIRST, is_load: true, ..RequestContext::default() };
    cluster.start_request(cluster.leader(RegionId::FIRST).unwrap_or(FIRST), context, request.into())
}

fn batch(prefix: &str) -> Command {
    Command::BatchPut { pairs: pairs(prefix) }
}

fn load(cluster: &mut Cluster, request: impl Into<Request>) -> Result<Outcome> {
    let pending = start_load(cluster, request);
    cluster.advance(4 * SECOND);
    cluster.finish(pending)
}

fn three_voters() -> Cluster {
    let mut cluster = Cluster::three_voters();
    cluster.is_forgetful = true;
    cluster.sent.clear();
    cluster.advance(SECOND);
    cluster
}

pub(crate) fn ingest_counts(cluster: &Cluster) -> [u64; 3] {
    STORES.map(|store| cluster.disk(store).0.counters().kv_ingests)
}

fn counts_of(cluster: &Cluster, prefix: &str) -> [usize; 3] {
    let has = |store, pair: &Pair| {
        let stored = cluster.stored(store, std::str::from_utf8(&pair.key).expect("it is text"));
        // An expiry comes before the value.
        stored.is_some_and(|it| it.ends_with(&pair.value))
    };
    STORES.map(|store| pairs(prefix).iter().filter(|pair| has(store, pair)).count())
}

fn is_last_chunk_to_the_third(_: StoreId, to: StoreId, message: &StoreMessage) -> bool {
    to == THIRD && matches!(message, StoreMessage::Snapshot(SnapshotMessage::Chunk(chunk)) if chunk.is_last)
}

fn check_no_files(cluster: &mut Cluster) {
    cluster.advance(13 * SECOND);
    assert_eq!(STORES.map(|store| cluster.staged_files(store)), STORES.map(|_| Vec::<String>::new()));
}

#[test]
fn the_pairs_reach_every_replica_beside_the_log_with_their_expiry() {
    let mut cluster = three_voters();
    let (mut mortal, before) = (pairs("b"), ingest_counts(&cluster));
    mortal[7].ttl_seconds = 10;
    let written = |cluster: &Cluster| STORES.map(|store| cluster.disk(store).0.counters().kv_bytes);
    let written_before = written(&cluster);
    let pendings = [batch("a"), Command::BatchPut { pairs: mortal }].map(|it| start_load(&mut cluster, it));
    cluster.advance(SECOND);
    assert_eq!(pendings.map(|it| cluster.finish(it)), [Ok(Outcome::Done), Ok(Outcome::Done)]);
    assert_eq!([counts_of(&cluster, "a"), counts_of(&cluster, "b")], [[40; 3]; 2]);
    assert_eq!(ingest_counts(&cluster), before.map(|count| count + 2));
    assert!(written(&cluster).iter().zip(written_before).all(|(now, before)| now - before < 2_048));
    assert!(cluster.status(FIRST, RegionId::FIRST).is_some_and(|it| it.size.size_bytes > 80 << 10));
    assert_eq!(cluster.read(FIRST, Query::KeyTtl { key: "b07".into() }), Ok(Answer::Ttl(Some(9))));
    check_no_files(&mut cluster);
    let keys = types::Scan { range: KeyRange::ALL, limit: 100, is_key_only: true, is_reverse: false };
    assert!(matches!(cluster.read(FIRST, Query::Scan(keys)), Ok(Answer::Pairs(all)) if all.len() == 79));
}

#[test]
fn a_batch_that_cannot_be_a_file_goes_through_the_log() {
    type Obstacle = fn(&mut Cluster);
    let obstacles: [(&str, Obstacle); 4] = [
        ("a key in the range", |cluster| assert_eq!(cluster.put(FIRST, "a20x", "1"), Ok(Outcome::Done))),
        ("a silent store", |cluster| cluster.cut(THIRD)),
        ("a lost chunk", |cluster| cluster.lose(is_last_chunk_to_the_third)),
        ("compactions", |cluster| cluster.is_crowded.store(true, std::sync::atomic::Ordering::Relaxed)),
    ];
    for (name, obstruct) in obstacles {
        let mut cluster = three_voters();
        let before = ingest_counts(&cluster);
        obstruct(&mut cluster);
        assert_eq!(load(&mut cluster, batch("a")), Ok(Outcome::Done), "{name}");
        cluster.heal(THIRD);
        cluster.is_crowded.store(false, std::sync::atomic::Ordering::Relaxed);
        check_no_files(&mut cluster);
        assert_eq!((counts_of(&cluster, "a"), ingest_counts(&cluster)), ([40; 3], before), "{name}");
    }
    let mut cluster = three_voters();
    let (before, mut repeating) = (ingest_counts(&cluster), pairs("a"));
    repeating.insert(0, Pair { value: "first".into(), ..repeating[9].clone() });
    assert_eq!(load(&mut cluster, Command::BatchPut { pairs: repeating }), Ok(Outcome::Done));
    assert_eq!((counts_of(&cluster, "a"), ingest_counts(&cluster)), ([40; 3], before));
}

#[test]
fn a_small_batch_waits_for_the_file_before_it() {
    let mut cluster = three_voters();
    let before = ingest_counts(&cluster);
    let small = Command::BatchPut { pairs: pairs("b")[..1].to_vec() };
    let pendings = [batch("a"), small, batch("c")].map(|it| start_load(&mut cluster, it));
    cluster.advance(SECOND);
    assert!(pendings.into_iter().all(|it| cluster.finish(it) == Ok(Outcome::Done)));
    assert_eq!(["a", "b", "c"].map(|prefix| counts_of(&cluster, prefix)), [[40; 3], [1; 3], [40; 3]]);
    assert_eq!(ingest_counts(&cluster), before.map(|count| count + 2));
}

#[test]
fn a_batch_waits_and_is_then_refused_as_busy_while_a_store_drops_the_deleted_keys_below_it() {
    let mut cluster = three_voters();
    let before = ingest_counts(&cluster);
    cluster.is_clearing.store(true, std::sync::atomic::Ordering::Relaxed);
    assert!(matches!(load(&mut cluster, batch("a")), Err(Error::Busy { .. })));
    assert_eq!(counts_of(&cluster, "a"), [0; 3]);
    let pending = start_load(&mut cluster, batch("a"));
    cluster.advance(SECOND / 2);
    cluster.is_clearing.store(false, std::sync::atomic::Ordering::Relaxed);
    cluster.advance(SECOND);
    assert_eq!(cluster.finish(pending), Ok(Outcome::Done));
    assert_eq!((counts_of(&cluster, "a"), ingest_counts(&cluster)), ([40; 3], before.map(|it| it + 1)));
    check_no_files(&mut cluster);
}

#[test]
fn no_pair_is_sent_before_every_store_has_accepted_the_file() {
    let mut cluster = three_voters();
    let has_chunk = std::rc::Rc::new(std::cell::Cell::new(false));
    let noted = has_chunk.clone();
    cluster.lose(move |_, to, message| {
        noted.update(|it| it || matches!(message, StoreMessage::Snapshot(SnapshotMessage::Chunk(_))));
        to == THIRD && matches!(message, StoreMessage::Snapshot(SnapshotMessage::Header(_)))
    });
    assert_eq!(load(&mut cluster, batch("a")), Ok(Outcome::Done));
    assert!(!has_chunk.get());
    check_no_files(&mut cluster);
}

#[test]
fn no_file_is_sent_below_cluster_version_five() {
    let mut cluster = Cluster::unfinalized(1);
    assert_eq!(load(&mut cluster, batch("a")), Ok(Outcome::Done));
    assert_eq!(cluster.disk(FIRST).0.counters().kv_ingests, 0);
    cluster.finalize();
    assert_eq!(load(&mut cluster, batch("b")), Ok(Outcome::Done));
    assert_eq!(cluster.disk(FIRST).0.counters().kv_ingests, 1);
}

#[test]
fn a_file_that_another_entry_has_overtaken_has_no_effect() {
    for is_split in [false, true] {
        let mut cluster = three_voters();
        let before = ingest_counts(&cluster);
        cluster.hang(THIRD, "snapshot");
        let pending = start_load(&mut cluster, batch("a"));
        assert_eq!(cluster.staged_files(FIRST).len(), 1);
        if is_split {
            assert_eq!(cluster.admin(FIRST, cluster.split_at(FIRST, "a20", 7)), Ok(()));
        } else {
            assert_eq!(cluster.put(FIRST, "a05", "earlier"), Ok(Outcome::Done));
        }
        cluster.resume(THIRD, "snapshot");
        check_no_files(&mut cluster);
        assert_eq!(cluster.finish(pending).is_ok(), !is_split);
        assert_eq!(counts_of(&cluster, "a"), [if is_split { 0 } else { 40 }; 3]);
        assert_eq!((ingest_counts(&cluster), cluster.leader(CHILD).is_some()), (before, is_split));
    }
}

#[test]
fn a_load_keeps_to_fences_and_happens_once() {
    let mut cluster = three_voters();
    let fence =
        Command::Fence { range: KeyRange::ALL, least_owner: 7, closed: Some(Box::new(KeyRange::ALL)) };
    assert_eq!(load(&mut cluster, fence), Ok(Outcome::Done));
    for owner in [0, 6] {
        let refused = load(&mut cluster, Request { owner, ..batch("a").into() });
        assert!(matches!(refused, Err(Error::Invalid(_))), "{refused:?}");
        assert_eq!(counts_of(&cluster, "a"), [0; 3]);
    }
    let session = Some(crate::sessions::stamp(1));
    let own = Request { owner: 7, session, command: batch("a") };
    assert_eq!(load(&mut cluster, own.clone()), Ok(Outcome::Done));
    assert_eq!(counts_of(&cluster, "a"), [40; 3]);
    let deletion = Request { owner: 7, ..Command::DeleteRange { range: KeyRange::ALL }.into() };
    assert_eq!([deletion, own].map(|it| load(&mut cluster, it)), [Ok(Outcome::Done), Ok(Outcome::Done)]);
    assert_eq!(counts_of(&cluster, "a"), [0; 3]);
}

#[test]
fn followers_apply_a_range_deletion_before_the_files_of_a_restore_can_come() {
    let mut cluster = three_voters();
    assert_eq!(load(&mut cluster, batch("a")), Ok(Outcome::Done));
    let deletion = start_load(&mut cluster, Command::DeleteRange { range: KeyRange::ALL });
    assert_eq!(cluster.finish(deletion), Ok(Outcome::Done));
    cluster.advance(Duration::from_millis(20));
    assert_eq!(counts_of(&cluster, "a"), [0; 3]);
}

#[test]
fn replicas_are_equal_after_a_power_loss_of_any_store_at_any_step() {
    let victims = [&STORES[..1], &STORES[2..], &STORES[..]];
    let steps = ["snapshot", "raft-0", "log-writer", "apply-0", "upkeep"];
    for (victims, (slow, hangs)) in victims.into_iter().flat_map(|it| {
        [FIRST, THIRD].into_iter().flat_map(move |slow| steps.map(|hangs| (it, (slow, hangs))))
    }) {
        let mut cluster = three_voters();
        cluster.hang(slow, hangs);
        let pendings = ["a", "b"].map(|prefix| start_load(&mut cluster, batch(prefix)));
        cluster.advance(SECOND / 2);
        let are_done = pendings.map(|it| matches!(*it.lock().expect("no test panics here"), Some(Ok(_))));
        cluster.lose_power(victims, victims);
        cluster.resume(slow, hangs);
        cluster.advance(5 * SECOND);
        assert_eq!(cluster.put_to(RegionId::FIRST, "z", "1"), Ok(Outcome::Done));
        check_no_files(&mut cluster);
        for (prefix, is_done) in ["a", "b"].into_iter().zip(are_done) {
            let counts = counts_of(&cluster, prefix);
            assert!(
                counts == [40; 3] || (!is_done && counts == [0; 3]),
                "{counts:?}: {victims:?}, {slow} {hangs}"
            );
        }
    }
}

#[test]
fn an_ingested_file_stays_hidden_from_earlier_entries_and_tokens_after_a_power_loss() {
    let mut cluster = three_voters();
    cluster.hang(THIRD, "upkeep");
    // Applied again over the loaded pairs, it would succeed, and its session would remember that.
    let expected = Some(Bytes::from(vec![5; 1_024]));
    let swap = CompareAndSwap { key: "a05".into(), expected, replacement: None, ttl_seconds: 0 };
    let stamp = crate::sessions::stamp(1);
    let failed = Ok(Outcome::Swapped { is_swapped: false, previous: None });
    assert_eq!(cluster.submit_as(RegionId::FIRST, stamp, Command::CompareAndSwap(swap.clone())), failed);
    assert_eq!(load(&mut cluster, batch("a")), Ok(Outcome::Done));
    cluster.hang(THIRD, "apply-0");
    cluster.cut(THIRD);
    cluster.lose_power(&[THIRD], &[THIRD]);
    assert_eq!(counts_of(&cluster, "a"), [40; 3]);
    let replica_read = Some(ReplicaRead { token: Some(Token::default()), staleness_max: None });
    let context = RequestContext { region_id: RegionId::FIRST, replica_read, ..RequestContext::default() };
    for _ in 0..2 {
        let read = cluster.start_read_in(THIRD, context, Query::Get { key: "a05".into() });
        assert!(!matches!(*read.lock().expect("no test panics here"), Some(Ok(_))));
    }
    cluster.heal(THIRD);
    ["upkeep", "apply-0"].into_iter().for_each(|actor| cluster.resume(THIRD, actor));
    cluster.advance(5 * SECOND);
    assert_eq!(cluster.admin(FIRST, crate::cluster::led_on(THIRD)), Ok(()));
    cluster.advance(SECOND);
    assert_eq!(cluster.submit_as(RegionId::FIRST, stamp, Command::CompareAndSwap(swap)), failed);
}

#[test]
fn a_replica_that_has_lost_its_file_goes_into_quarantine() {
    let mut cluster = three_voters();
    cluster.hang(THIRD, "apply-0");
    assert_eq!(load(&mut cluster, batch("a")), Ok(Outcome::Done));
    cluster.disk(THIRD).1.stage_delete(&cluster.staged_files(THIRD)[0]).expect("memory does not fail");
    cluster.resume(THIRD, "apply-0");
    cluster.advance(SECOND);
    assert!(cluster.status(THIRD, RegionId::FIRST).is_some_and(|it| it.is_quarantined));
    assert_eq!(counts_of(&cluster, "a"), [40, 40, 0]);
}
