//! The check that no region loses its last correct replica without a legitimate cause.
//!
//! Injected corruption always spares one voter, so each loss takes a step of the cluster. That step must be a [`Cause`], and the
//! cluster must have had reason to trust a replica that it kept: the region was in no dispute, and that replica's store had not
//! reported it. The exception is [`Cause::LagWithoutSpace`].

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use types::{KeyRange, PeerId, PeerIdentity, PeerRole, Region, RegionId};

use super::{
    census::{Census, Replica, share_keys},
    corruption::Truth,
};
use crate::{
    checks::{self, Violation},
    world::{HostId, Moment, World},
};

/// The time after a store's report of corruption in which a step that began before it may still end.
const KNOWN_AFTER: Duration = Duration::from_secs(2);

/// The time after a fault for which placement may still take a replica for silent or behind.
const FAULT_REMEMBERED_FOR: Duration = Duration::from_secs(3);

/// A step that may take the last correct replica while the corruption of the others is unknown.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Cause {
    /// Two regions have merged whose correct replicas were on different stores.
    Merge,
    /// A change of peers has removed it, and the corruption came after that change began with its comparison.
    CorruptionDuringMove,
    /// A change of peers has removed it without a full comparison, because a store of the region was faulty.
    MoveBesideFault,
    /// It has fallen behind a truncated log, so only the snapshot of a corrupt replica can bring it up to date.
    Lag,
    /// The same with known corruption. Peers then keep their logs, but not at the price of a full disk.
    LagWithoutSpace,
}

#[derive(Default)]
pub(crate) struct Losses {
    census: Census,
    /// Each region at the last look, with its correct voters.
    regions: Vec<(Arc<Region>, Vec<PeerIdentity>)>,
    reported_since: BTreeMap<PeerId, Moment>,
    /// The last look at which each region had no operation.
    idle_at: BTreeMap<RegionId, Moment>,
    /// The last look at which a store of each region was faulty.
    faulty_at: BTreeMap<RegionId, Moment>,
    /// The last look at which each machine was short of disk space.
    full_at: BTreeMap<HostId, Moment>,
    looked_at: Moment,
    pub(crate) counts: BTreeMap<Cause, u64>,
}

impl Losses {
    /// Takes the regions with operations, for which placement was asked at the last look.
    pub(super) fn on_operations(&mut self, operated: &[RegionId]) {
        for (region, _) in &self.regions {
            if !region.is_joint() && !operated.contains(&region.id) {
                self.idle_at.insert(region.id, self.looked_at);
            }
        }
    }

    /// Compares the replicas with those of the last look. `is_disputed` says whether a region's dispute is known by now.
    pub(super) fn look(
        &mut self,
        world: &mut World,
        is_disputed: impl Fn(RegionId) -> bool,
    ) -> Result<(), Violation> {
        // A round that is half done may have changed the data, and not yet the descriptor.
        if world.has_stalled_round() {
            return Ok(());
        }
        self.census = self.census.refreshed(world);
        self.check_quarantines(world)?;
        self.note_faults(world);
        let since = |it: &Replica| {
            (it.peer_id, self.reported_since.get(&it.peer_id).copied().unwrap_or_else(|| world.now()))
        };
        self.reported_since = self.census.replicas().filter(|it| it.is_reported).map(since).collect();
        let with_voters =
            |region: Arc<Region>| (Arc::clone(&region), correct_voters(world, &self.census, &region));
        let regions: Vec<_> = self.census.regions().into_iter().map(with_voters).collect();
        for (region, _) in regions.iter().filter(|(_, correct)| correct.is_empty()) {
            let before: Vec<_> = self.regions.iter().filter(|(it, _)| share_keys(it, region)).collect();
            let replicas: Vec<_> =
                region.peers.iter().flat_map(|peer| self.census.holders(world, region, peer)).collect();
            let corrupt = || replicas.iter().filter(|it| it.rows > Truth::Right || it.is_reported);
            if corrupt().next().is_none() || before.iter().any(|(_, correct)| correct.is_empty()) {
                continue;
            }
            let is_known = before.iter().any(|(it, _)| is_disputed(it.id))
                || corrupt().all(|it| {
                    self.reported_since
                        .get(&it.peer_id)
                        .is_some_and(|at| world.now().since(*at) >= KNOWN_AFTER)
                });
            let cause = match before[..] {
                [] => None,
                [(_, correct)] => correct.iter().find_map(|peer| self.cause(world, region, peer)),
                _ => Some(Cause::Merge),
            };
            let was_full = |it: &&Replica| {
                self.full_at.get(&it.host).is_some_and(|at| world.now().since(*at) <= FAULT_REMEMBERED_FOR)
            };
            let lacks_space = cause == Some(Cause::Lag) && corrupt().any(was_full);
            let Some(cause) =
                cause.filter(|_| !is_known).or_else(|| lacks_space.then_some(Cause::LagWithoutSpace))
            else {
                return Err(Violation::Misstep(format!(
                    "region {} has lost its last correct replica (cause: {cause:?}, damage known: {is_known})\n\
                     before: {before:?}\nafter: {replicas:?}\n{}",
                    region.id,
                    checks::show(world)
                )));
            };
            world.note(format_args!("region {} has lost its last correct replica: {cause:?}", region.id));
            *self.counts.entry(cause).or_default() += 1;
        }
        (self.regions, self.looked_at) = (regions, world.now());
        Ok(())
    }

