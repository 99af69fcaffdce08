//! Small requests that read or write much.

use super::*;

fn numbered(count: usize) -> Vec<String> {
    (0..count).map(|at| format!("{at:04}")).collect()
}

fn of_all(start_ts: u64, names: &[String], kind: MutationKind) -> Prewrite {
    let mut request = prewrite(start_ts, &names.iter().map(String::as_str).collect::<Vec<_>>());
    request.mutations.iter_mut().for_each(|mutation| mutation.kind = kind);
    request
}

/// Commits a value to each key in entries of version 2, whose versions have even large values in them.
fn with_old_values(mut cluster: Cluster, names: &[String], value_bytes: usize) -> Cluster {
    let requests = names.iter().flat_map(|name| {
        let mut request = prewrite(5, &[name]);
        request.mutations[0].value = vec![7; value_bytes].into();
        let commit = Commit { keys: vec![key(name)], start_ts: Timestamp(5), commit_ts: Timestamp(11) };
        [TxnCommand::Prewrite(request).into(), TxnCommand::Commit(commit).into()]
    });
    cluster.apply_old_entries(RegionId::FIRST, ClusterVersion(2), requests);
    known(cluster)
}

fn scan(ts: u64) -> Query {
    let at = ReadAt { ts: Timestamp(ts), ..ReadAt::default() };
    TxnQuery::Scan(types::txn::TxnScan {
        at,
        ranges: vec![KeyRange::ALL],
        limit: 10_000,
        is_key_only: true,
        is_reverse: false,
    })
    .into()
}

#[test]
fn locks_with_a_long_primary_take_many_entries() {
    let mut cluster = known(Cluster::with_much_memory());
    let (primary, for_update_ts) = (key(&"p".repeat(8_192)), Timestamp(20));
    let request = Prewrite {
        primary: primary.clone(),
        for_update_ts,
        is_async: true,
        ..of_all(20, &numbered(2_500), MutationKind::Put)
    };
    let first = LockKeys {
        mutations: request.mutations.clone(),
        primary,
        start_ts: request.start_ts,
        for_update_ts,
        ..LockKeys::default()
    };
    for command in [TxnCommand::LockKeys(first), TxnCommand::Prewrite(request)] {
        let before = cluster.last_index(FIRST);
        assert_eq!(outcome(&mut cluster, command).first_error(), None);
        assert_eq!(cluster.last_index(FIRST).since(before), 3);
    }
    assert_eq!(count(cluster.read(FIRST, scan(30))), 2_500);
}

#[test]
fn the_largest_batch_of_a_stock_client_may_have_the_longest_primary() {
    let is_too_large = |count| {
        let request =
            Prewrite { primary: key(&"p".repeat(8_192)), ..of_all(20, &numbered(count), MutationKind::Put) };
        types::Request::from(TxnCommand::Prewrite(request)).command.is_too_large()
    };
    assert_eq!([32_768, 65_536].map(is_too_large), [false, true]);
}

#[test]
fn one_phase_replaces_any_amount_of_values_of_version_2() {
    let names = numbered(20);
    let mut cluster = with_old_values(Cluster::with_much_memory(), &names, 1 << 20);
    let request = Prewrite { is_one_phase: true, ..of_all(20, &names, MutationKind::Delete) };
    let committed = TxnOutcome::Prewritten { min_commit_ts: Timestamp::ZERO, commit_ts: Timestamp(21) };
    assert_eq!(outcome(&mut cluster, TxnCommand::Prewrite(request)), committed);
    assert_eq!(
        [scan(20), scan(21), locks(Timestamp::MAX)].map(|query| count(cluster.read(FIRST, query))),
        [20, 0, 0]
    );
}

