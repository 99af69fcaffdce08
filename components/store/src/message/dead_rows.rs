//! The report of rows that only slow scans down. A lost one does no harm: the next scan repeats it.

use types::{KeyRange, RegionId};

/// A range in which a scan has passed many rows that no client sees any more.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeadRows {
    pub region_id: RegionId,
    pub kind: DeadKind,
    pub range: KeyRange,
}

/// The reason why rows are dead.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum DeadKind {
    /// Raw values whose TTL is over.
    Expired,
    /// Keys that transactions have deleted.
    Deleted,
}
