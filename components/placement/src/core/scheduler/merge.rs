//! Merges neighbours that are cold, healthy and small together. If they are on different stores, the smaller one first moves
//! to the stores of the other, and a later look merges them.

use std::cmp::Reverse;

use types::{Goal, Pin, Region, StoreId};

use super::{Change, ClusterView, Goals, RegionSummary, mebibytes, repair::voters_of};

pub(super) fn merge(view: &mut ClusterView<'_>, goals: &mut Goals) {
    if !view.regions.iter().any(|summary| summary.is_cold) {
        return;
    }
    let mut regions = std::mem::take(&mut view.regions).into_iter().peekable();
    let mut steady_before: Option<&Region> = None;
    while let Some(left) = regions.next() {
        match regions.next_if(|right| view.budget > 0 && may_merge(view, &left, right)) {
            // Balancing leaves the pair alone even if it has to wait.
            Some(right) => {
                let goal = goal_of(view, left, right);
                view.budget -= usize::from(goal.is_some());
                goals.extend(goal);
            }
            None => {
                let steady_after = regions.peek().filter(|next| next.is_healthy()).map(|next| next.region);
                let is_awaiting = awaits_neighbour(view, &left, [steady_before, steady_after]);
                steady_before = left.is_healthy().then_some(left.region);
                view.regions.extend((!is_awaiting).then_some(left));
            }
        }
    }
}

/// Returns whether a region that could merge has a neighbour that is changing, and so is none of the `steady` regions. That
/// neighbour may be on its way here. If balancing moved the region meanwhile, the neighbour would follow it for ever.
fn awaits_neighbour(
    view: &ClusterView<'_>,
    summary: &RegionSummary<'_>,
    steady: [Option<&Region>; 2],
) -> bool {
    let (region, [before, after]) = (summary.region, steady);
    let is_left_steady = region.range.start_key.is_empty() || before.is_some_and(|it| it.is_left_of(region));
    let is_right_steady = region.range.end_key.is_empty() || after.is_some_and(|it| region.is_left_of(it));
    let is_small = summary.size().is_some_and(|size| size.is_within(view.merged_size_max));
    summary.is_cold && is_small && !(is_left_steady && is_right_steady)
}

fn may_merge(view: &ClusterView<'_>, left: &RegionSummary<'_>, right: &RegionSummary<'_>) -> bool {
    // A region with a learner is as an operator wants it.
    let is_plain = |summary: &RegionSummary<'_>| summary.is_plain(|id| view.store(id).takes_part());
    let size = left.size().zip(right.size()).map(|(left, right)| left + right);
    [left, right].into_iter().all(|summary| summary.is_cold && is_plain(summary))
        && left.region.peers.len() == right.region.peers.len()
        && left.region.is_left_of(right.region)
        && Pin::allow_merge(left.pins, right.pins)
        && (!left.is_pinned_to_stores() || left.region.has_stores_of(right.region))
        && size.is_some_and(|size| size.is_within(view.merged_size_max))
}

/// Returns the next step of a pair; `None` while a store that it needs is busy or full.
fn goal_of(view: &mut ClusterView<'_>, left: RegionSummary<'_>, right: RegionSummary<'_>) -> Option<Change> {
    let size = mebibytes(left.size_bytes.unwrap_or(0) + right.size_bytes.unwrap_or(0));
    let why = |other: &Region| format!("it and region {} have little load, and together {size}", other.id);
    if left.region.has_stores_of(right.region) {
        return Some(Change::new(left.region, Goal::absorbing(right.region), why(right.region)));
    }
    let rank = |summary: &RegionSummary<'_>| {
        (view.colocation(&voters_of(summary.region)), Reverse(summary.size_bytes))
    };
    let (staying, moving) = if rank(&left) <= rank(&right) { (left, right) } else { (right, left) };
    let (from, to) = (voters_of(moving.region), voters_of(staying.region));
    let arriving: Vec<StoreId> = to.iter().copied().filter(|id| !from.contains(id)).collect();
    if !arriving.iter().all(|id| view.store(*id).may_get() && view.store(*id).is_target_for(&moving)) {
        return None;
    }
    for (from, to) in from.into_iter().filter(|id| !to.contains(id)).zip(arriving) {
        view.count_peer_move(from, to, moving.size_bytes.unwrap_or(0));
    }
    let why = format!("a merge follows: {}", why(staying.region));
    Some(Change::new(moving.region, Goal::on_stores(moving.region, &to, &[]), why))
}
