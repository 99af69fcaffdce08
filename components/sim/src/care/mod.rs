//! The watch over the replicas of all regions. Twice a second it compares placement's view with the truth on the disks.
//!
//! - A region in a dispute keeps its right replicas, and no region keeps only peers in quarantine in the place of a readable one.
//! - No region loses its last correct replica without a [`Cause`].
//! - After the faults it acts as the manual tells an operator to: it removes the wrong replicas of disputes. Where a cause has left
//!   no correct replica, it takes the unreadable values back, so that the run can go on with all checks.

pub(crate) mod census;
pub(crate) mod corruption;
pub(crate) mod ending;
mod losses;
mod overlaps;

use std::{collections::BTreeMap, ops::ControlFlow, sync::Arc, time::Duration};

use kv::keys::TxnRow;
use placement::{
    ChangeRequest, ListOperations, OperationState, OperationStatus, PlacementRequest, RegionChange,
    ScanRegions,
};
use store::Reason;
use types::{ClusterVersion, Epoch, KeyRange, PeerIdentity, PeerRole, Region, RegionId, RegionRoute};

use self::{
    corruption::{Truth, truth},
    losses::Losses,
};
pub use self::{
    losses::Cause,
    overlaps::{Activity, Overlaps},
};
use crate::{
    checks::Violation,
    world::{Alarm, AnswerBody, Answered, CallBody, CallId, HostId, World, network::Site},
};

const LOOK_INTERVAL: Duration = Duration::from_millis(500);

/// The answers in a row that show a dispute, after which no change from before it is under way.
const DISPUTE_KNOWN_AFTER: u32 = 4;

/// The looks between two attempts to take corruption back. The restarted stores need time to recover.
const UNDO_LOOKS: usize = 40;

#[derive(Default)]
pub struct Care {
    /// Each region at the last look, with the state of its replicas.
    regions: BTreeMap<RegionId, (Arc<Region>, Vec<Option<Truth>>)>,
    /// The disputed regions, with the number of answers that have shown them at this epoch.
    disputes: BTreeMap<RegionId, (Epoch, u32)>,
    /// The running operations; `None` before an answer to the last question.
    operations: Option<Vec<OperationStatus>>,
    /// The regions of the operations in the last answer.
    operated: Vec<RegionId>,
    calls: Vec<CallId>,
    image_counts: BTreeMap<HostId, u64>,
    look_count: usize,
    pub(crate) is_healing: bool,
    pub(crate) overlaps: Overlaps,
    pub(crate) losses: Losses,
}

impl Care {
    pub(crate) fn look(&mut self, world: &mut World, has_backup: bool) -> Result<(), Violation> {
        world.alarm(world.now() + LOOK_INTERVAL, Alarm::Care);
        world.measure_disks();
        let (regions, mut overlaps) = (newest_regions(world), std::mem::take(&mut self.overlaps));
        let mut seen = BTreeMap::new();
        for region in &regions {
            let peers = region.peers.iter().filter(|_| world.has_had_any_corruption());
            let truths: Vec<_> = peers.map(|peer| truth(world, region, peer)).collect();
            self.check_last_replica(region)?;
            overlaps.count(|activity| self.is_active(activity, world, region, &truths, has_backup));
            seen.insert(region.id, (Arc::clone(region), truths));
        }
        (self.regions, self.overlaps, self.operations) = (seen, overlaps, None);
        self.image_counts = world.hosts().map(|host| (host, world.image_count(host))).collect();
        self.look_count += 1;
        self.losses.look(world, |id| {
            self.disputes.get(&id).is_some_and(|(_, count)| *count >= DISPUTE_KNOWN_AFTER)
        })?;
        if self.is_healing && self.look_count.is_multiple_of(UNDO_LOOKS) {
            self.losses.lost_regions().for_each(|region| corruption::undo(world, region));
        }
        if !self.is_healing && !regions.is_empty() {
            corruption::write_idle_key(world, &regions[self.look_count % regions.len()]);
            world.take_images();
        }
        // Stores retry the calls that placement cannot answer, which would count as their own traffic.
        if let Some((host, status)) = world.leader_of(RegionId::PLACEMENT)
            && (status.commit_index == status.last.index || !world.network().are_clients_cut_off)
        {
            let scan = world.has_had_wrong_value.then(|| ScanRegions::of(KeyRange::ALL).into());
            let calls = scan.into_iter().chain([ListOperations { region_id: None }.into()]);
            self.calls =
                calls.map(|call| world.call(Site::Operator, host, CallBody::Placement(call))).collect();
        }
        Ok(())
    }

