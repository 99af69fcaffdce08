//! The directory: an index of the regions' own descriptors, without gap or overlap at any moment.
//!
//! Rows change only in replacements: a set of rows gives way to a set with the same union, and no new row is older than one
//! that it replaces. A descriptor that does not tile yet waits, while the old rows go on answering. All peers of a region
//! have the same descriptor for the same epoch, so it does not matter which of them reports it.
//!
//! Of one region, the descriptor with the lower epoch is older. Of two regions whose keys overlap, it is the one with the
//! lower version: a split or a merge gives every region that it leaves a higher version than any region had before.

use std::{
    cmp::Ordering,
    collections::{BTreeMap, BTreeSet},
};

use bytes::Bytes;
use types::{EndKey, Epoch, KeyRange, RangeMap, Region, RegionId};

use crate::core::limits::{MESSAGE_KEY_BYTES_MAX, PENDING_DESCRIPTORS_MAX, REGION_ROW_BYTES};

/// The rows, and the descriptors that wait to become rows.
#[derive(Clone, Debug)]
pub(crate) struct Directory {
    /// The rows tile the keyspace.
    rows: RangeMap<Region>,
    /// The newest descriptor of each region that is newer than the rows that it overlaps.
    pending: BTreeMap<RegionId, Region>,
}

/// A set of rows, and the set that takes its place. Both are ascending and have the same union.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Replacement {
    pub removed: Vec<Region>,
    pub added: Vec<Region>,
}

impl Replacement {
    /// Returns the regions that have no row afterwards.
    pub(crate) fn gone(&self) -> impl Iterator<Item = &Region> {
        self.removed.iter().filter(|old| self.added.iter().all(|new| new.id != old.id))
    }
}

/// The result of offering a descriptor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Offer {
    /// The rows include it, or newer ones.
    Known,
    /// The descriptor waits for the next plan.
    Waiting,
    /// There was no room. The directory has forgotten all waiting descriptors, this one too: stores have to report them
    /// again.
    Overflow,
}

/// Rows that do not tile the keyspace.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the directory has a gap or an overlap at {at:?}")]
pub(crate) struct NotTiled {
    /// The key at which the gap or overlap begins.
    pub at: Bytes,
}

impl Directory {
    /// Returns the directory with these rows, in any order.
    pub(crate) fn new(regions: Vec<Region>) -> Result<Directory, NotTiled> {
        let mut directory = Directory { rows: RangeMap::default(), pending: BTreeMap::new() };
        for region in regions {
            let start_key = region.range.start_key.clone();
            if region.range.is_empty() || !directory.rows.insert(region).is_empty() {
                return Err(NotTiled { at: start_key });
            }
        }
        directory.check_tiling()?;
        Ok(directory)
    }

    /// Returns the row that holds `key`.
    pub(crate) fn find(&self, key: &[u8]) -> &Region {
        self.rows.find(key).expect("the rows tile the keyspace")
    }

    /// Returns the row before the one that holds `key`; `None` before the first.
    pub(crate) fn find_previous(&self, key: &[u8]) -> Option<&Region> {
        let start_key = &self.find(key).range.start_key;
        let is_first = start_key.is_empty();
        if is_first { None } else { self.rows.find_before(EndKey(start_key)).map(|row| &**row) }
    }

    pub(crate) fn find_by_id(&self, id: RegionId) -> Option<&Region> {
        self.rows.find_by_id(id).map(|row| &**row)
    }

    /// Returns the descriptor of a region that waits to become its row.
    pub(crate) fn find_pending(&self, id: RegionId) -> Option<&Region> {
        self.pending.get(&id)
    }

