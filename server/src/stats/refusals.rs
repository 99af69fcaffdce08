//! The requests that this store refuses: by error, and those that meet one of its limits. Like the metrics, the counts belong
//! to the process.

use std::sync::atomic::{AtomicU64, Ordering};

use store::Error;
use telemetry::names;

static ERROR_COUNT: AtomicU64 = AtomicU64::new(0);
static OVERLOAD_COUNT: AtomicU64 = AtomicU64::new(0);

/// Counts `count` requests that got this error.
pub(crate) fn count_error(error: &Error, count: u64) {
    ERROR_COUNT.fetch_add(count, Ordering::Relaxed);
    metrics::counter!(names::SERVER_REFUSED, "error" => label_of(error)).increment(count);
    if is_overload(error) {
        count_overload(count);
    }
}

/// Returns the number of those requests since the start.
pub(crate) fn error_count() -> u64 {
    ERROR_COUNT.load(Ordering::Relaxed)
}

/// Counts requests or connections that were refused because a limit was reached.
pub(crate) fn count_overload(count: u64) {
    OVERLOAD_COUNT.fetch_add(count, Ordering::Relaxed);
    metrics::counter!(names::SERVER_OVERLOADED).increment(count);
}

/// Returns the number of those refusals since the start.
pub(crate) fn overload_count() -> u64 {
    OVERLOAD_COUNT.load(Ordering::Relaxed)
}

pub(crate) fn label_of(error: &Error) -> &'static str {
    match error {
        Error::StoreNotMatch { .. } => "store_not_match",
        Error::RegionNotFound(_) => "region_not_found",
        Error::PeerMismatch { .. } => "mismatch_peer_id",
        Error::NotLeader { .. } => "not_leader",
        Error::NotInitialized(_) => "region_not_initialized",
        Error::StaleTerm => "stale_command",
        Error::EpochNotMatch { .. } => "epoch_not_match",
        Error::KeyNotInRegion { .. } => "key_not_in_region",
        Error::Session(_) => "session",
        Error::Invalid(_) => "invalid",
        Error::EntryTooLarge { .. } => "raft_entry_too_large",
        Error::Busy { .. } => "server_is_busy",
        Error::DiskFull(_) => "disk_full",
        Error::ReadIndexNotReady(_) => "read_index_not_ready",
        Error::DataNotReady(_) => "data_is_not_ready",
        Error::Refused(_) => "refused",
        Error::Changing { .. } => "changing",
        Error::Undetermined(_) => "undetermined_result",
        Error::Stopping => "stopping",
    }
}

/// Returns whether an error is a sign of overload. docs/reference/health.md says how operators learn of each other one.
pub(crate) fn is_overload(error: &Error) -> bool {
    match error {
        Error::Busy { .. } => true,
        // The client asks another peer, or with a newer route.
        Error::StoreNotMatch { .. }
        | Error::RegionNotFound(_)
        | Error::PeerMismatch { .. }
        | Error::NotInitialized(_)
        | Error::StaleTerm
        | Error::EpochNotMatch { .. }
        | Error::KeyNotInRegion { .. }
        | Error::DataNotReady(_)
        // The request itself is at fault.
        | Error::Session(_)
        | Error::Invalid(_)
        | Error::EntryTooLarge { .. }
        | Error::Refused(_)
        | Error::Changing { .. }
        // If these last, the region has a problem or the store has a fault, which shows without any request.
        | Error::NotLeader { .. }
        | Error::ReadIndexNotReady(_)
        | Error::Undetermined(_)
        | Error::DiskFull(_)
        | Error::Stopping => false,
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use bytes::Bytes;
    use types::{KeyRange, PeerId, RegionId, SessionRefusal, StoreId};

    use super::*;
    use crate::testing::documented;

    /// Returns the error after this one, so that no variant can be left out.
    fn next(error: &Error) -> Option<Error> {
        let (region_id, store_id, peer_id) = (RegionId(2), StoreId(1), PeerId(1));
        Some(match error {
            Error::Stopping => Error::StoreNotMatch { requested: store_id, actual: store_id },
            Error::StoreNotMatch { .. } => Error::RegionNotFound(region_id),
            Error::RegionNotFound(_) => Error::PeerMismatch { requested: peer_id, actual: peer_id },
            Error::PeerMismatch { .. } => Error::NotLeader { region_id, leader: None },
            Error::NotLeader { .. } => Error::NotInitialized(region_id),
            Error::NotInitialized(_) => Error::StaleTerm,
            Error::StaleTerm => Error::EpochNotMatch { current: Vec::new() },
            Error::EpochNotMatch { .. } => {
                Error::KeyNotInRegion { region_id, key: Bytes::new(), range: KeyRange::ALL }
            }
            Error::KeyNotInRegion { .. } => Error::Session(SessionRefusal::Expired),
            Error::Session(_) => Error::Invalid(String::new()),
            Error::Invalid(_) => Error::EntryTooLarge { region_id, size_bytes: 2, limit_bytes: 1 },
            Error::EntryTooLarge { .. } => Error::Busy { reason: "any", retry_after: Duration::ZERO },
            Error::Busy { .. } => Error::DiskFull(store_id),
            Error::DiskFull(_) => Error::ReadIndexNotReady(region_id),
            Error::ReadIndexNotReady(_) => Error::DataNotReady(region_id),
            Error::DataNotReady(_) => Error::Refused(String::new()),
            Error::Refused(_) => Error::Changing { region_id, change_id: 1, stage: "any" },
            Error::Changing { .. } => Error::Undetermined("any"),
            Error::Undetermined(_) => return None,
        })
    }

    #[test]
    fn every_error_is_documented_and_counts_as_its_row_says() {
        for error in std::iter::successors(Some(Error::Stopping), next) {
            let row = documented("A store refuses a request", label_of(&error));
            assert_eq!(is_overload(&error), row[2].contains("`overloaded`"), "{error:?}");
        }
    }
}
