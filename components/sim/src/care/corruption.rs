//! Corruption of single values, and the truth about each replica. A wrong value stands only under a key that no client checks.

use std::{ops::ControlFlow, sync::Arc, time::Duration};

use bytes::Bytes;
use kv::keys;
use store::RequestContext;
use types::{Command, CompareAndSwap, PeerIdentity, PeerRole, Region, RegionId, Request};

use super::{
    census::{Census, share_keys},
    losses::correct_voters,
};
use crate::{
    clients,
    world::{CallBody, HostId, Rng, World, network::Site},
};

/// The beginning of a row that no codec accepts. The right row follows it.
const UNREADABLE: &[u8] = b"\xff\xff\xff";
const WRONG: &[u8] = b"\0wrong";

/// The end of the keys that are written once.
const IDLE: &[u8] = b"++";

/// The state of a replica, the best one first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Truth {
    Right,
    Wrong,
    Unreadable,
    Quarantined,
}

/// Returns the state of a replica; `None` if its store is down, or lacks it.
pub(super) fn truth(world: &World, region: &Region, peer: &PeerIdentity) -> Option<Truth> {
    let host = world.host_of(peer.store_id)?;
    let status =
        world.store(host)?.region(region.id).filter(|it| it.peer.id == peer.id && it.region.is_some())?;
    Some(if status.is_quarantined { Truth::Quarantined } else { truth_of_rows(world, host, region) })
}

/// Returns the state of the worst row of a region on one machine.
pub(super) fn truth_of_rows(world: &World, host: HostId, region: &Region) -> Truth {
    let of_row = |(_, row): (Bytes, Bytes)| match &*row {
        row if row.starts_with(UNREADABLE) => Truth::Unreadable,
        row if row.starts_with(WRONG) => Truth::Wrong,
        _ => Truth::Right,
    };
    rows(world, host, region).into_iter().map(of_row).max().unwrap_or(Truth::Right)
}

/// Returns whether all replicas of a region have the same wrong values. No comparison can find those.
pub(super) fn are_equally_wrong(world: &World, region: &Region) -> bool {
    let wrong_rows = |host| {
        Vec::from_iter(rows(world, host, region).into_iter().filter(|(_, row)| row.starts_with(WRONG)))
    };
    let all: Vec<_> = region.peers.iter().map(|peer| world.host_of(peer.store_id).map(wrong_rows)).collect();
    all.iter().all(|rows| *rows == all[0])
}

/// Corrupts a value in some replicas of a region, and leaves one voter right.
pub(crate) fn inflict(world: &mut World, rng: &mut Rng, region_id: RegionId, kind: Truth) {
    let Some((region, mut hosts)) = find_correct(world, region_id) else { return };
    rng.shuffle(&mut hosts);
    for host in hosts.into_iter().skip(1).take(1 + rng.place(2)) {
        let mut rows = rows(world, host, &region);
        rows.retain(|(key, _)| kind == Truth::Unreadable || key.ends_with(IDLE));
        let Some((key, right)) = rows.get(rng.place(rows.len())) else { continue };
        // No two faults make the same wrong value.
        let row = if kind == Truth::Wrong {
            [WRONG, &rng.below(u64::MAX).to_be_bytes()].concat()
        } else {
            [UNREADABLE, right].concat()
        };
        if world.corrupt(host, key, &row) {
            world.note_corrupt(host, &region.range);
            world.has_had_wrong_value |= kind == Truth::Wrong;
        }
    }
}

/// Makes a value of one replica unreadable, unless that is the last correct one, and proposes an entry that has to read it.
pub(crate) fn cause_quarantine(world: &mut World, region_id: RegionId, host: HostId) {
    if let Some((region, hosts)) = find_correct(world, region_id)
        && hosts.len() > 1
        && hosts.contains(&host)
        && let Some((leader, _)) = world.leader_of(region_id)
        && let Some((key, right)) = rows(world, host, &region).pop()
        && world.corrupt(host, &key, &[UNREADABLE, &right].concat())
    {
        world.note_corrupt(host, &region.range);
        world.call(Site::Operator, leader, failing_swap(region_id, key, "never written".into()));
    }
}

/// Returns a write that reads a key on every replica, and changes nothing because no key has the `expected` value.
pub(crate) fn failing_swap(region_id: RegionId, key: Bytes, expected: Bytes) -> CallBody {
    let swap = CompareAndSwap { key, expected: Some(expected), replacement: None, ttl_seconds: 0 };
    CallBody::Write(
        RequestContext { region_id, ..RequestContext::default() },
        Command::CompareAndSwap(swap).into(),
    )
}

/// Returns a region with the machines of its correct voters, if these can repair corruption.
fn find_correct(world: &World, region_id: RegionId) -> Option<(Arc<Region>, Vec<HostId>)> {
    let census = Census::of(world);
    let region = census.regions().into_iter().find(|region| region.id == region_id)?;
    let mut voters = correct_voters(world, &census, &region);
    voters.retain(|peer| {
        peer.role == PeerRole::Voter
            && census.holders(world, &region, peer).iter().all(|it| it.region.range == region.range)
    });
    let hosts: Vec<_> = voters.iter().filter_map(|peer| world.host_of(peer.store_id)).collect();
    let is_up = |host: &HostId| world.store(*host).is_some();
    // Without a flush, a crash could bring back corruption that a client has overwritten.
    let flush = |host: &HostId| world.idle_data(*host).is_some_and(|kv| kv.flush().is_ok());
    (world.leader_of(region_id).is_some() && hosts.iter().all(is_up) && hosts.iter().all(flush))
        .then_some((region, hosts))
}

/// Makes the rows of a region readable again, and restarts the stores that have met the corruption.
pub(super) fn undo(world: &mut World, region: &Region) {
    for replica in Census::of(world).replicas().filter(|it| share_keys(&it.region, region)) {
        for (key, row) in rows(world, replica.host, &replica.region) {
            if let Some(right) = row.strip_prefix(UNREADABLE) {
                world.corrupt(replica.host, &key, right);
            }
        }
        if replica.is_reported {
            world.crash(replica.host, Duration::ZERO);
        }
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