    /// Returns the rows that hold keys of `range`, ascending.
    pub(crate) fn scan<'a>(&'a self, range: &KeyRange) -> impl Iterator<Item = &'a Region> + use<'a> {
        self.rows.overlapping(range).map(|row| &**row)
    }

    /// Returns every row, ascending.
    pub(crate) fn regions(&self) -> impl ExactSizeIterator<Item = &Region> {
        self.rows.iter().map(|row| &**row)
    }

    /// Takes a descriptor that a peer has applied.
    pub(crate) fn offer(&mut self, region: Region) -> Offer {
        if !self.is_newer_than_rows(&region) {
            return Offer::Known;
        }
        if self.pending.get(&region.id).is_some_and(|waiting| waiting.epoch.covers(region.epoch)) {
            return Offer::Waiting;
        }
        if self.pending.len() >= PENDING_DESCRIPTORS_MAX && !self.pending.contains_key(&region.id) {
            self.pending.clear();
            return Offer::Overflow;
        }
        self.pending.insert(region.id, region);
        Offer::Waiting
    }

    /// Returns the disjoint replacements that the waiting descriptors make possible now, until they add `rows_max` rows.
    /// The rows of each have about `bytes_max` bytes at most. Nothing changes before [`Directory::commit`].
    pub(crate) fn plan(&self, rows_max: usize, bytes_max: usize) -> Vec<Replacement> {
        let mut candidates = Candidates::new(self.pending.values());
        let mut planned: Vec<Replacement> = Vec::new();
        let mut taken = BTreeSet::new();
        let mut rows_count = 0;
        for (id, region) in &self.pending {
            if taken.contains(id) || rows_count >= rows_max {
                continue;
            }
            let Some(tiles) = self.tile(region, &mut candidates) else { continue };
            if tiles.removed.iter().any(|region| taken.contains(&region.id)) {
                continue;
            }
            taken.extend(tiles.removed.iter().chain(&tiles.added).map(|region| region.id));
            rows_count += tiles.added.len();
            planned.push(tiles.into_step(bytes_max));
        }
        planned
    }

    /// Returns the keys of rows that cannot give way yet, because descriptors are missing, to waiting descriptors for which
    /// `is_asked` holds. Each key is named once.
    pub(crate) fn untiled(&self, is_asked: impl Fn(&Region) -> bool) -> Vec<KeyRange> {
        let mut candidates = Candidates::new(self.pending.values());
        let mut untiled: BTreeMap<Bytes, Bytes> = BTreeMap::new();
        for region in self.pending.values().filter(|region| is_asked(region)) {
            if self.tile(region, &mut candidates).is_some() {
                continue;
            }
            let start_key = &self.find(&region.range.start_key).range.start_key;
            let last = self.rows.find_before(region.range.end()).expect("the rows tile the keyspace");
            let end_key = untiled.entry(start_key.clone()).or_insert_with(|| last.range.end_key.clone());
            if last.range.end() > EndKey(end_key) {
                *end_key = last.range.end_key.clone();
            }
        }
        untiled.into_iter().map(|(start_key, end_key)| KeyRange::new(start_key, end_key)).collect()
    }

    /// Takes committed replacements of one plan.
    pub(crate) fn commit(&mut self, replacements: &[Replacement]) {
        for replacement in replacements {
            self.check_replacement(replacement);
            for region in &replacement.removed {
                let row = self.rows.remove(region.id);
                assert_eq!(row.as_deref(), Some(region), "replacements are planned against the rows");
            }
            for region in &replacement.added {
                let displaced = self.rows.insert(region.clone());
                assert!(displaced.is_empty(), "region {} has one row, which overlaps no other", region.id);
            }
        }
        let pending = std::mem::take(&mut self.pending);
        self.pending = pending.into_iter().filter(|(_, region)| self.is_newer_than_rows(region)).collect();
        debug_assert_eq!(self.check_tiling(), Ok(()));
    }

    pub(crate) fn check_tiling(&self) -> Result<(), NotTiled> {
        let mut at = Some(Bytes::new());
        for region in self.rows.iter() {
            if at.as_ref() != Some(&region.range.start_key) || region.range.is_empty() {
                return Err(NotTiled { at: region.range.start_key.clone() });
            }
            at = Some(region.range.end_key.clone()).filter(|end_key| !end_key.is_empty());
        }
        at.map_or(Ok(()), |at| Err(NotTiled { at }))
    }

    fn check_replacement(&self, Replacement { removed, added }: &Replacement) {
        let (first, last) = removed.first().zip(removed.last()).expect("a replacement removes a row");
        let keys = KeyRange::new(first.range.start_key.clone(), last.range.end_key.clone());
        assert!(keys.is_tiled_by(added.iter().map(|new| &new.range)), "a replacement leaves no gap");
        for new in added {
            assert!(
                self.scan(&new.range).all(|old| old.epoch.version <= new.epoch.version),
                "the version of a key's row never falls"
            );
        }
    }

    fn is_newer_than_rows(&self, region: &Region) -> bool {
        let own = self.find_by_id(region.id);
        let is_own_newer = own.is_none_or(|row| is_newer(region, row));
        is_own_newer && self.scan(&region.range).all(|row| is_newer(region, row))
    }

    /// Returns the smallest replacement that begins with the rows that `region` overlaps, made of waiting descriptors only.
    /// Each of those rows has to give way, because `region` is newer.
    fn tile<'a>(&'a self, region: &Region, candidates: &mut Candidates<'a>) -> Option<Tiles<'a>> {
        let first = &self.find(&region.range.start_key).range.start_key;
        if candidates.holes.contains(first) {
            return None;
        }
        let mut removed: Vec<&Region> = self.scan(&region.range).collect();
        let mut added: Vec<&Region> = Vec::new();
        let mut cursor = first;
        loop {
            let Some(next) = candidates.by_start.get(cursor).copied() else {
                candidates.holes.insert(first);
                return None;
            };
            added.push(next);
            let covered = removed.last()?.range.end_key.clone();
            match next.range.end().cmp(&EndKey(&covered)) {
                Ordering::Less => {}
                Ordering::Equal => break,
                Ordering::Greater => {
                    let beyond = KeyRange { start_key: covered, end_key: next.range.end_key.clone() };
                    removed.extend(self.scan(&beyond));
                    if removed.last().is_some_and(|row| row.range.end_key == next.range.end_key) {
                        break;
                    }
                }
            }
            cursor = &next.range.end_key;
        }
        let is_one_row_each = added
            .iter()
            .all(|new| self.find_by_id(new.id).is_none_or(|row| removed.iter().any(|old| old.id == row.id)));
        let is_each_once = added.iter().map(|new| new.id).collect::<BTreeSet<_>>().len() == added.len();
        (is_one_row_each && is_each_once).then_some(Tiles { removed, added })
    }
}

