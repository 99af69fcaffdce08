//! Situations that random faults seldom reach, each brought about on purpose under several seeds. As in every run, nothing
//! is lost, no read is stale, and the cluster recovers.

mod backups;
mod clocks;
mod corruption;
mod feeds;
mod half_broken;
mod links;
mod load;
mod merges;
mod outages;
mod recovery;
mod repair;
mod replicas;
mod session_reads;
mod sessions;
mod slow_disks;
mod support;
mod suspects;
mod transactions;
mod upgrades;
mod watched_txns;
mod zones;

use std::time::Duration;

use bytes::Bytes;
use sim::{
    checks::Violation,
    clients::{Clients, Workload},
    operator::Operator,
    plan::Plan,
    run::recover,
    scene::Scene,
    world::{
        Alarm, AnswerBody, CallBody, HostId, Trace, World,
        network::{Rates, Site},
    },
};
use store::RequestContext;
use types::{Answer, Command, Pair, Query, RegionId, Request};

const SEEDS: std::ops::Range<u64> = 1..6;
const HOST_COUNT: usize = 3;

/// Three stores that serve clients on a good network.
fn begin(seed: u64) -> Result<Scene, Violation> {
    begin_in(machines(seed, HOST_COUNT, store::Config::default()), seed, 1)
}

fn machines(seed: u64, count: usize, config: store::Config) -> World {
    World::new(seed, count, store::Config { reserve_bytes: 1, ..config }, Trace::new(false))
}

fn begin_in(mut world: World, seed: u64, region_count: usize) -> Result<Scene, Violation> {
    world.network().set_rates(Rates::GOOD);
    let workload = Workload { client_count: 6, key_count: 12, think_time_max: Duration::from_millis(40) };
    let mut scene = scene_of(world, seed, workload, region_count);
    scene.operator.begin(&mut scene.world);
    scene.clients.begin(&mut scene.world);
    pass(&mut scene, Duration::from_secs(5))?;
    scene.operator.end_divisions();
    Ok(scene)
}

/// Returns the machines with clients, an operator and a plan of faults, none of which has begun.
fn scene_of(world: World, seed: u64, workload: Workload, region_count: usize) -> Scene {
    let operator = Operator::new(seed, workload.key_count, region_count);
    Scene::new(world, Clients::new(seed, workload), operator, Plan::new(seed, workload.client_count))
}

/// Returns a configuration in which a few writes cause flushes, truncations and snapshots.
fn short_logs() -> store::Config {
    store::Config {
        flush_bytes: 2 << 10,
        log_kept_entries: 16,
        log_lag_entries_max: 64,
        ..store::Config::default()
    }
}

/// Runs twenty seconds under random faults, and then without faults until the cluster has recovered.
fn play_faults(scene: &mut Scene) -> Result<(), Violation> {
    scene.operator.begin(&mut scene.world);
    scene.clients.begin(&mut scene.world);
    scene.readers.begin(&mut scene.world);
    scene.plan.begin(&mut scene.world);
    pass(scene, Duration::from_secs(20))?;
    recover(scene)
}

fn pass(scene: &mut Scene, time: Duration) -> Result<(), Violation> {
    let end = scene.world.now() + time;
    scene.advance(end, |_| false).map(drop)
}

/// Runs until a condition holds, which must happen within `seconds`.
#[track_caller]
fn reach(scene: &mut Scene, seconds: u64, is_reached: impl Fn(&Scene) -> bool) -> Result<(), Violation> {
    let end = scene.world.now() + Duration::from_secs(seconds);
    assert!(scene.advance(end, is_reached)?, "not within {seconds} s:\n{}", sim::checks::show(&scene.world));
    Ok(())
}

fn leader(scene: &Scene, region_id: RegionId) -> Option<HostId> {
    scene.world.leader_of(region_id).map(|(host, _)| host)
}

/// Cuts a machine off from the other stores, but not from clients; or connects it again.
fn set_cut_off(scene: &mut Scene, host: HostId, is_cut_off: bool) {
    for other in scene.world.hosts().filter(|other| *other != host) {
        for (from, to) in [(host, other), (other, host)].map(|(from, to)| (Site::Host(from), Site::Host(to)))
        {
            if is_cut_off {
                scene.world.network().cut(from, to)
            } else {
                scene.world.network().mend(from, to)
            }
        }
    }
}

/// Writes a key that no client uses. Its value is the key itself.
fn put(scene: &mut Scene, key: &Bytes, ttl_seconds: u64) -> Result<(), Violation> {
    let command = Command::Put(Pair { key: key.clone(), value: key.clone(), ttl_seconds });
    let write =
        |context| CallBody::Write(context, Request { session: None, owner: 0, command: command.clone() });
    call_leader(scene, key, write).map(drop)
}

