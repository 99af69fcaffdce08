//! Partial and one-way partitions that last. Clients reach every store, so each route has to lead them to the real leader.

use placement::{FindRegion, PlacementRequest};
use script::by_tier;

use super::*;

/// Longer than placement believes the last report of a store.
const LONG: Duration = Duration::from_secs(12);

/// Returns stores that have balanced their regions, and remember all routes.
fn begin_balanced(seed: u64, host_count: usize) -> Result<Scene, Violation> {
    let mut scene = begin_in(machines(seed, host_count, store::Config::default()), seed, 20)?;
    pass(&mut scene, Duration::from_secs(5))?;
    check_routes(&mut scene, seed)?;
    Ok(scene)
}

fn cut(scene: &mut Scene, senders: &[HostId], receivers: &[HostId]) {
    for from in senders {
        receivers.iter().for_each(|to| scene.world.network().cut(Site::Host(*from), Site::Host(*to)));
    }
}

/// Returns whether the peer that a store names for a region leads it, or names the peer that does.
fn is_routed(scene: &mut Scene, asked: HostId, region_id: RegionId) -> Result<bool, Violation> {
    let body = CallBody::Placement(FindRegion::ById(region_id).into());
    let Some(AnswerBody::Placement(Ok(answer))) = scene.call(asked, body, Duration::from_secs(4))? else {
        return Ok(false);
    };
    let world = &scene.world;
    let named = FindRegion::unwrap(answer).ok().flatten().and_then(|route| route.leader_or_stand_in());
    let hint = named.and_then(|peer| world.store(world.host_of(peer.store_id)?)?.region(region_id)?.leader);
    Ok(hint.is_some_and(|peer| world.host_of(peer.store_id) == leader(scene, region_id)))
}

/// Checks that each running store's routes lead to each leader, within the few attempts that a client makes.
fn check_routes(scene: &mut Scene, seed: u64) -> Result<(), Violation> {
    let hosts: Vec<_> = scene.world.hosts().filter(|host| scene.world.is_awake(*host)).collect();
    let regions = scene.world.client_regions().into_iter().filter(|id| leader(scene, *id).is_some());
    let mut lost: Vec<_> = regions.flat_map(|id| hosts.iter().map(move |host| (*host, id))).collect();
    for _ in 0..8 {
        for (host, region_id) in std::mem::take(&mut lost) {
            if !is_routed(scene, host, region_id)? {
                lost.push((host, region_id));
            }
        }
        pass(scene, Duration::from_millis(130))?;
    }
    assert_eq!(lost, [], "seed {seed}:\n{}", sim::checks::show(&scene.world));
    Ok(())
}

fn count_led_on(scene: &Scene, hosts: &[HostId]) -> usize {
    let leaders = scene.world.client_regions().into_iter().filter_map(|id| leader(scene, id));
    leaders.filter(|host| hosts.contains(host)).count()
}

/// Cuts two of five stores off from the others. Regions with two voters there go on without placement.
fn cut_two_of_five(is_mute: bool, is_deaf: bool) -> Result<(), Violation> {
    for seed in by_tier(1..2, SEEDS) {
        let mut scene = begin_balanced(seed, 5)?;
        let all: Vec<_> = scene.world.hosts().collect();
        let (two, three) = all.split_at(2);
        let region_count = scene.world.client_regions().len();
        if is_mute {
            cut(&mut scene, two, three);
        }
        if is_deaf {
            cut(&mut scene, three, two);
        }
        pass(&mut scene, LONG)?;
        assert_eq!(count_led_on(&scene, &all), region_count, "seed {seed}: each region has a majority");
        assert_ne!(count_led_on(&scene, two), 0, "seed {seed}: placement hears every leader");
        check_routes(&mut scene, seed)?;
        recover(&mut scene)?;
    }
    Ok(())
}

#[test]
fn routes_lead_to_two_stores_that_cannot_send_to_the_others() -> Result<(), Violation> {
    cut_two_of_five(true, false)
}

#[test]
fn routes_lead_to_two_stores_that_hear_none_of_the_others() -> Result<(), Violation> {
    cut_two_of_five(false, true)
}

#[test]
fn routes_lead_to_both_parts_of_a_divided_cluster() -> Result<(), Violation> {
    cut_two_of_five(true, true)
}

/// The third store hears both others, so nobody is elected, and every leader stays.
#[test]
fn leaders_stay_and_are_found_when_only_the_link_to_placement_fails() -> Result<(), Violation> {
    for seed in by_tier(1..2, SEEDS) {
        let mut scene = begin_balanced(seed, 3)?;
        let host = [leader(&scene, RegionId::PLACEMENT).expect("placement is led")];
        let far = [HostId((host[0].0 + 1) % 3)];
        let led_count = count_led_on(&scene, &far);
        assert_ne!(led_count, 0, "seed {seed}");
        cut(&mut scene, &host, &far);
        cut(&mut scene, &far, &host);
        pass(&mut scene, LONG)?;
        assert_eq!(count_led_on(&scene, &far), led_count, "seed {seed}");
        check_routes(&mut scene, seed)?;
        let served_before = scene.clients.served_counts();
        reach(&mut scene, 5, |scene| {
            scene.clients.served_counts().iter().zip(&served_before).all(|(now, before)| now > before)
        })?;
        recover(&mut scene)?;
    }
    Ok(())
}

/// Placement cannot tell the dead store from the one that it merely does not hear.
#[test]
fn routes_do_not_stay_with_a_dead_store_beside_one_that_is_cut_off() -> Result<(), Violation> {
    for seed in by_tier(1..2, SEEDS) {
        let mut scene = begin_balanced(seed, 5)?;
        let host = leader(&scene, RegionId::PLACEMENT).expect("placement is led");
        let [far, dead] = [1, 2].map(|step| HostId((host.0 + step) % 5));
        cut(&mut scene, &[far], &[host]);
        scene.world.crash(dead, 3 * LONG);
        pass(&mut scene, LONG)?;
        assert_ne!(count_led_on(&scene, &[far]), 0, "seed {seed}");
        check_routes(&mut scene, seed)?;
        reach(&mut scene, 40, |scene| scene.world.is_awake(dead))?;
        recover(&mut scene)?;
    }
    Ok(())
}