/// Returns whether `new` may take the place of `old` if both hold the same keys.
pub(crate) fn is_newer(new: &Region, old: &Region) -> bool {
    if new.id == old.id { new.epoch.is_after(old.epoch) } else { new.epoch.version > old.epoch.version }
}

/// Returns the bytes of a region's bounds: most of its descriptor, if keys are long.
pub(crate) fn key_bytes(range: &KeyRange) -> usize {
    range.start_key.len() + range.end_key.len()
}

/// Returns the first items, as far as one message between stores has room for them and their keys.
pub(crate) fn first_page<T>(
    items: impl Iterator<Item = T>,
    count_max: usize,
    key_bytes_of: fn(&T) -> usize,
) -> impl Iterator<Item = T> {
    take_bytes(items.take(count_max), MESSAGE_KEY_BYTES_MAX, key_bytes_of)
}

/// Returns the first items, up to the one whose keys reach `bytes_max`.
pub(crate) fn take_bytes<T>(
    items: impl Iterator<Item = T>,
    bytes_max: usize,
    key_bytes_of: fn(&T) -> usize,
) -> impl Iterator<Item = T> {
    let mut bytes = 0;
    items.take_while(move |item| {
        let has_room = bytes < bytes_max;
        bytes += key_bytes_of(item);
        has_room
    })
}

/// Rows that can give way, and the descriptors that take their place.
struct Tiles<'a> {
    removed: Vec<&'a Region>,
    added: Vec<&'a Region>,
}

impl Tiles<'_> {
    /// Returns the replacement or, if a region has been divided into too many parts for one transaction, its
    /// first step. The last row of that step stands for the rest: it names the last of the new regions, in the old row's
    /// version. The peers of that region correct a client, and the next plan replaces the row.
    fn into_step(self, bytes_max: usize) -> Replacement {
        let mut bytes = 0;
        let fits = |region: &&&Region| {
            bytes += REGION_ROW_BYTES + key_bytes(&region.range);
            bytes <= bytes_max
        };
        let count = self.added.iter().take_while(fits).count().max(1);
        let mut added: Vec<Region> = self.added[..count].iter().copied().cloned().collect();
        if let ([old], Some(last)) = (self.removed.as_slice(), self.added[count..].last()) {
            added.push(Region {
                range: KeyRange::new(added[count - 1].range.end_key.clone(), old.range.end_key.clone()),
                epoch: Epoch { version: old.epoch.version, ..last.epoch },
                ..Region::clone(last)
            });
        } else {
            added.extend(self.added[count..].iter().copied().cloned());
        }
        Replacement { removed: self.removed.into_iter().cloned().collect(), added }
    }
}

/// The waiting descriptors, for one walk over them.
struct Candidates<'a> {
    /// Of those with one start key, the newest.
    by_start: BTreeMap<&'a Bytes, &'a Region>,
    /// The first keys of rows behind whose start the descriptors leave a hole. Other descriptors over the same row meet the same
    /// hole, so a split into many parts is walked through once, not once for each part.
    holes: BTreeSet<&'a Bytes>,
}

impl<'a> Candidates<'a> {
    fn new(regions: impl Iterator<Item = &'a Region>) -> Candidates<'a> {
        let mut by_start: BTreeMap<&Bytes, &Region> = BTreeMap::new();
        for region in regions {
            let newest = by_start.entry(&region.range.start_key).or_insert(region);
            if region.epoch.version > newest.epoch.version {
                *newest = region;
            }
        }
        Candidates { by_start, holes: BTreeSet::new() }
    }
}

#[cfg(test)]
mod tests;
