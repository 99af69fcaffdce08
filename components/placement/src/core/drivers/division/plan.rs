//! The splits that are left until a region begins at each key.
//!
//! A region that gets many keys is divided in two steps: into as many pieces as its stores can share evenly, and then each
//! piece, all at one time, each with another store to lead its parts first. So neither one entry nor one store carries
//! everything.

use std::{collections::BTreeSet, ops::Bound};

use bytes::Bytes;
use types::{KeyRange, PeerRole, RangeMap, Ranged, Region, RegionId, RegionRoute, StoreId};

use crate::core::{api::SplitRequest, limits::SPLIT_KEYS_MAX, state::directory::first_page};

/// A region that gets more keys than this is split into pieces first. Each piece is one entry, and one fsync on each store.
const PIECE_KEYS_MAX: usize = 128;

/// The keys at which regions shall begin, and the regions that hold them.
#[derive(Debug)]
pub(super) struct Plan {
    key_count: usize,
    /// Keys at which no known region begins.
    pending: BTreeSet<Bytes>,
    regions: RangeMap<Known>,
    /// The regions that the splits have made.
    born: Vec<RegionId>,
    /// Counts the regions whose leaders were chosen, so that all stores get some.
    turn: usize,
}

#[derive(Debug)]
struct Known {
    region: Region,
    /// The stores with voters that answer their leader.
    voters: Vec<StoreId>,
    /// An earlier step has made the region, so it is not divided into pieces again.
    is_piece: bool,
}

impl Plan {
    /// Begins without any known region.
    pub(super) fn new(keys: Vec<Bytes>) -> Plan {
        let pending: BTreeSet<Bytes> = keys.into_iter().collect();
        Plan { key_count: pending.len(), pending, regions: RangeMap::default(), born: Vec::new(), turn: 0 }
    }

    /// Returns the keys from the first to the last one at which no region begins.
    pub(super) fn span(&self) -> Option<KeyRange> {
        let (first, last) = (self.pending.first()?, self.pending.last()?);
        Some(KeyRange { start_key: first.clone(), end_key: [last, &[0][..]].concat().into() })
    }

    /// Takes regions from the directory. They replace what the plan knew of their keys.
    pub(super) fn learn(&mut self, routes: Vec<RegionRoute>) {
        for route in routes {
            let is_up = |id| !route.down_peers.contains(&id);
            let voters = route.region.peers.iter();
            let voters = voters.filter(|peer| peer.role == PeerRole::Voter && is_up(peer.id));
            let voters = voters.map(|peer| peer.store_id).collect();
            self.insert(Known { region: route.region, voters, is_piece: false });
        }
    }

    /// Returns the next splits: one for each region that holds a pending key.
    pub(super) fn requests(&mut self) -> Vec<SplitRequest> {
        let mut requests = Vec::new();
        for known in self.regions.iter() {
            let range = &known.region.range;
            let inside = (Bound::Excluded(range.start_key.as_ref()), range.end().bound());
            let keys: Vec<Bytes> = self.pending.range::<[u8], _>(inside).cloned().collect();
            if keys.is_empty() {
                continue;
            }
            let voter_count = known.voters.len().max(1);
            let keys_before = keys.len();
            let keys = first_split_keys(keys, voter_count, known.is_piece).into_iter();
            let keys: Vec<_> = first_page(keys, SPLIT_KEYS_MAX, Bytes::len).collect();
            let is_whole = keys.len() == keys_before;
            let mut request = SplitRequest::new(known.region.id, keys);
            request.epoch = Some(known.region.epoch);
            // This is the region's last split, so its parts get the leader that they keep: a store in turn.
            if is_whole && keys_before > 1 {
                request.first_leader = known.voters.get(self.turn % voter_count).copied();
                self.turn += 1;
            }
            requests.push(request);
        }
        requests
    }

    /// Takes the regions of a split that has happened. The region that was divided comes first.
    pub(super) fn on_split(&mut self, regions: Vec<Region>) {
        let mut regions = regions.into_iter();
        let Some(parent) = regions.next() else { return };
        let known = self.regions.find(&parent.range.start_key);
        let voters = known.map(|known| known.voters.clone()).unwrap_or_default();
        self.insert(Known { region: parent, voters: voters.clone(), is_piece: true });
        for region in regions {
            self.born.push(region.id);
            self.insert(Known { region, voters: voters.clone(), is_piece: true });
        }
    }

    /// Returns the share of the keys at which regions begin now, in per cent. Without keys it is 100.
    pub(super) fn finished_percent(&self) -> u64 {
        let done = self.key_count - self.pending.len();
        (100 * done).checked_div(self.key_count).unwrap_or(100) as u64
    }

    pub(super) fn born(&self) -> &[RegionId] {
        &self.born
    }

    fn insert(&mut self, known: Known) {
        self.pending.remove(&known.region.range.start_key);
        self.regions.insert(known);
    }
}

impl Ranged for Known {
    fn region(&self) -> &Region {
        &self.region
    }
}

/// Returns the keys at which a region is split first: all of them if they are few, or if the region is a piece.
fn first_split_keys(keys: Vec<Bytes>, voter_count: usize, is_piece: bool) -> Vec<Bytes> {
    let is_shared = !is_piece && voter_count > 1 && keys.len() >= 2 * voter_count;
    if keys.len() <= PIECE_KEYS_MAX && !is_shared {
        return keys;
    }
    let piece_count = keys.len().div_ceil(PIECE_KEYS_MAX).next_multiple_of(voter_count);
    let piece_count = piece_count.min(SPLIT_KEYS_MAX);
    // The parts are one more than the keys, and the pieces share them evenly.
    let parts = keys.len() + 1;
    (1..piece_count).map(|piece| keys[piece * parts / piece_count - 1].clone()).collect()
}
