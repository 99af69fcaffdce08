//! Commits in one phase that travel as files.

use std::time::Duration;

use types::{
    Answer, Outcome, RegionId,
    txn::{KeyState, Prewrite, Rollback, Timestamp, TxnAnswer, TxnCommand, TxnOutcome},
};

use super::{count, get, give_timestamp, is_open, key, outcome, prewrite, three_stores};
use crate::{
    FIRST,
    cluster::{Cluster, Pending, STORES, led_on},
    loads::{ingest_counts, start_load},
};

const THIRD: types::StoreId = STORES[2];
const SECOND: Duration = Duration::from_secs(1);

/// Returns the transaction 20. Its values have from 900 to 1,290 bytes, so some lie apart.
fn commit() -> TxnCommand {
    let names = Vec::from_iter((0..40).map(|at| format!("k{at:02}")));
    let mut request = prewrite(20, &Vec::from_iter(names.iter().map(String::as_str)));
    request.mutations.iter_mut().zip(0..).for_each(|(it, at)| it.value = vec![7; 900 + 10 * at].into());
    TxnCommand::Prewrite(Prewrite { is_one_phase: true, ..request })
}

fn start(cluster: &mut Cluster) -> Pending<Outcome> {
    start_load(cluster, types::Command::from(commit()))
}

fn committed(commit_ts: u64) -> TxnOutcome {
    TxnOutcome::Prewritten { min_commit_ts: Timestamp::ZERO, commit_ts: Timestamp(commit_ts) }
}

#[test]
fn the_versions_lie_above_every_read_and_later_reads_wait_for_them() {
    let mut cluster = three_stores();
    cluster.advance(SECOND);
    let before = ingest_counts(&cluster);
    assert_eq!(count(cluster.read(FIRST, get("k05", 50))), 0);
    cluster.hang(THIRD, "snapshot");
    let (pending, later) = (start(&mut cluster), cluster.start_read(FIRST, get("k05", 60)));
    assert!(is_open(&later));
    assert_eq!(count(cluster.read(FIRST, get("k05", 50))), 0);
    cluster.resume(THIRD, "snapshot");
    cluster.advance(SECOND);
    assert_eq!(cluster.finish(pending), Ok(committed(51).into()));
    assert_eq!((count(cluster.finish(later)), ingest_counts(&cluster)), (1, before.map(|it| it + 1)));
    assert_eq!(outcome(&mut cluster, commit()), committed(51));
    assert_eq!(cluster.admin(FIRST, led_on(THIRD)), Ok(()));
    cluster.advance(SECOND);
    for (name, len) in [("k00", 900), ("k39", 1_290)] {
        let state = KeyState::Value { value: vec![7; len].into(), commit_ts: Timestamp::ZERO };
        assert_eq!(
            cluster.read(THIRD, get(name, 51)),
            Ok(Answer::Txn(TxnAnswer::Pairs(vec![(key(name), state)])))
        );
        assert_eq!(count(cluster.read(THIRD, get(name, 50))), 0);
    }
}

#[test]
fn a_new_leader_first_asks_placement_for_a_timestamp() {
    let mut cluster = three_stores();
    assert_eq!(cluster.admin(FIRST, led_on(THIRD)), Ok(()));
    cluster.advance(SECOND);
    assert_eq!(cluster.leader(RegionId::FIRST), Some(THIRD));
    let pending = start(&mut cluster);
    assert!(is_open(&pending));
    give_timestamp(&mut cluster, &Ok(70));
    assert_eq!(cluster.finish(pending), Ok(committed(71).into()));
}

#[test]
fn a_rollback_a_lock_or_a_newer_version_of_the_last_key_refuses_it() {
    let rollback = TxnCommand::Rollback(Rollback { keys: vec![key("k39")], start_ts: Timestamp(20) });
    let other = |is_one_phase| TxnCommand::Prewrite(Prewrite { is_one_phase, ..prewrite(30, &["k39"]) });
    for obstacle in [rollback, other(false), other(true)] {
        let mut cluster = three_stores();
        outcome(&mut cluster, obstacle);
        let pending = start(&mut cluster);
        cluster.advance(SECOND);
        assert!(matches!(cluster.finish(pending), Ok(Outcome::Txn(it)) if it.first_error().is_some()));
        assert_eq!(count(cluster.read(FIRST, get("k00", 99))), 0);
    }
}
