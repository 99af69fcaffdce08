//! The common part of the schedulers that balance peers: the regions that can spare a voter, the shares of the stores, and the
//! measure of how balanced they are.
//!
//! - Only voters of healthy, complete regions move, because such a region can spare the work of sending one more replica.
//! - The placement group's peers stay where they are and do not count: balancing does not make up for their places.
//! - Numbers and bytes count in proportion to the weight of a store's disk.

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
};

use types::{Goal, RegionId, StoreId};

use super::{
    Change, ClusterView, Goals, RegionSummary, StoreSummary, locality::exchanged, repair::voters_of,
    space::WEIGHT_MAX, tie_break,
};
use crate::core::limits::{
    BALANCE_TOLERANCE_BYTES_MIN, BALANCE_TOLERANCE_PERCENT, MOVE_CANDIDATES_MAX, SIZES_UNKNOWN_PERCENT,
};

/// The factor of a number of peers before it is divided by a weight. It keeps different shares apart.
const SCALE: u128 = 1 << 40;

/// The regions of a view, while peers are balanced.
pub(super) struct Movable<'a> {
    regions: Vec<RegionSummary<'a>>,
    /// The places of the regions that can spare a voter, for each store that has one.
    by_store: BTreeMap<StoreId, Vec<usize>>,
    moved: BTreeSet<RegionId>,
    /// The answers of [`Movable::may_enter_domain`].
    domains: RefCell<BTreeMap<(StoreId, usize), bool>>,
}

/// A voter that goes from one store to another.
#[derive(Clone, Copy)]
pub(super) struct Move<'a> {
    pub(super) summary: RegionSummary<'a>,
    pub(super) from: StoreId,
    pub(super) to: StoreId,
}

/// The distance of the peers from being balanced, over the stores that take part. Every move lowers it. Numbers of peers come
/// first, so balancing bytes never undoes the balancing of numbers. There are finitely many ways to place peers, so the moves
/// end, whatever the sizes are, as long as they stay the same.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Potential {
    counts_squared: u128,
    bytes_squared: u128,
}

impl<'a> Movable<'a> {
    pub(super) fn new(view: &mut ClusterView<'a>) -> Movable<'a> {
        let regions = std::mem::take(&mut view.regions);
        let are_live = view.stores.values().all(|store| store.is_live());
        let mut by_store: BTreeMap<StoreId, Vec<usize>> = BTreeMap::new();
        for (at, summary) in regions.iter().enumerate() {
            let peers = &summary.region.peers;
            if peers.len() >= view.voter_count && summary.is_plain(|id| are_live || view.store(id).is_live())
            {
                let free = peers.iter().filter(|peer| summary.may_leave(peer.store_id));
                free.for_each(|peer| by_store.entry(peer.store_id).or_default().push(at));
            }
        }
        Movable { regions, by_store, moved: BTreeSet::new(), domains: RefCell::default() }
    }

    /// Returns to the view the regions that do not move.
    pub(super) fn give_back(mut self, view: &mut ClusterView<'a>) {
        self.regions.retain(|summary| !self.moved.contains(&summary.region.id));
        view.regions = self.regions;
    }

    pub(super) fn are_sizes_known(&self) -> bool {
        let unknown_count = self.regions.iter().filter(|summary| summary.size_bytes.is_none()).count();
        unknown_count * 100 <= self.regions.len() * SIZES_UNKNOWN_PERCENT
    }

    /// Returns regions whose voter on `from` may go to `to` without adding to an overload.
    pub(super) fn between(
        &self,
        view: &ClusterView<'_>,
        from: StoreId,
        to: StoreId,
    ) -> impl Iterator<Item = &RegionSummary<'a>> {
        let regions = self.keeping_apart(view, from, to);
        regions.filter(move |summary| view.allows_move(summary, from, to)).take(MOVE_CANDIDATES_MAX)
    }

