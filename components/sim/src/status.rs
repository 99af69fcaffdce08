//! The data for the checkers: the views of the stores, and the contents of their disks.

use std::{collections::BTreeMap, time::Duration};

use check::cluster::{BudgetStatus, ClusterStatus, LogStatus, PeerStatus, StoreStatus};
use engine::{KvSnapshot, RaftState};
use kv::{read::Budget, rows::RegionRows};
use store::{RegionStatus, Store};
use types::{HardState, Index, Instant, Region, RegionId};
use xxhash_rust::xxh3::Xxh3;

use crate::world::{HostId, Moment, World};

/// The most by which the wall clock may gain on the monotonic one while a lease stays valid.
const WALL_GAIN_MAX: Duration = Duration::from_millis(50);

/// Returns a status of every running store.
pub(crate) fn of_cluster(world: &World) -> ClusterStatus {
    ClusterStatus { stores: world.hosts().filter_map(|host| of_store(world, host)).collect() }
}

/// Returns the observer's time, which is the true one.
pub(crate) fn instant(moment: Moment) -> Instant {
    Instant(moment.0)
}

pub(crate) fn is_leader(peer: &RegionStatus) -> bool {
    peer.leader.is_some_and(|leader| leader.id == peer.peer.id)
}

/// Returns the end of a peer's lease in true time, or `None` if it would not be used: a store refuses a lease during
/// which its wall clock has gained on the monotonic one.
pub(crate) fn lease_until(world: &World, host: HostId, peer: &RegionStatus) -> Option<Moment> {
    let until = peer.lease_until?;
    let clock = world.clock(host);
    let has_gained = clock.missed_since(until - raft::LEASE) > WALL_GAIN_MAX;
    (!has_gained).then(|| clock.moment_of(until))
}

fn of_store(world: &World, host: HostId) -> Option<StoreStatus> {
    let store = world.store(host)?;
    let (log, kv) = world.engines(host)?;
    let states: BTreeMap<RegionId, RaftState> = log.raft_states_with_ends().ok()?.into_iter().collect();
    let snapshot = kv.snapshot();
    let peers = store.regions().into_iter().map(|peer| {
        let state = states.get(&peer.id);
        of_peer(world, host, peer, state, &*snapshot)
    });
    let ident = store.ident();
    Some(StoreStatus {
        id: ident.store_id,
        incarnation: ident.incarnation,
        peers: peers.collect(),
        budget: Some(BudgetStatus {
            reserved_bytes: store.ledger().reserved_bytes(),
            limit_bytes: store.ledger().limit_bytes(),
        }),
    })
}

fn of_peer(
    world: &World,
    host: HostId,
    peer: RegionStatus,
    state: Option<&RaftState>,
    data: &dyn KvSnapshot,
) -> PeerStatus {
    let lease_until = lease_until(world, host, &peer).map(instant);
    // An applier that fails marks the view, which ends the reads. The quarantine begins with the raft worker's next round.
    let has_begun =
        |store: &Store| store.corrupt_peers().iter().any(|it| it.region_id == peer.id && it.is_quarantined);
    let is_quarantined = peer.is_quarantined && world.store(host).is_some_and(has_begun);
    // Corruption shows in the end, when all replicas have to be equal.
    let is_compared = (world.is_calm() || !world.has_had_any_corruption()) && !peer.is_installing;
    PeerStatus {
        region_id: peer.id,
        peer_id: peer.peer.id,
        is_leader: is_leader(&peer),
        term: peer.term,
        commit_index: peer.commit_index,
        applied: peer.applied,
        lease_until,
        digest: peer.region.as_ref().filter(|_| is_compared).and_then(|region| digest(region, data)),
        is_quarantined,
        log: state.and_then(|state| log_status(&peer, state)),
        descriptor: peer.region.map(|region| (*region).clone()),
    }
}

/// Returns the log if memory and disk have the same configuration. Otherwise a leader may commit by a configuration
/// that is not on its disk yet.
fn log_status(peer: &RegionStatus, state: &RaftState) -> Option<LogStatus> {
    let (since, change) = state.configurations.last()?;
    let is_current = state.last == peer.last && state.peer_id == peer.peer.id;
    let since = if is_current { *since } else { Index(u64::MAX) };
    // The commit index is written without a sync, so it may be lost.
    let durable = HardState { commit: Index(0), ..state.hard_state };
    (state.peer_id == peer.peer.id).then(|| LogStatus {
        vote: if state.hard_state.term == peer.term { state.hard_state.vote } else { None },
        durable,
        persisted_index: if is_current { state.last.index } else { state.last.index.min(peer.last.index) },
        truncated: state.truncated,
        last: peer.last,
        positions: Vec::new(),
        flushed_index: None,
        configuration: (since, change.configuration()),
    })
}

/// Returns a digest of a region's replicated data, or `None` if the engine is dead and its store is about to stop.
fn digest(region: &Region, data: &dyn KvSnapshot) -> Option<u128> {
    let mut hasher = Xxh3::new();
    let mut walk = RegionRows::compared(region.id, &region.range).walk_stored();
    let walked = walk.advance(data, &mut Budget::new(usize::MAX), |key, value| {
        hasher.update(&(key.len() as u64).to_le_bytes());
        hasher.update(key);
        hasher.update(&(value.len() as u64).to_le_bytes());
        hasher.update(value);
    });
    walked.ok()?;
    Some(hasher.digest128())
}
