//! Regions as they were before a split or a merge, for scans whose route is outdated.

pub(crate) mod ranges;
pub mod scan;
