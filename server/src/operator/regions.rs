//! The regions of the cluster, and their problems.

use placement::{Health, ScanRegions, limits::SCAN_REGIONS_MAX};
use types::{KeyRange, Peer, Region, RegionId, RegionRoute, RegionSize, StoreId};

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
    // `status` counts by the same rules, so its numbers and the lists of regions agree.
    let mut health = Health::default();
    health.add(route, wanted_count, is_live);
    let problems = [
        (Problem::NoMajority, health.without_majority_count > 0),
        (Problem::NoLeader, health.without_leader_count > 0),
        (Problem::FewCopies, health.few_copies_count > 0),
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

/// Returns the regions of a range that have a copy on this store, in the order of their keys.
pub(crate) fn own_routes(running: &Running, range: &KeyRange) -> Vec<RegionRoute> {
    let own = running.store.regions().into_iter().filter(|here| here.id != RegionId::PLACEMENT);
    let mut routes: Vec<_> =
        own.filter_map(|here| Some(route_of(here.region.as_deref()?.clone(), here.leader))).collect();
    routes.retain(|route| route.region.range.overlaps(range));
    routes.sort_unstable_by_key(|route| route.region.range.start_key.clone());
    routes
}

/// Returns the route of a region for which the directory has no report.
pub(crate) fn route_of(region: Region, leader: Option<Peer>) -> RegionRoute {
    RegionRoute {
        region,
        leader,
        stand_in: None,
        down_peers: Vec::new(),
        pending_peers: Vec::new(),
        size: RegionSize::default(),
    }
}
