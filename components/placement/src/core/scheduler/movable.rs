//! The common part of the schedulers that balance peers: the regions that can spare a voter, the load of the stores, and the
//! measure of how balanced they are.
//!
//! - Only voters of healthy, complete regions move, because such a region can spare the work of sending one more copy.
//! - The placement group's peers stay where they are and do not count: balancing does not make up for their places.

use std::collections::BTreeMap;

use types::{Goal, StoreId};

use super::{ClusterView, Goals, RegionSummary, StoreSummary, locality::exchanged, repair::voters_of};
use crate::core::limits::{BALANCE_TOLERANCE_BYTES_MIN, BALANCE_TOLERANCE_PERCENT};

/// Regions that can spare a voter, for each store that has one, in the view's order.
pub(super) struct Movable<'a>(BTreeMap<StoreId, Vec<RegionSummary<'a>>>);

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
    pub(super) fn new(view: &ClusterView<'a>) -> Movable<'a> {
        let mut by_store: BTreeMap<StoreId, Vec<RegionSummary<'a>>> = BTreeMap::new();
        for summary in &view.regions {
            let peers = &summary.region.peers;
            let may_move = peers.len() >= view.voter_count && summary.is_plain(|id| view.store(id).is_live);
            for peer in peers.iter().filter(|_| may_move) {
                by_store.entry(peer.store_id).or_default().push(*summary);
            }
        }
        Movable(by_store)
    }

    /// Returns the regions whose voter on `from` may go to `to`.
    pub(super) fn between(
        &self,
        view: &ClusterView<'_>,
        from: StoreId,
        to: StoreId,
    ) -> impl Iterator<Item = &RegionSummary<'a>> {
        let regions = self.0.get(&from).into_iter().flatten();
        let is_same_place = view.store(from).location == view.store(to).location;
        regions.filter(move |summary| {
            summary.region.find_peer_on(to).is_none()
                && (is_same_place || view.keeps_apart(&voters_of(summary.region), from, to))
        })
    }

    /// Adds the goal of a move and counts with it from now on: the region does not move again.
    pub(super) fn add_move(&mut self, view: &mut ClusterView<'_>, goals: &mut Goals, change: Move<'a>) {
        let Move { summary, from, to } = change;
        let region = summary.region;
        for peer in &region.peers {
            if let Some(regions) = self.0.get_mut(&peer.store_id) {
                // Compare addresses, because comparing descriptors would fetch all of them from memory.
                regions.retain(|other| !std::ptr::eq(other.region, region));
            }
        }
        let voters = exchanged(&voters_of(region), from, to);
        goals.push((region.id, Goal::on_stores(region, &voters, &[])));
        view.budget -= 1;
        view.count_peer_move(from, to, summary.size_bytes.unwrap_or(0));
    }
}

impl Potential {
    pub(super) fn of(view: &ClusterView<'_>) -> Potential {
        let square = |number: u128| number * number;
        let stores = || view.stores.iter().filter(|(_, store)| store.takes_part());
        Potential {
            counts_squared: stores().map(|(id, _)| square(view.counted(*id) as u128)).sum(),
            bytes_squared: stores().map(|(_, store)| square(u128::from(store.size_bytes))).sum(),
        }
    }
}

/// Returns whether the stores are balanced, without a look at the regions.
pub(super) fn are_balanced(view: &ClusterView<'_>) -> bool {
    let stores = by_bytes(view);
    let bytes = |at: Option<&(u64, StoreId)>| at.map_or(0, |(size_bytes, _)| *size_bytes);
    let apart_bytes = bytes(stores.last()) - bytes(stores.first());
    are_counts_balanced(view) && apart_bytes <= tolerance_bytes(&stores)
}

/// Returns whether no store that may receive peers has two fewer than another one, after all running operations.
pub(super) fn are_counts_balanced(view: &ClusterView<'_>) -> bool {
    let most = view.by_count(StoreSummary::takes_part).pop();
    let fewest = view.by_count(|store| store.takes_part() && !store.is_full).into_iter().next();
    most.zip(fewest).is_none_or(|((most, _), (fewest, _))| most < fewest + 2)
}

/// Returns the stores that take part, those with the fewest bytes first.
pub(super) fn by_bytes(view: &ClusterView<'_>) -> Vec<(u64, StoreId)> {
    let stores = view.stores.iter().filter(|(_, store)| store.takes_part());
    let mut stores: Vec<_> = stores.map(|(id, store)| (store.size_bytes, *id)).collect();
    stores.sort_unstable();
    stores
}

/// Returns the difference in bytes at which two stores count as balanced.
pub(super) fn tolerance_bytes(stores: &[(u64, StoreId)]) -> u64 {
    let sum: u128 = stores.iter().map(|(size_bytes, _)| u128::from(*size_bytes)).sum();
    let part = sum * u128::from(BALANCE_TOLERANCE_PERCENT) / (100 * stores.len().max(1) as u128);
    u64::try_from(part).unwrap_or(u64::MAX).max(BALANCE_TOLERANCE_BYTES_MIN)
}

impl ClusterView<'_> {
    /// Returns the number of peers on a store, without the placement group's.
    pub(super) fn counted(&self, id: StoreId) -> usize {
        let of_group = self.placement_group.is_some_and(|group| group.find_peer_on(id).is_some());
        self.store(id).peer_count.saturating_sub(usize::from(of_group))
    }

    /// Returns the stores for which `is_wanted` holds, those with the fewest peers first.
    pub(super) fn by_count(&self, is_wanted: impl Fn(&StoreSummary) -> bool) -> Vec<(usize, StoreId)> {
        let wanted = self.stores.iter().filter(|(_, store)| is_wanted(store));
        let mut stores: Vec<_> = wanted.map(|(id, _)| (self.counted(*id), *id)).collect();
        stores.sort_unstable();
        stores
    }
}
