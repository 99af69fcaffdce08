//! Keeps the voters of a region apart, and its leader in a zone that should lead.
//!
//! One measure, [`Colocation`], ranks the sets of stores that a region could have. This scheduler lowers it, repair chooses
//! by it, and no other scheduler raises it. So they never undo one another's moves.

use std::{cmp::Reverse, collections::BTreeSet};

use types::{ClusterSettings, Goal, PeerRole, Region, StoreId, StoreRecord};

use super::{Change, ClusterView, Goals, RegionSummary, StoreSummary, repair::voters_of, tie_break};

/// The place of a store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Location {
    /// Numbers for its zone, rack and host. Racks in different zones have different numbers, whatever their names.
    pub domains: [usize; 3],
    /// The first of these numbers in which any stores differ: that of the host in a cluster without labels.
    pub outer_domain: usize,
    /// True if its zone should lead.
    pub is_preferred: bool,
}

/// The faults of a set of stores for one region, the worst kind first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Colocation {
    /// The pairs of voters that share a zone, a rack and a host.
    pair_counts: [usize; 3],
    lacks_preferred: bool,
}

impl Location {
    /// Returns the place of a store among all stores.
    pub(crate) fn of(store: &StoreRecord, all: &[[&str; 3]], settings: &ClusterSettings) -> Location {
        let labels = store.location();
        let first_with = |level: usize| all.iter().position(|other| other[..=level] == labels[..=level]);
        let domains = [0, 1, 2].map(|level| first_with(level).unwrap_or(all.len()));
        let outer = (0..2).find(|level| all.iter().any(|other| other[*level] != labels[*level])).unwrap_or(2);
        Location { domains, outer_domain: domains[outer], is_preferred: settings.prefers(store) }
    }
}

/// Moves one voter of each healthy region that could have less colocation.
pub(super) fn spread(view: &mut ClusterView<'_>, goals: &mut Goals) {
    let mut locations = view.stores.values().map(|store| store.location);
    if locations.next().is_none_or(|first| locations.all(|other| other == first)) {
        return;
    }
    // Thousands of regions share a few sets of stores.
    let mut settled = BTreeSet::new();
    if view.placement_group_changing.is_none()
        && view.budget > 0
        && let Some(group) = view.placement_group
        && let Some(change) = spread_region(view, group, None, &mut settled)
    {
        view.budget -= 1;
        goals.push(change);
    }
    let has_preference = view.stores.values().any(|store| store.location.is_preferred);
    view.take_goals(goals, |view, summary| {
        (summary.is_healthy() && !view.is_in_own_domains(summary.region, has_preference))
            .then(|| spread_region(view, summary.region, summary.pinned_leader(), &mut settled))?
    });
}

fn spread_region(
    view: &mut ClusterView<'_>,
    region: &Region,
    pinned: Option<StoreId>,
    settled: &mut BTreeSet<Vec<StoreId>>,
) -> Option<Change> {
    let mut voters = voters_of(region);
    voters.sort_unstable();
    if settled.contains(&voters) || region.is_joint() {
        return None;
    }
    let Some((from, to)) = find_move(view, region, pinned, &voters) else {
        settled.insert(voters);
        return None;
    };
    let (before, voters) = (view.colocation(&voters), exchanged(&voters, from, to));
    let after = view.colocation(&voters);
    let why = match (0..3).find(|level| before.pair_counts[*level] != after.pair_counts[*level]) {
        Some(level) => {
            format!(
                "its replica on store {from} shares a {} with another one",
                ["zone", "rack", "host"][level]
            )
        }
        None => "it has no replica in leader_zones".to_owned(),
    };
    view.count_peer_move(from, to, 0);
    Some(Change::new(region, Goal::on_stores(region, &voters, &view.staying_learners(region, &voters)), why))
}

