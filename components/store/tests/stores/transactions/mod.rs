//! The leader's part of transactions: no version appears below a read, and requests wait for locks.

mod costs;
mod followers;
mod loads;
mod records;
mod restores;

use std::time::Duration;

use bytes::Bytes;
use store::{Error, RequestContext, Result};
use types::{
    Answer, ClusterVersion, KeyRange, Outcome, Query, RegionId, StoreId,
    memcomparable::encode_key,
    txn::{
        CheckStatus, Commit, KeyError, LockKeys, LockScan, Locking, Mutation, MutationKind, Prewrite, ReadAt,
        Resolve, Status, Targets, Timestamp, TxnAnswer, TxnCommand, TxnOutcome, TxnQuery, TxnStatus, Unlock,
    },
};

use crate::{
    CHILD, FIRST,
    cluster::{Cluster, Pending, STORES, led_on},
    merges::{merge_of, two_regions},
};

const SECOND: StoreId = StoreId(1_001);
const KNOWN: u64 = 1 << 30;

/// Returns stores that know placement to have given out all timestamps up to [`KNOWN`].
fn known(mut cluster: Cluster) -> Cluster {
    for id in cluster.stores() {
        cluster.store(id).note_timestamp(KNOWN);
    }
    cluster.settle();
    cluster
}

/// Returns three stores whose leader has chosen a commit timestamp, and has its `max_ts` at 10.
fn three_stores() -> Cluster {
    let mut cluster = known(Cluster::with_stores(3));
    cluster.grow_to_three_voters();
    assert_eq!(commit_at_once(&mut cluster, RegionId::FIRST, "b", 10), 11);
    cluster
}

fn key(text: &str) -> Bytes {
    encode_key(text.as_bytes())
}

fn prewrite(start_ts: u64, keys: &[&str]) -> Prewrite {
    let mutations =
        keys.iter().map(|name| Mutation { key: key(name), value: "new".into(), ..Mutation::default() });
    Prewrite {
        mutations: mutations.collect(),
        primary: key(keys[0]),
        start_ts: Timestamp(start_ts),
        ..Prewrite::default()
    }
}

fn one_phase(name: &str) -> TxnCommand {
    TxnCommand::Prewrite(Prewrite { is_one_phase: true, ..prewrite(5, &[name]) })
}

/// Commits keys of the transaction 20 at 30.
fn commit(names: &[&str]) -> TxnCommand {
    TxnCommand::Commit(Commit {
        keys: names.iter().copied().map(key).collect(),
        start_ts: Timestamp(20),
        commit_ts: Timestamp(30),
    })
}

fn lock(start_ts: u64, wait_ms: u64) -> TxnCommand {
    let Prewrite { mutations, primary, start_ts, .. } = prewrite(start_ts, &["a"]);
    let wait = Duration::from_millis(wait_ms);
    TxnCommand::LockKeys(LockKeys {
        mutations,
        primary,
        start_ts,
        for_update_ts: start_ts,
        wait,
        ..LockKeys::default()
    })
}

fn unlock(start_ts: u64) -> TxnCommand {
    let targets = Targets::Keys(vec![key("a")]);
    TxnCommand::Unlock(Unlock { targets, start_ts: Timestamp(start_ts), for_update_ts: Timestamp::MAX })
}

fn get(name: &str, ts: u64) -> Query {
    TxnQuery::Get { at: ReadAt { ts: Timestamp(ts), ..ReadAt::default() }, keys: vec![key(name)] }.into()
}

fn locks(ts: Timestamp) -> Query {
    TxnQuery::Locks(LockScan { max_ts: ts, ranges: vec![KeyRange::ALL], limit: u32::MAX }).into()
}

fn count(answer: Result<Answer>) -> usize {
    match answer {
        Ok(Answer::Txn(TxnAnswer::Pairs(pairs))) => pairs.len(),
        Ok(Answer::Txn(TxnAnswer::Locks(locks))) => locks.len(),
        other => panic!("{other:?}"),
    }
}

fn is_open<T>(pending: &Pending<T>) -> bool {
    pending.lock().expect("no test panics here").is_none()
}

fn start(cluster: &mut Cluster, region_id: RegionId, command: TxnCommand) -> Pending<Outcome> {
    let leader = cluster.leader(region_id).expect("the region has a leader");
    cluster.start_submit(leader, RequestContext { region_id, ..RequestContext::default() }, command.into())
}

