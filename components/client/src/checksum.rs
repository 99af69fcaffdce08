//! Checksums that the client computes from scans: for transactions, and for regions that a store cannot read in one call.

use bytes::Bytes;
use crc::{CRC_64_XZ, Crc, Table};
use types::{Answer, KeyRange, Scan};

use crate::{
    core::work::behind,
    limits::{PAGE_BYTES, PAIRS_MAX},
};

/// The algorithm of the stores' checksums.
static CRC: Crc<u64, Table<16>> = Crc::<u64, Table<16>>::new(&CRC_64_XZ);

/// The sums of the pages so far.
pub(crate) struct ScannedSum {
    pub(crate) next: Scan,
    checksum: u64,
    total_pairs: u64,
    total_bytes: u64,
}

impl ScannedSum {
    pub(crate) fn new(range: KeyRange) -> ScannedSum {
        let next = Scan { range, limit: 16, is_key_only: false, is_reverse: false };
        ScannedSum { next, checksum: 0, total_pairs: 0, total_bytes: 0 }
    }

    /// Adds the result of the next scan, with `prefix` before each key in the checksum. Returns the answer after an empty one.
    pub(crate) fn add(&mut self, prefix: &[u8], pairs: &[(Bytes, Bytes)]) -> Option<Answer> {
        let Some((last, _)) = pairs.last() else {
            let ScannedSum { checksum, total_pairs, total_bytes, .. } = *self;
            return Some(Answer::Checksum { checksum, total_pairs, total_bytes });
        };
        let mut bytes = 0;
        for (key, value) in pairs {
            self.checksum ^= CRC.checksum(&[prefix, key, value].concat());
            bytes += key.len() + value.len();
        }
        self.total_pairs += pairs.len() as u64;
        self.total_bytes += bytes as u64;
        self.next.range.start_key = behind(last);
        self.next.limit = u32::try_from(PAGE_BYTES * pairs.len() / bytes.max(1))
            .unwrap_or(u32::MAX)
            .clamp(1, 16 * PAIRS_MAX);
        None
    }
}
