//! The regions that have to serve: those with a healthy, connected majority.
//!
//! Health is the absence of injected faults, and never a store's own opinion. So a store that is drained, or unfit to lead, counts.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use types::{PeerId, PeerIdentity, PeerRole, Region, RegionId, has_majority};

use crate::{
    care::census::{Census, Replica},
    world::{HostId, Moment, World},
};

/// A leader that serves this long after a quarantine began knows of it.
const QUARANTINE_KNOWN_AFTER: Duration = Duration::from_secs(1);

/// The time for which a store that starts withholds its votes beside a silent one, which may know that its directory is outdated.
const WITNESS_WAIT: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(super) struct Majorities {
    quarantines: BTreeMap<PeerId, Quarantine>,
}

/// The state of a replica in quarantine. It votes in its own region, but applies no split, and so gives the children no voter.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Quarantine {
    Since(Moment),
    /// The region has served with it. A later split is no excuse.
    Known,
}

impl Majorities {
    /// Returns the regions with a healthy, connected majority. `served_at` gives the beginning of a region's last served probe.
    pub(super) fn look(
        &mut self,
        world: &World,
        served_at: impl Fn(RegionId) -> Option<Moment>,
    ) -> Vec<Arc<Region>> {
        let census = Census::of(world);
        let mut regions = census.regions();
        for replica in census.replicas().filter(|it| it.is_quarantined) {
            let state =
                self.quarantines.entry(replica.peer_id).or_insert_with(|| Quarantine::Since(world.now()));
            if let Quarantine::Since(since) = *state
                && served_at(replica.region.id) > Some(since + QUARANTINE_KNOWN_AFTER)
                && regions.iter().any(|it| it.id == replica.region.id && it.range == replica.region.range)
            {
                *state = Quarantine::Known;
            }
        }
        let groups = connected_groups(world);
        regions.retain(|region| groups.iter().any(|group| self.can_serve(world, &census, region, group)));
        regions
    }

    fn can_serve(&self, world: &World, census: &Census, region: &Region, group: &[HostId]) -> bool {
        let is_inside =
            |peer: &PeerIdentity| world.host_of(peer.store_id).is_some_and(|host| group.contains(&host));
        let counts = |peer: &PeerIdentity| {
            is_inside(peer)
                && census
                    .holders(world, region, peer)
                    .iter()
                    .all(|it| self.lets_acknowledge(world, it, region))
        };
        let voters = region.peers.iter().filter(|peer| peer.role != PeerRole::Learner && is_inside(peer));
        let replicas: Vec<_> = voters
            .flat_map(|peer| census.holders(world, region, peer))
            .filter(|it| it.region.id == region.id)
            .collect();
        // A configuration is in force as soon as it is in a log.
        replicas.iter().any(|it| it.can_serve())
            && has_majority(&region.peers, counts)
            && replicas.iter().all(|it| has_majority(&it.logged_peers, counts))
    }

    /// Returns whether the store of a replica with a region's keys can acknowledge that region's entries.
    fn lets_acknowledge(&self, world: &World, replica: &Replica, region: &Region) -> bool {
        // Neither a replica in quarantine nor a voter in a dispute takes a snapshot.
        let is_withheld = replica.is_quarantined || world.has_had_wrong_value;
        if replica.needs_snapshot && (is_withheld || world.delays_snapshots()) {
            false
        } else if region.find_peer(replica.peer_id).is_some() {
            true
        } else if replica.is_quarantined {
            self.quarantines.get(&replica.peer_id) == Some(&Quarantine::Known)
        } else {
            // A store that has missed a split has no replica of the child until the parent's leader brings it up to date.
            world
                .leader_of(replica.region.id)
                .is_some_and(|(leader, _)| world.are_connected(leader, replica.host))
        }
    }
}

/// Returns the largest groups of healthy machines in which all links work.
fn connected_groups(world: &World) -> Vec<Vec<HostId>> {
    let are_all_awake = world.hosts().all(|host| world.is_awake(host));
    let may_vote =
        |host| world.uptime(host) >= WITNESS_WAIT || (are_all_awake && !world.has_faulty_link(host));
    let healthy: Vec<_> = world.hosts().filter(|host| world.is_healthy(*host) && may_vote(*host)).collect();
    let fits = |group: &[HostId], host| {
        group.iter().all(|other| *other != host && world.are_connected(host, *other))
    };
    let mut groups = vec![Vec::new()];
    for host in &healthy {
        let grown: Vec<_> = groups
            .iter()
            .filter(|group| fits(group, *host))
            .map(|group| [&group[..], &[*host]].concat())
            .collect();
        groups.extend(grown);
    }
    groups.retain(|group| !healthy.iter().any(|host| fits(group, *host)));
    groups
}
