//! Watches and a continuous backup beside transactions, merges and faults.

use sim::{feeds::Feeds, txns::Txns};

use super::*;

#[test]
fn consumers_get_every_change_or_fall_behind_and_backups_roll_forward() -> Result<(), Violation> {
    let mut counts = Vec::new();
    for seed in 1..41 {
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
        // Stores hold rows back after most faults, so only some seeds have a consumer that falls behind.
        if seed >= script::by_tier(4, 40) && counts.iter().any(|it| it.falls > 0) {
            break;
        }
    }
    assert!(counts.iter().any(|it| it.changes > 100 && it.restores > 0 && it.promotions > 0), "{counts:?}");
    assert!(counts.iter().any(|it| it.falls > 0), "{counts:?}");
    Ok(())
}

/// Runs busy clients beside consumers and a continuous backup, which restores times from before, during and after a fault.
fn restore_around(fault: impl Fn(&mut Scene) -> Result<(), Violation>) -> Result<(), Violation> {
    for seed in script::by_tier(1..2, 1..9) {
        let mut world = machines(seed, HOST_COUNT, store::Config::default());
        world.network().set_rates(Rates::GOOD);
        let workload = Workload { client_count: 3, key_count: 8, think_time_max: Duration::from_millis(60) };
        let mut scene = scene_of(world, seed, workload, 4);
        scene.feeds = Some(Feeds::begin(&mut scene.world, seed, workload.key_count, true));
        scene.operator.begin(&mut scene.world);
        scene.clients.begin(&mut scene.world);
        pass(&mut scene, Duration::from_secs(5))?;
        scene.operator.end_divisions();
        let restore_count = |scene: &Scene| scene.feeds.as_ref().map_or(0, |feeds| feeds.counts().restores);
        let mut run = || {
            fault(&mut scene)?;
            pass(&mut scene, Duration::from_secs(6))?;
            let before = restore_count(&scene);
            reach(&mut scene, 90, |scene| restore_count(scene) > before)
        };
        run().inspect_err(|_| println!("seed {seed}"))?;
    }
    Ok(())
}

/// The store goes on leading its regions for some seconds.
#[test]
fn a_restore_has_its_time_although_a_store_has_lost_its_link_to_placement() -> Result<(), Violation> {
    restore_around(|scene| {
        let near = leader(scene, RegionId::PLACEMENT).expect("placement is led");
        let mut leaders = scene.world.client_regions().into_iter().filter_map(|id| leader(scene, id));
        let [near, far] =
            [near, leaders.find(|host| *host != near).expect("leaders are spread")].map(Site::Host);
        [(near, far), (far, near)].into_iter().for_each(|(from, to)| scene.world.network().cut(from, to));
        pass(scene, Duration::from_secs(6))?;
        [(near, far), (far, near)].into_iter().for_each(|(from, to)| scene.world.network().mend(from, to));
        Ok(())
    })
}

#[test]
fn a_restore_has_its_time_although_placement_has_changed_its_leader() -> Result<(), Violation> {
    restore_around(|scene| {
        (0..4).try_for_each(|_| {
            scene.operator.transfer(&mut scene.world, RegionId::PLACEMENT);
            pass(scene, Duration::from_secs(3))
        })
    })
}

#[test]
fn the_times_before_all_clocks_were_behind_keep_their_dates() -> Result<(), Violation> {
    restore_around(|scene| {
        let before = scene.world.now().wall();
        pass(scene, Duration::from_secs(4))?;
        let during = set_all_clocks_wrong(scene, -86_400_000)?;
        let undated = scene.feeds.as_ref().expect("it has a feed").undated();
        assert!(undated.find(before).is_none() && undated.find(during).is_some(), "{undated:?}");
        Ok(())
    })
}

/// Returns a true time from the middle of that episode.
fn set_all_clocks_wrong(scene: &mut Scene, by_ms: i64) -> Result<types::WallTime, Violation> {
    let middle = (scene.world.now() + Duration::from_secs(2)).wall();
    for by_ms in [by_ms, -by_ms] {
        scene.world.hosts().for_each(|host| scene.world.clock(host).jump_wall(by_ms));
        pass(scene, Duration::from_secs(4))?;
    }
    Ok(middle)
}

/// Timestamps stay ahead for ten times the error of the clocks.
#[test]
fn a_restore_has_its_time_or_refuses_it_after_all_clocks_were_wrong() -> Result<(), Violation> {
    restore_around(|scene| {
        let shown = types::WallTime(set_all_clocks_wrong(scene, 300_000)?.0 + 300_000);
        let undated = scene.feeds.as_ref().expect("it has a feed").undated();
        assert!(undated.find(shown).is_some(), "{undated:?}");
        Ok(())
    })
}
