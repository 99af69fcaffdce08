//! A scan of the directory, page by page, over one range or several.
//!
//! Regions split and merge between two pages. A split keeps the boundary at which the next page begins, but a merge may remove
//! it. The scan then drops the regions that the merged one overlaps, and reads their keys again.
//!
//! **Invariant:** each asked key lies in a region of `routes`, or in a range of `left`.

use std::collections::VecDeque;

use types::{KeyRange, RegionRoute};

use super::{
    Error, Result,
    request::{ScanPage, ScanRegions},
};
use crate::core::limits::{SCAN_PAGE_REGIONS, SCAN_RANGES_MAX, SCAN_REGIONS_MAX};

/// A scan in progress. An agent joins the placement leader's pages with it, and a caller joins the agent's answers.
#[derive(Debug)]
pub struct ScanJob {
    pub(crate) asked: Vec<KeyRange>,
    /// The parts of `asked` that are left to scan.
    left: VecDeque<KeyRange>,
    pub(crate) limit: usize,
    /// The regions so far, in the order of their keys.
    pub routes: Vec<RegionRoute>,
}

impl ScanJob {
    /// Starts a scan for the first `limit` regions, unless one pass cannot scan its ranges.
    pub fn new(ranges: Vec<KeyRange>, limit: usize) -> Result<ScanJob> {
        if ranges.windows(2).any(|pair| pair[0].end().is_behind(&pair[1].start_key)) {
            return Err(Error::Invalid("the ranges overlap or do not ascend: sort and join them".to_owned()));
        }
        let mut scan = ScanJob { asked: ranges, left: VecDeque::new(), limit, routes: Vec::new() };
        scan.rewind_to(&[]);
        Ok(scan)
    }

    /// Starts the scan that answers one call.
    pub(crate) fn of_call(ScanRegions { ranges, limit }: ScanRegions) -> Result<ScanJob> {
        if ranges.len() > SCAN_RANGES_MAX {
            let text = format!("{} ranges are too many: {SCAN_RANGES_MAX} are allowed", ranges.len());
            return Err(Error::Invalid(text));
        }
        ScanJob::new(ranges, if limit == 0 { SCAN_REGIONS_MAX } else { SCAN_REGIONS_MAX.min(limit as usize) })
    }

    #[must_use]
    pub fn is_done(&self) -> bool {
        self.left.is_empty() || self.routes.len() >= self.limit
    }

    /// Returns a caller's request for the next page.
    #[must_use]
    pub fn next_call(&self) -> ScanRegions {
        ScanRegions {
            ranges: self.left.iter().take(SCAN_RANGES_MAX).cloned().collect(),
            limit: self.page().limit,
        }
    }

    /// Returns an agent's request for the next page.
    pub(crate) fn page(&self) -> ScanPage {
        let room = u32::try_from(self.limit - self.routes.len()).unwrap_or(SCAN_PAGE_REGIONS);
        let range = self.left.front().cloned().unwrap_or_default();
        ScanPage { range, limit: room.min(SCAN_PAGE_REGIONS) }
    }

    /// Takes the next page, without the regions that hold no key that is left.
    pub fn take(&mut self, page: Vec<RegionRoute>) {
        let Some(first) = page.iter().find(|route| self.is_next(route)) else {
            // No region holds these keys, so a repeated request would bring nothing either.
            self.left.pop_front();
            return;
        };
        let start_key = &first.region.range.start_key;
        if self.routes.last().is_some_and(|last| last.region.range.end().is_behind(start_key)) {
            self.rewind_to(start_key);
            return;
        }
        for route in page {
            if self.is_next(&route) && self.routes.len() < self.limit {
                self.routes.push(route);
                self.skip_covered();
            }
        }
    }

    fn is_next(&self, route: &RegionRoute) -> bool {
        self.left.front().is_some_and(|range| route.region.range.overlaps(range))
    }

    /// Drops the regions that hold this key or later ones, so that their keys are scanned again.
    fn rewind_to(&mut self, key: &[u8]) {
        self.routes.retain(|route| !route.region.range.end().is_behind(key));
        self.left = self.asked.iter().filter(|range| !range.is_empty()).cloned().collect();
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
