//! Transactional reads on followers.

use store::{BarrierMessage, StoreMessage};
use types::txn::SafePoints;

use super::*;

const THIRD: StoreId = StoreId(1_002);

/// Longer than a follower needs to learn of a commit.
const MOMENT: Duration = Duration::from_millis(200);

/// Returns the requests and responses that were delivered so far.
fn barrier_messages(cluster: &Cluster) -> Vec<StoreMessage> {
    let messages = cluster.sent.iter().map(|(_, message)| message);
    messages.filter(|message| matches!(message, StoreMessage::Barrier(_))).cloned().collect()
}

#[track_caller]
fn assert_redirected(result: Result<Answer>) {
    assert!(matches!(result, Err(Error::NotLeader { .. })), "{result:?}");
}

#[test]
fn a_commit_comes_after_the_read_of_any_replica() {
    let mut cluster = three_stores();
    for (store, name, ts) in [(SECOND, "c", 100), (THIRD, "d", 200), (FIRST, "e", 300)] {
        assert_eq!(count(cluster.read_replica(store, get(name, ts))), 0);
        assert_eq!(commit_at_once(&mut cluster, RegionId::FIRST, name, 10), ts + 1);
        let found = [u64::MAX, ts, ts + 1].map(|ts| count(cluster.read_replica(store, get(name, ts))));
        assert_eq!(found, [1, 0, 1]);
    }
    assert_redirected(cluster.read(SECOND, get("b", 100)));
}

#[test]
fn a_read_waits_for_a_prewrite_in_flight() {
    for command in [one_phase("a"), TxnCommand::Prewrite(Prewrite { is_async: true, ..prewrite(5, &["a"]) })]
    {
        let mut cluster = three_stores();
        cluster.advance(MOMENT);
        STORES.into_iter().for_each(|store| cluster.hang(store, "log-writer"));
        start(&mut cluster, RegionId::FIRST, command);
        give_timestamp(&mut cluster, &Ok(10));
        let [earlier, later] = [10, 60].map(|ts| cluster.start_read_at_replica(SECOND, get("a", ts)));
        cluster.advance(Duration::from_millis(20));
        assert!(!is_open(&earlier) && is_open(&later));
        STORES.into_iter().for_each(|store| cluster.resume(store, "log-writer"));
        assert_eq!([earlier, later].map(|read| count(cluster.finish(read))), [0, 1]);
    }
}

#[test]
fn a_follower_that_lags_waits_for_the_index_but_not_for_ever() {
    let mut cluster = three_stores();
    cluster.lose(|_, to, message| to == THIRD && matches!(message, StoreMessage::Raft(_)));
    cluster.hang(SECOND, "apply-0");
    commit_at_once(&mut cluster, RegionId::FIRST, "a", 10);
    let [slow, cut_off] = [SECOND, THIRD].map(|store| cluster.start_read_at_replica(store, get("a", 60)));
    cluster.advance(MOMENT);
    cluster.resume(SECOND, "apply-0");
    assert_eq!(count(cluster.finish(slow)), 1);
    assert_eq!(cluster.finish(cut_off), Err(Error::DataNotReady(RegionId::FIRST)));
}

#[test]
fn the_reads_of_a_round_share_one_barrier_and_wake_no_peer() {
    let mut cluster = three_stores();
    cluster.pass(Duration::from_secs(30));
    cluster.hang(SECOND, "read-0");
    let reads = [10, 300, u64::MAX, 20].map(|ts| cluster.start_read_at_replica(SECOND, get("b", ts)));
    cluster.resume(SECOND, "read-0");
    assert_eq!(reads.map(|read| count(cluster.finish(read))), [0, 1, 1, 1]);
    assert_eq!(barrier_messages(&cluster).len(), 2);
    assert!(STORES.into_iter().all(|store| cluster.status(store, RegionId::FIRST).unwrap().is_asleep));
    assert_eq!(commit_at_once(&mut cluster, RegionId::FIRST, "a", 10), 301);
}

