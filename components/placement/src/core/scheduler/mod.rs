//! Scheduling: a pure, seeded function from a view of the cluster to goals for its regions. Repair comes first, then
//! locality, then pins, then the regions that operators scatter, then merges. The rest of the budget balances the stores: load, free space,
//! numbers of peers, their bytes, and numbers of leaders. Only free space may undo the work of a kind before it.
//!
//! A scheduler sees no rows, terms or messages, and keeps no state. To add one, write a file here, a call in [`plan`] and a
//! script in `testdata`.

mod balance;
mod exchange;
mod leaders;
mod load;
mod locality;
mod merge;
mod movable;
mod pins;
mod repair;
mod scatter;
mod space;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::LazyLock,
    time::Duration,
};

use bytes::Bytes;
use types::{
    Balance, Balancing, Goal, PeerId, PeerIdentity, PeerRole, Pin, Region, RegionId, RegionSize,
    ReplicaFacts, ReplicaSet, StoreId,
};

use self::movable::Movable;
pub(crate) use self::{
    load::Busy,
    locality::Location,
    pins::breaks,
    repair::{Stuck, placement_voter_count, provisional_voters_max, voters_of},
    scatter::{Scatter, ScatterOutcome, Tally},
    space::Disk,
};
use super::{
    limits::{GROUP_ONE_HEAD_START, OPERATIONS_PER_SOURCE_MAX, OPERATIONS_PER_TARGET_MAX},
    state::links::LinkReports,
};

/// The cluster as a scheduler sees it.
#[derive(Clone, Debug, Default)]
pub(crate) struct ClusterView<'a> {
    pub stores: BTreeMap<StoreId, StoreSummary>,
    pub link_reports: LinkReports,
    /// `None`: no leader has reported it yet.
    pub placement_group: Option<&'a Region>,
    /// The age of the placement group's operation; `None`: it has none.
    pub placement_group_changing: Option<Duration>,
    /// The other regions without an operation, in key order.
    pub regions: Vec<RegionSummary<'a>>,
    /// Learners that operators want where they are.
    pub wanted_learners: BTreeSet<PeerId>,
    /// The regions with many requests.
    pub busy: BTreeMap<RegionId, Busy>,
    /// The corrupt peers, with `true` for those that may go: they are in quarantine, and another replica has proven whole.
    pub corrupt: BTreeMap<PeerId, bool>,
    /// The regions whose replicas differ.
    pub disputed: BTreeSet<RegionId>,
    /// The regions that their pinned leader has not led for a while.
    pub displaced: BTreeSet<RegionId>,
    /// The regions whose replicas are being compared.
    pub compared: BTreeSet<RegionId>,
    /// The [`RegionSummary::troubled_peers`] of the placement group.
    pub group_troubled_peers: [&'a [PeerId]; 2],
    /// The number of voters that a region should have. The placement group has its own rule.
    pub voter_count: usize,
    /// True if a region with more voters loses them.
    pub is_trimming: bool,
    /// The size of the largest region that a merge may make.
    pub merged_size_max: RegionSize,
    pub balancing: Balancing,
    /// True unless the stores' bytes have differed for so long that counts have corrected the estimates.
    pub are_bytes_unconfirmed: bool,
    /// The load against which stores are measured. [`plan`] sets it.
    pub mean_load: u64,
    /// The number of operations that may begin.
    pub budget: usize,
    /// The number of leaders that are being handed over.
    pub transfers_running: usize,
    /// Decides between stores that are equally good.
    pub seed: u64,
}

/// A region as a scheduler sees it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RegionSummary<'a> {
    pub region: &'a Region,
    /// The store that leads it, if it is known.
    pub leader: Option<StoreId>,
    /// True if it has had little load for long enough to be merged.
    pub is_cold: bool,
    /// The peers that are down, and those that are far behind.
    pub troubled_peers: [&'a [PeerId]; 2],
    /// The size by the leader's estimate; `None`: no leader has reported it.
    pub size_bytes: Option<u64>,
    pub key_count: u64,
    pub pins: &'a [Pin],
}

