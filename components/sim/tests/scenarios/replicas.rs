//! Changes of the number of replicas under load, and their shares on unequal disks.

use placement::{ChangeSettings, DiskSpace};

use super::*;

fn set_replicas(scene: &mut Scene, count: u32) -> Result<(), Violation> {
    let change = ChangeSettings { voter_count: Some(count), ..ChangeSettings::default() };
    assert_eq!(call_placement(scene, HostId(0), change)?, Ok(()));
    reach(scene, 30, |scene| {
        let regions = scene.world.client_regions().into_iter().map(|id| scene.world.leader_of(id)?.1.region);
        regions.into_iter().all(|region| {
            region.is_some_and(|it| {
                it.peers.len() == count as usize && it.configuration().voters.len() == it.peers.len()
            })
        })
    })
}

#[test]
fn five_replicas_outlive_two_stores_and_every_other_number_is_reached() -> Result<(), Violation> {
    for seed in 1..4 {
        let mut scene = begin_in(machines(seed, 7, short_logs()), seed, 6)?;
        set_replicas(&mut scene, 5)?;
        [1, 2].into_iter().for_each(|host| scene.world.crash(HostId(host), Duration::from_secs(20)));
        (0..12).try_for_each(|number| {
            put(&mut scene, &[&sim::clients::key(number)[..], b"+"].concat().into(), 0)
        })?;
        pass(&mut scene, Duration::from_secs(22))?;
        [7, 1, 3].into_iter().try_for_each(|count| set_replicas(&mut scene, count))?;
        recover(&mut scene)?;
    }
    Ok(())
}

fn replicas_on(scene: &Scene, host: usize) -> usize {
    let store = scene.world.store(HostId(host));
    store.map_or(0, |store| store.regions().iter().filter(|here| here.id != RegionId::PLACEMENT).count())
}

#[test]
fn a_small_disk_gets_a_small_share_and_a_disk_that_fills_up_loses_its_replicas() -> Result<(), Violation> {
    for seed in 1..3 {
        let mut scene = begin_in(machines(seed, 5, short_logs()), seed, 30)?;
        scene.world.set_space(HostId(4), DiskSpace { capacity_bytes: 1 << 39, available_bytes: 1 << 38 });
        reach(&mut scene, 120, |scene| {
            replicas_on(scene, 4) <= 12 && (0..4).all(|host| replicas_on(scene, host) >= 18)
        })?;
        scene.world.set_space(HostId(0), DiskSpace { capacity_bytes: 1 << 40, available_bytes: 1 << 37 });
        reach(&mut scene, 120, |scene| replicas_on(scene, 0) == 0)?;
        recover(&mut scene)?;
    }
    Ok(())
}