fn run(cluster: &mut Cluster, command: TxnCommand) -> Result<Outcome> {
    let pending = start(cluster, RegionId::FIRST, command);
    give_timestamp(cluster, &Ok(10));
    cluster.finish(pending)
}

fn outcome(cluster: &mut Cluster, command: TxnCommand) -> TxnOutcome {
    let Ok(Outcome::Txn(outcome)) = run(cluster, command) else { panic!("another outcome") };
    *outcome
}

fn has_lock(cluster: &mut Cluster, pending: Pending<Outcome>) -> bool {
    matches!(cluster.finish(pending), Ok(Outcome::Txn(it)) if matches!(*it, TxnOutcome::Locking(Locking { result: Ok(_), .. })))
}

fn give_timestamp(cluster: &mut Cluster, timestamp: &Result<u64>) {
    let questions =
        std::mem::take(&mut *cluster.placement.timestamp_questions.lock().expect("no test panics here"));
    questions.into_iter().for_each(|question| question.reply(timestamp.clone()));
    cluster.settle();
}

fn commit_ts(cluster: &mut Cluster, pending: Pending<Outcome>) -> u64 {
    let Ok(Outcome::Txn(outcome)) = cluster.finish(pending) else { panic!("another outcome") };
    let TxnOutcome::Prewritten { commit_ts, .. } = *outcome else { panic!("{outcome:?}") };
    commit_ts.0
}

/// Commits a key in one phase, while placement's newest timestamp is `newest`. Returns the commit timestamp.
fn commit_at_once(cluster: &mut Cluster, region_id: RegionId, name: &str, newest: u64) -> u64 {
    let pending = start(cluster, region_id, one_phase(name));
    give_timestamp(cluster, &Ok(newest));
    commit_ts(cluster, pending)
}

#[test]
fn a_commit_comes_after_every_read_and_scan_of_locks_also_through_sleep() {
    let mut cluster = three_stores();
    assert_eq!(count(cluster.read(FIRST, get("a", 100))), 0);
    cluster.pass(Duration::from_secs(30));
    assert!(cluster.status(FIRST, RegionId::FIRST).unwrap().is_asleep);
    assert_eq!(commit_at_once(&mut cluster, RegionId::FIRST, "a", 100), 101);
    assert_eq!(count(cluster.read(FIRST, locks(Timestamp(200)))), 0);
    assert_eq!(commit_at_once(&mut cluster, RegionId::FIRST, "c", 200), 201);
}

#[test]
fn a_read_waits_until_an_entry_that_it_must_see_is_visible() {
    let mut cluster = three_stores();
    cluster.hang(FIRST, "apply-0");
    let commit = start(&mut cluster, RegionId::FIRST, one_phase("a"));
    let [earlier, later, other] =
        [("a", 10), ("a", 60), ("c", 60)].map(|(name, ts)| cluster.start_read(FIRST, get(name, ts)));
    cluster.advance(Duration::from_millis(20));
    assert!(is_open(&later) && is_open(&commit));
    cluster.resume(FIRST, "apply-0");
    assert_eq!(commit_ts(&mut cluster, commit), 11);
    assert_eq!([earlier, later, other].map(|read| count(cluster.finish(read))), [0, 1, 0]);
}

#[test]
fn a_waiting_read_ends_with_the_leadership() {
    // Without a lease, the other read would wait for the other stores too.
    let mut cluster = known(Cluster::three_voters_with_leases());
    assert_eq!(commit_at_once(&mut cluster, RegionId::FIRST, "b", 10), 11);
    cluster.cut(FIRST);
    start(&mut cluster, RegionId::FIRST, one_phase("a"));
    let [waiting, other] = ["a", "c"].map(|name| cluster.start_read(FIRST, get(name, 60)));
    assert!(is_open(&waiting) && !is_open(&other));
    assert!(cluster.finish(waiting).is_err());
}

#[test]
fn a_new_leader_commits_after_the_reads_of_the_old_one() {
    let mut cluster = three_stores();
    cluster.admin(FIRST, led_on(SECOND)).unwrap();
    assert_eq!(count(cluster.read(SECOND, get("a", 100))), 0);
    cluster.admin(SECOND, led_on(FIRST)).unwrap();
    assert_eq!(commit_at_once(&mut cluster, RegionId::FIRST, "a", 100), 101);
}