    pub(crate) fn awaits(&self, call: CallId) -> bool {
        self.calls.contains(&call)
    }

    pub(crate) fn on_answer(&mut self, world: &mut World, answered: Answered) {
        let AnswerBody::Placement(Ok(answer)) = answered.body else { return };
        if let Ok(mut operations) = ListOperations::unwrap(answer.clone()) {
            operations.retain(|status| status.state == OperationState::Running);
            let regions = operations
                .iter()
                .flat_map(|it| [Some(it.operation.region_id), it.operation.goal.absorbs().map(|(id, _)| id)]);
            self.operated = regions.flatten().collect();
            self.losses.on_operations(&self.operated);
            self.operations = Some(operations);
        } else if let Ok(routes) = ScanRegions::unwrap(answer) {
            let earlier = std::mem::take(&mut self.disputes);
            for route in routes.iter().filter(|route| route.soundness.is_disputed) {
                let Region { id, epoch, .. } = route.region;
                let count =
                    earlier.get(&id).filter(|(known, _)| *known == epoch).map_or(0, |(_, count)| count + 1);
                self.disputes.insert(id, (epoch, count));
                if self.is_healing && count > DISPUTE_KNOWN_AFTER {
                    remove_wrong_replica(world, answered.from, route);
                }
            }
        }
    }

    /// Returns the corruption that is left.
    pub(crate) fn unhealed(&self, world: &World) -> Option<String> {
        let is_corrupt =
            |host: &HostId| world.store(*host).is_none_or(|store| !store.corrupt_peers().is_empty());
        let is_flawed =
            |truths: &[Option<Truth>]| truths.iter().any(|it| *it != truths[0] || *it > Some(Truth::Wrong));
        let flawed = self.regions.values().find(|(region, truths)| {
            is_flawed(truths)
                || !corruption::are_equally_wrong(world, region)
                || self.disputes.contains_key(&region.id)
        });
        let flawed = flawed
            .map(|it| format!("{it:?}, disputes {:?}, operations {:?}", self.disputes, self.operations));
        flawed.or_else(|| {
            world.hosts().find(is_corrupt).map(|host| format!("host {} is down or damaged", host.0))
        })
    }

    pub(crate) fn has_operation(&self, region_id: RegionId) -> bool {
        self.operated.contains(&region_id)
    }

    /// Returns the running operations, unless placement has not answered.
    pub(crate) fn operations(&self) -> Option<&[OperationStatus]> {
        self.operations.as_deref()
    }

    fn check_last_replica(&self, region: &Region) -> Result<(), Violation> {
        let Some((before, truths)) = self.regions.get(&region.id) else { return Ok(()) };
        let was = |peer: &PeerIdentity, state| {
            before.peers.iter().zip(truths).any(|(it, truth)| it.id == peer.id && *truth == Some(state))
        };
        let is_removed = |peer: &PeerIdentity| {
            peer.role != PeerRole::Learner && was(peer, Truth::Right) && region.find_peer(peer.id).is_none()
        };
        let is_disputed = !self.is_healing
            && self.disputes.get(&region.id).is_some_and(|(_, count)| *count >= DISPUTE_KNOWN_AFTER);
        let keeps_wrong = is_disputed && region.peers.iter().any(|peer| was(peer, Truth::Wrong));
        if before.peers.iter().any(is_removed)
            && (keeps_wrong || region.peers.iter().all(|peer| was(peer, Truth::Quarantined)))
        {
            return Err(Violation::Misstep(format!(
                "a right copy is removed: {before:?} with {truths:?} has become {region:?}"
            )));
        }
        Ok(())
    }

