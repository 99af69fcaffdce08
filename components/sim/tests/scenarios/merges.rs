//! Merges that placement begins by itself.

use placement::{ChangeSettings, limits::MERGE_AFTER_MIN};

use super::*;

/// With five stores, most neighbours first have to move together.
#[test]
fn regions_merge_when_clients_no_longer_use_them() -> Result<(), Violation> {
    for (seed, host_count) in [(1, 3), (2, 5)] {
        let mut scene = begin_in(machines(seed, host_count, store::Config::default()), seed, 40)?;
        let change = ChangeSettings { merge_after: Some(MERGE_AFTER_MIN), ..ChangeSettings::default() };
        scene.operator.request(&mut scene.world, change);
        let holders = |scene: &Scene| -> Vec<_> {
            let holder = |key: &[u8]| {
                scene.world.hosts().find_map(|host| Some(scene.world.store(host)?.find_region(key)?.id))
            };
            (0..12).map(|number| holder(&sim::clients::key(number))).collect()
        };
        let used = holders(&scene);
        pass(&mut scene, 2 * MERGE_AFTER_MIN)?;
        assert_eq!(holders(&scene), used, "seed {seed}: a region in use was merged");
        recover(&mut scene)?;
        reach(&mut scene, 60, |scene| scene.world.client_regions() == [RegionId::FIRST])?;
    }
    Ok(())
}
