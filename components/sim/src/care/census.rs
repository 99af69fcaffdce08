//! The truth about all replicas at one moment, from the stores' views and their disks.

use std::{cmp::Reverse, collections::BTreeMap, sync::Arc};

use types::{Index, PeerId, PeerIdentity, Region, RegionId};

use super::corruption::{Truth, truth_of_rows};
use crate::world::{HostId, World};

/// The replicas with data, by machine.
#[derive(Clone, Default)]
pub(crate) struct Census(BTreeMap<HostId, Vec<Replica>>);

#[derive(Clone, Debug)]
pub(crate) struct Replica {
    pub(crate) host: HostId,
    pub(crate) peer_id: PeerId,
    /// The descriptor that it has applied.
    pub(crate) region: Arc<Region>,
    /// The last configuration in its log.
    pub(crate) logged_peers: Vec<PeerIdentity>,
    /// The state of its worst row.
    pub(crate) rows: Truth,
    /// True if its store reports it as corrupt.
    pub(crate) is_reported: bool,
    pub(crate) is_quarantined: bool,
    /// True if a voter has truncated entries that this one lacks.
    pub(crate) needs_snapshot: bool,
    last: Index,
    truncated: Index,
}

impl Census {
    /// Returns the replicas of the running stores.
    pub(crate) fn of(world: &World) -> Census {
        Census::default().refreshed(world)
    }

    /// Returns the present replicas. A store that is down keeps those that it has in this census.
    pub(super) fn refreshed(&self, world: &World) -> Census {
        let of_host = |host| Some((host, replicas_on(world, host).or_else(|| self.left_on(world, host))?));
        let mut census = Census(world.hosts().filter_map(of_host).collect());
        let mut truncated: BTreeMap<RegionId, Index> = BTreeMap::new();
        // A learner sends its log to nobody.
        for replica in census.replicas().filter(|replica| !replica.is_learner()) {
            let highest = truncated.entry(replica.region.id).or_default();
            *highest = replica.truncated.max(*highest);
        }
        for replica in census.0.values_mut().flatten() {
            replica.needs_snapshot = truncated.get(&replica.region.id).is_some_and(|it| replica.last < *it);
        }
        census
    }

    /// Returns the replicas of a store that is down. They may have grown or ended between this census and the store's end.
    fn left_on(&self, world: &World, host: HostId) -> Option<Vec<Replica>> {
        let mut replicas = self.0.get(&host)?.clone();
        let (log, _) = world.disk(host).image(&mut |_| 0).open();
        let logs = BTreeMap::from_iter(log.raft_states_with_ends().unwrap_or_default());
        replicas.retain(|it| logs.get(&it.region.id).is_none_or(|log| log.peer_id == it.peer_id));
        for replica in &mut replicas {
            replica.last =
                logs.get(&replica.region.id).map_or(replica.last, |log| log.last.index.max(replica.last));
        }
        Some(replicas)
    }

    pub(crate) fn replicas(&self) -> impl Iterator<Item = &Replica> {
        self.0.values().flatten()
    }

    /// Returns the newest descriptors, that of the placement group among them.
    pub(crate) fn regions(&self) -> Vec<Arc<Region>> {
        newest(self.replicas().map(|replica| Arc::clone(&replica.region)).collect())
    }

    /// Returns the replicas that hold a region's keys on the store of a peer. Until that store has applied a split or a merge,
    /// they belong to other regions.
    pub(crate) fn holders(&self, world: &World, region: &Region, peer: &PeerIdentity) -> Vec<&Replica> {
        let replicas = world.host_of(peer.store_id).and_then(|host| self.0.get(&host));
        replicas.into_iter().flatten().filter(|replica| share_keys(&replica.region, region)).collect()
    }
}

impl Replica {
    fn is_learner(&self) -> bool {
        self.logged_peers.iter().any(|peer| peer.id == self.peer_id && peer.role == types::PeerRole::Learner)
    }

    /// Returns whether it could lead, and bring the others up to date.
    pub(crate) fn can_serve(&self) -> bool {
        self.rows <= Truth::Wrong && !self.is_reported && !self.needs_snapshot
    }
}

/// Returns the descriptors that no newer one has replaced.
pub(super) fn newest(mut all: Vec<Arc<Region>>) -> Vec<Arc<Region>> {
    all.sort_by_key(|region| Reverse((region.epoch.version, region.epoch.conf_version, region.id)));
    all.dedup();
    let mut newest: Vec<Arc<Region>> = Vec::new();
    for region in all {
        if newest.iter().all(|other| !share_keys(other, &region)) {
            newest.push(region);
        }
    }
    newest
}

pub(super) fn share_keys(one: &Region, other: &Region) -> bool {
    one.id == other.id
        || (![one.id, other.id].contains(&RegionId::PLACEMENT) && one.range.overlaps(&other.range))
}

fn replicas_on(world: &World, host: HostId) -> Option<Vec<Replica>> {
    let store = world.store(host)?;
    let logs = BTreeMap::from_iter(world.engines(host)?.0.raft_states_with_ends().ok()?);
    let reported = store.corrupt_peers();
    let replicas = store.regions().into_iter().filter_map(|status| {
        let (region, log) = (status.region?, logs.get(&status.id));
        let logged = log.and_then(|log| log.configurations.last());
        let may_be_corrupt = world.has_had_any_corruption() && region.id != RegionId::PLACEMENT;
        Some(Replica {
            host,
            peer_id: status.peer.id,
            logged_peers: logged.map_or(&region.peers, |(_, change)| &change.peers).clone(),
            rows: if may_be_corrupt { truth_of_rows(world, host, &region) } else { Truth::Right },
            is_reported: status.is_quarantined || reported.iter().any(|it| it.peer_id == status.peer.id),
            is_quarantined: status.is_quarantined,
            needs_snapshot: false,
            last: status.last.index,
            truncated: log.map_or(Index(0), |log| log.truncated.index),
            region,
        })
    });
    Some(replicas.collect())
}
