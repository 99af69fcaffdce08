//! Appliers, flushes and ingestions that take seconds.

use placement::{ChangeRequest, ChangeSettings, RegionChange};
use store::AdminAction;
use types::Goal;

use super::*;

/// A snapshot of this leader would be older than the split, in which the new peer's store has no part.
#[test]
fn a_leader_that_has_not_applied_a_split_meets_a_peer_that_was_added_behind_it() -> Result<(), Violation> {
    // A store whose applier stalls for longer than this leads nothing.
    let config = store::Config { election_timeout: Duration::from_secs(3), ..store::Config::default() };
    for seed in SEEDS {
        let mut scene = begin_in(machines(seed, 4, config.clone()), seed, 1)?;
        let unbalanced = ChangeSettings { is_balancing: Some(false), ..ChangeSettings::default() };
        assert_eq!(call_placement(&mut scene, HostId(0), unbalanced)?, Ok(()));
        let (first, status) = scene.world.leader_of(RegionId::FIRST).expect("the region has a leader");
        let before = status.region.expect("a leader has data");
        let mut stores = scene.world.stores().into_iter();
        let outsider = stores.find(|id| before.find_peer_on(*id).is_none()).expect("there are four stores");
        let transferee =
            before.peers.iter().find(|peer| peer.id != status.peer.id).expect("a follower").store_id;
        let [transferee_host, new_host] =
            [transferee, outsider].map(|id| scene.world.host_of(id).expect("a machine"));

        scene.world.stall_applier(transferee_host, Duration::from_millis(2_500));
        pass(&mut scene, Duration::from_millis(100))?;
        for _ in 0..5 {
            scene.operator.split(&mut scene.world);
            pass(&mut scene, Duration::from_millis(60))?;
        }
        // The new peer must not get its snapshot from the first leader.
        set_cut_off(&mut scene, new_host, true);
        let add = ChangeRequest::new(RegionId::FIRST, RegionChange::AddLearner(outsider));
        scene.world.call(Site::Operator, first, CallBody::Placement(add.into()));
        pass(&mut scene, Duration::from_millis(300))?;
        let transfer = AdminAction::Goal { goal: Goal::Leader(transferee), epoch: None, change_id: 0 };
        scene.world.call(Site::Operator, first, CallBody::Admin(RegionId::FIRST, transfer));
        pass(&mut scene, Duration::from_millis(100))?;
        set_cut_off(&mut scene, new_host, false);
        pass(&mut scene, Duration::from_millis(800))?;

        let applied = |host| scene.world.store(host)?.region(RegionId::FIRST)?.region;
        let (old, new) = (applied(transferee_host).expect("data"), applied(first).expect("data"));
        assert_eq!(
            (leader(&scene, RegionId::FIRST), old.epoch),
            (Some(transferee_host), before.epoch),
            "seed {seed}"
        );
        assert!(new.range != before.range && new.find_peer_on(outsider).is_some(), "seed {seed}: {new:?}");
        pass(&mut scene, Duration::from_secs(10))?;
        let newcomer = scene.world.store(new_host).and_then(|store| store.region(RegionId::FIRST)?.region);
        assert!(
            newcomer.is_some_and(|region| region.range != before.range),
            "seed {seed}: the peer is stuck"
        );
        recover(&mut scene)?;
    }
    Ok(())
}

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

#[test]
fn a_store_leads_nothing_while_its_disk_alone_is_slow() -> Result<(), Violation> {
    for seed in 1..4 {
        let mut scene = begin_in(machines(seed, HOST_COUNT, store::Config::default()), seed, 6)?;
        let leads = |scene: &Scene| {
            scene.world.client_regions().into_iter().any(|id| leader(scene, id) == Some(HostId(1)))
        };
        let is_slow = |scene: &Scene, host| {
            scene.world.store(host).expect("it runs").condition().unfitness.has(store::Reason::Slow)
        };
        reach(&mut scene, 10, leads)?;
        scene.world.slow_disk(HostId(1), Some(Duration::from_millis(400)));
        reach(&mut scene, 15, |scene| is_slow(scene, HostId(1)) && !leads(scene))?;
        scene.world.slow_disk(HostId(1), None);
        reach(&mut scene, 20, leads)?;

        scene.world.hosts().for_each(|host| scene.world.slow_disk(host, Some(Duration::from_millis(400))));
        let end = scene.world.now() + Duration::from_secs(20);
        assert!(
            !scene.advance(end, |scene| scene.world.hosts().any(|host| is_slow(scene, host)))?,
            "seed {seed}"
        );
        recover(&mut scene)?;
    }
    Ok(())
}
