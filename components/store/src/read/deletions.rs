//! The report of the deletions that slow reads down.

use kv::{read::Reading, txn::Deletions};
use types::{Feature, RegionId, txn::Timestamp};

use super::Parts;
use crate::mail::CollectorMail;

/// Tells the collector of the deletions that a read has passed.
pub(crate) fn report_deletions(region_id: RegionId, reading: &Reading, parts: &Parts) {
    if let Some(range) = reading.passed_deletions().filter(|_| parts.version.get().has(Feature::Archive)) {
        // A commit may lie one above the newest timestamp.
        let deletions = Deletions::new(range, Timestamp(parts.health.newest_timestamp()).next());
        parts.router.collector.send(CollectorMail::Passed(region_id, deletions));
    }
}