/// A store as a scheduler sees it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct StoreSummary {
    pub eligibility: Eligibility,
    /// True if the store's heartbeats do not arrive. It gets no leadership.
    pub is_suspected: bool,
    /// True if the store should lead nothing now.
    pub is_unfit: bool,
    pub location: Location,
    /// True if the store has the address of a silent store, and may vanish when that store's disk returns.
    pub is_provisional: bool,
    /// True if another store has taken the address. The two are one machine, and count once.
    pub is_displaced: bool,
    /// The number of peers after all running operations.
    pub peer_count: usize,
    /// The known bytes of those peers, without the placement group's.
    pub size_bytes: u64,
    /// The number of peers that are on their way to the store.
    pub arriving_count: usize,
    /// The number of peers that are leaving the store.
    pub leaving_count: usize,
    /// The number of regions of the client keyspace that the store leads, or is about to lead.
    pub leader_count: usize,
    pub disk: Disk,
    /// The requests a second after all running operations. [`Busy`] says how they count.
    pub load: u64,
    /// The time for which every look has found it overloaded.
    pub overloaded_for: Duration,
}

/// The eligibility of a store for replicas. Fitness to lead is independent of it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Eligibility {
    /// The store reports, and accepts replicas.
    #[default]
    Open,
    /// It reports and keeps its replicas, but has no space for more.
    Full,
    /// It has stopped reporting. It keeps its replicas, because it may return.
    Silent,
    /// It has been silent for too long. Its replicas are replaced until it returns.
    Lost,
    /// An operator empties it. Each replica stays until it has a replacement.
    Draining { is_live: bool },
    /// Its id is retired.
    Removed { is_live: bool },
}

/// A region that should change now.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Change {
    pub region_id: RegionId,
    pub goal: Goal,
    /// The reason with its figures, for people.
    pub why: String,
}

pub(crate) type Goals = Vec<Change>;

/// The result of a look at the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Plan {
    /// The changes to begin now, the most important first.
    pub goals: Goals,
    /// The decisions about the regions to scatter. Regions that it does not name cannot move now.
    pub scattered: BTreeMap<RegionId, ScatterOutcome>,
    /// Stores that should become empty, and the reason why peers stay there.
    pub stuck: BTreeMap<StoreId, Stuck>,
    /// True if every region was looked at: `stuck` lacks none.
    pub has_seen_all: bool,
    /// The stores with too much load.
    pub overloaded: BTreeSet<StoreId>,
    /// True if the bytes of the stores differ by too much.
    pub are_bytes_apart: bool,
    /// Regions to split at a key, each with the reason.
    pub splits: Vec<(RegionId, Bytes, String)>,
    /// The load of overloaded stores that no split can divide, in words.
    pub hot_spots: BTreeMap<StoreId, String>,
}

/// Looks at the cluster, and returns the changes to begin and the ones that cannot begin.
pub(crate) fn plan(mut view: ClusterView<'_>, scatters: Vec<Scatter>) -> Plan {
    let mut plan = Plan::default();
    space::weigh(&mut view);
    load::measure(&mut view, &mut plan);
    plan.are_bytes_apart = !movable::are_bytes_balanced(&view);
    repair::repair(&mut view, &mut plan);
    if view.is_group_first() {
        return plan;
    }
    plan.has_seen_all = view.budget > 0;
    view.keep_sound_regions();
    locality::spread(&mut view, &mut plan.goals);
    locality::prefer_leaders(&mut view, &mut plan.goals);
    pins::restore_leaders(&mut view, &mut plan.goals);
    let (pinned, needed_count) = (cfg!(debug_assertions).then(|| pins::Pinned::of(&view)), plan.goals.len());
    for asked in scatters {
        plan.scattered.extend(scatter::scatter(&mut view, asked, &mut plan.goals));
    }
    merge::merge(&mut view, &mut plan.goals);
    load::spread(&mut view, &mut plan);
    balance_peers(&mut view, &mut plan.goals);
    if view.balancing.has(Balance::Leaders) {
        leaders::balance(&mut view, &mut plan.goals);
    }
    if let Some(pinned) = pinned {
        pinned.check_invariants(&plan.goals[needed_count..]);
    }
    plan
}

