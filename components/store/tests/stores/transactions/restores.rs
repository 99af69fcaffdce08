//! The transactions that a restore overtakes.

use store::RequestContext;
use types::{
    ClusterVersion, Command, KeyRange, Query, RegionId, Request,
    txn::{ReadAt, Timestamp, TxnCommand, TxnOutcome, TxnQuery, TxnScan},
};

use super::{commit, count, get, key, known, lock, locks, outcome, prewrite, run};
use crate::{
    CHILD, FIRST,
    cluster::{Cluster, STORES},
    merges::{merge_of, two_regions},
    restores::is_closed,
};

fn submit(cluster: &mut Cluster, region_id: RegionId, request: Request) {
    let leader = cluster.leader(region_id).expect("it is led");
    let pending =
        cluster.start_request(leader, RequestContext { region_id, ..RequestContext::default() }, request);
    cluster.finish(pending).expect("it is applied");
}

fn close(range: &KeyRange, least_owner: u64) -> Request {
    Command::Fence { range: range.clone(), least_owner, closed: Some(Box::new(range.clone())) }.into()
}

fn scan(range: KeyRange, ts: u64) -> Query {
    let at = ReadAt { ts: Timestamp(ts), ..ReadAt::default() };
    TxnQuery::Scan(TxnScan { at, ranges: vec![range], limit: 9, ..TxnScan::default() }).into()
}

#[test]
fn a_closed_range_takes_no_new_lock_and_lets_older_ones_end() {
    let (mut cluster, range) = (known(Cluster::with_stores(1)), KeyRange::new(key("a"), key("m")));
    outcome(&mut cluster, TxnCommand::Prewrite(prewrite(20, &["b", "n"])));
    assert_eq!(count(cluster.read(FIRST, locks(Timestamp::MAX))), 2);
    submit(&mut cluster, RegionId::FIRST, close(&range, 50));
    let deletion = TxnCommand::DeleteRange(range);
    let gate =
        cluster.store(FIRST).close_gate(RegionId::FIRST, &deletion.clone().into()).expect("the store leads");
    gate.on_settled();
    for command in [gate.barrier().command.txn().cloned().expect("it is a step"), deletion] {
        assert!(is_closed(run(&mut cluster, command)));
    }
    drop(gate);
    for command in [TxnCommand::Prewrite(prewrite(60, &["o", "c"])), lock(60, 0)] {
        assert!(is_closed(run(&mut cluster, command)));
    }
    assert!(is_closed(cluster.read(FIRST, get("b", 60))));
    assert!(is_closed(cluster.read(FIRST, scan(KeyRange::ALL, 60))));
    assert_eq!(count(cluster.read(FIRST, locks(Timestamp::MAX))), 2, "the lock resolver goes on");
    assert_eq!(outcome(&mut cluster, commit(&["b", "n"])), TxnOutcome::Done);
    assert_eq!(count(cluster.read(FIRST, scan(KeyRange::new(key("m"), ""), 60))), 1);
    assert!(run(&mut cluster, TxnCommand::Prewrite(prewrite(60, &["o"]))).is_ok());
}

#[test]
fn only_the_owner_of_a_restore_ends_older_transactions_and_not_in_an_entry_of_version_3() {
    for (is_old, owner, is_ended) in
        [(false, 50, true), (true, 50, false), (false, 0, false), (false, u64::MAX, false)]
    {
        let mut cluster = known(Cluster::with_stores(1));
        outcome(&mut cluster, TxnCommand::Prewrite(prewrite(20, &["a"])));
        let range = KeyRange::new(key("m"), "");
        let fence = Request::from(Command::Fence { range: range.clone(), least_owner: 50, closed: None });
        let requests = [fence, Request { owner, ..Request::from(TxnCommand::DeleteRange(range)) }];
        if is_old {
            cluster.apply_old_entries(RegionId::FIRST, ClusterVersion(3), requests);
            cluster = known(cluster);
        } else {
            let gate = cluster
                .store(FIRST)
                .close_gate(RegionId::FIRST, &requests[1])
                .inspect(|gate| gate.on_settled());
            requests.into_iter().for_each(|request| submit(&mut cluster, RegionId::FIRST, request));
            drop(gate);
        }
        let older = run(&mut cluster, TxnCommand::Prewrite(prewrite(40, &["n"])));
        assert_eq!(older.is_err(), is_ended, "old: {is_old}, owner {owner}: {older:?}");
        assert!(run(&mut cluster, TxnCommand::Prewrite(prewrite(60, &["o"]))).is_ok());
        assert_eq!(
            outcome(&mut cluster, commit(&["a"])),
            TxnOutcome::Done,
            "a lock beside the range commits"
        );
    }
}

#[test]
fn a_transaction_that_began_while_its_range_was_closed_reads_none_of_it() {
    let (mut cluster, range) = (known(Cluster::with_stores(1)), KeyRange::new(key("a"), key("m")));
    submit(&mut cluster, RegionId::FIRST, close(&range, 50));
    submit(&mut cluster, RegionId::FIRST, Command::Fence { range, least_owner: 71, closed: None }.into());
    for (name, ts, is_served) in [("b", 60, false), ("b", 71, true), ("n", 60, true)] {
        assert_eq!(cluster.read(FIRST, get(name, ts)).is_ok(), is_served, "{name} at {ts}");
    }
}

#[test]
fn a_merge_with_restored_regions_leaves_other_keys_their_history() {
    let mut cluster = known(two_regions(STORES[1]));
    for (region_id, start, end, owner) in [(RegionId::FIRST, "c", "d", 50), (CHILD, "x", "y", 70)] {
        let range = KeyRange::new(key(start), key(end));
        let delete = Request { owner, ..Request::from(TxnCommand::DeleteRange(range.clone())) };
        let reopen = Command::Fence { range: range.clone(), least_owner: owner + 2, closed: None };
        for request in [close(&range, owner), delete, reopen.into()] {
            submit(&mut cluster, region_id, request);
        }
    }
    assert_eq!(cluster.admin(FIRST, merge_of(&cluster, 8).expect("both are led")), Ok(()));
    let is_too_old =
        |error: Option<store::Error>| error.is_some_and(|it| it.to_string().contains("safe point"));
    for (name, ts, is_gone) in
        [("b", 40, false), ("c", 40, true), ("c", 60, false), ("x", 60, true), ("z", 40, false)]
    {
        let range = KeyRange::new(key(name), key(&format!("{name}0")));
        for query in [get(name, ts), scan(range, ts)] {
            assert_eq!(is_too_old(cluster.read(FIRST, query).err()), is_gone, "{name} at {ts}");
        }
        let locked = run(&mut cluster, TxnCommand::Prewrite(prewrite(ts, &[name])));
        assert_eq!(is_too_old(locked.err()), is_gone, "{name} at {ts}");
    }
}
