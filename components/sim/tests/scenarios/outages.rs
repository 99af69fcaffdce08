//! Pairs of lasting faults that only a few of a hundred seeds draw, under the checks of every outage.

use sim::outage::{
    Fault, Outage,
    Victim::{self, Follower, Leader},
};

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