#[test]
fn a_timestamp_from_before_the_election_does_not_count() {
    let mut cluster = known(Cluster::with_stores(3));
    cluster.grow_to_three_voters();
    let pending = start(&mut cluster, RegionId::FIRST, one_phase("a"));
    cluster.admin(FIRST, led_on(SECOND)).unwrap();
    assert_eq!(count(cluster.read(SECOND, get("a", 100))), 0);
    cluster.admin(SECOND, led_on(FIRST)).unwrap();
    give_timestamp(&mut cluster, &Ok(10));
    give_timestamp(&mut cluster, &Ok(100));
    assert_eq!(commit_ts(&mut cluster, pending), 101);
}

#[test]
fn a_child_and_a_merged_region_commit_after_the_reads_of_their_keys() {
    let mut cluster = known(two_regions(SECOND));
    assert_eq!(commit_at_once(&mut cluster, CHILD, "y", 50), 51);
    assert_eq!(commit_at_once(&mut cluster, RegionId::FIRST, "b", 60), 61);
    assert_eq!(count(cluster.read_of(SECOND, CHILD, get("x", 100))), 0);
    let merge = merge_of(&cluster, 8).unwrap();
    cluster.admin(FIRST, merge).unwrap();
    assert_eq!(commit_at_once(&mut cluster, RegionId::FIRST, "x", 100), 101);
}

#[test]
fn without_placement_a_new_leader_takes_no_prewrite() {
    let mut cluster = known(Cluster::with_stores(1));
    let pending = start(&mut cluster, RegionId::FIRST, one_phase("a"));
    give_timestamp(&mut cluster, &Err(Error::Stopping));
    assert!(matches!(cluster.finish(pending), Err(Error::Busy { .. })));
}

#[test]
fn a_timestamp_that_placement_has_not_given_out_does_not_raise_max_ts() {
    let mut cluster = three_stores();
    let [made_up, given, later] =
        [KNOWN + 9, KNOWN + 1, KNOWN + 3].map(|ts| cluster.start_read(FIRST, get("a", ts)));
    assert_eq!(cluster.placement.timestamp_questions.lock().unwrap().len(), 1);
    give_timestamp(&mut cluster, &Ok(KNOWN + 2));
    assert!(cluster.finish(made_up).unwrap_err().to_string().contains("in the future"));
    assert!(cluster.finish(given).is_ok() && is_open(&later));
    give_timestamp(&mut cluster, &Ok(KNOWN + 4));
    assert!(cluster.finish(later).is_ok());
    assert_eq!(commit_at_once(&mut cluster, RegionId::FIRST, "a", 0), KNOWN + 4);
}

#[test]
fn a_commit_in_two_phases_stays_above_the_reads_before_its_lock() {
    let mut cluster = three_stores();
    assert_eq!(count(cluster.read(FIRST, get("a", 30))), 0);
    outcome(&mut cluster, TxnCommand::Prewrite(prewrite(20, &["a"])));
    assert!(matches!(
        outcome(&mut cluster, commit(&["a"])).first_error(),
        Some(KeyError::CommitTsExpired { .. })
    ));
}

#[test]
fn a_failed_insert_counts_as_a_read() {
    let mut cluster = three_stores();
    let mut insert = prewrite(100, &["b"]);
    insert.mutations[0].kind = MutationKind::Insert;
    assert!(matches!(
        outcome(&mut cluster, TxnCommand::Prewrite(insert)).first_error(),
        Some(KeyError::Exists { .. })
    ));
    let later = start(
        &mut cluster,
        RegionId::FIRST,
        TxnCommand::Prewrite(Prewrite { is_one_phase: true, ..prewrite(20, &["b"]) }),
    );
    assert_eq!(commit_ts(&mut cluster, later), 101);
}

