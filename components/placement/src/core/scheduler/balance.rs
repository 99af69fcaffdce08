//! Balances the numbers of peers: a voter moves from a store that has at least two peers more than another one. Every move
//! brings the two closer, and the moves end when no two stores differ by more than one.
//!
//! Voters that do not lead move first. Of those, the one moves whose size also brings the two stores' bytes closer, by this
//! move's part of the difference. If sizes are unknown, or all the same, the seed decides.

use std::cmp::Reverse;

use super::{
    ClusterView, Goals, RegionSummary, StoreSummary,
    movable::{Movable, Move, Potential},
    tie_break,
};
use crate::core::limits::SIZE_STEP_BYTES;

pub(super) fn balance<'a>(view: &mut ClusterView<'a>, movable: &mut Movable<'a>, goals: &mut Goals) {
    while view.budget > 0
        && let Some(change) = find_move(view, movable)
    {
        let before = Potential::of(view);
        movable.add_move(view, goals, change);
        debug_assert!(Potential::of(view) < before, "a move brings two stores closer");
    }
}

/// Returns a move from the store with the most peers that has a suitable region to the one with the fewest that can take it.
fn find_move<'a>(view: &ClusterView<'_>, movable: &Movable<'a>) -> Option<Move<'a>> {
    let mut sources = view.by_count(StoreSummary::may_give);
    sources.sort_by_key(|(count, _)| Reverse(*count));
    let targets = view.by_count(|store| store.takes_part() && store.may_get());
    for (more, from) in sources {
        for (fewer, to) in targets.iter().copied().take_while(|(fewer, _)| fewer + 2 <= more) {
            // At this size, the moves that balance the two stores' numbers would also balance their bytes.
            let apart_bytes = view.store(from).size_bytes.saturating_sub(view.store(to).size_bytes);
            let best_bytes = apart_bytes / (more - fewer) as u64;
            // Sizes are not known more exactly, and nothing depends on it.
            let step_bytes = SIZE_STEP_BYTES.max(best_bytes / 4);
            let rank = |summary: &&RegionSummary<'_>| {
                let misfit = summary.size_bytes.map_or(0, |bytes| bytes.abs_diff(best_bytes) / step_bytes);
                (summary.leader == Some(from), misfit, tie_break(view.seed, summary.region.id, from))
            };
            if let Some(summary) = movable.between(view, from, to).min_by_key(rank) {
                return Some(Move { summary: *summary, from, to });
            }
        }
    }
    None
}
