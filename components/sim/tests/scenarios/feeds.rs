//! Watches and a continuous backup beside transactions, merges and faults.

use sim::{feeds::Feeds, txns::Txns};

use super::*;

#[test]
fn consumers_get_every_change_or_fall_behind_and_backups_roll_forward() -> Result<(), Violation> {
    let mut counts = Vec::new();
    for seed in script::by_tier(1..5, 1..41) {
        let mut world =
            machines(seed, HOST_COUNT, store::Config { has_lease_reads: seed % 4 == 0, ..short_logs() });
        world.stall_engine_calls();
        let workload = Workload { client_count: 3, key_count: 8, think_time_max: Duration::from_millis(200) };
        let mut scene = scene_of(world, seed, workload, 4);
        scene.plan.favour_merges();
        scene.txns = Some(Txns::begin(&mut scene.world, seed, workload.key_count));
        scene.feeds = Some(Feeds::begin(&mut scene.world, seed, workload.key_count, true));
        play_faults(&mut scene).inspect_err(|_| println!("seed {seed}"))?;
        counts.extend(scene.feeds.map(|feeds| feeds.counts()));
    }
    assert!(counts.iter().any(|it| it.changes > 100 && it.restores > 0), "{counts:?}");
    assert!(counts.iter().any(|it| it.falls > 0), "{counts:?}");
    Ok(())
}