    /// Returns the regions whose voter on `from` may go to `to`. Each call begins elsewhere, so that a new store does not get
    /// neighbours only.
    pub(super) fn keeping_apart(
        &self,
        view: &ClusterView<'_>,
        from: StoreId,
        to: StoreId,
    ) -> impl Iterator<Item = &RegionSummary<'a>> {
        let target = view.store(to);
        let is_same_place = view.store(from).location == target.location;
        let places = self.by_store.get(&from).filter(|_| self.may_enter_domain(view, from, to));
        let places = places.map_or(&[][..], Vec::as_slice);
        let start =
            tie_break(view.seed, RegionId(view.counted(to) as u64), from).checked_rem(places.len() as u64);
        let (before, behind) = places.split_at(start.and_then(|at| usize::try_from(at).ok()).unwrap_or(0));
        behind.iter().chain(before).map(|at| &self.regions[*at]).filter(move |summary| {
            summary.region.find_peer_on(to).is_none()
                && target.is_target_for(summary)
                && !self.moved.contains(&summary.region.id)
                && (is_same_place || view.keeps_apart(&voters_of(summary.region), from, to))
        })
    }

    /// Returns whether any voter on `from` may go to the zone, or else the rack or host, of `to`. Mostly none may, for any store there.
    fn may_enter_domain(&self, view: &ClusterView<'_>, from: StoreId, to: StoreId) -> bool {
        let domain_of = |id| view.store(id).location.outer_domain;
        let (old, new) = (domain_of(from), domain_of(to));
        let may_enter = |at: &usize| {
            let peers = &self.regions[*at].region.peers;
            let count = |domain| peers.iter().filter(|peer| domain_of(peer.store_id) == domain).count();
            count(new) < count(old)
        };
        let find = || self.by_store.get(&from).into_iter().flatten().any(may_enter);
        old == new || *self.domains.borrow_mut().entry((from, new)).or_insert_with(find)
    }

    /// Adds the goal of a move and counts with it from now on: the region does not move again.
    pub(super) fn add_move(
        &mut self,
        view: &mut ClusterView<'_>,
        goals: &mut Goals,
        change: Move<'a>,
        why: String,
    ) {
        let Move { summary, from, to } = change;
        let region = summary.region;
        self.moved.insert(region.id);
        let voters = exchanged(&voters_of(region), from, to);
        goals.push(Change::new(region, Goal::on_stores(region, &voters, &[]), why));
        view.budget -= 1;
        view.count_peer_move(from, to, summary.size_bytes.unwrap_or(0));
        view.count_load(from, to, view.busy.get(&region.id).map_or(0, super::Busy::of_follower));
    }
}

impl Potential {
    pub(super) fn of(view: &ClusterView<'_>) -> Potential {
        let stores = || view.stores.iter().filter(|(_, store)| store.takes_part());
        let weighed = |number: u128, store: &StoreSummary| number / u128::from(store.disk.weight());
        Potential {
            counts_squared: stores()
                .map(|(id, it)| weighed((view.counted(*id) as u128).pow(2) * SCALE, it))
                .sum(),
            bytes_squared: stores().map(|(_, it)| weighed(u128::from(it.size_bytes).pow(2), it)).sum(),
        }
    }

    /// Returns whether the bytes are better balanced than they were. Only rounding may have changed the other part.
    pub(super) fn has_fewer_bytes(self, before: Potential) -> bool {
        self.counts_squared.abs_diff(before.counts_squared) <= 2 && self.bytes_squared < before.bytes_squared
    }
}

/// Returns whether no move of a peer would bring two stores closer to their shares, after all running operations.
pub(super) fn are_counts_balanced(view: &ClusterView<'_>) -> bool {
    let most = view.by_share(-1, StoreSummary::takes_part).pop();
    let fewest = view.by_share(1, StoreSummary::is_target).into_iter().next();
    most.zip(fewest).is_none_or(|((most, _), (fewest, _))| most <= fewest)
}

