//! The client's knowledge of regions and their leaders, and its sessions.

use std::sync::Arc;

use types::{EndKey, PeerIdentity, RangeMap, Ranged, Region, RegionId};

use super::{Position, Sessions};

/// A region with its assumed leader.
#[derive(Clone, Debug)]
pub struct Route {
    pub region: Arc<Region>,
    pub leader: Option<PeerIdentity>,
    /// A number that rises with every change of any route. After an error a call compares the generation of its route, so
    /// that the error of an old route does not affect the newer one.
    pub generation: u64,
    /// True if placement must be asked before the next call, because the leader is in doubt.
    pub is_stale: bool,
}

/// The routes and the sessions, which all requests of a client share.
#[derive(Debug, Default)]
pub struct RegionCache {
    pub sessions: Sessions,
    routes: RangeMap<Route>,
    last_generation: u64,
    last_call_id: u64,
}

impl RegionCache {
    /// Returns an empty cache.
    #[must_use]
    pub fn new() -> RegionCache {
        RegionCache::default()
    }

    /// Returns the region at a position, if it is known.
    #[must_use]
    pub fn find(&self, position: &Position) -> Option<&Route> {
        let found = match position {
            Position::At(key) => self.routes.find(key),
            Position::Before(end_key) => self.routes.find_before(EndKey(end_key)),
        };
        found.map(|route| &**route)
    }

    /// Returns the generation of the latest change. Every later route has a higher one.
    #[must_use]
    pub fn last_generation(&self) -> u64 {
        self.last_generation
    }

    /// Returns whether the route at a position is newer than the change with this generation, so that no lookup is needed.
    #[must_use]
    pub fn is_newer(&self, position: &Position, generation: u64) -> bool {
        self.find(position).is_some_and(|route| route.generation > generation && !route.is_stale)
    }

    /// Stores a region, and its leader if it is known. Returns false, and stores nothing, if a newer descriptor is
    /// known for any of its keys.
    pub fn insert(&mut self, region: Region, leader: Option<PeerIdentity>) -> bool {
        let is_outdated = self.routes.overlapping(&region.range).any(|known| {
            let known = &known.region;
            if known.id == region.id {
                !region.epoch.covers(known.epoch)
            } else {
                // Every region that results from a split or a merge has a higher version than all regions before it.
                known.epoch.version > region.epoch.version
            }
        });
        if is_outdated || region.range.is_empty() {
            return false;
        }
        let leader = leader.filter(|leader| region.find_peer(leader.id).is_some());
        let generation = self.next_generation();
        self.routes.insert(Route { region: Arc::new(region), leader, generation, is_stale: false });
        true
    }

    /// Stores a region that came with the answer for another one, unless the cache has a route without doubt for it:
    /// such a route comes from a store, and is newer than placement's answer. Returns whether the region was stored.
    pub fn fill(&mut self, region: Region, leader: Option<PeerIdentity>) -> bool {
        let is_wanted = self.routes.overlapping(&region.range).all(|known| known.is_stale);
        is_wanted && self.insert(region, leader)
    }

    /// Records the leader of a region. Returns false if the region is not known, or has no such peer.
    pub fn set_leader(&mut self, id: RegionId, leader: PeerIdentity) -> bool {
        let Some(route) = self.routes.find_by_id(id) else { return false };
        let Some(leader) = route.region.find_peer(leader.id) else { return false };
        let region = Arc::clone(&route.region);
        let generation = self.next_generation();
        self.routes.insert(Route { region, leader: Some(leader), generation, is_stale: false });
        true
    }

    /// Marks a route as doubtful, if it still has this generation. Placement is then asked before the next use.
    pub fn doubt(&mut self, id: RegionId, generation: u64) {
        if let Some(route) = self.routes.find_by_id(id).filter(|route| route.generation == generation) {
            let doubted = Route { is_stale: true, ..Route::clone(route) };
            self.routes.insert(doubted);
        }
    }

    /// Forgets a region, if its route still has this generation.
    pub fn forget(&mut self, id: RegionId, generation: u64) {
        if self.routes.find_by_id(id).is_some_and(|route| route.generation == generation) {
            self.routes.remove(id);
        }
    }

    /// Returns a number that it has not returned before.
    pub(super) fn next_call_id(&mut self) -> u64 {
        self.last_call_id += 1;
        self.last_call_id
    }

    fn next_generation(&mut self) -> u64 {
        self.last_generation += 1;
        self.last_generation
    }
}

impl Ranged for Route {
    fn region(&self) -> &Region {
        &self.region
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use types::{Epoch, KeyRange, PeerId, PeerRole, StoreId};

    use super::*;

    fn region(id: u64, start: &'static str, end: &'static str) -> Region {
        let peer = |store| PeerIdentity {
            id: PeerId(10 * id + store),
            store_id: StoreId(store),
            role: PeerRole::Voter,
        };
        let peers = vec![peer(1), peer(2)];
        Region { id: RegionId(id), range: KeyRange::new(start, end), epoch: Epoch::FIRST, peers }
    }

    #[test]
    fn what_nobody_asked_for_replaces_only_what_is_doubted() {
        let mut cache = RegionCache::new();
        let (left, right) = (region(2, "", "m"), region(3, "m", ""));
        let leader = |region: &Region, store| region.find_peer_on(StoreId(store));
        assert!(cache.fill(left.clone(), leader(&left, 1)), "it was not known");
        cache.insert(right.clone(), leader(&right, 1));
        cache.set_leader(RegionId(3), right.peers[1]);
        // Placement may still name the previous leader.
        assert!(!cache.fill(right.clone(), leader(&right, 1)));
        let at = |key: &'static str| Position::At(Bytes::from(key));
        let route = cache.find(&at("z")).unwrap();
        assert_eq!(route.leader, Some(right.peers[1]));
        let generation = route.generation;
        cache.doubt(RegionId(3), generation);
        assert!(cache.fill(right.clone(), leader(&right, 1)));
        assert!(cache.is_newer(&at("z"), generation));
        // This region covers two others, of which only one is doubtful.
        let whole = Region { epoch: types::Epoch { version: 9, ..Epoch::FIRST }, ..region(4, "", "") };
        let generation = cache.find(&at("a")).unwrap().generation;
        cache.doubt(RegionId(2), generation);
        assert!(!cache.fill(whole, None));
    }
}
