//! Most stores are lost in the middle of writes, splits, merges and moves, and an operator recovers the cluster. Then it
//! grows, and is lost again.
//!
//! A recovery drops committed entries on purpose. So the invariants are checked until the loss, and anew after the recovery.

mod operator;
mod schedules;

use std::collections::BTreeSet;

use placement::SetStoreState;
use sim::{
    checks::{self, Checks},
    world::Rng,
};
use types::{RecoveryPlan, StoreId, StoreState};

use self::operator::{SECOND, recover_from_loss};
use super::*;

const KEY_COUNT: u64 = 12;

/// The events that the seeds have reached.
#[derive(Debug, Default)]
struct Reached {
    forced_regions: usize,
    lost_ranges: usize,
    /// Survivors that no surviving replica of placement knew.
    unknown_survivors: usize,
}

#[test]
fn the_survivors_serve_every_key_and_grow_to_a_whole_cluster_again_and_again() -> Result<(), Violation> {
    let mut reached = Reached::default();
    for seed in 1..script::by_tier(9, 49) {
        let mut rng = Rng::new(seed, "recovery");
        let host_count = rng.pick(&[3, 5, 7]);
        let mut scene = begin_in(machines(seed, host_count, store::Config::default()), seed, 12)?;
        let mut ids = BTreeSet::from_iter(scene.world.stores());
        for round in 0..2 {
            let world = lose_and_recover(scene, &mut rng, (seed, round), &mut ids, &mut reached);
            scene = without_clients(world.inspect_err(|_| println!("seed {seed}, round {round}"))?, seed);
        }
    }
    assert!(
        reached.forced_regions > 100 && reached.lost_ranges > 0 && reached.unknown_survivors > 0,
        "{reached:?}"
    );
    Ok(())
}

/// Plays one disaster. `ids` has every id that a store has had.
fn lose_and_recover(
    mut scene: Scene,
    rng: &mut Rng,
    (seed, round): (u64, u64),
    ids: &mut BTreeSet<StoreId>,
    reached: &mut Reached,
) -> Result<World, Violation> {
    // Each key lies right behind a key of the clients. All replicas have the kept ones before the changes begin.
    let keys = |name: &str| -> Vec<Bytes> {
        let ending = format!("-{name}-{round}");
        (0..KEY_COUNT)
            .map(|number| [&sim::clients::key(number)[..], ending.as_bytes()].concat().into())
            .collect()
    };
    keys("kept").iter().try_for_each(|key| put(&mut scene, key, 0))?;
    pass(&mut scene, SECOND)?;
    let mut hosts: Vec<_> = scene.world.hosts().collect();
    rng.shuffle(&mut hosts);
    let (mut inner, mut outer): (Vec<_>, Vec<_>) =
        hosts.into_iter().partition(|host| has_placement(&scene.world, *host));
    let survivor = inner.remove(0);
    // One store fails, another is replaced meanwhile, and then more fail.
    let is_away = !outer.is_empty() && rng.happens(600);
    if is_away {
        drain(&mut scene, outer[0])?;
        set_cut_off(&mut scene, survivor, true);
        scene.world.wipe(outer[0]);
        join(&mut scene, outer[0], ids)?;
        pass(&mut scene, 10 * SECOND)?;
        reached.unknown_survivors += usize::from(!has_placement(&scene.world, outer.remove(0)));
    }
    keys("fresh").iter().try_for_each(|key| put(&mut scene, key, 0))?;
    stir(&mut scene, rng, survivor)?;
    inner.truncate(if is_away { inner.len() } else { 2 + rng.place(inner.len() - 1) });
    let lost = [inner, outer].concat();
    lost.iter().for_each(|host| scene.world.wipe(*host));

    let mut world = scene.world;
    world.calm();
    let plan = recover_from_loss(&mut world, survivor, seed);
    let mut scene = without_clients(world, seed);
    for (kept, fresh) in keys("kept").iter().zip(&keys("fresh")) {
        let is_lost = plan.iter().flat_map(|plan| &plan.lost_ranges).any(|range| range.contains_key(kept));
        assert_eq!(has(&mut scene, kept)?, !is_lost, "seed {seed}: {kept:?}");
        assert!(
            has(&mut scene, fresh)? || plan.iter().any(|plan| names(plan, fresh)),
            "seed {seed}: {fresh:?}"
        );
        put(&mut scene, kept, 0)?;
    }
    reached.forced_regions += plan.iter().map(|plan| plan.regions.len()).sum::<usize>();
    reached.lost_ranges += plan.iter().map(|plan| plan.lost_ranges.len()).sum::<usize>();
    lost.iter().try_for_each(|host| join(&mut scene, *host, ids))?;
    grow(scene, &[])
}

