//! Pairs of lasting faults that only a few of a hundred seeds draw, under the checks of every outage.

use std::sync::Arc;

use sim::{
    feeds::Feeds,
    outage::{
        Fault, Outage,
        Victim::{self, Follower, Leader},
    },
};
use types::{Region, has_majority};

use super::*;

fn play(host_count: usize, region_count: usize, faults: &[(Victim, Fault)]) -> Result<(), Violation> {
    for seed in script::by_tier(1..2, SEEDS) {
        let mut scene = begin_in(machines(seed, host_count, store::Config::default()), seed, region_count)?;
        scene.clients.stop();
        let outage = Outage { faults: faults.to_vec(), keeps_faults: false, length: Duration::from_secs(10) };
        let figures = outage.play(&mut scene, seed)?;
        assert!(figures.probe_count > 0, "seed {seed}: no region had to serve");
    }
    Ok(())
}

#[test]
fn a_region_serves_while_only_the_lanes_to_its_followers_are_stuck() -> Result<(), Violation> {
    play(9, 1, &[(Leader, Fault::DropsLarge)])
}

#[test]
fn a_region_serves_beside_a_stuck_leader_and_a_drained_follower() -> Result<(), Violation> {
    play(3, 3, &[(Follower, Fault::Resigned), (Leader, Fault::DropsLarge)])
}

#[test]
fn leaders_leave_a_full_store_alone() -> Result<(), Violation> {
    play(3, 3, &[(Follower, Fault::FullDisk)])
}

#[test]
fn no_split_ends_the_service_beside_a_dead_store_and_a_quarantine() -> Result<(), Violation> {
    play(3, 1, &[(Follower, Fault::Killed), (Follower, Fault::Quarantine)])
}

#[test]
fn the_restart_of_an_earlier_fault_does_not_end_an_outage() -> Result<(), Violation> {
    for fault in [Fault::Killed, Fault::PoweredOff] {
        let mut scene = begin(1)?;
        scene.clients.stop();
        // The outage starts these stores at once, and then stops one.
        scene.world.hosts().for_each(|host| scene.world.crash(host, Duration::from_secs(5)));
        let length = Duration::from_secs(6);
        Outage { faults: vec![(Follower, fault)], keeps_faults: false, length }.play(&mut scene, 1)?;
        assert_eq!(scene.world.hosts().filter(|host| !scene.world.is_awake(*host)).count(), 1, "{fault:?}");
    }
    Ok(())
}

#[test]
fn a_new_leader_in_a_feed_serves_reads_but_no_raw_writes_without_placement() -> Result<(), Violation> {
    let mut scene = begin_in(machines(1, 7, store::Config::default()), 1, 12)?;
    scene.feeds = Some(Feeds::begin(&mut scene.world, 1, 12, true));
    reach(&mut scene, 30, |scene| scene.feeds.as_ref().is_some_and(|feeds| feeds.counts().changes > 100))?;
    scene.clients.stop();
    reach(&mut scene, 120, |scene| followers_apart_from_placement(&scene.world).is_some())?;
    let (region, survivors) = followers_apart_from_placement(&scene.world).expect("that is reached");
    for host in scene.world.hosts().filter(|host| !survivors.contains(host)) {
        scene.world.crash(host, Duration::from_hours(1));
    }
    pass(&mut scene, Duration::from_secs(10))?;

    let context = RequestContext { region_id: region.id, ..RequestContext::default() };
    let delete = Command::Delete { key: [&region.range.start_key[..], b"\0"].concat().into() };
    let host = leader(&scene, region.id).expect("two of three replicas elect a leader");
    let answer = scene.call(host, CallBody::Write(context, delete.into()), Duration::from_secs(10))?;
    let Some(AnswerBody::Written(Err(error))) = answer else { panic!("{answer:?}") };
    assert!(error.to_string().contains("placement gives no timestamp"), "{error}");

    let outage = Outage { faults: Vec::new(), keeps_faults: true, length: Duration::from_secs(10) };
    assert!(outage.play(&mut scene, 1)?.probe_count > 0, "no region had to serve");
    Ok(())
}

/// Returns a region with the machines of its two followers, if these are no majority of the placement group.
fn followers_apart_from_placement(world: &World) -> Option<(Arc<Region>, Vec<HostId>)> {
    let placement = world.leader_of(RegionId::PLACEMENT)?.1.region?;
    world.client_regions().into_iter().find_map(|region_id| {
        let (_, leader) = world.leader_of(region_id)?;
        let region = leader.region?;
        let is_follower =
            |store_id| store_id != leader.peer.store_id && region.find_peer_on(store_id).is_some();
        let follows =
            |host: &HostId| world.store(*host).is_some_and(|store| is_follower(store.ident().store_id));
        let hosts: Vec<_> = world.hosts().filter(follows).collect();
        let is_apart = hosts.len() == 2 && !has_majority(&placement.peers, |peer| is_follower(peer.store_id));
        is_apart.then_some((region, hosts))
    })
}
