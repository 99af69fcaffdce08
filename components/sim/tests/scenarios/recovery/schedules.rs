//! Recoveries after one chosen history.

use placement::{ChangeRequest, ChangeSettings, RegionChange};

use super::{operator::*, *};

/// Returns a cluster on a good network, without clients and without balancing.
fn quiet_cluster(seed: u64, host_count: usize) -> Result<Scene, Violation> {
    let mut world = machines(seed, host_count, store::Config::default());
    world.network().set_rates(Rates::GOOD);
    let mut scene = without_clients(world, seed);
    scene.operator.begin(&mut scene.world);
    pass(&mut scene, 10 * SECOND)?;
    must(
        &mut scene.world,
        HostId(0),
        ChangeSettings { is_balancing: Some(false), ..ChangeSettings::default() },
    );
    wait(&mut scene.world, 5 * SECOND);
    Ok(without_clients(scene.world, seed))
}

#[test]
fn a_merge_in_the_log_of_a_survivor_does_not_swallow_a_healthy_region() -> Result<(), Violation> {
    let [one, two, three, four, five] = [0, 1, 2, 3, 4].map(HostId);
    let (target, key) = (RegionId::FIRST, Bytes::from("u"));
    for seed in 1..20 {
        let mut scene = quiet_cluster(seed, 5)?;
        let world = &mut scene.world;
        move_to(world, target, &[one, two, three]);
        let source = split(world, one, &"m".into());

        // 1. The third store gets `Absorb`, the entry behind `Hold`, and is cut off before it learns of the commit.
        let status = |world: &World| world.store(three).unwrap().region(target).unwrap();
        let (absorb, end) = (status(world).last.index.0 + 2, world.now() + 10 * SECOND);
        let merge = ChangeRequest::new(target, RegionChange::Merge(source));
        world.call(Site::Operator, one, CallBody::Placement(merge.into()));
        while status(world).last.index.0 < absorb && world.step(end).is_some() {}
        set_cut_off(&mut scene, three, true);
        let world = &mut scene.world;
        wait(world, 5 * SECOND);
        if status(world).commit_index.0 + 1 != absorb || route(world, one, &key).id != target {
            continue;
        }

        // 2. The merged region splits, and the child moves away. It acknowledges a write.
        let child = split(world, one, &"t".into());
        move_to(world, child, &[one, four, five]);
        let write = |region_id| {
            let command = Command::Put(Pair { key: key.clone(), value: key.clone(), ttl_seconds: 0 });
            CallBody::Write(RequestContext { region_id, ..RequestContext::default() }, Request::from(command))
        };
        let (host, _) = world.leader_of(child).expect("it is led");
        world.call(Site::Operator, host, write(child));
        wait(world, SECOND);

        // 3. Two stores are lost, and the third returns. The child keeps its majority.
        [one, two].into_iter().for_each(|host| world.wipe(host));
        set_cut_off(&mut scene, three, false);
        let plan = recover_from_loss(&mut scene.world, four, seed).expect("a majority is lost");
        assert!(!names(&plan, &key), "{plan:?}");
        assert_eq!(route(&mut scene.world, four, &key).id, child);
        assert!(has(&mut without_clients(scene.world, seed), &key)?);
        return Ok(());
    }
    panic!("no seed has reached the schedule");
}

#[test]
fn keys_begin_again_when_a_region_that_was_recovered_is_lost() -> Result<(), Violation> {
    let mut scene = quiet_cluster(1, 8)?;
    let (world, key) = (&mut scene.world, Bytes::from("m"));
    let (inner, outer): (Vec<_>, Vec<_>) = world.hosts().partition(|host| has_placement(world, *host));
    move_to(world, RegionId::FIRST, &inner[..3]);
    let region_id = split(world, inner[0], &key);
    move_to(world, region_id, &outer);

    outer[1..].iter().for_each(|host| world.wipe(*host));
    recover_from_loss(world, inner[0], 1).expect("a majority is lost");
    let mut world = grow(without_clients(scene.world, 1), &outer[1..])?;
    move_to(&mut world, region_id, &outer);
    wait(&mut world, 10 * SECOND);

    outer.iter().for_each(|host| world.wipe(*host));
    recover_from_loss(&mut world, inner[0], 2).expect("the region is lost");
    assert_ne!(route(&mut world, inner[0], &key).id, region_id);
    Ok(())
}

#[test]
fn a_peer_that_missed_its_removal_does_not_block_the_keys_of_a_lost_child() -> Result<(), Violation> {
    let mut scene = quiet_cluster(1, 8)?;
    let (world, key) = (&mut scene.world, Bytes::from("m"));
    let (inner, outer): (Vec<_>, Vec<_>) = world.hosts().partition(|host| has_placement(world, *host));
    let (survivor, lost) = (inner[0], &inner[1..]);
    move_to(world, RegionId::FIRST, &[outer[0], outer[1], survivor]);

    // The survivor's peer and its copy of the directory both miss the move and the split.
    set_cut_off(&mut scene, survivor, true);
    let world = &mut scene.world;
    move_to(world, RegionId::FIRST, &[outer[0], lost[0], lost[1]]);
    let child = split(world, outer[0], &key);
    move_to(world, child, &lost[..3]);
    wait(world, 10 * SECOND);
    lost.iter().for_each(|host| world.wipe(*host));
    set_cut_off(&mut scene, survivor, false);

    let plan = recover_from_loss(&mut scene.world, survivor, 1).expect("a majority is lost");
    assert!(plan.lost_ranges.iter().any(|range| range.contains_key(&key)), "{plan:?}");
    put(&mut without_clients(scene.world, 1), &key, 0)
}
