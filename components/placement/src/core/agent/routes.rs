//! Routes to regions as this store knows them. The placement leader's answers may be older than what this store's own
//! regions have applied, so newer local descriptors take the place of rows. The agent remembers all routes for the time
//! when the placement leader is silent.

use std::sync::Arc;

use types::{EndKey, KeyRange, PeerIdentity, RangeMap, Region, RegionRoute, StoreId};

use super::{LocalRegion, Locals};
use crate::core::{
    api::{
        may_lead,
        request::{FindRegion, RouteAnswer},
    },
    limits::CACHE_ROUTES_MAX,
    state::directory::is_newer,
};

/// The routes that this store remembers.
#[derive(Debug, Default)]
pub(super) struct Routes(RangeMap<RegionRoute>);

impl Routes {
    /// Remembers a route, unless it is older than one that it overlaps. A route without a leader keeps the last known one as its
    /// stand-in.
    pub(super) fn remember(&mut self, mut route: RegionRoute) {
        if route.leader.is_none() {
            route.stand_in = route.stand_in.or_else(|| self.last_leader(&route.region));
        }
        let of_same = self.0.find_by_id(route.region.id);
        // A repeated scan brings few changes.
        if of_same.is_some_and(|known| **known == route) {
            return;
        }
        let known = self.0.overlapping(&route.region.range).chain(of_same);
        if known.into_iter().any(|known| is_newer(&known.region, &route.region)) {
            return;
        }
        let first = self.0.iter().next().map(|known| known.region.id);
        if let Some(id) = first.filter(|_| self.0.len() >= CACHE_ROUTES_MAX) {
            self.0.remove(id);
        }
        self.0.insert(route);
    }

    /// Remembers the placement leader's answer about one region, and returns it with this store's own descriptor where that
    /// is newer.
    pub(super) fn correct(
        &mut self,
        find: &FindRegion,
        found: RouteAnswer,
        locals: &dyn Locals,
    ) -> Option<RegionRoute> {
        let RouteAnswer { route, next } = found;
        route.iter().chain(&next).for_each(|route| self.remember(route.clone()));
        match find {
            FindRegion::ByKey(key) => lay_over(Some(route?), locals.find(key)),
            FindRegion::ById(id) | FindRegion::Awaited { region_id: id, .. } => {
                lay_over(route, locals.find_by_id(*id))
            }
            FindRegion::BeforeKey(key) => {
                let laid = lay_over_all(route.iter().cloned().chain(next).collect(), locals);
                let at = laid.iter().position(|route| route.region.range.contains_key(key));
                let before = at.and_then(|at| at.checked_sub(1)).and_then(|at| laid.get(at).cloned());
                // If both have become one region, this store does not know the one before them: the placement leader's
                // answer stands.
                let is_first = laid.first().is_some_and(|route| route.region.range.start_key.is_empty());
                if before.is_none() && !is_first { route } else { before }
            }
        }
    }

    /// Returns the newest known answer to a question for one region, if there is one. A region that the caller awaits counts
    /// only with a leader and the epoch that it awaits.
    pub(super) fn recall(&self, find: &FindRegion, locals: &dyn Locals) -> Option<Option<RegionRoute>> {
        let by_id = |id| recall(self.0.find_by_id(id), locals.find_by_id(id));
        match find {
            FindRegion::ByKey(key) => self.find(key, locals).map(Some),
            FindRegion::BeforeKey(key) => self.find_previous(key, locals),
            FindRegion::ById(id) => by_id(*id).map(Some),
            FindRegion::Awaited { region_id, epoch } => {
                by_id(*region_id).filter(|route| route.is_as_awaited(*epoch)).map(Some)
            }
        }
    }

    /// Returns the newest known route to a key.
    fn find(&self, key: &[u8], locals: &dyn Locals) -> Option<RegionRoute> {
        recall(self.0.find(key), locals.find(key))
    }

    /// Returns the route before the one to a key. `Some(None)`: that one is the first.
    fn find_previous(&self, key: &[u8], locals: &dyn Locals) -> Option<Option<RegionRoute>> {
        let current = self.find(key, locals)?;
        let start_key = &current.region.range.start_key;
        if start_key.is_empty() {
            return Some(None);
        }
        let known = self.0.find_before(EndKey(start_key))?;
        (known.region.range.end_key == *start_key).then(|| Some(RegionRoute::clone(known)))
    }

    /// Returns the newest known routes to the keys of ascending ranges, each once. `None`: there is a gap.
    pub(super) fn scan(
        &self,
        ranges: &[KeyRange],
        limit: usize,
        locals: &dyn Locals,
    ) -> Option<Vec<RegionRoute>> {
        let mut routes: Vec<RegionRoute> = Vec::new();
        for range in ranges.iter().filter(|range| !range.is_empty()) {
            let mut cursor = range.start_key.clone();
            loop {
                if let Some(last) = routes.last() {
                    let covered = &last.region.range;
                    if routes.len() >= limit || covered.end() >= range.end() {
                        break;
                    }
                    cursor = cursor.max(covered.end_key.clone());
                }
                routes.push(self.find(&cursor, locals)?);
            }
        }
        Some(routes)
    }