/// Begins changes of many regions, of which a survivor may miss some.
fn stir(scene: &mut Scene, rng: &mut Rng, survivor: HostId) -> Result<(), Violation> {
    for _ in 0..4 {
        scene.operator.merge(&mut scene.world);
        scene.operator.split(&mut scene.world);
        let region_id = rng.pick(&scene.world.client_regions());
        scene.operator.move_peer(&mut scene.world, region_id);
        pass(scene, rng.skewed(Duration::from_millis(5), Duration::from_millis(400)))?;
        if rng.happens(250) {
            scene.world.power_loss(&[survivor], SECOND);
        }
    }
    Ok(())
}

/// Empties a store, so that its loss beside another one leaves every region a majority.
fn drain(scene: &mut Scene, host: HostId) -> Result<(), Violation> {
    let store_id = scene.world.store(host).expect("it runs").ident().store_id;
    let request = SetStoreState { store_id, state: StoreState::Draining, author: String::new() };
    scene.call(host, CallBody::Placement(request.into()), 5 * SECOND)?;
    reach(scene, 120, |scene| scene.world.store(host).is_some_and(|store| store.regions().is_empty()))
}

/// Starts a machine with an empty disk. Its store must get an id that no store has had.
fn join(scene: &mut Scene, host: HostId, ids: &mut BTreeSet<StoreId>) -> Result<(), Violation> {
    scene.world.alarm(scene.world.now(), Alarm::Operator(host.0 as u64));
    reach(scene, 60, |scene| scene.world.store(host).is_some())?;
    let id = scene.world.store(host).expect("it runs").ident().store_id;
    assert!(ids.insert(id), "store {id} again");
    Ok(())
}

/// Starts these machines with empty disks, and waits until every region has three equal replicas.
fn grow(mut scene: Scene, empty: &[HostId]) -> Result<World, Violation> {
    empty.iter().try_for_each(|host| join(&mut scene, *host, &mut BTreeSet::new()))?;
    pass(&mut scene, 20 * SECOND)?;
    scene.advance(scene.world.now() + 90 * SECOND, |scene| checks::unsettled(&scene.world).is_none())?;
    Checks::new().at_end(&scene.world)?;
    Ok(scene.world)
}

/// Returns a scene whose checks know nothing yet, and in which only the test acts.
fn without_clients(world: World, seed: u64) -> Scene {
    scene_of(
        world,
        seed,
        Workload { client_count: 1, key_count: KEY_COUNT, think_time_max: Duration::ZERO },
        1,
    )
}

fn has_placement(world: &World, host: HostId) -> bool {
    world
        .store(host)
        .and_then(|store| store.region(RegionId::PLACEMENT))
        .is_some_and(|peer| peer.region.is_some())
}

/// Returns whether a plan says that a key may lose writes.
fn names(plan: &RecoveryPlan, key: &[u8]) -> bool {
    let forced = plan.regions.iter().filter(|line| line.region_id != RegionId::PLACEMENT);
    forced.map(|line| &line.range).chain(&plan.lost_ranges).any(|range| range.contains_key(key))
}
