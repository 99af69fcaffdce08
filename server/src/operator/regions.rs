//! The regions of the cluster, and their problems.

use bytes::Bytes;
use placement::{GetCluster, ScanRegions, limits::SCAN_REGIONS_MAX};
use types::{KeyRange, PeerIdentity, Region, RegionId, RegionRoute, RegionSize, Soundness, StoreId};

use super::{RegionHealth, cluster::Stores};
use crate::state::{Running, State};

/// The approximate bytes of a page's keys and descriptors. With their state they stay below the 4 MiB that gRPC clients accept.
const PAGE_BYTES_MAX: usize = 1_536 << 10;

/// Bytes of a region in a page without its keys: ids, epoch, three peers and the leader.
const ROUTE_BYTES: usize = 96;

/// The regions that a caller wants to see.
pub(crate) struct RegionFilter {
    pub(crate) range: KeyRange,
    /// The most regions that placement returns; zero: as many as it can.
    pub(crate) limit: u32,
    /// Only regions with a replica on this store.
    pub(crate) store_id: Option<StoreId>,
    /// True if this store answers from its own regions, without placement.
    pub(crate) has_only_own: bool,
    pub(crate) has_only_pinned: bool,
}

/// Returns the first regions of a range, and the key at which the next page begins.
pub(crate) async fn page_of_regions(
    running: &Running,
    filter: RegionFilter,
) -> placement::Result<(Vec<RegionRoute>, Option<Bytes>)> {
    let RegionFilter { range, limit, store_id, has_only_own, has_only_pinned } = filter;
    let routes = if has_only_own {
        own_routes(running, &range)
    } else {
        running.call(ScanRegions { ranges: vec![range.clone()], limit }).await?
    };
    let mut routes = first_page(routes);
    // The next page begins where the last region of this one ends, unless that region holds the end of the range.
    let last = routes.last().map(|route| &route.region.range);
    let next_key = last.filter(|last| last.end() < range.end()).map(|last| last.end_key.clone());
    routes.retain(|route| store_id.is_none_or(|id| route.region.find_peer_on(id).is_some()));
    routes.retain(|route| !has_only_pinned || !route.pins.is_empty());
    Ok((routes, next_key))
}

/// Returns as many of the first regions as one page holds.
fn first_page(mut routes: Vec<RegionRoute>) -> Vec<RegionRoute> {
    let mut bytes = 0;
    let fits = |route: &&RegionRoute| {
        bytes += route.region.range.start_key.len() + route.region.range.end_key.len() + ROUTE_BYTES;
        bytes <= PAGE_BYTES_MAX
    };
    let count = routes.iter().take_while(fits).count().max(1);
    routes.truncate(count);
    routes
}

/// Returns the problems of those regions that have any.
pub(crate) async fn problems(
    state: &State,
    running: &Running,
    routes: &[RegionRoute],
) -> placement::Result<Vec<(RegionId, RegionHealth)>> {
    let cluster = running.call(GetCluster).await?;
    let conditions =
        Stores::fetch(state, running).await?.conditions(state, running, cluster.settings.voter_count);
    let all = routes.iter().map(|route| (route.region.id, conditions.judge(route)));
    Ok(all.filter(|(_, health)| !health.problems.is_empty()).collect())
}

/// Shows every region, in the order of their keys.
pub(crate) async fn visit_regions(
    running: &Running,
    mut visit: impl FnMut(RegionRoute),
) -> placement::Result<()> {
    let mut range = KeyRange::ALL;
    loop {
        let page = running.call(ScanRegions::of(range.clone())).await?;
        let last = page.last().map(|route| &route.region.range).filter(|_| page.len() >= SCAN_REGIONS_MAX);
        let next_key = last.filter(|last| last.end() < range.end()).map(|last| last.end_key.clone());
        page.into_iter().for_each(&mut visit);
        let Some(next_key) = next_key else { return Ok(()) };
        range.start_key = next_key;
    }
}

/// Returns the regions of a range that have a replica on this store, in the order of their keys.
pub(crate) fn own_routes(running: &Running, range: &KeyRange) -> Vec<RegionRoute> {
    let own = running.store.regions().into_iter().filter(|here| here.id != RegionId::PLACEMENT);
    let mut routes: Vec<_> =
        own.filter_map(|here| Some(route_of(here.region.as_deref()?.clone(), here.leader))).collect();
    routes.retain(|route| route.region.range.overlaps(range));
    routes.sort_unstable_by_key(|route| route.region.range.start_key.clone());
    routes
}

/// Returns the route of a region for which the directory has no report.
pub(crate) fn route_of(region: Region, leader: Option<PeerIdentity>) -> RegionRoute {
    RegionRoute {
        region,
        leader,
        stand_in: None,
        down_peers: Vec::new(),
        pending_peers: Vec::new(),
        size: RegionSize::default(),
        soundness: Soundness::default(),
        pins: Vec::new(),
    }
}
