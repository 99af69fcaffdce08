//! The regions of the cluster, and their problems.

use placement::{ScanRegions, has_live_majority, limits::SCAN_REGIONS_MAX, live_copy_count};
use types::{KeyRange, RegionRoute, StoreId};

use crate::state::Running;

/// A reason for an operator to look at a region.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Problem {
    /// No majority of its voters is on live stores: it can be neither read nor written.
    NoMajority,
    /// No peer on a live store is known to lead it.
    NoLeader,
    /// It has fewer copies on live stores than wanted.
    FewCopies,
    /// A peer lags too far behind to count on.
    Behind,
}

/// Returns the problems of a region that shall have `wanted_count` copies, the worst one first.
pub(crate) fn problems_of(
    route: &RegionRoute,
    wanted_count: usize,
    is_live: impl Fn(StoreId) -> bool + Copy,
) -> Vec<Problem> {
    let is_led = route.leader.is_some_and(|leader| is_live(leader.store_id));
    let problems = [
        (Problem::NoMajority, !has_live_majority(&route.region, is_live)),
        (Problem::NoLeader, !is_led),
        (Problem::FewCopies, live_copy_count(&route.region, is_live) < wanted_count),
        (Problem::Behind, !route.pending_peers.is_empty()),
    ];
    problems.into_iter().filter_map(|(problem, is_there)| is_there.then_some(problem)).collect()
}

/// Shows every region, in the order of their keys.
pub(crate) async fn visit_regions(
    running: &Running,
    mut visit: impl FnMut(&RegionRoute),
) -> placement::Result<()> {
    let mut range = KeyRange::ALL;
    loop {
        let page = running.ask(ScanRegions::of(range.clone())).await?;
        page.iter().for_each(&mut visit);
        match page.last().map(|route| &route.region.range) {
            Some(last) if last.end() < range.end() && page.len() >= SCAN_REGIONS_MAX => {
                range.start_key = last.end_key.clone();
            }
            Some(_) | None => return Ok(()),
        }
    }
}
