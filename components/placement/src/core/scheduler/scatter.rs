//! Spreads the regions that a request names over the stores, within their group: every store gets the same number of peers,
//! and of leaders, of the group's regions.
//!
//! - Regions are looked at one after the other. A voter moves from the store with the most peers of the group to the one with
//!   the fewest, if that brings the two closer, and leadership likewise. So a repeated request changes nothing.
//! - Only healthy regions with voters on live stores move. Others are repaired first: they have to wait, as do regions for
//!   which the limits of balancing leave no room.

use std::collections::{BTreeMap, BTreeSet};

use types::{Goal, RegionId, StoreId};

use super::{Change, ClusterView, Goals, RegionSummary, locality::exchanged, tie_break};
use crate::core::limits::OPERATIONS_PER_SOURCE_MAX;

/// Regions of one group that are scattered together.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Scatter {
    /// The regions that may move.
    pub region_ids: BTreeSet<RegionId>,
    /// The share of each store in the group's other regions.
    pub others: BTreeMap<StoreId, Tally>,
}

/// The share of a store in a group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Tally {
    pub peer_count: usize,
    pub leader_count: usize,
}

/// The decision about a region to scatter.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ScatterOutcome {
    /// The region is where it should be.
    Settled,
    /// Its change begins now.
    Moving,
    /// The region cannot move now.
    Later,
}

/// The stores of a region's voters, and of its leader.
#[derive(Debug, PartialEq, Eq)]
struct Seat {
    /// Ascending.
    voters: Vec<StoreId>,
    leader: Option<StoreId>,
}

pub(super) fn scatter(
    view: &mut ClusterView<'_>,
    asked: Scatter,
    goals: &mut Goals,
) -> BTreeMap<RegionId, ScatterOutcome> {
    let Scatter { region_ids, others: mut tallies } = asked;
    let mut outcomes = BTreeMap::new();
    let regions = std::mem::take(&mut view.regions);
    let is_asked = |summary: &RegionSummary<'_>| region_ids.contains(&summary.region.id);
    for summary in regions.iter().filter(|summary| is_asked(summary)) {
        Seat::of(summary).count(&mut tallies, |count| count + 1);
    }
    for summary in regions {
        if !is_asked(&summary) {
            view.regions.push(summary);
            continue;
        }
        let (id, present) = (summary.region.id, Seat::of(&summary));
        present.count(&mut tallies, |count| count.saturating_sub(1));
        let is_ready = summary.is_plain(|id| view.store(id).is_up());
        let (outcome, seat) = match is_ready.then(|| present.improved(view, &tallies, &summary)) {
            _ if summary.is_pinned_to_stores() => (ScatterOutcome::Settled, present),
            Some(better) if better == present => (ScatterOutcome::Settled, present),
            Some(better) if view.has_room(&present, &better) => {
                view.count_move(&present, &better, summary.size_bytes.unwrap_or(0));
                let goal = Goal::on_stores(summary.region, &better.voters, &[]);
                let why = format!("a client has asked to scatter {} regions", region_ids.len());
                goals.push(Change::new(summary.region, Goal::new(goal.peers().to_vec(), better.leader), why));
                (ScatterOutcome::Moving, better)
            }
            Some(_) | None => (ScatterOutcome::Later, present),
        };
        seat.count(&mut tallies, |count| count + 1);
        outcomes.insert(id, outcome);
        if outcome != ScatterOutcome::Moving {
            // The other schedulers may move a region that stays here.
            view.regions.push(summary);
        }
    }
    outcomes
}

impl Seat {
    fn of(summary: &RegionSummary<'_>) -> Seat {
        let mut voters: Vec<StoreId> = summary.region.peers.iter().map(|peer| peer.store_id).collect();
        voters.sort_unstable();
        Seat { voters, leader: summary.leader }
    }

    /// Counts the region for its stores, or takes it out of the count.
    fn count(&self, tallies: &mut BTreeMap<StoreId, Tally>, change: impl Fn(usize) -> usize) {
        for id in &self.voters {
            let tally = tallies.entry(*id).or_default();
            tally.peer_count = change(tally.peer_count);
        }
        if let Some(leader) = self.leader {
            let tally = tallies.entry(leader).or_default();
            tally.leader_count = change(tally.leader_count);
        }
    }

    /// Returns a better seat by the stores' shares in the group's other regions, or the same one if there is none.
    fn improved(
        &self,
        view: &ClusterView<'_>,
        tallies: &BTreeMap<StoreId, Tally>,
        summary: &RegionSummary<'_>,
    ) -> Seat {
        let tally = |id: &StoreId| tallies.get(id).copied().unwrap_or_default();
        let tie = |id: &StoreId| tie_break(view.seed, summary.region.id, *id);
        let may_hold = |id: &StoreId| view.store(*id).is_target_for(summary);
        let mut voters = self.voters.clone();
        for _ in 0..self.voters.len() {
            // Of stores that are equally full, the leader's own is left last.
            let mut fullest = voters.clone();
            fullest.sort_by_key(|id| (tally(id).peer_count, Some(*id) != self.leader, tie(id)));
            let found = fullest.into_iter().rev().find_map(|from| {
                let is_emptier = |id: &StoreId| tally(id).peer_count < tally(&from).peer_count;
                let free = view.stores.keys().copied().filter(|id| may_hold(id) && !voters.contains(id));
                let targets = free.filter(|id| is_emptier(id) && view.keeps_apart(&voters, from, *id));
                let rank = |id: &StoreId| (tally(id).peer_count, view.store(*id).peer_count, tie(id), *id);
                Some((from, targets.min_by_key(rank)?))
            });
            let Some((from, to)) = found else { break };
            voters = exchanged(&voters, from, to);
        }
        voters.sort_unstable();
        let leader = voters.iter().copied().min_by_key(|id| {
            let store = view.store(*id);
            let fitness = (store.is_suspected, store.is_unfit, !store.location.is_preferred);
            (fitness, tally(id).leader_count, Some(*id) != self.leader, store.leader_count, tie(id), *id)
        });
        Seat { voters, leader }
    }

    /// Returns the stores of this seat that another one lacks.
    fn without<'a>(&'a self, other: &'a Seat) -> impl Iterator<Item = &'a StoreId> {
        self.voters.iter().filter(|id| !other.voters.contains(id))
    }
}

impl ClusterView<'_> {
    /// Returns whether the limits allow a region to go from one seat to another.
    fn has_room(&self, from: &Seat, to: &Seat) -> bool {
        let is_transfer = from.voters == to.voters;
        self.budget > 0
            && to.without(from).all(|id| self.store(*id).may_get())
            && from.without(to).all(|id| self.store(*id).leaving_count < OPERATIONS_PER_SOURCE_MAX)
            && (!is_transfer || self.transfer_room() > 0)
    }

    /// Counts a region of this size that goes from one seat to another.
    fn count_move(&mut self, from: &Seat, to: &Seat, size_bytes: u64) {
        self.budget -= 1;
        self.transfers_running += usize::from(from.voters == to.voters);
        for (from, to) in from.without(to).zip(to.without(from)) {
            self.count_peer_move(*from, *to, size_bytes);
        }
        if let Some(store) = from.leader.and_then(|id| self.stores.get_mut(&id)) {
            store.leader_count = store.leader_count.saturating_sub(1);
        }
        if let Some(store) = to.leader.and_then(|id| self.stores.get_mut(&id)) {
            store.leader_count += 1;
        }
    }
}
