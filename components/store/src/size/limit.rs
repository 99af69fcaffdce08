//! The size above which this store splits a region: placement's automatic size, within the store's own bounds.

use std::sync::atomic::{AtomicU64, Ordering};

use types::RegionSize;

use crate::config::Config;

#[derive(Debug)]
pub(crate) struct SplitLimit {
    least: RegionSize,
    bytes_max: u64,
    has_auto_keys: bool,
    /// [`UNKNOWN`] until placement has answered.
    auto_bytes: AtomicU64,
}

/// It gives the upper bounds. With the lower ones, a store would split every large region that it leads after its start.
const UNKNOWN: u64 = u64::MAX;

impl SplitLimit {
    pub(crate) fn new(config: &Config) -> SplitLimit {
        SplitLimit {
            least: RegionSize { size_bytes: config.region_split_bytes, key_count: config.region_split_keys },
            bytes_max: config.region_split_bytes_max,
            has_auto_keys: config.has_auto_split_keys,
            auto_bytes: AtomicU64::new(UNKNOWN),
        }
    }

    pub(crate) fn set_auto_bytes(&self, bytes: u64) {
        self.auto_bytes.store(bytes, Ordering::Relaxed);
    }

    /// Returns the limits. Zero means none.
    pub(crate) fn get(&self) -> RegionSize {
        let auto_bytes = self.auto_bytes.load(Ordering::Relaxed);
        let auto_keys = if self.has_auto_keys { RegionSize::auto_key_count(auto_bytes) } else { 0 };
        RegionSize {
            size_bytes: auto_bytes.min(self.bytes_max).max(self.least.size_bytes),
            key_count: auto_keys.max(self.least.key_count),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_automatic_limits_follow_placement_and_they_begin_at_their_upper_bounds() {
        let auto = Config { region_split_bytes_max: 3 << 30, has_auto_split_keys: true, ..Config::default() };
        let never = Config { region_split_bytes: 0, region_split_keys: 0, ..Config::default() };
        let limits = [auto, Config::default(), never].each_ref().map(SplitLimit::new);
        let read = || limits.each_ref().map(SplitLimit::get).map(|it| (it.size_bytes >> 20, it.key_count));
        assert_eq!(read(), [(3_072, 32_000_000), (96, 1_000_000), (0, 0)]);
        for (bytes, expected) in [(0, (96, 1_000_000)), (256 << 20, (256, 2_666_666))] {
            limits.iter().for_each(|limit| limit.set_auto_bytes(bytes));
            assert_eq!(read(), [expected, (96, 1_000_000), (0, 0)]);
        }
    }
}
