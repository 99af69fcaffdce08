//! Checksums of ranges, as clients compute them: CRC-64/XZ over key and value of each pair, XOR-ed.

use std::{collections::VecDeque, ops::ControlFlow};

use crc::{CRC_64_XZ, Crc, Table};
use engine::KvSnapshot;
use types::{Answer, KeyRange, memcomparable::decode_key};

use super::{Budget, Progress, ReadScope, check_count, live, passed::Passed};
use crate::{Result, limits::QUERY_RANGES_MAX, value::Stored};

/// The algorithm, with tables for 16 bytes at a time.
static CRC: Crc<u64, Table<16>> = Crc::<u64, Table<16>>::new(&CRC_64_XZ);

/// The checksum of the pairs in some ranges. A pair that lies in two of them counts twice.
pub(super) struct Checksum {
    /// The ranges that are still to be read.
    ranges: VecDeque<KeyRange>,
    decodes_keys: bool,
    checksum: u64,
    total_pairs: u64,
    total_bytes: u64,
    pub(super) expired: Passed,
}

impl Checksum {
    pub(super) fn new(ranges: Vec<KeyRange>, decodes_keys: bool) -> Result<Checksum> {
        check_count("ranges", ranges.len(), QUERY_RANGES_MAX)?;
        Ok(Checksum {
            ranges: ranges.into(),
            decodes_keys,
            checksum: 0,
            total_pairs: 0,
            total_bytes: 0,
            expired: Passed::default(),
        })
    }

    pub(super) fn progress(&self) -> Option<Progress> {
        self.ranges.front().map(|rest| Progress::new(self.ranges.len(), rest, false))
    }

    pub(super) fn advance(
        &mut self,
        scope: &ReadScope<'_>,
        snapshot: &dyn KvSnapshot,
        budget: &mut Budget,
    ) -> Result<Option<Answer>> {
        let Checksum { ranges, decodes_keys, checksum, total_pairs, total_bytes, expired } = self;
        while let Some(range) = ranges.front_mut() {
            if budget.is_spent() {
                return Ok(None);
            }
            let rest = live::visit(
                range,
                false,
                scope,
                snapshot,
                budget,
                expired,
                &mut |key, Stored { user_value: value, .. }| {
                    let decoded = if *decodes_keys { decode_key(key) } else { None };
                    let key = decoded.as_deref().unwrap_or(key);
                    *checksum ^= crc64(&[key, value]);
                    *total_pairs += 1;
                    *total_bytes += (key.len() + value.len()) as u64;
                    Ok(ControlFlow::Continue(()))
                },
            )?;
            match rest {
                Some(rest) => *range = rest,
                None => drop(ranges.pop_front()),
            }
        }
        let (checksum, total_pairs, total_bytes) = (*checksum, *total_pairs, *total_bytes);
        Ok(Some(Answer::Checksum { checksum, total_pairs, total_bytes }))
    }
}

fn crc64(parts: &[&[u8]]) -> u64 {
    let mut digest = CRC.digest();
    for part in parts {
        digest.update(part);
    }
    digest.finalize()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Compares the result with the check value that catalogues of CRCs list for CRC-64/XZ.
    #[test]
    fn this_is_crc_64_xz() {
        assert_eq!(crc64(&[b"123456789"]), 0x995d_c9bb_df19_39fa);
        assert_eq!(crc64(&[b"1234", b"", b"56789"]), 0x995d_c9bb_df19_39fa);
        assert_eq!(crc64(&[]), 0);
    }
}
