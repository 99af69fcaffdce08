//! The bound on the traffic of a cluster without clients, while its faults last.
//!
//! Repairs, drains and merges may take their time, but they end. Retries that never back off do not.

use std::time::Duration;

use store::{RegionStatus, Store};
use types::{PeerRole, RegionId};

use super::majority::Majorities;
use crate::{
    checks::{self, Violation},
    scene::Scene,
    status::is_leader,
    world::Counters,
};

/// The seconds over which traffic is counted: more than a stuck lane needs to reconnect.
const WINDOW_SECONDS: u64 = 5;

/// The windows of which one has to keep the bounds.
const WINDOW_COUNT: u32 = 24;

/// The messages a second from one store to another that concern no region with keys: heartbeats, support, probes, placement.
const MESSAGES_PER_LINK: u64 = 40;

/// The further ones for each store and each follower of placement, with a feed and without lease reads. A store then asks for ten
/// timestamps a second, and placement confirms each with a heartbeat and its answer.
const MESSAGES_PER_CONFIRMING_FOLLOWER: u64 = 20;

/// The further ones for each comparison of a replica: its share of the order, its digest with the answer, and the region's new row
/// in placement. They count only at the shortest `scrub_every`, at which a hundred regions need ten comparisons a second.
const MESSAGES_PER_COMPARED_REPLICA: u64 = 4;

/// The messages a second about regions, for each replica.
const MESSAGES_PER_REPLICA: u64 = 2;

/// The further ones for each follower of a leader in an operation. It must know who answers, so each heartbeat interval has a
/// heartbeat and an empty probe, with their answers. Placement limits the operations of a store, whatever its number of regions.
/// The same goes for a leader behind a broken link whose region has no healthy majority, and that stays to serve reads.
const MESSAGES_PER_AWAITED_FOLLOWER: u64 = 40;

/// The further ones for a replica without a leader, and the most such replicas of a store that count: they share one schedule.
const MESSAGES_PER_CANDIDATE: u64 = 8;
const CANDIDATES_MAX: usize = 20;

/// The bytes a second of entries and snapshots that arrive, for each replica.
const BYTES_PER_REPLICA: u64 = 128;

/// The further ones for each follower of placement, with a feed. The bound of timestamps then rises twice a second, by an entry of 150 bytes.
const BYTES_PER_FOLLOWER_WITH_FEED: u64 = 300;

/// Takes the clients off the network, until the stores have been quiet for a window.
pub(super) fn check(scene: &mut Scene) -> Result<(), Violation> {
    scene.world.note(format_args!("the clients leave"));
    scene.world.network().set_clients_cut_off(true);
    scene.operator.end_divisions();
    let mut excess = None;
    for _ in 0..WINDOW_COUNT {
        let before = scene.world.counters();
        scene.advance(scene.world.now() + Duration::from_secs(WINDOW_SECONDS), |_| false)?;
        excess = find_excess(scene, before);
        let Some(what) = &excess else { break };
        scene.world.note(format_args!("the stores send {what}"));
    }
    scene.world.network().set_clients_cut_off(false);
    excess.map_or(Ok(()), |what| Err(Violation::Restless { what, statuses: checks::show(&scene.world) }))
}

fn find_excess(Scene { world, care, feeds, .. }: &Scene, before: Counters) -> Option<String> {
    let (after, host_count) = (world.counters(), world.hosts().count() as u64);
    let stores = || world.hosts().filter_map(|host| world.store(host));
    let replica_count: u64 = stores().map(|store| store.regions().len() as u64).sum();
    let link_count = host_count * (host_count - 1);
    let followers = stores().filter_map(|store| store.region(RegionId::PLACEMENT)).skip(1);
    let with_feed_count = if feeds.is_some() { followers.count() as u64 } else { 0 };
    let confirming_count = if world.has_lease_reads() { 0 } else { with_feed_count };
    let scrub_every = world.hosts().filter_map(|host| world.settings(host)?.lock().scrub_every()).min();
    let compared_count = scrub_every.map_or(0, |every| replica_count / every.as_secs());
    let serving = Majorities::default().look(world, |_| None);
    let is_waiting = |host, id| {
        care.has_operation(id) || (world.has_faulty_link(host) && serving.iter().all(|it| it.id != id))
    };
    let counts = [
        (
            "bytes of entries and snapshots",
            after.payload_bytes - before.payload_bytes,
            BYTES_PER_REPLICA * replica_count + BYTES_PER_FOLLOWER_WITH_FEED * with_feed_count,
        ),
        (
            "messages about regions",
            after.region_messages - before.region_messages,
            world
                .hosts()
                .filter_map(|host| Some(region_messages_max(world.store(host)?, |id| is_waiting(host, id))))
                .sum(),
        ),
        (
            "other messages",
            after.store_messages - before.store_messages,
            MESSAGES_PER_LINK * link_count
                + MESSAGES_PER_CONFIRMING_FOLLOWER * host_count * confirming_count
                + MESSAGES_PER_COMPARED_REPLICA * compared_count,
        ),
    ];
    let (name, count, bound) =
        counts.into_iter().find(|(_, count, bound)| count / WINDOW_SECONDS > *bound)?;
    Some(format!("{} {name} a second, where {bound} are allowed", count / WINDOW_SECONDS))
}

/// Returns the messages a second that the replicas of one store may cause.
fn region_messages_max(store: &Store, is_waiting: impl Fn(RegionId) -> bool) -> u64 {
    let replicas = store.regions();
    let with_keys = || replicas.iter().filter(|it| it.id != RegionId::PLACEMENT);
    let awaited_count = |leader: &RegionStatus| {
        let peers = &leader.region.as_ref()?.peers;
        let waits = is_waiting(leader.id) || peers.iter().any(|it| it.role != PeerRole::Voter);
        waits.then(|| peers.len() as u64 - 1)
    };
    MESSAGES_PER_REPLICA * replicas.len() as u64
        + MESSAGES_PER_AWAITED_FOLLOWER
            * with_keys().filter(|it| is_leader(it)).filter_map(awaited_count).sum::<u64>()
        + MESSAGES_PER_CANDIDATE
            * with_keys().filter(|it| it.leader.is_none()).take(CANDIDATES_MAX).count() as u64
}