/// Returns the move that lowers the colocation most. If its stores are busy, the region waits: a lesser move would cost a
/// second replica.
fn find_move(
    view: &ClusterView<'_>,
    region: &Region,
    pinned: Option<StoreId>,
    voters: &[StoreId],
) -> Option<(StoreId, StoreId)> {
    if !voters.iter().all(|id| view.store(*id).is_live()) {
        return None;
    }
    let rank = |from: StoreId, to: StoreId| {
        let (source, target) = (view.store(from), view.store(to));
        let colocation = view.colocation(&exchanged(voters, from, to));
        let is_busy = !source.may_give() || !target.may_get();
        let load = (target.fullness(), Reverse(source.fullness()));
        (colocation, pinned == Some(from), is_busy, load, tie_break(view.seed, region.id, to), from, to)
    };
    let targets =
        view.stores.iter().filter(|(id, it)| it.takes_part() && it.has_room() && !voters.contains(id));
    let ranked = targets.flat_map(|(to, _)| voters.iter().map(|from| rank(*from, *to)));
    let (colocation, _, is_busy, .., from, to) = ranked.min()?;
    (colocation < view.colocation(voters) && !is_busy).then_some((from, to))
}

/// Hands each region to a voter in a zone that should lead, if it has one that is up to date.
pub(super) fn prefer_leaders(view: &mut ClusterView<'_>, goals: &mut Goals) {
    if !view.stores.values().any(is_transferee) {
        return;
    }
    view.take_goals(goals, |view, summary| {
        let from = summary.leader.filter(|id| !view.store(*id).location.is_preferred)?;
        let to = find_transferee(view, summary)?;
        view.count_transfer(from, to);
        let why = format!("store {from} is not in leader_zones");
        Some(Change::new(summary.region, Goal::Leader(to), why))
    });
}

fn find_transferee(view: &ClusterView<'_>, summary: &RegionSummary<'_>) -> Option<StoreId> {
    let store_ids =
        summary.region.peers.iter().filter(|peer| summary.is_following(peer)).map(|peer| peer.store_id);
    store_ids.filter(|id| is_transferee(view.store(*id))).min_by_key(|id| (view.store(*id).leader_count, *id))
}

pub(super) fn is_transferee(store: &StoreSummary) -> bool {
    store.location.is_preferred && store.is_heard() && store.may_lead()
}

/// Returns the voters after the one on `from` has moved to `to`.
pub(super) fn exchanged(voters: &[StoreId], from: StoreId, to: StoreId) -> Vec<StoreId> {
    voters.iter().map(|id| if *id == from { to } else { *id }).collect()
}

impl ClusterView<'_> {
    /// Returns true only if no set of stores has less colocation. It is quick, for every look asks it of every region.
    fn is_in_own_domains(&self, region: &Region, has_preference: bool) -> bool {
        let (mut domains, mut is_led_well) = (0_u128, !has_preference);
        for peer in &region.peers {
            let location = &self.store(peer.store_id).location;
            domains |= 1 << (location.outer_domain % 128);
            is_led_well |= location.is_preferred && peer.role == PeerRole::Voter;
        }
        is_led_well && domains.count_ones() as usize == region.peers.len()
    }

    pub(super) fn colocation(&self, voters: &[StoreId]) -> Colocation {
        let mut colocation = Colocation { pair_counts: [0; 3], lacks_preferred: true };
        for (at, one) in voters.iter().map(|id| self.store(*id).location).enumerate() {
            colocation.lacks_preferred &= !one.is_preferred;
            for other in voters[..at].iter().map(|id| self.store(*id).location) {
                for (level, count) in colocation.pair_counts.iter_mut().enumerate() {
                    *count += usize::from(one.domains[level] == other.domains[level]);
                }
            }
        }
        colocation
    }

    /// Returns whether the voters have no more colocation after the one on `from` has moved to `to`.
    pub(super) fn keeps_apart(&self, voters: &[StoreId], from: StoreId, to: StoreId) -> bool {
        self.colocation(&exchanged(voters, from, to)) <= self.colocation(voters)
    }
}