/// Its caller has ended the transaction's pessimistic lock, and must not see a commit below its timestamp.
#[test]
fn a_question_for_the_status_counts_as_a_read() {
    let mut cluster = three_stores();
    outcome(&mut cluster, lock(20, 0));
    let (start_ts, current_ts) = (Timestamp(20), Timestamp(1 << 30));
    let status = CheckStatus {
        primary: key("a"),
        start_ts,
        current_ts,
        has_met_pessimistic: true,
        ..CheckStatus::default()
    };
    assert_eq!(outcome(&mut cluster, TxnCommand::CheckStatus(status)), TxnOutcome::Status(Status::Unlocked));
    let late = Prewrite {
        is_async: true,
        for_update_ts: start_ts,
        max_commit_ts: current_ts,
        ..prewrite(20, &["a"])
    };
    let in_two_phases = TxnOutcome::Prewritten { min_commit_ts: Timestamp::ZERO, commit_ts: Timestamp::ZERO };
    assert_eq!(outcome(&mut cluster, TxnCommand::Prewrite(late)), in_two_phases);
}

#[test]
fn a_release_in_the_entry_of_a_failed_lock_wakes_its_waiter() {
    let mut cluster = three_stores();
    outcome(&mut cluster, lock(20, 0));
    cluster.hang(FIRST, "raft-0");
    let [waiter, _] =
        [lock(21, 900), unlock(20)].map(|command| start(&mut cluster, RegionId::FIRST, command));
    cluster.resume(FIRST, "raft-0");
    cluster.advance(Duration::from_millis(20));
    assert!(!is_open(&waiter) && has_lock(&mut cluster, waiter));
}

#[test]
fn a_transaction_is_whole_after_a_death_at_each_write_of_its_store() {
    for step in 0.. {
        let mut cluster = known(Cluster::with_stores(1));
        cluster.fuse(FIRST).die_after(step);
        let commands = || [TxnCommand::Prewrite(prewrite(20, &["a", "c"])), commit(&["a"]), commit(&["c"])];
        for command in commands() {
            cluster.start_submit(
                FIRST,
                RequestContext { region_id: RegionId::FIRST, ..RequestContext::default() },
                command.into(),
            );
            give_timestamp(&mut cluster, &Ok(10));
            cluster.advance(Duration::from_millis(20));
        }
        if !cluster.fuse(FIRST).is_dead() {
            return assert!(step >= 3);
        }
        cluster.lose_power(&[FIRST], &[FIRST]);
        cluster.pass(Duration::from_secs(5));
        cluster = known(cluster);
        // A read at 30 before the locks would forbid the commit at 30.
        let seen = if count(cluster.read(FIRST, get("c", u64::MAX))) > 0 { 30 } else { 29 };
        // Each key has its lock or its version, or neither has anything.
        assert_eq!(
            count(cluster.read(FIRST, get("a", seen))),
            count(cluster.read(FIRST, get("c", seen))),
            "step {step}"
        );
        commands()
            .into_iter()
            .for_each(|command| assert_eq!(outcome(&mut cluster, command).first_error(), None));
        let found = [get("a", 30), get("c", 30), locks(Timestamp::MAX)]
            .map(|query| count(cluster.read(FIRST, query)));
        assert_eq!(found, [1, 1, 0], "step {step}");
    }
}

/// Locks of version 2 have their values in them, so a commit moves these.
#[test]
fn a_commit_of_large_locks_of_version_2_takes_many_entries() {
    let mut cluster = Cluster::with_much_memory();
    let names: Vec<_> = (0..script::by_tier(40, 200)).map(|at| format!("{at:03}")).collect();
    let names: Vec<_> = names.iter().map(String::as_str).collect();
    let prewrites = names.iter().map(|name| {
        let mut request = Prewrite { primary: key(names[0]), ..prewrite(20, &[name]) };
        request.mutations[0].value = vec![7; 1 << 20].into();
        TxnCommand::Prewrite(request).into()
    });
    cluster.apply_old_entries(RegionId::FIRST, ClusterVersion(2), prewrites);
    cluster = known(cluster);
    let before = cluster.last_index(FIRST);
    assert_eq!(outcome(&mut cluster, commit(&names)), TxnOutcome::Done);
    let bytes_per_entry = (names.len() << 20) as u64 / cluster.last_index(FIRST).since(before);
    assert!(bytes_per_entry <= kv::limits::MOVED_BYTES_MAX as u64, "{bytes_per_entry}");
    assert_eq!(count(cluster.read(FIRST, locks(Timestamp::MAX))), 0);
}

