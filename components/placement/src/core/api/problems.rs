//! The problems of regions: the faults of stores, and the replicas that count (docs/reference/health.md). `status`, the lists of
//! regions, the gauges and the simulator all ask here, so they agree.

use std::collections::BTreeMap;

pub use types::Fault;
use types::{Links, PeerId, PeerIdentity, RegionRoute, ReplicaFacts, ReplicaSet, StoreId, Unfitness};

use super::need::{has_live_majority, live_replica_count};

/// A reason for an operator to look at a region, the worst one first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Problem {
    /// No majority of its voters is on live stores: it can be neither read nor written.
    NoMajority,
    /// Its leader, or each majority of its voters, has a replica that takes no writes; or its leader reaches no quorum.
    NoWrites,
    /// No peer on a live store is known to lead it.
    NoLeader,
    /// The store of its leader has corrupt data, or its reads hang.
    NoReads,
    /// A replica is corrupt, or its replicas differ.
    Corrupt,
    /// Fewer of its replicas count than are wanted.
    FewReplicas,
    /// A peer lags too far behind to count on.
    Behind,
}

/// The problems of one region.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RegionHealth {
    pub problems: Vec<Problem>,
    /// Voters that are up to date, on live stores without a fault.
    pub replica_count: usize,
}

/// A live store, as the asked store sees it.
#[derive(Clone, Debug, Default)]
pub struct LiveStore {
    pub unfitness: Unfitness,
    /// True if its heartbeats are missing although it answers, as while it opens its data, or if it has a diverged log.
    pub is_doubted: bool,
    /// The stores with which it is known to have no working link.
    pub unreachable: Vec<StoreId>,
    /// Empty if it has no such label.
    pub zone: String,
    /// Its host, behind its zone and rack if it has any.
    pub machine: String,
}

/// The facts by which regions are judged.
pub struct Conditions {
    pub live: BTreeMap<StoreId, LiveStore>,
    pub replicas_wanted: usize,
}

impl Conditions {
    /// Returns the problems of a region.
    pub fn judge(&self, route: &RegionRoute) -> RegionHealth {
        let region = &route.region;
        let refuses_writes = |id| self.faults(id).any(|fault| fault.stops_writes(region.id));
        let takes_writes = |id| self.live.contains_key(&id) && !refuses_writes(id);
        let has_majority = has_live_majority(region, |id| self.live.contains_key(&id));
        let leader =
            route.leader.map(|peer| peer.store_id).filter(|id| has_majority && self.live.contains_key(id));
        // The leader may reach stores that this one does not, so its complaints are judged by themselves.
        let acknowledges =
            |peer: &PeerIdentity| follows(route, peer.store_id) && !refuses_writes(peer.store_id);
        let commits =
            |leader| takes_writes(leader) && self.links().has_quorum_at(leader, &region.peers, acknowledges);
        let is_writable = has_live_majority(region, takes_writes) && leader.is_none_or(commits);
        let replica_count = self.replicas(route).count();
        // Each voter raises the majority, so a region with more of them than wanted needs those too.
        let needed_count = self.replicas_wanted.max(live_replica_count(region, |_| true));
        let problems = [
            (Problem::NoMajority, !has_majority),
            (Problem::NoWrites, has_majority && !is_writable),
            (Problem::NoLeader, leader.is_none()),
            (
                Problem::NoReads,
                leader.is_some_and(|id| {
                    self.faults(id).any(|fault| [Fault::Corrupt, Fault::ReadsStuck].contains(&fault))
                }),
            ),
            (Problem::Corrupt, route.soundness.is_disputed || !route.soundness.corrupt_peers.is_empty()),
            (Problem::FewReplicas, replica_count < needed_count),
            (Problem::Behind, !route.pending_peers.is_empty()),
        ];
        let problems = problems.into_iter().filter_map(|(problem, is_there)| is_there.then_some(problem));
        RegionHealth { problems: problems.collect(), replica_count }
    }

    pub fn replicas<'a>(
        &'a self,
        route: &'a RegionRoute,
    ) -> ReplicaSet<'a, impl Fn(&PeerIdentity) -> ReplicaFacts> {
        route.replicas(move |id| {
            self.live.get(&id).is_some_and(|store| !store.is_doubted) && self.faults(id).next().is_none()
        })
    }

    pub fn links(&self) -> Links<impl Fn(StoreId, StoreId) -> bool> {
        let reports_broken = move |one: StoreId, other: StoreId| {
            self.live.get(&one).is_some_and(|it| it.unreachable.contains(&other))
        };
        Links { reports_broken }
    }

    fn faults(&self, id: StoreId) -> impl Iterator<Item = Fault> {
        Fault::all(self.live.get(&id).map(|store| store.unfitness).unwrap_or_default())
    }
}

/// Returns whether the region's leader has no complaint about the peer on a store.
fn follows(route: &RegionRoute, id: StoreId) -> bool {
    let is_there = |peer: &PeerId| route.region.find_peer(*peer).is_some_and(|peer| peer.store_id == id);
    !route.down_peers.iter().chain(&route.pending_peers).any(is_there)
}
