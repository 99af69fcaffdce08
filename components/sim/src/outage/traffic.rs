//! The bound on the traffic of a cluster without clients, while its faults last.
//!
//! Repairs, drains and merges may take their time, but they end. Retries that never back off do not.

use std::time::Duration;

use crate::{
    checks::{self, Violation},
    scene::Scene,
    world::{Counters, World},
};

/// The seconds over which traffic is counted: more than a stuck lane needs to reconnect.
const WINDOW_SECONDS: u64 = 5;

/// The windows of which one has to keep the bounds.
const WINDOW_COUNT: u32 = 24;

/// The messages a second from one store to another that concern no region with keys: heartbeats, support, probes, placement.
const MESSAGES_PER_LINK: u64 = 40;

/// The messages a second about regions, for each replica.
const MESSAGES_PER_REPLICA: u64 = 2;

/// The bytes a second of entries and snapshots that arrive, for each replica.
const BYTES_PER_REPLICA: u64 = 128;

/// Takes the clients and the operator off the network, until the stores have been quiet for a window.
pub(super) fn check(scene: &mut Scene) -> Result<(), Violation> {
    scene.world.note(format_args!("the clients leave"));
    scene.world.network().set_clients_cut_off(true);
    let mut excess = None;
    for _ in 0..WINDOW_COUNT {
        let before = scene.world.counters();
        scene.advance(scene.world.now() + Duration::from_secs(WINDOW_SECONDS), |_| false)?;
        excess = find_excess(&scene.world, before);
        let Some(what) = &excess else { break };
        scene.world.note(format_args!("the stores send {what}"));
    }
    scene.world.network().set_clients_cut_off(false);
    excess.map_or(Ok(()), |what| Err(Violation::Restless { what, statuses: checks::show(&scene.world) }))
}

fn find_excess(world: &World, before: Counters) -> Option<String> {
    let (after, host_count) = (world.counters(), world.hosts().count() as u64);
    let replica_count: u64 =
        world.hosts().filter_map(|host| world.store(host)).map(|store| store.regions().len() as u64).sum();
    let link_count = host_count * (host_count - 1);
    let counts = [
        (
            "bytes of entries and snapshots",
            after.payload_bytes - before.payload_bytes,
            BYTES_PER_REPLICA * replica_count,
        ),
        (
            "messages about regions",
            after.region_messages - before.region_messages,
            MESSAGES_PER_REPLICA * replica_count,
        ),
        ("other messages", after.store_messages - before.store_messages, MESSAGES_PER_LINK * link_count),
    ];
    let (name, count, bound) =
        counts.into_iter().find(|(_, count, bound)| count / WINDOW_SECONDS > *bound)?;
    Some(format!("{} {name} a second, where {bound} are allowed", count / WINDOW_SECONDS))
}
