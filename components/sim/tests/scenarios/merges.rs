//! Merges that placement begins by itself, and merges on stores whose writes stall.

use placement::{ChangeRequest, ChangeSettings, RegionChange, SplitRequest, limits::MERGE_AFTER_MIN};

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

#[test]
fn a_shorter_wait_also_applies_to_regions_that_are_waiting() -> Result<(), Violation> {
    let mut scene = begin_in(machines(1, 3, store::Config::default()), 1, 40)?;
    let merge_after = |time| ChangeSettings { merge_after: Some(time), ..ChangeSettings::default() };
    scene.operator.request(&mut scene.world, merge_after(Duration::from_hours(10)));
    recover(&mut scene)?;
    let count = scene.world.client_regions().len();
    pass(&mut scene, 2 * MERGE_AFTER_MIN)?;
    assert_eq!(scene.world.client_regions().len(), count);
    scene.operator.request(&mut scene.world, merge_after(MERGE_AFTER_MIN));
    // The time that the regions have already waited counts.
    reach(&mut scene, MERGE_AFTER_MIN.as_secs() / 2, |scene| scene.world.client_regions().len() < count)
}

/// A follower's applier stalls inside the merge, while the leader splits the region again and sends the new one as a snapshot.
#[test]
fn a_boundary_moves_back_and_forth_while_writes_stall() -> Result<(), Violation> {
    for seed in SEEDS {
        let mut scene = begin(seed)?;
        scene.world.stall_engine_calls();
        let mut merge_count = 0;
        for number in 0..20 {
            let split = SplitRequest::new(RegionId::FIRST, vec![sim::clients::key(4 + number % 4)]);
            let host = leader(&scene, RegionId::FIRST).unwrap_or(HostId(0));
            scene.call(host, CallBody::Placement(split.into()), Duration::from_secs(2))?;
            pass(&mut scene, Duration::from_secs(1))?;
            let Some(source) = scene.world.client_regions().get(1).copied() else { continue };
            let merge = ChangeRequest::new(RegionId::FIRST, RegionChange::Merge(source));
            scene.call(host, CallBody::Placement(merge.into()), Duration::from_secs(2))?;
            let is_merged = |scene: &Scene| {
                let target = scene.world.leader_of(RegionId::FIRST).and_then(|(_, peer)| peer.region);
                target.is_some_and(|region| region.range.end_key.is_empty())
            };
            merge_count += u32::from(scene.advance(scene.world.now() + Duration::from_secs(5), is_merged)?);
        }
        assert!(merge_count > 10, "seed {seed}: {merge_count} merges");
        recover(&mut scene)?;
    }
    Ok(())
}