#[test]
fn waiters_get_a_lock_in_the_order_of_their_age() {
    let mut cluster = three_stores();
    let [holder, young, old, impatient] = [(20, 0), (23, 900), (22, 900), (21, 50)]
        .map(|(ts, wait)| start(&mut cluster, RegionId::FIRST, lock(ts, wait)));
    assert!(has_lock(&mut cluster, holder) && !has_lock(&mut cluster, impatient));
    assert_eq!(cluster.store(FIRST).lock_waits().len(), 2);
    run(&mut cluster, unlock(20)).unwrap();
    assert!(has_lock(&mut cluster, old) && is_open(&young));
    run(&mut cluster, unlock(22)).unwrap();
    assert!(has_lock(&mut cluster, young));
}

#[test]
fn a_transaction_that_comes_back_after_conflicts_keeps_its_place() {
    for comes_back in [true, false] {
        let mut cluster = three_stores();
        let call = |cluster: &mut Cluster, start_ts, ts| {
            let TxnCommand::LockKeys(call) = lock(start_ts, 900) else { unreachable!() };
            start(
                cluster,
                RegionId::FIRST,
                TxnCommand::LockKeys(LockKeys { for_update_ts: Timestamp(ts), ..call }),
            )
        };
        outcome(&mut cluster, TxnCommand::Prewrite(prewrite(20, &["a"])));
        let first = call(&mut cluster, 21, 21);
        outcome(&mut cluster, commit(&["a"]));
        assert!(!has_lock(&mut cluster, first));
        let same = call(&mut cluster, 21, 21);
        assert!(!has_lock(&mut cluster, same));
        // Most transactions end at their first conflict, so that one delays nobody.
        let other = call(&mut cluster, 31, 31);
        assert!(!is_open(&other) && has_lock(&mut cluster, other));
        outcome(&mut cluster, unlock(31));

        let second = call(&mut cluster, 21, 29);
        assert!(!has_lock(&mut cluster, second));
        let young = call(&mut cluster, 32, 32);
        cluster.advance(Duration::from_millis(100));
        let optimistic = start(&mut cluster, RegionId::FIRST, TxnCommand::Prewrite(prewrite(34, &["a"])));
        cluster.advance(Duration::from_millis(100));
        assert!(is_open(&young) && is_open(&optimistic));
        if comes_back {
            let third = call(&mut cluster, 21, 33);
            assert!(has_lock(&mut cluster, third));
            outcome(&mut cluster, unlock(21));
        } else {
            cluster.advance(Duration::from_millis(350));
        }
        assert!(!is_open(&young) && has_lock(&mut cluster, young));
    }
}

#[test]
fn a_resolve_without_keys_ends_exactly_the_locks_of_its_transaction() {
    let mut cluster = known(Cluster::with_much_memory());
    for start_ts in [20, 21] {
        let names: Vec<_> = (0..1_500).map(|at| format!("{at:04}/{start_ts}")).collect();
        let names: Vec<_> = names.iter().map(String::as_str).collect();
        run(&mut cluster, TxnCommand::Prewrite(prewrite(start_ts, &names))).unwrap();
    }
    let fates = vec![TxnStatus { start_ts: Timestamp(21), commit_ts: Timestamp(30) }];
    let resolve = TxnCommand::Resolve(Resolve { targets: Targets::of(Vec::new()), fates });
    assert_eq!(run(&mut cluster, resolve), Ok(TxnOutcome::Done.into()));
    let found = [locks(Timestamp(20)), locks(Timestamp::MAX), get("1499/21", 30)]
        .map(|query| count(cluster.read(FIRST, query)));
    assert_eq!(found, [1_500, 1_500, 1]);
}

#[test]
fn locks_and_versions_outlive_a_power_loss() {
    let mut cluster = three_stores();
    run(&mut cluster, TxnCommand::Prewrite(prewrite(20, &["a", "c"]))).unwrap();
    run(&mut cluster, commit(&["a"])).unwrap();
    cluster.lose_power(&STORES, &STORES);
    cluster.pass(Duration::from_secs(5));
    cluster = known(cluster);
    let leader = cluster.leader(RegionId::FIRST).unwrap();
    assert_eq!(
        [get("a", 29), get("a", 30), locks(Timestamp::MAX)].map(|query| count(cluster.read(leader, query))),
        [0, 1, 1]
    );
}
