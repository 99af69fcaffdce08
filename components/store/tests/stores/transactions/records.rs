//! Appliers skip the search for a status record only where there is none.

use types::txn::{ConflictReason, Rollback};

use super::*;

fn submit(cluster: &mut Cluster, region_id: RegionId, command: TxnCommand) -> TxnOutcome {
    let pending = start(cluster, region_id, command);
    give_timestamp(cluster, &Ok(10));
    let Ok(Outcome::Txn(outcome)) = cluster.finish(pending) else { panic!("another outcome") };
    *outcome
}

fn roll_back(cluster: &mut Cluster, region_id: RegionId, name: &str, start_ts: u64) {
    let request = Rollback { keys: vec![key(name)], start_ts: Timestamp(start_ts) };
    assert_eq!(submit(cluster, region_id, TxnCommand::Rollback(request)), TxnOutcome::Done);
}

fn is_rolled_back(cluster: &mut Cluster, name: &str, start_ts: u64) -> bool {
    let outcome = submit(cluster, RegionId::FIRST, TxnCommand::Prewrite(prewrite(start_ts, &[name])));
    matches!(outcome.first_error(), Some(KeyError::Conflict(it)) if it.reason == ConflictReason::RolledBack)
}

/// Makes the first region's appliers read enough status records to have them surveyed.
fn cause_survey(cluster: &mut Cluster, prefix: &str) {
    (0..40).for_each(|at| assert!(!is_rolled_back(cluster, &format!("{prefix}{at}"), 20)));
    cluster.pass(Duration::from_secs(1));
}

#[test]
fn a_late_prewrite_finds_its_rollback_from_before_a_restart_or_a_merge_and_from_after_the_survey() {
    let mut cluster = known(two_regions(FIRST));
    roll_back(&mut cluster, RegionId::FIRST, "b", 400);
    roll_back(&mut cluster, CHILD, "y", 600);
    // Only a snapshot of the engine, and no entry that is applied again, may tell of these records.
    STORES[..3].iter().for_each(|id| cluster.disk(*id).1.flush().unwrap());
    STORES[..3].iter().for_each(|id| cluster.restart(*id));
    cluster.pass(Duration::from_secs(5));
    let mut cluster = known(cluster);
    cause_survey(&mut cluster, "c");
    assert!(is_rolled_back(&mut cluster, "b", 400));

    roll_back(&mut cluster, RegionId::FIRST, "d", 500);
    assert!(is_rolled_back(&mut cluster, "d", 500));
    assert!(!is_rolled_back(&mut cluster, "d", 501));

    let (leader, merge) = (cluster.leader(RegionId::FIRST).unwrap(), merge_of(&cluster, 8).unwrap());
    assert_eq!(cluster.admin(leader, merge), Ok(()));
    cause_survey(&mut cluster, "e");
    assert!(is_rolled_back(&mut cluster, "y", 600));
}
