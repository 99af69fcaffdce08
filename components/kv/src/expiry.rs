//! The search for a region's expired values, which finds the commands that remove them and the time of the next search.

use std::collections::BTreeMap;

use engine::KvSnapshot;
use types::{Command, KeyRange, RegionId, WallTime};

use crate::{
    Result, keys,
    limits::{EXPIRED_PART, EXPIRING_PART_MIN},
    read::Budget,
    rows::{RegionRows, Walk},
    timetable::Timetable,
    value,
};

/// The leading bits of a value's remaining life that the search tells apart. So it errs by an eighth at most.
const LIFE_BITS: u32 = 4;

/// A position in a region's pairs. Each slice may get another engine snapshot.
#[derive(Debug)]
pub struct Search {
    walk: Walk,
    expired_by: WallTime,
    /// The bytes of the pairs that stay.
    kept_bytes: u64,
    /// The bytes of those among them that will expire, by the milliseconds until then.
    bytes_by_life: BTreeMap<u64, u64>,
    timetable: Timetable,
}

/// The knowledge of a finished search about the values that stay.
#[derive(Debug)]
pub struct Findings {
    /// The time of the next search for the sake of space, if one is needed.
    pub due: Option<WallTime>,
    pub timetable: Timetable,
}

/// The expired pairs of one slice.
#[derive(Debug, PartialEq, Eq)]
pub struct Removal {
    pub command: Command,
    pub size_bytes: u64,
}

impl Search {
    /// Begins a search that lists the next values to expire in a timetable of `listed_bytes`.
    #[must_use]
    pub fn new(region_id: RegionId, range: &KeyRange, expired_by: WallTime, listed_bytes: usize) -> Search {
        let walk = RegionRows::compared(region_id, range).walk_stored();
        Search {
            walk,
            expired_by,
            kept_bytes: 0,
            bytes_by_life: BTreeMap::new(),
            timetable: Timetable::new(listed_bytes),
        }
    }

    #[must_use]
    pub fn is_done(&self) -> bool {
        self.walk.is_done()
    }

    /// Reads pairs until the budget is spent. Applying the removal reads no more than these, and those that are written
    /// between them meanwhile.
    pub fn advance(&mut self, snapshot: &dyn KvSnapshot, budget: &mut Budget) -> Result<Option<Removal>> {
        let (mut first_key, mut last_key, mut size_bytes) = (None, Vec::new(), 0);
        self.walk.advance(snapshot, budget, |key, stored| {
            let Some(user_key) = keys::parse_user(key) else { return };
            let pair_bytes = (key.len() + stored.len()) as u64;
            let expiry = value::decode(stored).ok().and_then(|stored| stored.expiry);
            match expiry.map(|expiry| expiry.end().0.saturating_sub(self.expired_by.0)) {
                Some(0) => {
                    first_key.get_or_insert_with(|| user_key.to_vec());
                    user_key.clone_into(&mut last_key);
                    size_bytes += pair_bytes;
                }
                Some(life_ms) => {
                    self.timetable.add(user_key, WallTime(self.expired_by.0 + life_ms));
                    *self.bytes_by_life.entry(round_up(life_ms)).or_default() += pair_bytes;
                    self.kept_bytes += pair_bytes;
                }
                None => self.kept_bytes += pair_bytes,
            }
        })?;
        Ok(first_key.map(|first_key| {
            last_key.push(0);
            let range = KeyRange::new(first_key, last_key);
            Removal { command: Command::RemoveExpired { range, expired_by: self.expired_by }, size_bytes }
        }))
    }

    #[must_use]
    pub fn finish(self) -> Findings {
        Findings { due: self.next_due(), timetable: self.timetable }
    }

    /// Returns the time by which a quarter of the bytes that stay will have expired, or all that ever will. `None`: these are
    /// not worth reading the region again.
    fn next_due(&self) -> Option<WallTime> {
        let expiring_bytes: u64 = self.bytes_by_life.values().sum();
        if expiring_bytes < self.kept_bytes / EXPIRING_PART_MIN {
            return None;
        }
        let mut missing_bytes = expiring_bytes.min(self.kept_bytes / EXPIRED_PART);
        let (life_ms, _) = self.bytes_by_life.iter().find(|(_, bytes)| {
            missing_bytes = missing_bytes.saturating_sub(**bytes);
            missing_bytes == 0
        })?;
        Some(WallTime(self.expired_by.0.saturating_add(*life_ms)))
    }
}

fn round_up(life_ms: u64) -> u64 {
    life_ms | u64::MAX.unbounded_shr(life_ms.leading_zeros() + LIFE_BITS)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{testing::engine_with, value::Expiry};

    const NOW: WallTime = WallTime(1_000);

    /// Searches pairs of equal size with these ends, three to a slice. Returns the ranges to remove, and the next time.
    fn search(ends: &[Option<u64>]) -> (Vec<KeyRange>, Option<u64>) {
        let rows: Vec<_> = (b'0'..)
            .zip(ends)
            .map(|(key, end)| {
                let mut stored =
                    value::header(end.map(|end| Expiry::ByPresentTime(WallTime(end)))).as_slice().to_vec();
                stored.resize(998, 0);
                (keys::join(keys::user_key(&[key])), stored)
            })
            .collect();
        let engine = engine_with(rows.iter().map(|(key, stored)| (&key[..], &stored[..])));
        let (mut search, mut ranges) = (Search::new(RegionId(2), &KeyRange::ALL, NOW, 0), Vec::new());
        while !search.is_done() {
            let removal = search.advance(&*engine.snapshot(), &mut Budget::new(3_000)).unwrap();
            if let Some(Removal { command: Command::RemoveExpired { range, .. }, .. }) = removal {
                ranges.push(range);
            }
        }
        (ranges, search.next_due().map(|due| due.0))
    }

    #[test]
    fn each_slice_with_expired_values_has_a_removal_from_the_first_to_the_last() {
        let (dead, live) = (Some(NOW.0), Some(NOW.0 + 1));
        let (ranges, _) = search(&[dead, None, dead, live, live, None, live, dead]);
        assert_eq!(ranges, [KeyRange::new("0", "2\0"), KeyRange::new("7", "7\0")]);
    }

    #[test]
    fn the_next_search_is_due_when_a_quarter_has_expired_or_all_that_will() {
        let due = |ends: &[u64], lasting_count| {
            search(&[ends.iter().map(|end| Some(*end)).collect(), vec![None; lasting_count]].concat()).1
        };
        assert_eq!(due(&[500, 1_005, 1_003, 1_001, 9_000], 4), Some(1_003));
        assert_eq!(due(&[1_001, 1_009], 18), Some(1_009));
        assert_eq!(due(&[2_000], 0), Some(2_023), "late by an eighth at most");
        assert_eq!(due(&[u64::MAX], 0), Some(u64::MAX));
        assert_eq!(due(&[1_001], 40), None, "too few");
        assert_eq!(due(&[500], 0), None);
    }
}