#[test]
fn followers_that_serve_reads_learn_of_commits_at_once() {
    let mut cluster = three_stores();
    assert_eq!(count(cluster.read_replica(SECOND, get("a", 20))), 0);
    commit_at_once(&mut cluster, RegionId::FIRST, "a", 10);
    assert!(!is_open(&cluster.start_read_at_replica(SECOND, get("a", 30))));
}

#[test]
fn a_former_leader_confirms_no_barrier() {
    let mut cluster = three_stores();
    cluster.hang(SECOND, "raft-0");
    cluster.admin(FIRST, led_on(THIRD)).unwrap();
    assert_redirected(cluster.read_replica(SECOND, get("a", 100)));
    cluster.resume(SECOND, "raft-0");
    cluster.pass(Duration::from_secs(2));
    assert_eq!(count(cluster.read_replica(SECOND, get("a", 100))), 0);
    assert_eq!(commit_at_once(&mut cluster, RegionId::FIRST, "a", 10), 101);
}

#[test]
fn a_follower_that_has_not_applied_a_split_gets_no_barrier() {
    let mut cluster = three_stores();
    cluster.hang(SECOND, "apply-0");
    cluster.admin(FIRST, cluster.split_at(FIRST, "m", 7)).unwrap();
    assert_redirected(cluster.read_replica(SECOND, get("x", 100)));
}

#[test]
fn a_barrier_from_before_a_merge_does_not_cover_the_new_keys() {
    let mut cluster = known(two_regions(SECOND));
    cluster.hang(FIRST, "read-0");
    let read = cluster.start_read_at_replica(THIRD, get("x", 100));
    cluster.hang(THIRD, "read-0");
    cluster.resume(FIRST, "read-0");
    cluster.advance(MOMENT);
    cluster.admin(FIRST, merge_of(&cluster, 8).unwrap()).unwrap();
    cluster.advance(MOMENT);
    cluster.resume(THIRD, "read-0");
    let result = cluster.finish(read);
    assert!(matches!(result, Err(Error::EpochNotMatch { .. })), "{result:?}");
}

#[test]
fn a_response_from_before_a_restart_confirms_nothing() {
    let mut cluster = three_stores();
    assert_eq!(count(cluster.read_replica(SECOND, get("a", 20))), 0);
    let late = barrier_messages(&cluster).pop().unwrap();
    assert!(matches!(late, StoreMessage::Barrier(BarrierMessage::Response(_))));
    cluster.restart(SECOND);
    cluster.pass(Duration::from_secs(5));
    cluster = known(cluster);
    commit_at_once(&mut cluster, RegionId::FIRST, "c", 20);
    cluster.lose(|_, _, message| matches!(message, StoreMessage::Barrier(_)));
    let read = cluster.start_read_at_replica(SECOND, get("a", 100));
    cluster.receive(SECOND, FIRST, late);
    assert!(is_open(&read));
    assert_redirected(cluster.finish(read));
}

#[test]
fn a_follower_that_has_not_heard_of_the_safe_point_refuses_collected_versions() {
    let mut cluster = three_stores();
    outcome(&mut cluster, TxnCommand::Prewrite(Prewrite { is_one_phase: true, ..prewrite(20, &["b"]) }));
    assert_eq!(count(cluster.read_replica(SECOND, get("b", 15))), 1);
    let point = Timestamp(50);
    cluster.store(FIRST).set_safe_points(&SafePoints { txn: point, gc: point, ..SafePoints::default() });
    cluster.pass(Duration::from_secs(5));
    let error = cluster.read_replica(SECOND, get("b", 15)).unwrap_err();
    assert!(error.to_string().contains("safe point"), "{error}");
    assert_eq!(count(cluster.read_replica(SECOND, get("b", 50))), 1);
}
