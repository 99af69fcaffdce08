//! Balances the bytes of peers once their numbers are as balanced as they can be: a store gives another one a voter of a large region for a
//! voter of a smaller one, so no number changes. A store that has one peer more may give one for nothing.
//!
//! - Stores are balanced as soon as none has much more than another: a tenth of the average, or the error that reports allow. An
//!   exchange aims at equal bytes on its two stores, so that only much writing, and no mere drift of estimates,
//!   calls for another one.
//! - The gain has to be worth the copying.
//! - If too many sizes are unknown, only numbers are balanced. A few regions of unknown size, which have no leader, count as
//!   empty and stay.

use types::StoreId;

use super::{
    ClusterView, Goals, RegionSummary, mebibytes,
    movable::{Movable, Move, Potential, are_counts_balanced, by_bytes, tolerance_bytes},
    tie_break,
};
use crate::core::limits::{EXCHANGE_WORTH_PERCENT, SIZE_STEP_BYTES};

/// The move of a large region from one store to another, and of a smaller one back. The second may be missing.
type Exchange<'a> = (Move<'a>, Option<Move<'a>>);

pub(super) fn exchange<'a>(view: &mut ClusterView<'a>, movable: &mut Movable<'a>, goals: &mut Goals) {
    let is_moving = view.stores.values().any(|store| store.arriving_count > 0);
    if (is_moving && !are_counts_balanced(view)) || !movable.are_sizes_known() {
        return;
    }
    while view.budget >= 2
        && let Some((large, small)) = find_exchange(view, movable)
    {
        let before = Potential::of(view);
        let [more, fewer] = [large.from, large.to].map(|id| {
            format!("store {id} has {}{}", mebibytes(view.store(id).size_bytes), view.store(id).disk.remark())
        });
        let why = format!("{more}, and {fewer}");
        movable.add_move(view, goals, large, why.clone());
        if let Some(small) = small {
            movable.add_move(view, goals, small, format!("it is swapped with a larger region: {why}"));
        }
        debug_assert!(Potential::of(view).has_fewer_bytes(before), "an exchange brings two stores closer");
    }
}

/// Returns an exchange between the store with the most bytes and the one with the fewest, if they differ by too much and have
/// regions to exchange; else between the next ones.
fn find_exchange<'a>(view: &ClusterView<'_>, movable: &Movable<'a>) -> Option<Exchange<'a>> {
    let stores = by_bytes(view);
    let tolerance_bytes = tolerance_bytes(view);
    for (more, from) in stores.iter().rev().copied() {
        for (_, to) in
            stores.iter().copied().take_while(|(fewer, _)| more.saturating_sub(*fewer) > tolerance_bytes)
        {
            let Some(apart_bytes) = view.apart_bytes(from, to, tolerance_bytes) else { continue };
            let between = Between { view, from, to, apart_bytes };
            if let Some(found) = between.find_exchange(movable) {
                return Some(found);
            }
        }
    }
    None
}

/// Two stores whose bytes differ by too much.
struct Between<'a> {
    view: &'a ClusterView<'a>,
    from: StoreId,
    to: StoreId,
    apart_bytes: u64,
}

/// The rank of an exchange; the lowest is the best.
type Rank = (u64, usize, u64, u64, u64);

impl Between<'_> {
    fn find_exchange<'a>(&self, movable: &Movable<'a>) -> Option<Exchange<'a>> {
        let (from, to) = (self.view.store(self.from), self.view.store(self.to));
        if !from.may_give() || !to.may_get() || !to.is_target() {
            return None;
        }
        let mut smaller: Vec<Side<'_, 'a>> = Vec::new();
        if to.may_give() && from.may_get() {
            smaller.extend(self.side(movable, self.to, self.from));
        }
        if self.view.share(self.from, -1) == self.view.share(self.to, 1) {
            smaller.push(Side::NOTHING);
        }
        let larger: Vec<Side<'_, 'a>> = self.side(movable, self.from, self.to).collect();
        if larger.iter().all(|large| large.size_bytes <= self.apart_bytes / 2) {
            // The smallest region is the best partner of each larger one, so there is no need to sort.
            smaller = smaller.into_iter().min_by_key(Side::order).into_iter().collect();
        }
        smaller.sort_unstable_by_key(Side::order);
        let pairs = larger.into_iter().flat_map(|large| {
            // Take the two whose difference comes closest to half of that between the stores.
            let wanted = large.size_bytes.saturating_sub(self.apart_bytes / 2);
            let at = smaller.partition_point(|small| small.size_bytes < wanted);
            let nearest = [at.checked_sub(1), Some(at)].into_iter().flatten();
            let nearest = nearest.filter_map(|at| smaller.get(at));
            nearest.filter_map(move |small| Some((self.rank(&large, small)?, large, small)))
        });
        let (_, large, small) = pairs.min_by_key(|(rank, ..)| *rank)?;
        let back = small.summary.map(|summary| Move { summary: *summary, from: self.to, to: self.from });
        Some((Move { summary: *large.summary?, from: self.from, to: self.to }, back))
    }

    /// Returns the regions that one store can give the other.
    fn side<'b, 'a>(
        &self,
        movable: &'b Movable<'a>,
        from: StoreId,
        to: StoreId,
    ) -> impl Iterator<Item = Side<'b, 'a>> {
        let seed = self.view.seed;
        movable.between(self.view, from, to).filter_map(move |summary| {
            Some(Side {
                size_bytes: summary.size_bytes?,
                is_led: summary.leader == Some(from),
                tie_break: tie_break(seed, summary.region.id, from),
                summary: Some(summary),
            })
        })
    }

    /// `None`: the exchange is not worth the copying, or would leave the stores as far apart the other way.
    fn rank(&self, large: &Side<'_, '_>, small: &Side<'_, '_>) -> Option<Rank> {
        let gained =
            large.size_bytes.checked_sub(small.size_bytes).filter(|gained| *gained >= SIZE_STEP_BYTES)?;
        let copied = u128::from(large.size_bytes) + u128::from(small.size_bytes);
        let is_worth_it = u128::from(gained) * 100 >= copied * u128::from(EXCHANGE_WORTH_PERCENT);
        let is_closer = u128::from(gained) * 4 <= u128::from(self.apart_bytes) * 3;
        if !is_worth_it || !is_closer {
            return None;
        }
        let misfit = gained.abs_diff(self.apart_bytes / 2);
        let eighths = misfit / (self.apart_bytes / 8).max(1);
        let led_count = usize::from(large.is_led) + usize::from(small.is_led);
        let copied = u64::try_from(copied).unwrap_or(u64::MAX);
        Some((eighths, led_count, misfit, copied, large.tie_break ^ small.tie_break))
    }
}

/// A region that a store can give, or nothing.
#[derive(Clone, Copy)]
struct Side<'b, 'a> {
    size_bytes: u64,
    is_led: bool,
    tie_break: u64,
    summary: Option<&'b RegionSummary<'a>>,
}

impl Side<'_, '_> {
    const NOTHING: Side<'static, 'static> =
        Side { size_bytes: 0, is_led: false, tie_break: 0, summary: None };

    /// Returns the key that sorts by size. Of equals, giving nothing goes first, because it costs nothing, and then a region
    /// that is not led there.
    fn order(&self) -> (u64, bool, bool, u64) {
        (self.size_bytes, self.summary.is_some(), self.is_led, self.tie_break)
    }
}
