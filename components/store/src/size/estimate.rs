//! The estimated size of a region: its size at the last count, and the bytes written since.
//!
//! The applier reads nothing for it. So a value that replaces another one counts in full, and a removed or expired one
//! still counts. After a count, the estimate is therefore never below the counted size, and exceeds it by no more than was
//! written or removed since. The estimate of a split's part, or of a region whose count was lost, is a guess: it is
//! *rough*.

use engine::KvBatch;
use types::{Command, RegionSize, SizeEffect, WallTime};

use super::Expiring;
use crate::limits::RECOUNT_WRITTEN_BYTES_MIN;

/// One peer's estimate. It is stored with the apply state, in one batch with the data that it counts. It differs from
/// peer to peer, so nothing that is replicated may depend on it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct SizeEstimate {
    /// The result of the last count; a guess if the estimate is rough.
    pub(crate) measured: RegionSize,
    /// Pairs written since, and the bytes of their keys and values.
    pub(crate) written: RegionSize,
    /// Keys that may have been removed since: every key that a deletion names, and all keys of the region for a deleted
    /// range.
    pub(crate) removed_count: u64,
    /// True if `measured` is not the result of a count.
    pub(crate) is_rough: bool,
    pub(crate) expiring: Expiring,
}

/// The size of a batch before a command was applied.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Before {
    size_bytes: usize,
    write_count: usize,
}

impl SizeEstimate {
    /// The estimate of an empty region.
    pub(crate) const EMPTY: SizeEstimate = SizeEstimate::measured(RegionSize { size_bytes: 0, key_count: 0 });

    /// The estimate of a region of unknown size.
    pub(crate) const UNKNOWN: SizeEstimate = SizeEstimate { is_rough: true, ..SizeEstimate::EMPTY };

    /// Returns the estimate after a count.
    pub(crate) const fn measured(measured: RegionSize) -> SizeEstimate {
        let written = RegionSize { size_bytes: 0, key_count: 0 };
        SizeEstimate { measured, written, removed_count: 0, is_rough: false, expiring: Expiring::UNKNOWN }
    }

    /// Returns the greatest size that the region can have; a guess if the estimate is rough.
    pub(crate) fn estimate(&self) -> RegionSize {
        self.measured + self.written
    }

    /// Returns whether the estimate is a guess, or half of what it counts may be overwritten or gone.
    pub(crate) fn is_vague(&self) -> bool {
        self.is_rough
            || self.written.size_bytes >= self.measured.size_bytes.max(RECOUNT_WRITTEN_BYTES_MIN)
            || (self.removed_count > 0 && self.removed_count >= self.estimate().key_count / 2)
    }

    /// Returns the state of the batch, which [`SizeEstimate::note`] needs after the command.
    pub(crate) fn begin(&self, batch: &KvBatch) -> Before {
        Before { size_bytes: batch.size_bytes(), write_count: batch.len() }
    }

    /// Counts the writes that a command has added to the batch.
    pub(crate) fn note(&mut self, command: &Command, now: WallTime, before: Before, batch: &KvBatch) {
        let key_count = (batch.len() - before.write_count) as u64;
        // The time was set back since the proposal, so the command has spared values that the search counts as removed.
        if matches!(command, Command::RemoveExpired { expired_by, .. } if now < *expired_by) {
            self.expiring.note(1, now);
        }
        match command.size_effect() {
            SizeEffect::Writes | SizeEffect::Finishes => {
                let size_bytes = (batch.size_bytes() - before.size_bytes) as u64;
                self.written += RegionSize { size_bytes, key_count };
                if let Some(ttl_seconds) = command.shortest_ttl_seconds() {
                    self.expiring
                        .note(size_bytes, WallTime(now.0.saturating_add(ttl_seconds.saturating_mul(1_000))));
                }
            }
            SizeEffect::RemovesKeys => self.removed_count = self.removed_count.saturating_add(key_count),
            SizeEffect::RemovesRange if key_count > 0 => self.removed_count = self.estimate().key_count,
            SizeEffect::RemovesRange | SizeEffect::None => {}
        }
    }