fn balance_peers(view: &mut ClusterView<'_>, goals: &mut Goals) {
    let by_replicas = view.balancing.has(Balance::Replicas) && !movable::are_counts_balanced(view);
    let by_bytes = view.balancing.has(Balance::Space) && !view.are_bytes_unconfirmed;
    let by_space = (view.balancing.has(Balance::Space) && !space::has_room(view))
        || (by_bytes && !movable::are_bytes_balanced(view));
    // While the placement group changes, the stores' counts include its peers, old and new.
    if view.placement_group_changing.is_some() || view.budget == 0 || !(by_replicas || by_space) {
        return;
    }
    let mut movable = Movable::new(view);
    space::relieve(view, &mut movable, goals);
    if by_replicas {
        balance::balance(view, &mut movable, goals);
    }
    if by_bytes {
        exchange::exchange(view, &mut movable, goals);
    }
    movable.give_back(view);
}

impl ClusterView<'_> {
    /// Returns a store. One that has no row counts as silent and removed.
    fn store(&self, id: StoreId) -> &StoreSummary {
        static UNKNOWN: LazyLock<StoreSummary> = LazyLock::new(|| StoreSummary {
            eligibility: Eligibility::Removed { is_live: false },
            ..StoreSummary::default()
        });
        self.stores.get(&id).unwrap_or_else(|| &UNKNOWN)
    }

    /// Returns the replicas of a region with these peers that are down, and behind.
    fn replicas<'a>(
        &'a self,
        region: &'a Region,
        [down, pending]: [&'a [PeerId]; 2],
    ) -> ReplicaSet<'a, impl Fn(&PeerIdentity) -> ReplicaFacts> {
        let facts = move |peer: &PeerIdentity| ReplicaFacts {
            is_heard: self.store(peer.store_id).is_heard() && !down.contains(&peer.id),
            is_current: !pending.contains(&peer.id),
            is_whole: !self.corrupt.contains_key(&peer.id),
        };
        ReplicaSet { peers: &region.peers, is_disputed: self.disputed.contains(&region.id), facts }
    }

    /// Leaves the regions to repair whose replicas are corrupt, differ, or may be about to.
    fn keep_sound_regions(&mut self) {
        self.regions.retain(|RegionSummary { region, .. }| {
            !self.disputed.contains(&region.id)
                && !self.compared.contains(&region.id)
                && (self.corrupt.is_empty()
                    || region.peers.iter().all(|peer| !self.corrupt.contains_key(&peer.id)))
        });
    }

    /// Adds the goals that `find` returns for regions, as far as the budget allows. Later schedulers do not see these regions.
    fn take_goals(
        &mut self,
        goals: &mut Goals,
        mut find: impl FnMut(&mut Self, &RegionSummary<'_>) -> Option<Change>,
    ) {
        let mut regions = std::mem::take(&mut self.regions);
        regions.retain(|summary| {
            let Some(change) = (self.budget > 0).then(|| find(self, summary)).flatten() else { return true };
            for peer in
                change.goal.peers().iter().filter(|it| summary.region.find_peer_on(it.store_id).is_none())
            {
                self.stores
                    .entry(peer.store_id)
                    .and_modify(|store| store.disk.count_arrival(summary.size_bytes.unwrap_or(0)));
            }
            self.budget -= 1;
            goals.push(change);
            false
        });
        self.regions = regions;
    }

    /// Counts a peer of this size that goes from one store to another.
    fn count_peer_move(&mut self, from: StoreId, to: StoreId, size_bytes: u64) {
        if let Some(store) = self.stores.get_mut(&from) {
            store.peer_count = store.peer_count.saturating_sub(1);
            store.size_bytes = store.size_bytes.saturating_sub(size_bytes);
            store.leaving_count += 1;
            store.disk.count_departure(size_bytes);
        }
        if let Some(store) = self.stores.get_mut(&to) {
            store.peer_count += 1;
            store.size_bytes = store.size_bytes.saturating_add(size_bytes);
            store.arriving_count += 1;
            store.disk.count_arrival(size_bytes);
        }
    }

    /// Counts a leadership that goes from one store to another.
    fn count_transfer(&mut self, from: StoreId, to: StoreId) {
        self.transfers_running += 1;
        if let Some(store) = self.stores.get_mut(&from) {
            store.leader_count -= 1;
        }
        if let Some(store) = self.stores.get_mut(&to) {
            store.leader_count += 1;
        }
    }

    /// Returns whether the other regions wait for the placement group's change.
    fn is_group_first(&self) -> bool {
        self.placement_group_changing.is_some_and(|age| age < GROUP_ONE_HEAD_START)
    }
}