pub(super) fn are_bytes_balanced(view: &ClusterView<'_>) -> bool {
    let stores = by_bytes(view);
    let tolerance_bytes = tolerance_bytes(view);
    // The fullest and the emptiest disk may be too small to matter.
    let is_apart = |from, to| view.apart_bytes(from, to, tolerance_bytes).is_some();
    !stores.iter().enumerate().any(|(at, (_, from))| stores[..at].iter().any(|(_, to)| is_apart(*from, *to)))
}

/// Returns the stores that take part with the bytes that each would have on the largest disk, those with the fewest first.
pub(super) fn by_bytes(view: &ClusterView<'_>) -> Vec<(u128, StoreId)> {
    let stores = view.stores.iter().filter(|(_, store)| store.takes_part());
    let mut stores: Vec<_> = stores.map(|(id, store)| (store.level(), *id)).collect();
    stores.sort_unstable();
    stores
}

/// Returns the difference in bytes on the largest disk at which two stores count as balanced.
pub(super) fn tolerance_bytes(view: &ClusterView<'_>) -> u128 {
    let stores = || view.stores.values().filter(|store| store.takes_part());
    let size_bytes: u128 = stores().map(|store| u128::from(store.size_bytes)).sum();
    let weight: u128 = stores().map(|store| u128::from(store.disk.weight())).sum();
    size_bytes * u128::from(WEIGHT_MAX * BALANCE_TOLERANCE_PERCENT) / (100 * weight.max(1))
}

impl StoreSummary {
    fn level(&self) -> u128 {
        u128::from(self.size_bytes) * u128::from(WEIGHT_MAX) / u128::from(self.disk.weight())
    }

    /// Returns the rank of the store as the receiver of a peer; the lowest is the best.
    pub(super) fn fullness(&self) -> (bool, u128) {
        (self.disk.is_tight(), (2 * self.peer_count as u128 + 1) * SCALE / u128::from(self.disk.weight()))
    }
}

impl ClusterView<'_> {
    /// Returns the number of peers on a store, without the placement group's.
    pub(super) fn counted(&self, id: StoreId) -> usize {
        let of_group = self.placement_group.is_some_and(|group| group.find_peer_on(id).is_some());
        self.store(id).peer_count.saturating_sub(usize::from(of_group))
    }

    /// Returns a store's peers for each weight, halfway through a change by `step`. A move helps if that of the store that gives
    /// (-1) is above that of the store that gets (1).
    pub(super) fn share(&self, id: StoreId, step: i128) -> u128 {
        (2 * self.counted(id) as u128).saturating_add_signed(step) * SCALE
            / u128::from(self.store(id).disk.weight())
    }

    /// Returns the stores for which `is_wanted` holds, by their [shares](ClusterView::share), the lowest first.
    pub(super) fn by_share(
        &self,
        step: i128,
        is_wanted: impl Fn(&StoreSummary) -> bool,
    ) -> Vec<(u128, StoreId)> {
        let wanted = self.stores.iter().filter(|(_, store)| is_wanted(store));
        let mut stores: Vec<_> = wanted.map(|(id, _)| (self.share(*id, step), *id)).collect();
        stores.sort_unstable();
        stores
    }

    /// Returns twice the part of `of` that one store has to give the other, so that both have their shares.
    pub(super) fn surplus(&self, from: StoreId, to: StoreId, of: impl Fn(StoreId) -> u64) -> u64 {
        let [from, to] = [from, to].map(|id| (u128::from(of(id)), u128::from(self.store(id).disk.weight())));
        u64::try_from(2 * (from.0 * to.1).saturating_sub(to.0 * from.1) / (from.1 + to.1)).unwrap_or(u64::MAX)
    }

    /// Returns the [surplus](ClusterView::surplus) of bytes, if it is too large.
    pub(super) fn apart_bytes(&self, from: StoreId, to: StoreId, tolerance_bytes: u128) -> Option<u64> {
        let is_apart = self.store(from).level().saturating_sub(self.store(to).level()) > tolerance_bytes;
        let apart_bytes = self.surplus(from, to, |id| self.store(id).size_bytes);
        (is_apart && apart_bytes > BALANCE_TOLERANCE_BYTES_MIN).then_some(apart_bytes)
    }
}
