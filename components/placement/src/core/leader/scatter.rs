//! Requests to scatter regions, and the groups within which they are spread.
//!
//! A client may scatter a table one region at a time, and the scheduler keeps no state. So the placement leader remembers
//! which regions were recently named with each group, and tells the scheduler where those are. A request waits for the
//! scheduler's next look, and is answered only when the operations of that look are committed.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use actor::Now;
use types::{Goal, Instant, RegionId, StoreId};

use super::{check_room, cluster::Cluster, transaction::Transaction};
use crate::core::{
    api::{
        Error, ScatterRequest,
        protocol::{Caller, Response},
        request::{LeaderAnswer, Scattered},
    },
    limits::{
        SCATTER_GROUP_BYTES_MAX, SCATTER_GROUP_KEPT, SCATTER_GROUP_REGIONS_MAX, SCATTER_GROUPS_MAX,
        SCATTER_REGIONS_MAX,
    },
    scheduler::{Plan, Scatter, ScatterOutcome, Tally},
};

/// Requests that wait for the scheduler's next look, and the groups that they name.
#[derive(Debug, Default)]
pub(super) struct Scatters {
    waiting: VecDeque<(Caller, ScatterRequest)>,
    groups: BTreeMap<String, Group>,
}

/// Regions that requests of late have named with one group. A client that scatters one region at a time wants them spread
/// among each other.
#[derive(Debug, Default)]
struct Group {
    region_ids: BTreeSet<RegionId>,
    named_at: Instant,
}

impl Scatters {
    /// Adds a request for the next look. A repeated request takes the place of the earlier one.
    pub(super) fn add(&mut self, now: Now, caller: Caller, request: ScatterRequest) -> Result<(), Error> {
        check_room(self.waiting.len())?;
        let (count, bytes) = (request.region_ids.len(), request.group.len());
        if !(1..=SCATTER_REGIONS_MAX).contains(&count) {
            return Err(Error::Invalid(format!(
                "{count} regions cannot be scattered at once: name 1 to {SCATTER_REGIONS_MAX}"
            )));
        }
        if bytes > SCATTER_GROUP_BYTES_MAX {
            return Err(Error::Invalid(format!(
                "the name of a group has at most {SCATTER_GROUP_BYTES_MAX} bytes, not {bytes}"
            )));
        }
        self.remember(now, &request);
        self.waiting.retain(|(waiting, _)| *waiting != caller);
        self.waiting.push_back((caller, request));
        Ok(())
    }

    fn remember(&mut self, now: Now, request: &ScatterRequest) {
        self.groups.retain(|_, group| now.monotonic.since(group.named_at) < SCATTER_GROUP_KEPT);
        if !self.groups.contains_key(&request.group)
            && self.groups.len() >= SCATTER_GROUPS_MAX
            && let Some((oldest, _)) = self.groups.iter().min_by_key(|(_, group)| group.named_at)
        {
            self.groups.remove(&oldest.clone());
        }
        let group = self.groups.entry(request.group.clone()).or_default();
        group.named_at = now.monotonic;
        if group.region_ids.len() + request.region_ids.len() > SCATTER_GROUP_REGIONS_MAX {
            group.region_ids.clear();
        }
        group.region_ids.extend(&request.region_ids);
    }

    pub(super) fn callers(&self) -> impl Iterator<Item = Caller> {
        self.waiting.iter().map(|(caller, _)| *caller)
    }

    /// Returns the regions to scatter with the next look, by group.
    pub(super) fn by_group(&self, cluster: &Cluster) -> Vec<Scatter> {
        let mut asked: BTreeMap<&str, BTreeSet<RegionId>> = BTreeMap::new();
        for (_, request) in &self.waiting {
            asked.entry(&request.group).or_default().extend(&request.region_ids);
        }
        let groups = asked.into_iter().map(|(name, region_ids)| {
            // Regions with an operation count in the place to which it brings them.
            let is_free = |id: &RegionId| cluster.operations.find_by_region(*id).is_none();
            let (region_ids, busy): (BTreeSet<_>, BTreeSet<_>) = region_ids.into_iter().partition(is_free);
            let members = self.groups.get(name).into_iter().flat_map(|group| &group.region_ids);
            let others: BTreeSet<_> = members.filter(|id| !region_ids.contains(id)).chain(&busy).collect();
            let mut tallies: BTreeMap<StoreId, Tally> = BTreeMap::new();
            for region in others.into_iter().filter_map(|id| cluster.directory.find_by_id(*id)) {
                let (peers, leader) = cluster.final_seats(region);
                peers.iter().for_each(|peer| tallies.entry(peer.store_id).or_default().peer_count += 1);
                leader.into_iter().for_each(|id| tallies.entry(id).or_default().leader_count += 1);
            }
            Scatter { region_ids, others: tallies }
        });
        groups.collect()
    }

    /// Answers the requests after a look, as soon as its operations are committed: which regions are where they should be, or on
    /// their way.
    pub(super) fn answer(&mut self, cluster: &Cluster, plan: &Plan, txn: &mut Transaction) {
        for (caller, request) in std::mem::take(&mut self.waiting) {
            let is_begun = |id: &RegionId| {
                let new = txn.begun().find(|operation| operation.region_id == *id);
                let operation = cluster.operations.find_by_region(*id).or(new);
                match operation.map(|operation| &operation.goal) {
                    Some(goal) => matches!(goal, Goal::PeersAndLeader(..)),
                    None => plan.scattered.get(id) == Some(&ScatterOutcome::Settled),
                }
            };
            let (known, missing): (Vec<_>, Vec<_>) =
                request.region_ids.into_iter().partition(|id| cluster.directory.find_by_id(*id).is_some());
            let begun = known.into_iter().filter(is_begun).collect();
            let answer = LeaderAnswer::ScatterRegions(Scattered { begun, missing });
            txn.answers.push((caller, Response::Answer(answer)));
        }
    }
}