#[test]
fn the_answers_of_one_entry_are_bounded() {
    let mut cluster = known(Cluster::with_much_memory());
    let mut first = Prewrite { is_one_phase: true, ..prewrite(5, &["a"]) };
    first.mutations[0].value = vec![7; 1 << 20].into();
    assert_eq!(outcome(&mut cluster, TxnCommand::Prewrite(first)).first_error(), None);
    let TxnCommand::LockKeys(request) = lock(20, 0) else { unreachable!() };
    let command = TxnCommand::LockKeys(LockKeys { wants_values: true, ..request });
    cluster.hang(FIRST, "raft-0");
    let all: Vec<_> = (0..30).map(|_| start(&mut cluster, RegionId::FIRST, command.clone())).collect();
    cluster.resume(FIRST, "raft-0");
    let answers = all.into_iter().map(|pending| cluster.finish(pending));
    assert_eq!(answers.filter(|answer| matches!(answer, Err(Error::Busy { .. }))).count(), 14);
}

#[test]
fn the_deletions_that_a_scan_has_passed_are_archived_once() {
    let mut cluster = known(Cluster::with_much_memory());
    for (start_ts, kind) in [(20, MutationKind::Put), (30, MutationKind::Delete)] {
        outcome(
            &mut cluster,
            TxnCommand::Prewrite(Prewrite { is_one_phase: true, ..of_all(start_ts, &numbered(100), kind) }),
        );
    }
    for entry_count in [1, 0] {
        let before = cluster.last_index(FIRST);
        assert_eq!([scan(25), scan(40)].map(|query| count(cluster.read(FIRST, query))), [100, 0]);
        cluster.pass(Duration::from_secs(5));
        assert_eq!(cluster.last_index(FIRST).since(before), entry_count);
    }
}

#[test]
fn the_deletions_that_a_follower_has_passed_are_archived_too() {
    let mut cluster = three_stores();
    for (start_ts, kind) in [(20, MutationKind::Put), (30, MutationKind::Delete)] {
        let request = Prewrite { is_one_phase: true, ..of_all(start_ts, &numbered(100), kind) };
        outcome(&mut cluster, TxnCommand::Prewrite(request));
    }
    // With the little memory of these stores, the keys take two slices.
    for entry_count in [2, 0] {
        let before = cluster.last_index(FIRST);
        cluster.read_replica(SECOND, scan(40)).unwrap();
        cluster.pass(Duration::from_secs(10));
        assert_eq!(cluster.last_index(FIRST).since(before), entry_count);
    }
}

#[test]
fn a_full_disk_takes_deletions_and_leaves_room_to_finish_them() {
    let mut cluster = three_stores();
    let delete = |name: &str| TxnCommand::Prewrite(of_all(20, &[name.to_owned()], MutationKind::Delete));
    let steps = [
        (220, one_phase("c"), false),
        (220, lock(21, 0), true),
        (220, delete("b"), true),
        (160, delete("c"), false),
        (160, commit(&["b"]), true),
    ];
    for (free_mebibytes, command, is_taken) in steps {
        STORES.into_iter().for_each(|id| cluster.set_free_bytes(id, free_mebibytes << 20));
        cluster.pass(Duration::from_secs(2));
        let result = run(&mut cluster, command);
        assert!(
            if is_taken { result.is_ok() } else { matches!(result, Err(Error::DiskFull(_))) },
            "{result:?}"
        );
    }
}

#[test]
fn a_follower_writes_small_entries_that_move_much_in_many_batches() {
    let mut cluster = with_old_values(Cluster::three_voters(), &["a".to_owned()], 256 << 10);
    let follower = STORES.into_iter().find(|id| cluster.leader(RegionId::FIRST) != Some(*id)).unwrap();
    cluster.hang(follower, "raft-0");
    // Each commit writes the value twice: 100 MiB in all.
    for start_ts in 20..220 {
        let keep = Prewrite { is_one_phase: true, ..of_all(start_ts, &["a".to_owned()], MutationKind::Keep) };
        assert_eq!(outcome(&mut cluster, TxnCommand::Prewrite(keep)).first_error(), None);
    }
    let before = cluster.disk(follower).0.counters().kv_writes;
    cluster.resume(follower, "raft-0");
    cluster.pass(Duration::from_secs(1));
    let write_count = cluster.disk(follower).0.counters().kv_writes - before;
    assert!((7..=9).contains(&write_count), "{write_count}");
}
