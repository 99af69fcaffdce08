//! Transactions while leaders and ranges change several times a second, which is when a commit could pass a read.

use script::by_tier;
use sim::{backups::Backups, txns::Txns};

use super::*;

#[test]
fn a_bank_has_snapshot_isolation_and_no_more() -> Result<(), Violation> {
    let (mut committed_count, mut skew_count) = (0, 0);
    for seed in by_tier(1..6, 1..60) {
        let workload = Workload { client_count: 1, key_count: 6, think_time_max: Duration::from_millis(500) };
        let mut scene = scene_of(machines(seed, HOST_COUNT, store::Config::default()), seed, workload, 2);
        scene.plan = Plan::of_changes(seed, workload.client_count);
        scene.txns = Some(Txns::begin(&mut scene.world, seed, workload.key_count));
        scene.backups = Some(Backups::begin(&mut scene.world, seed, None));
        play_faults(&mut scene).inspect_err(|_| println!("seed {seed}"))?;
        let txns = scene.txns.expect("it has some");
        (committed_count, skew_count) =
            (committed_count + txns.committed_count(), skew_count + txns.check()?);
    }
    assert!(
        committed_count > 100 && skew_count > 0,
        "{committed_count} commits, {skew_count} of them could be skewed"
    );
    Ok(())
}
