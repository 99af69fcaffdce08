//! The deletion of transactions' keys.

use types::txn::{KeyError, Rollback, TxnOutcome};

use super::*;

fn deletion() -> TxnCommand {
    TxnCommand::DeleteRange(KeyRange::new("r", "s"))
}

fn lock(key: &'static str, start_ts: Timestamp) -> TxnCommand {
    let mutations = vec![Mutation { key: key.into(), ..Mutation::default() }];
    TxnCommand::Prewrite(Prewrite { mutations, primary: key.into(), start_ts, ..Prewrite::default() })
}

fn is_busy(cluster: &mut Cluster, command: TxnCommand) -> bool {
    let pending = start(cluster, CHILD, command);
    match cluster.finish(pending) {
        Ok(_) => false,
        Err(Error::Busy { .. }) => true,
        Err(error) => panic!("{error}"),
    }
}

#[test]
fn a_deletion_needs_a_settled_gate_which_refuses_prewrites_while_it_lasts() {
    let mut cluster = with_feed(KeyRange::ALL);
    let start_ts = timestamp(&cluster);
    assert!(is_busy(&mut cluster, deletion()));
    let gate = cluster.store(STORES[1]).close_gate(CHILD, &deletion().into()).expect("the store leads");
    assert!(is_busy(&mut cluster, deletion()));
    assert!(is_busy(&mut cluster, lock("r1", start_ts)));
    assert!(!is_busy(&mut cluster, lock("s", start_ts)));
    gate.on_settled();
    assert!(is_busy(&mut cluster, TxnCommand::DeleteRange(KeyRange::new("r", "t"))));
    assert!(!is_busy(&mut cluster, deletion()));
    drop(gate);
    assert!(is_busy(&mut cluster, deletion()));
    assert!(!is_busy(&mut cluster, lock("r1", start_ts)));
}

/// Another leader may have taken a prewrite for its keys.
#[test]
fn a_gate_does_not_outlast_a_change_of_its_region() {
    let mut cluster = with_feed(KeyRange::ALL);
    let deletion = TxnCommand::DeleteRange(KeyRange::new("a", "b"));
    let gate =
        cluster.store(FIRST).close_gate(RegionId::FIRST, &deletion.clone().into()).expect("the store leads");
    gate.on_settled();
    merge(&mut cluster);
    let pending = start(&mut cluster, RegionId::FIRST, deletion);
    assert!(matches!(cluster.finish(pending), Err(Error::Busy { .. })));
}

#[test]
fn a_transaction_that_was_rolled_back_for_a_deletion_cannot_lock_its_key_again() {
    let mut cluster = with_feed(KeyRange::ALL);
    let start_ts = timestamp(&cluster);
    let gate = cluster.store(STORES[1]).close_gate(CHILD, &deletion().into()).expect("the store leads");
    run(&mut cluster, CHILD, TxnCommand::Rollback(Rollback { keys: vec!["r1".into()], start_ts }));
    gate.on_settled();
    run(&mut cluster, CHILD, deletion());
    drop(gate);
    let pending = start(&mut cluster, CHILD, lock("r1", start_ts));
    let Ok(Outcome::Txn(outcome)) = cluster.finish(pending) else { panic!("it is applied") };
    assert!(
        matches!(&*outcome, TxnOutcome::Refused(errors) if matches!(errors[..], [KeyError::Conflict(_)]))
    );
}
