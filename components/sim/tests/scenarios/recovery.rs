//! Most stores are lost in the middle of writes, splits, merges and moves, and an operator recovers the cluster.
//!
//! A recovery drops committed entries on purpose. So the invariants are checked until the loss, and anew after the recovery.

use placement::{
    AllocateIds, Ask, RetireLostStore,
    core::recovery::{self, Step},
};
use sim::{
    checks::{self, Checks},
    world::{self, Rng},
};
use types::RecoveryPlan;

use super::*;

#[test]
fn the_survivors_serve_every_key_and_grow_to_a_whole_cluster() -> Result<(), Violation> {
    let (mut region_count, mut lost_range_count) = (0, 0);
    for seed in 1..25 {
        let mut rng = Rng::new(seed, "recovery");
        let (host_count, survivor_count) = rng.pick(&[(3, 1), (5, 2), (5, 1)]);
        let mut scene = begin_in(machines(seed, host_count, store::Config::default()), seed, 12)?;
        let mut hosts: Vec<_> = scene.world.hosts().collect();
        rng.shuffle(&mut hosts);
        let (survivors, lost) = hosts.split_at(survivor_count);
        // Each of these keys lies right behind a key of the clients. All copies have them before the changes begin.
        let keys: Vec<_> =
            (0..12).map(|number| Bytes::from([&sim::clients::key(number)[..], b"-kept"].concat())).collect();
        keys.iter().try_for_each(|key| put(&mut scene, key, 0))?;
        pass(&mut scene, Duration::from_secs(1))?;
        stir(&mut scene, &mut rng, survivors[0])?;
        lost.iter().for_each(|host| scene.world.wipe(*host));

        let mut world = scene.world;
        world.calm();
        wait(&mut world, Duration::from_secs(12));
        let surveys = world.surveys();
        let plan = recovery::plan(surveys[0].cluster_id, &surveys, &[]).expect("the majority is lost");
        region_count += plan.regions.len();
        lost_range_count += plan.lost_ranges.len();
        apply(&mut world, &mut rng, &plan, survivors[0], seed);
        let workload = Workload { client_count: 1, key_count: 1, think_time_max: Duration::ZERO };
        let mut scene = scene_of(world, seed, workload, 1);
        for key in &keys {
            let is_lost = plan.lost_ranges.iter().any(|range| range.contains_key(key));
            assert_eq!(has(&mut scene, key)?, !is_lost, "seed {seed}: {key:?}");
            put(&mut scene, key, 0)?;
        }
        grow(scene, lost).inspect_err(|_| println!("seed {seed}"))?;
    }
    assert!(region_count > 100 && lost_range_count > 0, "{region_count} regions, {lost_range_count} ranges");
    Ok(())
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
            scene.world.power_loss(&[survivor], Duration::from_secs(1));
        }
    }
    Ok(())
}

/// Carries out a plan as the server does. The survivor that it asks loses power now and then.
fn apply(world: &mut World, rng: &mut Rng, plan: &RecoveryPlan, asked: HostId, seed: u64) {
    let mut last = None;
    for _ in 0..400 {
        let step = recovery::next_step(plan, &world.surveys())
            .unwrap_or_else(|refusal| panic!("seed {seed}: {refusal}"));
        let orders = match last.insert(step).clone() {
            Step::Order { orders, .. } => orders,
            Step::Found(regions) => Vec::from_iter(
                ask(world, asked, AllocateIds { count: regions.id_count() }).map(|id| regions.into_order(id)),
            ),
            Step::Retire(stores)
                if stores.iter().all(|id| ask(world, asked, RetireLostStore { store_id: *id }).is_some()) =>
            {
                return;
            }
            Step::Retire(_) => Vec::new(),
        };
        let is_interrupted = !orders.is_empty() && rng.happens(100);
        for (store_id, order) in orders {
            world.call(
                Site::Operator,
                world.host_of(store_id).expect("it has answered"),
                CallBody::Recover(order),
            );
        }
        wait(world, rng.skewed(Duration::from_millis(2), Duration::from_secs(2)));
        if is_interrupted {
            world.power_loss(&[asked], Duration::from_millis(100));
            wait(world, Duration::from_secs(12));
        }
    }
    panic!("seed {seed}: the recovery does not end: {last:?}\n{}", checks::show(world));
}

/// Starts the lost machines with empty disks, and waits until every region has three equal copies.
fn grow(mut scene: Scene, lost: &[HostId]) -> Result<(), Violation> {
    lost.iter().for_each(|host| scene.world.alarm(scene.world.now(), Alarm::Operator(host.0 as u64)));
    let end = scene.world.now() + Duration::from_secs(90);
    scene.advance(end, |scene| checks::unsettled(&scene.world).is_none())?;
    Checks::new().at_end(&scene.world)
}

/// Lets time pass without clients and checks. Returns the answers that the operator has got.
fn wait(world: &mut World, time: Duration) -> Vec<world::Answered> {
    let (end, mut answers) = (world.now() + time, Vec::new());
    while let Some(step) = world.step(end) {
        assert!(!matches!(step, world::Step::Stopped(..)), "{step:?}");
        if let world::Step::Answer(answered) = step {
            answers.push(*answered);
        }
    }
    answers
}

fn ask<C: Ask>(world: &mut World, host: HostId, request: C) -> Option<C::Answer> {
    let call = world.call(Site::Operator, host, CallBody::Placement(request.into()));
    let answered =
        wait(world, Duration::from_millis(500)).into_iter().find(|answered| answered.id == call)?;
    let AnswerBody::Placement(answer) = answered.body else { return None };
    answer.and_then(C::unwrap).ok()
}
