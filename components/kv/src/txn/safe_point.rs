//! The safe point of a region: one timestamp for all its keys, and later ones for the ranges whose versions a restore has deleted.
//!
//! A restore's timestamp names its keys, so it takes no history from the other keys of the region, whatever splits and merges
//! follow. It leaves the row when the timestamp for all keys has passed it.

use std::cmp::Reverse;

use bytes::Bytes;
use types::{KeyRange, txn::Timestamp};

use super::codec::{put_range, take_range, take_timestamps};
use crate::{limits::SAFE_POINT_BYTES_MAX, value::Malformed};

/// The content of the row.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct SafePoint {
    all: Timestamp,
    /// The row has the newest first.
    restored: Vec<(Timestamp, KeyRange)>,
}

impl SafePoint {
    /// Returns the safe point of the keys that `is_touched` looks for, as far as it concerns a transaction at `ts`. One that
    /// began after the last restore decodes no range.
    pub(super) fn find(
        row: Option<Bytes>,
        ts: Timestamp,
        is_touched: impl Fn(&KeyRange) -> bool,
    ) -> Result<Timestamp, Malformed> {
        let Some(mut row) = row else { return Ok(Timestamp::ZERO) };
        let [all] = take_timestamps(&mut row)?;
        while !row.is_empty() {
            let [restored] = take_timestamps(&mut row)?;
            if restored < ts {
                break;
            } else if is_touched(&take_range(&mut row)?) {
                return Ok(restored);
            }
        }
        Ok(all)
    }

    /// Returns a safe point of a range, or of all keys.
    pub(super) fn new(ts: Timestamp, range: Option<KeyRange>) -> SafePoint {
        match range {
            Some(range) => SafePoint { all: Timestamp::ZERO, restored: vec![(ts, range)] },
            None => SafePoint { all: ts, restored: Vec::new() },
        }
    }

    pub(crate) fn decode(row: Option<Bytes>) -> Result<SafePoint, Malformed> {
        let Some(mut row) = row else { return Ok(SafePoint::default()) };
        let ([all], mut restored) = (take_timestamps(&mut row)?, Vec::new());
        while !row.is_empty() {
            restored.push((take_timestamps::<1>(&mut row)?[0], take_range(&mut row)?));
        }
        Ok(SafePoint { all, restored })
    }

    /// Returns the row in which each key has the higher of two safe points.
    pub(crate) fn join(mut self, other: SafePoint) -> Vec<u8> {
        let (mut all, mut ranges) = (self.all.max(other.all), Vec::new());
        self.restored.extend(other.restored);
        // A restore has one range, so equal entries become neighbours.
        self.restored.sort_by_key(|(ts, _)| Reverse(*ts));
        self.restored.dedup();
        for (ts, range) in self.restored {
            if ranges.len() >= SAFE_POINT_BYTES_MAX {
                all = all.max(ts);
            } else if ts > all {
                ranges.extend(ts.0.to_be_bytes());
                put_range(&range, &mut ranges);
            }
        }
        [&all.0.to_be_bytes()[..], &ranges].concat()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn raised(row: Option<Bytes>, ts: u64, prefix: Option<&[u8]>) -> Option<Bytes> {
        let new = SafePoint::new(Timestamp(ts), prefix.map(KeyRange::with_prefix));
        Some(SafePoint::decode(row).unwrap().join(new).into())
    }

    fn of_key(row: Option<&Bytes>, key: &[u8]) -> u64 {
        SafePoint::find(row.cloned(), Timestamp::ZERO, |range| range.contains_key(key)).unwrap().0
    }

    #[test]
    fn a_range_has_its_own_safe_point_until_that_of_all_keys_passes_it() {
        let row = raised(raised(raised(None, 30, Some(b"ab")), 20, Some(b"a")), 10, None);
        assert_eq!([&b"ab"[..], b"a", b"b"].map(|key| of_key(row.as_ref(), key)), [30, 20, 10]);
        assert_eq!(raised(row.clone(), 20, Some(b"a")), row);
        assert_eq!(raised(row, 30, None).as_deref(), Some(&30_u64.to_be_bytes()[..]));
    }

    #[test]
    fn a_full_row_gives_its_oldest_timestamps_to_all_keys() {
        let long = |byte| vec![byte; SAFE_POINT_BYTES_MAX / 4];
        let row = (1..=4).fold(None, |row, byte| raised(row, byte.into(), Some(&long(byte))));
        assert_eq!([1, 2, 3, 4, 5].map(|byte| of_key(row.as_ref(), &long(byte))), [2, 2, 3, 4, 2]);
    }
}
