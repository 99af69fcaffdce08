//! The regions as a caller sees them.
//!
//! The bounds of regions are made of keys, and a client with prefixes must not learn those of others. But stock clients need a
//! region for every key, also to pass over foreign keys in an open scan. So each bound outside the caller's prefixes moves to an
//! edge of them, and the regions that this leaves empty are hidden:
//!
//! ```text
//!   prefixes                  ├── a/ ──┤            ├── c/ ──┤
//!   regions     │  1  │  2  │   3   │   4   │  5  │      6      │  7  │  8  │
//!   the view    │         3         │       4       │    6   │      8       │
//! ```
//!
//! The view has no gaps, and is exact for the caller's own keys. It would be wrong for keys that the caller is granted later,
//! and a client keeps its regions when it connects again. So the peer ids of a view carry a tag of its prefixes. Under other
//! prefixes they are the ids of no peer, and the client looks the region up again.

use std::sync::Arc;

use bytes::Bytes;
use kv::command::KEY_BYTES_MAX;
use proto::kvrpcpb;
use store::Error;
use types::{
    KeyMode, KeyRange, PeerId, Region, RegionRoute,
    memcomparable::{encode_key, encode_range},
};

/// The bit that every tag has, and no peer's own id.
const TAGGED: u64 = 1 << 62;

/// The default shows all regions as they are.
#[derive(Clone, Default)]
pub(crate) struct RegionView(Option<Arc<Prefixes>>);

/// The keys of a limited caller, in their stored form.
struct Prefixes {
    /// Ascending and disjoint; at least one.
    ranges: Vec<KeyRange>,
    /// For each range, a key in it that lies above all keys that it can hold.
    last_keys: Vec<Bytes>,
    /// A key above all that can be stored.
    last_key: Bytes,
    tag: u64,
}

impl RegionView {
    /// Returns the view of a caller with these prefixes, or without any of one that may use all keys.
    pub(super) fn new(prefixes: &[impl AsRef<[u8]>], key_mode: KeyMode) -> RegionView {
        let ranges: Vec<_> = prefixes.iter().map(|prefix| KeyRange::with_prefix(prefix.as_ref())).collect();
        let mut ranges = KeyRange::ALL.parts_within(&ranges);
        if ranges.is_empty() {
            return RegionView(None);
        }
        let last_key_of = |prefix: &[u8]| {
            let key = [prefix, &[u8::MAX; KEY_BYTES_MAX + 1]].concat();
            if key_mode == KeyMode::Raw { key.into() } else { encode_key(&key) }
        };
        let last_keys = ranges.iter().map(|range| last_key_of(&range.start_key)).collect();
        let hash = ranges.iter().fold(0, |hash, range| {
            crc32c::crc32c_append(
                crc32c::crc32c_append(hash, &range.start_key.len().to_le_bytes()),
                &range.start_key,
            )
        });
        if key_mode != KeyMode::Raw {
            ranges.iter_mut().for_each(encode_range);
        }
        let tag = TAGGED | (u64::from(hash) << 30);
        RegionView(Some(Arc::new(Prefixes { ranges, last_keys, last_key: last_key_of(&[]), tag })))
    }

    /// Returns whether the view hides nothing.
    pub(crate) fn is_whole(&self) -> bool {
        self.0.is_none()
    }

    /// Returns a key of the region that the view shows at `key`.
    pub(crate) fn key_at(&self, key: Bytes) -> Bytes {
        let Some(own) = &self.0 else { return key };
        match own.ranges.iter().position(|range| range.end().is_behind(&key)) {
            Some(at) if own.ranges[at].start_key <= key => key,
            Some(0) => own.ranges[0].start_key.clone(),
            Some(at) => own.last_keys[at - 1].clone(),
            None => own.last_key.clone(),
        }
    }

    /// Returns a key of the region before the one that the view lets begin at `start_key`; `None` if that is a real bound, or
    /// the first.
    pub(crate) fn key_before(&self, start_key: &[u8]) -> Option<Bytes> {
        let own = self.0.as_ref()?;
        let at = own.ranges.iter().rposition(|range| range.start_key < start_key)?;
        (!own.ranges[at].contains_key(start_key)).then(|| own.last_keys[at].clone())
    }

    /// Returns the ranges that have the regions which the view shows in these.
    pub(crate) fn ranges_at(&self, asked: Vec<KeyRange>) -> Vec<KeyRange> {
        let Some(own) = &self.0 else { return asked };
        let mut shown = own.ranges.clone();
        let own_end = shown.last().map(|last| last.end_key.clone()).filter(|end_key| !end_key.is_empty());
        shown.extend(own_end.as_ref().map(|_| KeyRange::new(own.last_key.clone(), "")));
        let mut ranges = Vec::new();
        for KeyRange { start_key, end_key } in asked.into_iter().filter(|range| !range.is_empty()) {
            let start_key = self.key_at(start_key);
            let is_open = end_key.is_empty() || own_end.as_ref().is_some_and(|own_end| end_key > own_end);
            let end_key =
                if is_open { Bytes::new() } else { end_key.max([&start_key[..], &[0]].concat().into()) };
            ranges.push(KeyRange { start_key, end_key });
        }
        ranges.sort_unstable();
        ranges.dedup_by(|later, earlier| {
            let overlaps = earlier.overlaps(later);
            if overlaps {
                earlier.widen(later.clone());
            }
            overlaps
        });
        ranges.iter().flat_map(|range| range.parts_within(&shown)).collect()
    }

    /// Returns a route as the caller sees it; `None` if it is hidden.
    pub(crate) fn show_route(&self, mut route: RegionRoute) -> Option<RegionRoute> {
        let Some(own) = &self.0 else { return Some(route) };
        let leaders = route.leader.iter_mut().chain(&mut route.stand_in).map(|peer| &mut peer.id);
        leaders.chain(&mut route.down_peers).chain(&mut route.pending_peers).for_each(|id| own.tag(id));
        Some(RegionRoute { region: own.show_region(route.region)?, ..route })
    }