    fn is_active(
        &self,
        activity: Activity,
        world: &World,
        region: &Region,
        truths: &[Option<Truth>],
        has_backup: bool,
    ) -> bool {
        let mut hosts = region.peers.iter().filter_map(|peer| world.host_of(peer.store_id));
        let mut stores = hosts.clone().filter_map(|host| world.store(host));
        let before = self.regions.get(&region.id).map_or(region, |(before, _)| before);
        let running = self.operations.iter().flatten().map(|status| &status.operation);
        let mut goals = running.filter(|it| it.region_id == region.id).map(|it| &it.goal);
        match activity {
            Activity::Corruption => truths.iter().any(|truth| *truth > Some(Truth::Right)),
            Activity::Dispute => self.disputes.contains_key(&region.id),
            Activity::Full => stores.any(|store| store.condition().unfitness.has(Reason::DiskFull)),
            Activity::Down => hosts.any(|host| world.stays_down(host)),
            Activity::Image => hosts.any(|host| {
                world.is_on_image(host)
                    || self.image_counts.get(&host).is_some_and(|count| *count < world.image_count(host))
            }),
            Activity::Replicas => before.peers != region.peers || goals.any(|goal| !goal.peers().is_empty()),
            Activity::Split => !region.range.contains_range(&before.range),
            Activity::Merge => {
                !before.range.contains_range(&region.range) || goals.any(|goal| goal.absorbs().is_some())
            }
            Activity::Backup => has_backup,
            Activity::Txn => hosts.next().is_some_and(|host| has_lock(world, host, region)),
            Activity::Upgrade => stores.any(|store| store.cluster_version() < ClusterVersion::LATEST),
        }
    }
}

/// Returns the newest descriptors that running stores have applied, without those that a newer one has replaced.
fn newest_regions(world: &World) -> Vec<Arc<Region>> {
    let peers = world.hosts().filter_map(|host| world.store(host)).flat_map(|store| store.regions());
    census::newest(
        peers.filter(|peer| peer.id != RegionId::PLACEMENT).filter_map(|peer| peer.region).collect(),
    )
}

fn remove_wrong_replica(
    world: &mut World,
    host: HostId,
    RegionRoute { region, leader, soundness, pending_peers, .. }: &RegionRoute,
) {
    let rank = |peer: &&PeerIdentity| {
        (
            pending_peers.contains(&peer.id),
            soundness.corrupt_peers.contains(&peer.id),
            truth(world, region, peer).unwrap_or(Truth::Quarantined),
            Some(**peer) != *leader,
        )
    };
    // A replica that is pending may only be about to catch up.
    let correct = losses::correct_voters(world, &census::Census::of(world), region);
    // Placement never removes the only voter, even beside a learner that is right.
    let voter_count = region.peers.iter().filter(|peer| peer.role != PeerRole::Learner).count();
    let removable = region.peers.iter().filter(|peer| voter_count > 1 || peer.role == PeerRole::Learner);
    if let Some(worst) = removable.max_by_key(rank).filter(|worst| correct != [**worst]) {
        let request = ChangeRequest {
            epoch: Some(region.epoch),
            ..ChangeRequest::new(region.id, RegionChange::RemovePeer(worst.store_id))
        };
        world.call(Site::Operator, host, CallBody::Placement(request.into()));
    }
}

fn has_lock(world: &World, host: HostId, region: &Region) -> bool {
    let (rows, mut is_found) = (TxnRow::Lock.range(&region.range), false);
    let mut visit = |_: &[u8], _: &[u8]| {
        is_found = true;
        ControlFlow::Break(())
    };
    world
        .engines(host)
        .is_some_and(|(_, kv)| kv.snapshot().scan(&rows.start_key, &rows.end_key, false, &mut visit).is_ok())
        && is_found
}