    /// Returns the estimate of two regions together.
    pub(crate) fn join(&self, other: &SizeEstimate) -> SizeEstimate {
        SizeEstimate {
            measured: self.measured + other.measured,
            written: self.written + other.written,
            removed_count: self.removed_count.saturating_add(other.removed_count),
            is_rough: self.is_rough || other.is_rough,
            expiring: self.expiring.join(other.expiring),
        }
    }

    /// Returns the estimate for each of `count` equal parts of the region. The parts of an empty region are empty.
    pub(crate) fn share(&self, count: u64) -> SizeEstimate {
        let whole = self.estimate();
        let share = RegionSize {
            size_bytes: whole.size_bytes.div_ceil(count),
            key_count: whole.key_count.div_ceil(count),
        };
        SizeEstimate {
            is_rough: self.is_rough || whole.key_count > 0,
            removed_count: self.removed_count.div_ceil(count),
            // Any part may have all that expires.
            expiring: self.expiring,
            ..SizeEstimate::measured(share)
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use kv::read::Expiries;
    use types::{CompareAndSwap, KeyRange, Pair};

    use super::*;

    fn size(size_bytes: u64, key_count: u64) -> RegionSize {
        RegionSize { size_bytes, key_count }
    }

    fn put(key: &'static str) -> Command {
        Command::Put(Pair { key: key.into(), value: "value".into(), ttl_seconds: 0 })
    }

    #[test]
    fn writes_count_in_full_and_removals_are_only_noted() {
        let mut estimate = SizeEstimate::measured(size(100, 4));
        let mut batch = KvBatch::new();
        let mut apply =
            |estimate: &mut SizeEstimate, command: &Command, writes: &[(&[u8], Option<&[u8]>)]| {
                let before = estimate.begin(&batch);
                for (key, value) in writes {
                    match value {
                        Some(value) => batch.put(&[key], &[value]),
                        None => batch.delete(&[key]),
                    }
                }
                estimate.note(command, WallTime(0), before, &batch);
            };
        apply(&mut estimate, &put("a"), &[(b"ua", Some(b"\0value"))]);
        assert_eq!(estimate.estimate(), size(108, 5));
        let swap = CompareAndSwap { key: "a".into(), expected: None, replacement: None, ttl_seconds: 0 };
        apply(&mut estimate, &Command::CompareAndSwap(swap), &[]);
        assert_eq!(estimate.estimate(), size(108, 5), "nothing was swapped");
        apply(&mut estimate, &Command::Delete { key: Bytes::from("a") }, &[(b"ua", None)]);
        assert_eq!((estimate.estimate(), estimate.removed_count), (size(108, 5), 1));
        apply(&mut estimate, &Command::DeleteRange { range: KeyRange::ALL }, &[(b"u", None)]);
        assert_eq!((estimate.estimate(), estimate.removed_count), (size(108, 5), 5));
        assert!(!estimate.is_rough);
    }

    #[test]
    fn values_that_a_removal_has_spared_still_count_as_expiring() {
        let removal = Command::RemoveExpired { range: KeyRange::ALL, expired_by: WallTime(90_000) };
        for (now, expected) in [(WallTime(90_000), Expiries::None), (WallTime(10_000), Expiries::Any)] {
            let (mut estimate, batch) = (SizeEstimate::measured(size(90, 9)), KvBatch::new());
            estimate.expiring.begin_search();
            estimate.note(&removal, now, estimate.begin(&batch), &batch);
            estimate.expiring.on_searched(None, WallTime(u64::MAX));
            assert_eq!(estimate.expiring.at(now), expected);
        }
    }

    #[test]
    fn parts_of_something_are_guesses_and_parts_of_nothing_are_empty() {
        let mut whole = SizeEstimate::measured(size(90, 9));
        whole.written = size(11, 2);
        let part = whole.share(2);
        assert_eq!((part.estimate(), part.is_rough), (size(51, 6), true));
        assert_eq!(SizeEstimate::EMPTY.share(3), SizeEstimate::EMPTY);
        assert!(SizeEstimate::UNKNOWN.share(3).is_rough);
    }
}