    /// Returns a store's error as the caller sees it.
    pub(crate) fn show_error(&self, mut error: Error) -> Error {
        let Some(own) = &self.0 else { return error };
        if let Error::EpochNotMatch { current } = &mut error {
            *current = current.drain(..).filter_map(|region| own.show_region(region)).collect();
        } else if let Error::KeyNotInRegion { range, .. } = &mut error {
            *range = own.show_range(range).unwrap_or_default();
        } else if let Error::NotLeader { leader: Some(leader), .. } = &mut error {
            own.tag(&mut leader.id);
        }
        error
    }

    /// Returns the context of a request with the real id of its peer, if the caller has it from this view.
    pub(crate) fn real_context(&self, mut context: Option<kvrpcpb::Context>) -> Option<kvrpcpb::Context> {
        if let Some(own) = &self.0
            && let Some(peer) = context.as_mut().and_then(|context| context.peer.as_mut())
            && peer.id & TAGGED != 0
        {
            peer.id ^= own.tag;
        }
        context
    }
}

impl Prefixes {
    fn show_region(&self, mut region: Region) -> Option<Region> {
        region.range = self.show_range(&region.range)?;
        region.peers.iter_mut().for_each(|peer| self.tag(&mut peer.id));
        Some(region)
    }

    fn show_range(&self, range: &KeyRange) -> Option<KeyRange> {
        let shown = KeyRange::new(self.show_bound(&range.start_key), self.show_bound(&range.end_key));
        // An end that has moved to the beginning of all keys would mean "no end".
        (!shown.is_empty() && shown.end_key.is_empty() == range.end_key.is_empty()).then_some(shown)
    }

    fn show_bound(&self, bound: &Bytes) -> Bytes {
        // The last region keeps a place of its own, because the crate `tikv-client` scans wrongly in a region without an end.
        match self.ranges.iter().position(|range| range.end().is_behind(bound)) {
            Some(at) if self.ranges[at].start_key < bound => bound.clone(),
            Some(0) => Bytes::new(),
            Some(at) => self.ranges[at].start_key.clone(),
            None => self.ranges[self.ranges.len() - 1].end_key.clone(),
        }
    }

    fn tag(&self, id: &mut PeerId) {
        id.0 ^= self.tag;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BOUNDS: [&str; 9] = ["1", "b", "b5", "c", "c5", "d", "d5", "e", "x"];
    const KEYS: [&str; 13] = ["", "0", "2", "b", "b1", "b7", "c", "c7", "d", "d7", "e", "f", "y"];

    /// Checks every choice of bounds, and in it every lookup and scan.
    #[test]
    fn the_view_has_no_gap_and_no_foreign_bound_and_is_exact_for_own_keys() {
        for (prefixes, key_mode) in [
            (&["b"][..], KeyMode::Raw),
            (&["d", "b", "b5"], KeyMode::Raw),
            (&["b", "c"], KeyMode::Raw),
            (&["b", "d"], KeyMode::Txn),
            (&[""], KeyMode::Txn),
        ] {
            for choice in 0..1_u32 << BOUNDS.len() {
                let chosen = BOUNDS.iter().enumerate().filter(|(at, _)| choice >> at & 1 == 1);
                let bounds = [""].into_iter().chain(chosen.map(|(_, bound)| *bound)).chain([""]);
                let stored = |key: &'static str| key_mode.stored_bound(key.into());
                let bounds: Vec<_> = bounds.map(stored).collect();
                let real: Vec<_> =
                    bounds.windows(2).map(|it| KeyRange::new(it[0].clone(), it[1].clone())).collect();
                check(&RegionView::new(prefixes, key_mode), &real, &KEYS.map(stored));
            }
        }
    }

    fn check(view: &RegionView, real: &[KeyRange], keys: &[Bytes]) {
        let own = view.0.as_ref().unwrap();
        let shown: Vec<_> = real.iter().filter_map(|range| own.show_range(range)).collect();
        assert!(KeyRange::ALL.is_tiled_by(&shown), "{real:?}: {shown:?}");
        for KeyRange { start_key, .. } in &shown[1..] {
            assert!(own.ranges.iter().any(|it| it.contains_key(start_key) || it.end_key == start_key));
        }
        let place_of = |key: &[u8]| real.iter().position(|range| range.contains_key(key)).unwrap();
        for pair in shown.windows(2) {
            let start_key = &pair[1].start_key;
            let at = view.key_before(start_key).map_or_else(|| place_of(start_key) - 1, |key| place_of(&key));
            assert_eq!(own.show_range(&real[at]).as_ref(), Some(&pair[0]));
        }
        for key in keys {
            let at = place_of(&view.key_at(key.clone()));
            assert!(own.show_range(&real[at]).unwrap().contains_key(key), "{real:?} at {key:?}");
            assert!(at == place_of(key) || !own.ranges.iter().any(|range| range.contains_key(key)));
            for asked in keys.iter().map(|end_key| KeyRange::new(key.clone(), end_key.clone())) {
                let ranges = view.ranges_at(vec![asked.clone(), asked.clone()]);
                assert!(ranges.windows(2).all(|pair| !pair[0].end().is_behind(&pair[1].start_key)));
                let found = real.iter().filter(|it| ranges.iter().any(|range| range.overlaps(it)));
                let wanted = shown.iter().filter(|it| it.overlaps(&asked)).cloned();
                assert!(found.map(|it| own.show_range(it).unwrap()).eq(wanted), "{real:?} in {asked:?}");
            }
        }
    }
}
