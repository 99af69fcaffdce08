//! The load of regions, which each simulated store counts for itself, and which placement spreads.

use placement::{ChangeSettings, limits::MERGE_AFTER_MIN};

use super::*;

#[test]
fn only_the_leaders_store_counts_the_writes_to_a_region() -> Result<(), Violation> {
    for seed in SEEDS {
        let mut scene = begin(seed)?;
        let meter = |host| (host, scene.world.store(host).expect("it runs").meter_load());
        let meters: Vec<_> = scene.world.hosts().map(meter).collect();
        let mut leaders = Vec::new();
        for _ in 0..100 {
            leaders.extend(leader(&scene, RegionId::FIRST));
            pass(&mut scene, Duration::from_millis(10))?;
        }
        leaders.extend(leader(&scene, RegionId::FIRST));
        let mut write_count = 0;
        for (host, meter) in meters {
            let loads = meter.take();
            assert!(!loads.contains_key(&RegionId::PLACEMENT), "seed {seed}");
            let counted = loads.get(&RegionId::FIRST).map_or(0, |load| load.write_count);
            assert!(counted == 0 || leaders.contains(&host), "seed {seed}: {host:?} has never led");
            write_count += counted;
        }
        assert!(write_count > 0, "seed {seed}");
    }
    Ok(())
}

/// Returns three stores with one region, whose clients never pause. Idle regions merge soon.
fn begin_hot(key_count: u64) -> Result<Scene, Violation> {
    let mut world = machines(1, HOST_COUNT, store::Config::default());
    world.network().set_rates(Rates::GOOD);
    let workload = Workload { client_count: 6, key_count, think_time_max: Duration::from_millis(2) };
    let mut scene = scene_of(world, 1, workload, 1);
    scene.operator.begin(&mut scene.world);
    scene.clients.begin(&mut scene.world);
    pass(&mut scene, Duration::from_secs(3))?;
    scene.operator.request(
        &mut scene.world,
        ChangeSettings { merge_after: Some(MERGE_AFTER_MIN), ..ChangeSettings::default() },
    );
    Ok(scene)
}

#[test]
fn a_hot_region_is_split_and_then_nothing_moves_or_merges() -> Result<(), Violation> {
    let mut scene = begin_hot(48)?;
    let leaders = |scene: &Scene| {
        Vec::from_iter(scene.world.client_regions().into_iter().map(|id| (id, leader(scene, id))))
    };
    reach(&mut scene, 30, |scene| scene.world.client_regions().len() > 1)?;
    pass(&mut scene, Duration::from_secs(30))?;
    let spread = leaders(&scene);
    assert!(spread.len() <= 8 && spread.iter().any(|(_, host)| *host != spread[0].1), "{spread:?}");
    pass(&mut scene, 2 * MERGE_AFTER_MIN)?;
    assert_eq!(leaders(&scene), spread);
    Ok(())
}

#[test]
fn one_hot_key_is_named_and_causes_no_split() -> Result<(), Violation> {
    let mut scene = begin_hot(1)?;
    pass(&mut scene, Duration::from_secs(22))?;
    let stores = call_placement(&mut scene, HostId(0), placement::GetAllStores { has_removed: false })?;
    let stores = stores.expect("placement serves");
    assert!(stores.iter().any(|store| store.hot_spot.contains("mostly to the key")), "{stores:?}");
    assert_eq!(scene.world.client_regions(), [RegionId::FIRST]);
    Ok(())
}