    /// Names a peer to ask if no leader is known: the leader that the peer on this store knows, else the last one that the
    /// placement leader or this store remembers, else the peer on this store, else any voter.
    pub(super) fn name_stand_in(&self, route: &mut RegionRoute, this_store: StoreId, locals: &dyn Locals) {
        if route.leader.is_some() {
            return;
        }
        let region = &route.region;
        let led_by = locals.find_by_id(region.id).and_then(|local| local.leader);
        let voters = || region.peers.iter().copied().filter(|peer| may_lead(*peer));
        route.stand_in = led_by
            .and_then(|leader| region.find_peer(leader.id))
            .or(route.stand_in)
            .or_else(|| self.last_leader(region))
            .or_else(|| voters().find(|peer| peer.store_id == this_store))
            .or_else(|| voters().next());
    }

    /// Returns the last known leader of a region, if it is still one of the region's peers.
    fn last_leader(&self, region: &Region) -> Option<PeerIdentity> {
        region.find_peer(self.0.find_by_id(region.id)?.leader_or_stand_in()?.id)
    }
}

/// Returns a remembered route, or this store's own descriptor if that is newer or the only one. The leader is the one that this
/// store's peer knows, because the peer has heard of it after the placement leader fell silent.
fn recall(route: Option<&Arc<RegionRoute>>, local: Option<LocalRegion>) -> Option<RegionRoute> {
    let region_id = route.map(|route| route.region.id);
    let of_same = local.as_ref().filter(|local| Some(local.region.id) == region_id);
    let led_by = of_same.and_then(|local| local.leader);
    let mut route = lay_over(route.map(|route| RegionRoute::clone(route)), local)?;
    route.leader = led_by.and_then(|leader| route.region.find_peer(leader.id)).or(route.leader);
    Some(route)
}

/// Returns a route, or this store's own descriptor for the same key or id if that is newer or the only one.
fn lay_over(route: Option<RegionRoute>, local: Option<LocalRegion>) -> Option<RegionRoute> {
    let newer =
        local.filter(|local| route.as_ref().is_none_or(|route| is_newer(&local.region, &route.region)));
    newer.map(|local| over(&local, route.as_ref())).or(route)
}

/// Replaces routes without a gap by this store's own newer descriptors, where those cover the same keys together. The result
/// has no gap either. Its last route may reach further than the last of `routes`.
pub(super) fn lay_over_all(routes: Vec<RegionRoute>, locals: &dyn Locals) -> Vec<RegionRoute> {
    let mut laid = Vec::with_capacity(routes.len());
    let mut at = 0;
    while at < routes.len() {
        let (newer, count) = replace(&routes[at..], locals).unwrap_or_else(|| (vec![routes[at].clone()], 1));
        laid.extend(newer);
        at += count;
    }
    laid
}

/// Returns this store's own descriptors from the start of the first route to the end of some route, and the number of routes
/// whose place they take. `None`: there is a gap, or one of them is not newer.
fn replace(routes: &[RegionRoute], locals: &dyn Locals) -> Option<(Vec<RegionRoute>, usize)> {
    let mut newer = Vec::new();
    let mut at = 0;
    let mut cursor = routes.first()?.region.range.start_key.clone();
    loop {
        let local = locals.find(&cursor)?;
        let is_in_place = local.region.range.start_key == cursor;
        if !is_in_place || !is_newer(&local.region, &routes[at].region) {
            return None;
        }
        while local.region.range.end() > routes[at].region.range.end() && at + 1 < routes.len() {
            at += 1;
            if !is_newer(&local.region, &routes[at].region) {
                return None;
            }
        }
        let end_key = local.region.range.end_key.clone();
        let of_same = routes[..=at].iter().find(|route| route.region.id == local.region.id);
        newer.push(over(&local, of_same));
        if EndKey(&end_key) >= routes[at].region.range.end() {
            return Some((newer, at + 1));
        }
        cursor = end_key;
    }
}

/// Returns a local descriptor as a route. An older route to the same region adds what this store does not know.
fn over(local: &LocalRegion, route: Option<&RegionRoute>) -> RegionRoute {
    let route = route.filter(|route| route.region.id == local.region.id);
    let leader = local.leader.or_else(|| route.and_then(|route| route.leader));
    RegionRoute {
        leader: leader.and_then(|leader| local.region.find_peer(leader.id)),
        stand_in: route.and_then(|route| route.stand_in).and_then(|peer| local.region.find_peer(peer.id)),
        down_peers: route.map(|route| route.down_peers.clone()).unwrap_or_default(),
        pending_peers: route.map(|route| route.pending_peers.clone()).unwrap_or_default(),
        size: route.map(|route| route.size).unwrap_or_default(),
        soundness: route.map(|route| route.soundness.clone()).unwrap_or_default(),
        pins: route.map(|route| route.pins.clone()).unwrap_or_default(),
        region: Region::clone(&local.region),
    }
}