    /// Returns the regions without a correct replica.
    pub(super) fn lost_regions(&self) -> impl Iterator<Item = &Arc<Region>> {
        self.regions.iter().filter(|(_, correct)| correct.is_empty()).map(|(region, _)| region)
    }

    /// Returns the reason why a voter that was correct at the last look is none any more.
    fn cause(&self, world: &World, region: &Region, peer: &PeerIdentity) -> Option<Cause> {
        if region.find_peer_on(peer.store_id).is_none_or(|it| it.role == PeerRole::Learner) {
            let began = self.idle_at.get(&region.id).copied().unwrap_or_default();
            let had_fault =
                self.faulty_at.get(&region.id).is_some_and(|at| *at + FAULT_REMEMBERED_FOR >= began);
            return (world.corrupted_at >= began)
                .then_some(Cause::CorruptionDuringMove)
                .or_else(|| had_fault.then_some(Cause::MoveBesideFault));
        }
        // Only a snapshot carries a wrong value to another store.
        let has_lagged = |it: &&Replica| it.needs_snapshot || it.rows == Truth::Wrong;
        self.census.holders(world, region, peer).iter().any(has_lagged).then_some(Cause::Lag)
    }

    fn note_faults(&mut self, world: &World) {
        // Digests and reports pass through the placement leader, which may be on any store.
        let is_faulty = |host| !world.is_healthy(host) || world.has_faulty_link(host);
        let faulty = self.census.replicas().filter(|it| it.needs_snapshot || is_faulty(it.host));
        self.faulty_at.extend(faulty.map(|it| (it.region.id, world.now())));
        // A small disk may fill, and be freed by a truncation, between two looks.
        self.full_at
            .extend(world.hosts().filter(|host| world.has_small_disk(*host)).map(|host| (host, world.now())));
    }

    /// Checks that a replica is in quarantine only if its keys were corrupt on its store, or it has to absorb such keys.
    fn check_quarantines(&self, world: &mut World) -> Result<(), Violation> {
        for replica in self.census.replicas().filter(|it| it.rows > Truth::Right) {
            world.note_corrupt(replica.host, &replica.region.range);
        }
        let mut quarantined: Vec<_> = self.census.replicas().filter(|it| it.is_quarantined).collect();
        // Merges pass a quarantine on from right to left.
        quarantined.sort_by_key(|it| std::cmp::Reverse(&it.region.range.start_key));
        for Replica { host, region, peer_id, .. } in quarantined {
            let explains = |corrupt: &KeyRange| {
                corrupt.overlaps(&region.range)
                    || (!corrupt.start_key.is_empty() && corrupt.start_key == region.range.end_key)
            };
            if region.id == RegionId::PLACEMENT || !world.corrupt_ranges(*host).iter().any(explains) {
                return Err(Violation::Quarantined { region_id: region.id, peer: *peer_id });
            }
            world.note_corrupt(*host, &region.range);
        }
        Ok(())
    }
}

/// Returns the voters whose stores have a region's keys without corruption, and can catch up from the log.
pub(super) fn correct_voters(world: &World, census: &Census, region: &Region) -> Vec<PeerIdentity> {
    let is_correct = |peer: &&PeerIdentity| {
        let holders = census.holders(world, region, peer);
        peer.role != PeerRole::Learner
            && !holders.is_empty()
            && holders.iter().all(|it| it.can_serve() && it.rows == Truth::Right)
    };
    region.peers.iter().filter(is_correct).copied().collect()
}
