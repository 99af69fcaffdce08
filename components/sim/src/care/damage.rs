//! Damage of single values, and the truth about each copy. A wrong value stands only under a key that no client checks.

use std::ops::ControlFlow;

use bytes::Bytes;
use kv::keys;
use store::RequestContext;
use types::{Command, CompareAndSwap, Feature, Index, PeerIdentity, PeerRole, Region, RegionId, Request};

use crate::{
    clients,
    world::{CallBody, HostId, Rng, World, network::Site},
};

const UNREADABLE: &[u8] = b"\xff\xff\xff";
const WRONG: &[u8] = b"\0wrong";

/// The end of the keys that are written once.
const IDLE: &[u8] = b"++";

/// The state of a copy, the best one first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Truth {
    Right,
    Wrong,
    Unreadable,
    Quarantined,
}

/// Returns the state of a copy; `None` if its store is down, or lacks it.
pub(super) fn truth(world: &World, region: &Region, peer: &PeerIdentity) -> Option<Truth> {
    let host = world.host_of(peer.store_id)?;
    let status =
        world.store(host)?.region(region.id).filter(|it| it.peer.id == peer.id && it.region.is_some())?;
    let of_row = |(_, row): (Bytes, Bytes)| match &*row {
        UNREADABLE => Truth::Unreadable,
        row if row.starts_with(WRONG) => Truth::Wrong,
        _ => Truth::Right,
    };
    let worst = rows(world, host, region).into_iter().map(of_row).max().unwrap_or(Truth::Right);
    Some(if status.is_quarantined { Truth::Quarantined } else { worst })
}

/// Returns whether all copies of a region have the same wrong values. No comparison can find those.
pub(super) fn are_equally_wrong(world: &World, region: &Region) -> bool {
    let wrong_rows = |host| {
        Vec::from_iter(rows(world, host, region).into_iter().filter(|(_, row)| row.starts_with(WRONG)))
    };
    let all: Vec<_> = region.peers.iter().map(|peer| world.host_of(peer.store_id).map(wrong_rows)).collect();
    all.iter().all(|rows| *rows == all[0])
}

/// Returns whether a region has a readable voter that the log of the others can bring up to date. A store that is down may have one.
pub(super) fn has_whole_copy(world: &World, region: &Region) -> bool {
    let log_of = |peer: &PeerIdentity| {
        let states = world.engines(world.host_of(peer.store_id)?)?.0.raft_states_with_ends().ok()?;
        states.into_iter().find(|(id, _)| *id == region.id).map(|(_, state)| state)
    };
    let truncated =
        region.peers.iter().filter_map(log_of).map(|log| log.truncated.index).max().unwrap_or(Index(0));
    region.peers.iter().filter(|peer| peer.role != PeerRole::Learner).any(|peer| {
        let Some(store) = world.host_of(peer.store_id).and_then(|host| world.store(host)) else {
            return true;
        };
        truth(world, region, peer).is_some_and(|truth| truth <= Truth::Wrong)
            && store.damaged_peers().iter().all(|it| it.peer_id != peer.id)
            && log_of(peer).is_some_and(|log| log.last.index >= truncated)
    })
}

/// Damages a value in some copies of a region, and leaves one voter right.
pub(crate) fn inflict(world: &mut World, rng: &mut Rng, region_id: RegionId, kind: Truth) {
    let Some((leader, Some(region))) = world.leader_of(region_id).map(|(host, it)| (host, it.region)) else {
        return;
    };
    let is_right = |peer: &&PeerIdentity| {
        peer.role == PeerRole::Voter && truth(world, &region, peer) == Some(Truth::Right)
    };
    let mut hosts: Vec<_> =
        region.peers.iter().filter(is_right).filter_map(|it| world.host_of(it.store_id)).collect();
    rng.shuffle(&mut hosts);
    let has_scrub =
        |host: &HostId| world.store(*host).is_some_and(|it| it.cluster_version().has(Feature::Scrub));
    if !has_scrub(&leader) || !hosts.iter().all(has_scrub) {
        return;
    }
    for host in hosts.into_iter().skip(1).take(1 + rng.place(2)) {
        let mut rows = rows(world, host, &region);
        rows.retain(|(key, _)| kind == Truth::Unreadable || key.ends_with(IDLE));
        rng.shuffle(&mut rows);
        // No two faults make the same wrong value.
        let row = if kind == Truth::Wrong {
            [WRONG, &rng.below(u64::MAX).to_be_bytes()].concat()
        } else {
            UNREADABLE.to_vec()
        };
        let is_done = rows.first().is_some_and(|(key, _)| world.damage(host, key, &row));
        world.has_had_wrong_value |= is_done && kind == Truth::Wrong;
    }
}

/// Gives a region a key that no client overwrites, unless it has one.
pub(super) fn write_idle_key(world: &mut World, region: &Region) {
    let mut keys = (0..100).map(|number| Bytes::from([&clients::key(number)[..], IDLE].concat()));
    if let Some((host, _)) = world.leader_of(region.id)
        && !rows(world, host, region).iter().any(|(key, _)| key.ends_with(IDLE))
        && let Some(key) = keys.find(|key| region.range.contains_key(key))
    {
        let command = Command::CompareAndSwap(CompareAndSwap {
            key,
            expected: None,
            replacement: Some("idle".into()),
            ttl_seconds: 0,
        });
        let context = RequestContext { region_id: region.id, ..RequestContext::default() };
        world.call(Site::Operator, host, CallBody::Write(context, Request::from(command)));
    }
}

/// Returns the raw keys of a region on one machine, with their rows.
fn rows(world: &World, host: HostId, region: &Region) -> Vec<(Bytes, Bytes)> {
    let (prefix, mut rows) = (keys::join(keys::user_key(b"")), Vec::new());
    let mut visit = |key: &[u8], row: &[u8]| {
        let Some(key) = key.strip_prefix(&*prefix).filter(|key| region.range.contains_key(key)) else {
            return ControlFlow::Break(());
        };
        rows.push((Bytes::copy_from_slice(key), Bytes::copy_from_slice(row)));
        ControlFlow::Continue(())
    };
    if let Some((_, kv)) = world.engines(host) {
        // An engine that has failed shows nothing.
        drop(kv.snapshot().scan(
            &keys::join(keys::user_key(&region.range.start_key)),
            b"",
            false,
            &mut visit,
        ));
    }
    rows
}
