//! A scan of the directory, page by page, over one range or several.

use std::collections::VecDeque;

use types::{KeyRange, RegionRoute};

use crate::core::{
    api::{
        Error, Result,
        request::{ScanPage, ScanRegions},
    },
    limits::{SCAN_PAGE_REGIONS, SCAN_RANGES_MAX, SCAN_REGIONS_MAX},
};

/// A scan that has not brought all its regions yet.
#[derive(Debug)]
pub(super) struct ScanJob {
    pub(super) asked: Vec<KeyRange>,
    /// The parts of `asked` that are left to scan.
    left: VecDeque<KeyRange>,
    pub(super) limit: usize,
    pub(super) routes: Vec<RegionRoute>,
}

impl ScanJob {
    /// Starts a scan, unless one pass cannot scan its ranges.
    pub(super) fn new(ScanRegions { ranges, limit }: ScanRegions) -> Result<ScanJob> {
        if ranges.len() > SCAN_RANGES_MAX {
            let text = format!("{} ranges are too many: {SCAN_RANGES_MAX} are allowed", ranges.len());
            return Err(Error::Invalid(text));
        }
        if ranges.windows(2).any(|pair| pair[0].end().is_behind(&pair[1].start_key)) {
            return Err(Error::Invalid("the ranges overlap or do not ascend: sort and join them".to_owned()));
        }
        let limit = if limit == 0 { SCAN_REGIONS_MAX } else { SCAN_REGIONS_MAX.min(limit as usize) };
        let left = ranges.iter().filter(|range| !range.is_empty()).cloned().collect();
        Ok(ScanJob { asked: ranges, left, limit, routes: Vec::new() })
    }

    pub(super) fn is_done(&self) -> bool {
        self.left.is_empty() || self.routes.len() >= self.limit
    }

    pub(super) fn page(&self) -> ScanPage {
        let room = u32::try_from(self.limit - self.routes.len()).unwrap_or(SCAN_PAGE_REGIONS);
        let range = self.left.front().cloned().unwrap_or_default();
        ScanPage { range, limit: room.min(SCAN_PAGE_REGIONS) }
    }

    /// Takes the next page, without the regions that an earlier range has brought already.
    pub(super) fn take(&mut self, page: Vec<RegionRoute>) {
        let Some(range) = self.left.front().cloned() else { return };
        let before = self.routes.len();
        for route in page {
            let start_key = &route.region.range.start_key;
            let is_new = self.routes.last().is_none_or(|last| !last.region.range.end().is_behind(start_key));
            if is_new && route.region.range.overlaps(&range) && self.routes.len() < self.limit {
                self.routes.push(route);
            }
        }
        if self.routes.len() == before {
            // The rest of this range lies in a region that is known already.
            self.left.pop_front();
        }
        self.skip_covered();
    }

    /// Drops the keys that the last route covers from the ranges that are left.
    fn skip_covered(&mut self) {
        let Some(last) = self.routes.last() else { return };
        let covered = &last.region.range;
        while let Some(range) = self.left.front_mut() {
            if covered.end() < range.end() {
                range.start_key = Ord::max(&range.start_key, &covered.end_key).clone();
                return;
            }
            self.left.pop_front();
        }
    }
}
