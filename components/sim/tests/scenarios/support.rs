//! Regions without requests, whose followers have no election timers.

use super::*;

/// The time without faults in which every region has a leader with a lease. A follower that no release has reached waits for
/// the next comparison, which takes up to ten seconds.
const LED_WITHIN_SECONDS: u64 = 12;

/// Returns whether the ranges of the leaders with a lease cover all keys, and placement has such a leader too.
fn is_led(scene: &Scene) -> bool {
    let leased = |region_id| {
        let (host, peer) = scene.world.leader_of(region_id)?;
        let now = scene.world.store(host)?.now().monotonic;
        peer.region.filter(|_| peer.lease_until > Some(now))
    };
    let mut regions: Vec<_> = scene.world.client_regions().into_iter().filter_map(leased).collect();
    regions.sort_by_key(|region| region.range.start_key.clone());
    let end = regions
        .iter()
        .try_fold(Bytes::new(), |end, it| (it.range.start_key == end).then(|| it.range.end_key.clone()));
    !regions.is_empty() && end == Some(Bytes::new()) && leased(RegionId::PLACEMENT).is_some()
}

/// As in every run, the checks see to it that no lease outlives an election.
#[test]
fn once_faults_end_every_region_has_a_leader_without_a_request() -> Result<(), Violation> {
    for seed in 1..script::by_tier(9, 61) {
        let host_count = if seed % 4 == 0 { 5 } else { HOST_COUNT };
        let workload = Workload { client_count: 1, key_count: 60, think_time_max: Duration::from_millis(40) };
        let mut scene = scene_of(machines(seed, host_count, store::Config::default()), seed, workload, 12);
        scene.operator.begin(&mut scene.world);
        pass(&mut scene, Duration::from_secs(8))?;
        for host in scene.world.hosts() {
            scene.world.clock(host).set_drift(if host.0 % 2 == 0 { 20_000_000 } else { -20_000_000 });
        }
        let suspended = leader(&scene, RegionId::FIRST).unwrap_or(HostId(0));
        scene.world.pause(suspended, Duration::from_secs(2), Some(sim::world::Clocks::Monotonic));
        pass(&mut scene, Duration::from_secs(3))?;
        scene.plan.begin(&mut scene.world);
        pass(&mut scene, Duration::from_secs(30))?;

        scene.plan.end();
        scene.operator.end_divisions();
        scene.world.calm();
        let calm_at = scene.world.now();
        reach(&mut scene, LED_WITHIN_SECONDS, is_led)?;
        println!("seed {seed}: led after {:?}", scene.world.now().since(calm_at));
    }
    Ok(())
}
