//! The reports of leaders to placement.

use bytes::Bytes;
use types::{Epoch, LeaderReport, RegionId};

/// The changes to the regions that this store leads. A batch names each region at most once, with its newest state.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LeadChanges {
    /// Regions that this store has begun to lead, or whose report has changed.
    pub leads: Vec<LeaderReport>,
    /// Regions that this store reported, and no longer leads.
    pub leads_no_longer: Vec<RegionId>,
}

/// A region that this store leads and that is too large. Placement assigns ids and requests the split. The leader
/// repeats the report until the region is split.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OversizedRegion {
    pub region_id: RegionId,
    pub epoch: Epoch,
    /// Keys at which to divide the region, as they are stored; never empty.
    pub keys: Vec<Bytes>,
}