/// Returns whether the leader of a key has the value that [`put`] writes.
fn has(scene: &mut Scene, key: &Bytes) -> Result<bool, Violation> {
    let answer = call_leader(scene, key, |context| CallBody::Read(context, Query::Get { key: key.clone() }))?;
    Ok(answer == AnswerBody::Read(Ok(Answer::Value(Some(key.clone())))))
}

/// Retries a request at the leader of a key until it succeeds.
fn call_leader(
    scene: &mut Scene,
    key: &Bytes,
    body: impl Fn(RequestContext) -> CallBody,
) -> Result<AnswerBody, Violation> {
    for _ in 0..100 {
        let mut leaders = scene.world.client_regions().into_iter().filter_map(|id| scene.world.leader_of(id));
        let found = leaders
            .find(|(_, peer)| peer.region.as_ref().is_some_and(|region| region.range.contains_key(key)));
        if let Some((host, peer)) = found {
            let context = RequestContext { region_id: peer.id, ..RequestContext::default() };
            let answer = scene.call(host, body(context), Duration::from_secs(1))?;
            if let Some(answer @ (AnswerBody::Written(Ok(_)) | AnswerBody::Read(Ok(_)))) = answer {
                return Ok(answer);
            }
        }
        pass(scene, Duration::from_millis(100))?;
    }
    panic!("no store serves {key:?}:\n{}", sim::checks::show(&scene.world));
}

/// Calls placement through a store, which must answer.
fn call_placement<C: placement::PlacementRequest>(
    scene: &mut Scene,
    host: HostId,
    call: C,
) -> Result<placement::Result<C::Answer>, Violation> {
    match scene.call(host, CallBody::Placement(call.into()), Duration::from_secs(5))? {
        Some(AnswerBody::Placement(answer)) => Ok(answer.and_then(C::unwrap)),
        other => panic!("{other:?}"),
    }
}

/// Messages of an earlier leadership arrive when the same peer leads again.
#[test]
fn leadership_leaves_and_returns_while_lanes_are_stalled() -> Result<(), Violation> {
    for seed in SEEDS {
        let mut scene = begin(seed)?;
        scene.world.network().set_rates(Rates { stall_permille: 200, ..Rates::GOOD });
        let mut leaders = Vec::new();
        for _ in 0..30 {
            scene.operator.transfer(&mut scene.world, RegionId::FIRST);
            pass(&mut scene, Duration::from_millis(400))?;
            leaders.extend(leader(&scene, RegionId::FIRST));
        }
        leaders.dedup();
        assert!(leaders.len() > HOST_COUNT, "seed {seed}: no leadership returned: {leaders:?}");
        recover(&mut scene)?;
    }
    Ok(())
}

/// A store without space hands the placement group over, so that ids and timestamps go on.
#[test]
fn another_store_leads_placement_when_the_disk_of_its_leader_is_full() -> Result<(), Violation> {
    for seed in SEEDS {
        let mut scene = begin(seed)?;
        let leader = |scene: &Scene| leader(scene, RegionId::PLACEMENT);
        let full = leader(&scene).expect("placement is led");
        scene.world.fill_disk(full, false);
        let end = scene.world.now() + Duration::from_secs(10);
        let is_elsewhere = scene.advance(end, |scene| leader(scene).is_some_and(|host| host != full))?;
        assert!(is_elsewhere, "seed {seed}: a store without space leads placement");
        let timestamps_before = scene.operator.timestamp_count;
        pass(&mut scene, Duration::from_secs(5))?;
        assert!(
            scene.operator.timestamp_count > timestamps_before,
            "seed {seed}: placement gives no timestamps"
        );
        assert_ne!(leader(&scene), Some(full), "seed {seed}: the leadership came back");
        recover(&mut scene)?;
    }
    Ok(())
}

/// All regions need repair at once, and the rows of their operations are larger than the memory of a store.
#[test]
fn placement_repairs_many_regions_with_little_memory() -> Result<(), Violation> {
    let config = store::Config { memory_limit_bytes: 4 << 10, ..store::Config::default() };
    let mut scene = begin_in(machines(1, HOST_COUNT, config), 1, 200)?;

    let lost = scene.world.store(HostId(2)).expect("it runs").ident().store_id;
    scene.world.wipe(HostId(2));
    scene.world.alarm(scene.world.now(), Alarm::Operator(2));
    let is_repaired = |scene: &Scene| {
        let peers = scene.world.store(HostId(0)).expect("it runs").regions();
        peers.iter().filter_map(|peer| peer.region.as_ref()).all(|region| region.find_peer_on(lost).is_none())
    };
    reach(&mut scene, 120, is_repaired)?;
    recover(&mut scene)
}
