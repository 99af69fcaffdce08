//! The report of the deletions and the expired values that slow reads down.

use kv::read::Reading;
use types::RegionId;

use super::Parts;
use crate::{
    mail::CollectorMail,
    message::{DeadKind, DeadRows},
};

/// Tells the collector of the dead rows that a read has passed.
pub(crate) fn report_dead_rows(region_id: RegionId, reading: &Reading, parts: &Parts) {
    let deleted = reading.passed_deletions().map(|range| (DeadKind::Deleted, range));
    if let Some((kind, range)) = deleted.or_else(|| Some((DeadKind::Expired, reading.passed_expired()?))) {
        parts.router.collector.send(CollectorMail::Passed(DeadRows { region_id, kind, range }));
    }
}