impl Change {
    fn new(region: &Region, goal: Goal, why: String) -> Change {
        Change { region_id: region.id, goal, why }
    }
}

impl RegionSummary<'_> {
    /// Returns whether the leader is known, and every peer is up and up to date.
    pub(crate) fn is_healthy(&self) -> bool {
        self.leader.is_some() && self.troubled_peers.iter().all(|ids| ids.is_empty())
    }

    /// Returns whether a peer votes, and is up and up to date.
    fn is_following(&self, peer: &PeerIdentity) -> bool {
        peer.role == PeerRole::Voter && self.troubled_peers.iter().all(|ids| !ids.contains(&peer.id))
    }

    fn size(&self) -> Option<RegionSize> {
        Some(RegionSize { size_bytes: self.size_bytes?, key_count: self.key_count })
    }

    /// Returns whether the region is healthy and has only voters, on stores for which `is_good` holds.
    fn is_plain(&self, is_good: impl Fn(StoreId) -> bool) -> bool {
        let mut peers = self.region.peers.iter();
        self.is_healthy() && peers.all(|peer| peer.role == PeerRole::Voter && is_good(peer.store_id))
    }
}

impl StoreSummary {
    /// Returns whether the store has reported lately.
    fn is_live(&self) -> bool {
        match self.eligibility {
            Eligibility::Open | Eligibility::Full => true,
            Eligibility::Silent | Eligibility::Lost => false,
            Eligibility::Draining { is_live } | Eligibility::Removed { is_live } => is_live,
        }
    }

    fn is_leaving(&self) -> bool {
        matches!(self.eligibility, Eligibility::Draining { .. } | Eligibility::Removed { .. })
    }

    /// Returns whether the store is live, and neither draining nor removed.
    fn is_up(&self) -> bool {
        matches!(self.eligibility, Eligibility::Open | Eligibility::Full)
    }

    /// Returns whether the store keeps its peers.
    fn keeps(&self) -> bool {
        self.is_up() || self.eligibility == Eligibility::Silent
    }

    /// Returns whether the store takes part in balancing. A provisional store does not: it may vanish, with all peers that were
    /// moved there.
    fn takes_part(&self) -> bool {
        self.is_up() && !self.is_provisional
    }

    /// Returns whether the store may receive peers, now or when fewer are on their way to it.
    fn has_room(&self) -> bool {
        self.eligibility == Eligibility::Open
    }

    /// Returns whether the store may receive a peer now.
    fn may_get(&self) -> bool {
        self.has_room() && self.arriving_count < OPERATIONS_PER_TARGET_MAX
    }

    /// Returns whether balancing may bring the store peers, now or when fewer are on their way to it.
    fn is_target(&self) -> bool {
        self.takes_part() && self.has_room() && !self.disk.is_tight()
    }

    /// Returns whether the store is still a target with a peer of this region.
    fn is_target_for(&self, summary: &RegionSummary<'_>) -> bool {
        self.is_target() && self.disk.has_room_for(summary.size_bytes.unwrap_or(0))
    }

    /// Returns whether the store may give one more peer for balancing now.
    fn may_give(&self) -> bool {
        self.takes_part() && self.leaving_count < OPERATIONS_PER_SOURCE_MAX
    }

    /// Returns whether the store can take part in a transfer of leadership.
    fn is_heard(&self) -> bool {
        self.is_live() && !self.is_suspected
    }

    fn may_lead(&self) -> bool {
        !self.is_leaving() && !self.is_unfit
    }
}

/// Returns a size in whole mebibytes, as text.
fn mebibytes(size_bytes: u64) -> String {
    format!("{} MiB", size_bytes.div_ceil(1 << 20))
}

/// Ranks choices that are equally good: the same for the same arguments, and different for each region.
fn tie_break(seed: u64, region_id: RegionId, store_id: StoreId) -> u64 {
    let mut mixed = seed ^ region_id.0.wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ store_id.0.rotate_left(32);
    for multiplier in [0xbf58_476d_1ce4_e5b9_u64, 0x94d0_49bb_1331_11eb] {
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(multiplier);
    }
    mixed ^ (mixed >> 31)
}

#[cfg(test)]
mod tests;
