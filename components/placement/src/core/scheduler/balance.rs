//! Balances the numbers of peers: a voter moves if that brings two stores closer to their shares. With equal disks the moves
//! end when no two stores differ by more than one.
//!
//! Voters that do not lead move first. Of those, the one moves whose size also brings the two stores' bytes closer, by this
//! move's part of the difference. If sizes are unknown, or all the same, the seed decides.

use std::{cmp::Reverse, collections::BTreeSet};

use types::StoreId;

use super::{
    ClusterView, Goals, RegionSummary, StoreSummary,
    movable::{Movable, Move, Potential},
    tie_break,
};
use crate::core::limits::SIZE_STEP_BYTES;

pub(super) fn balance<'a>(view: &mut ClusterView<'a>, movable: &mut Movable<'a>, goals: &mut Goals) {
    let mut barren = BTreeSet::new();
    while view.budget > 0
        && let Some(change) = find_move(view, movable, &mut barren)
    {
        let before = Potential::of(view);
        let [more, fewer] =
            [change.from, change.to].map(|id| (id, view.counted(id), view.store(id).disk.remark()));
        let why = format!(
            "store {} has {} replicas{}, and store {} has {}{}",
            more.0, more.1, more.2, fewer.0, fewer.1, fewer.2
        );
        movable.add_move(view, goals, change, why);
        debug_assert!(Potential::of(view) < before, "a move brings two stores closer");
    }
}

/// Returns a move from the store with the most peers that has a suitable region to the one with the fewest that can take it.
/// `barren` has the pairs of stores between which no region can move.
fn find_move<'a>(
    view: &ClusterView<'_>,
    movable: &Movable<'a>,
    barren: &mut BTreeSet<(StoreId, StoreId)>,
) -> Option<Move<'a>> {
    let mut sources = view.by_share(-1, StoreSummary::may_give);
    sources.sort_by_key(|(share, _)| Reverse(*share));
    let targets = view.by_share(1, |store| store.is_target() && store.may_get());
    for (more, from) in sources {
        for (_, to) in targets.iter().copied().take_while(|(fewer, _)| *fewer < more) {
            if barren.contains(&(from, to)) {
                continue;
            }
            // At this size, the moves that balance the two stores' numbers would also balance their bytes.
            let apart_count = view.surplus(from, to, |id| view.counted(id) as u64);
            let best_bytes = view.surplus(from, to, |id| view.store(id).size_bytes) / apart_count.max(1);
            // Sizes are not known more exactly, and nothing depends on it.
            let step_bytes = SIZE_STEP_BYTES.max(best_bytes / 4);
            let rank = |summary: &&RegionSummary<'_>| {
                let misfit = summary.size_bytes.map_or(0, |bytes| bytes.abs_diff(best_bytes) / step_bytes);
                (summary.leader == Some(from), misfit, tie_break(view.seed, summary.region.id, from))
            };
            if let Some(summary) = movable.between(view, from, to).min_by_key(rank) {
                return Some(Move { summary: *summary, from, to });
            }
            barren.insert((from, to));
        }
    }
    None
}
