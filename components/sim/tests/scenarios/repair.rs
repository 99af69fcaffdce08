//! A store loses its disk under load and returns at its address, under a new id. Placement replaces its peers without
//! an operator. Then any other store may be lost, and every acknowledged write survives.

use std::collections::BTreeSet;

use super::*;

/// The number of regions with keys.
const REGIONS_COUNT: usize = 10;

/// The number of keys matches the regions, so that most keys have a region of their own.
const WORKLOAD: Workload =
    Workload { client_count: 4, key_count: 20, think_time_max: Duration::from_millis(100) };

/// The downtime of a machine that does not return during a run.
const FOR_GOOD: Duration = Duration::from_secs(3_600);

/// Each pair has the machine that loses its disk, and the one that is lost afterwards. All combinations occur.
const PAIRS: [(HostId, HostId); 6] = [
    (HostId(0), HostId(1)),
    (HostId(0), HostId(2)),
    (HostId(1), HostId(0)),
    (HostId(1), HostId(2)),
    (HostId(2), HostId(0)),
    (HostId(2), HostId(1)),
];

#[test]
fn a_store_that_lost_its_disk_is_filled_again_and_any_other_may_go() -> Result<(), Violation> {
    for (seed, (lost, gone)) in (21..).zip(PAIRS) {
        let mut scene = start(seed);
        bootstrap(&mut scene)?;
        let old_id = scene.world.store(lost).expect("it runs").ident().store_id;
        lose_disk(&mut scene, lost);
        let wiped_at = scene.world.now();
        reach(&mut scene, 60, |scene| scene.world.store(lost).is_some() && has_three_live_voters(scene))?;
        let took = scene.world.now().since(wiped_at);
        let new_id = scene.world.store(lost).expect("it runs").ident().store_id;
        assert_ne!(new_id, old_id, "its id is retired");
        scene.world.crash(gone, FOR_GOOD);
        let succeeded_count = scene.clients.succeeded_count();
        // Clients have read every key many times, from the new store and one of the old ones.
        serve(&mut scene, 400)?;
        end(&mut scene)?;
        println!("seed {seed}: whole again after {took:?}, {succeeded_count} requests by then");
    }
    Ok(())
}

/// If another store is lost too early, each region loses its quorum, because the other two voters need the new one.
#[test]
fn before_it_is_filled_no_other_may_go() -> Result<(), Violation> {
    let (lost, gone) = PAIRS[0];
    let mut scene = start(31);
    bootstrap(&mut scene)?;
    lose_disk(&mut scene, lost);
    scene.world.crash(gone, FOR_GOOD);
    let before = scene.clients.succeeded_count();
    pass(&mut scene, Duration::from_secs(30))?;
    // Requests that were in flight may have ended.
    assert!(scene.clients.succeeded_count() - before <= WORKLOAD.client_count as u64);
    Ok(())
}

/// Returns three stores and their clients. Only the test itself causes faults.
fn start(seed: u64) -> Scene {
    let config =
        store::Config { sleep_after: Duration::from_millis(500), region_split_bytes: 0, ..short_logs() };
    scene_of(machines(seed, HOST_COUNT, config), seed, WORKLOAD, REGIONS_COUNT)
}

/// Waits until every region has its three voters, and every client has written.
fn bootstrap(scene: &mut Scene) -> Result<(), Violation> {
    scene.operator.begin(&mut scene.world);
    scene.clients.begin(&mut scene.world);
    reach(scene, 60, |scene| {
        scene.world.client_regions().len() >= REGIONS_COUNT && has_three_live_voters(scene)
    })?;
    scene.operator.end_divisions();
    serve(scene, 200)
}

fn lose_disk(scene: &mut Scene, host: HostId) {
    scene.world.wipe(host);
    let back_at = scene.world.now() + Duration::from_millis(700);
    scene.world.alarm(back_at, Alarm::Operator(host.0 as u64));
}

/// Returns whether each leader's descriptor names three voters on existing stores, as an operator would check it.
fn has_three_live_voters(scene: &Scene) -> bool {
    let live = scene.world.hosts().filter_map(|host| scene.world.store(host));
    let live: BTreeSet<_> = live.map(|store| store.ident().store_id).collect();
    let mut regions = scene.world.client_regions();
    regions.push(RegionId::PLACEMENT);
    regions.into_iter().all(|region_id| {
        let region = scene.world.leader_of(region_id).and_then(|(_, status)| status.region);
        region.is_some_and(|region| {
            let configuration = region.configuration();
            let is_live = |peer: &types::PeerIdentity| live.contains(&peer.store_id);
            !configuration.is_joint()
                && configuration.voters.len() == 3
                && region.peers.len() == 3
                && region.peers.iter().all(is_live)
        })
    })
}

/// Waits until `count` more requests have succeeded, including some of every client.
fn serve(scene: &mut Scene, count: u64) -> Result<(), Violation> {
    let (done, each) = (scene.clients.succeeded_count() + count, scene.clients.served_counts());
    reach(scene, 60, |scene| {
        let served = scene.clients.served_counts();
        scene.clients.succeeded_count() >= done && served.iter().zip(&each).all(|(now, then)| now > then)
    })
}

/// Checks that the clients' answers can be explained, and that every invariant holds.
fn end(scene: &mut Scene) -> Result<(), Violation> {
    scene.clients.stop();
    reach(scene, 20, |scene| scene.clients.are_idle())?;
    scene.checks.look(&scene.world)?;
    if let Err(violation) = scene.clients.history().check() {
        panic!("{violation}");
    }
    Ok(())
}
