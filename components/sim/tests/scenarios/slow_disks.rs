//! Appliers, flushes and ingestions that take seconds.

use super::*;

/// A leader that has not applied a split may have to send a snapshot to a peer that was added behind the split.
#[test]
fn regions_split_and_move_while_appliers_are_slow() -> Result<(), Violation> {
    for seed in SEEDS {
        let mut scene = begin_in(machines(seed, 4, store::Config::default()), seed, 1)?;
        for round in 0..16 {
            // One store at a time is slow. If all were, placement would hardly begin a move.
            let slow = HostId(round / 4);
            for host in scene.world.hosts() {
                scene.world.slow_disk(host, (host == slow).then_some(Duration::from_millis(600)));
            }
            let regions = scene.world.client_regions();
            scene.operator.split(&mut scene.world);
            pass(&mut scene, Duration::from_millis(300))?;
            regions.iter().for_each(|id| scene.operator.move_peer(&mut scene.world, *id));
            pass(&mut scene, Duration::from_millis(20))?;
            regions.iter().for_each(|id| scene.operator.transfer(&mut scene.world, *id));
            pass(&mut scene, Duration::from_millis(600))?;
        }
        let operator = &scene.operator;
        let counts = [operator.split_count(), operator.move_count, operator.transfer_count];
        assert!(!counts.contains(&0), "seed {seed}: splits, moves and transfers: {counts:?}");
        recover(&mut scene)?;
    }
    Ok(())
}

/// The sender of a snapshot flushes and its receiver ingests, each in a round that other regions wait for.
#[test]
fn stores_catch_up_by_snapshots_while_flushes_and_ingestions_are_slow() -> Result<(), Violation> {
    for seed in SEEDS {
        let mut scene = begin_in(machines(seed, HOST_COUNT, short_logs()), seed, 2)?;
        let before = scene.world.counters().snapshots;
        for host in scene.world.hosts() {
            scene.world.hosts().for_each(|host| scene.world.slow_disk(host, None));
            set_cut_off(&mut scene, host, true);
            pass(&mut scene, Duration::from_secs(3))?;
            scene
                .world
                .hosts()
                .for_each(|host| scene.world.slow_disk(host, Some(Duration::from_millis(300))));
            set_cut_off(&mut scene, host, false);
            pass(&mut scene, Duration::from_secs(6))?;
        }
        assert!(scene.world.counters().snapshots > before, "seed {seed}: no store needed a snapshot");
        recover(&mut scene)?;
    }
    Ok(())
}
