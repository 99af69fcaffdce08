//! The requests and connections that this store refuses because one of its limits is reached. Like the metrics, the count
//! belongs to the process.

use std::sync::atomic::{AtomicU64, Ordering};

use store::Error;
use telemetry::names;

static REFUSAL_COUNT: AtomicU64 = AtomicU64::new(0);

/// Counts `count` requests that got this error, if it is a sign of overload.
pub(crate) fn count_error(error: &Error, count: u64) {
    if is_overload(error) {
        count_refusals(count);
    }
}

pub(crate) fn count_refusals(count: u64) {
    REFUSAL_COUNT.fetch_add(count, Ordering::Relaxed);
    metrics::counter!(names::SERVER_OVERLOADED).increment(count);
}

/// Returns the number of refusals since the start.
pub(super) fn refusal_count() -> u64 {
    REFUSAL_COUNT.load(Ordering::Relaxed)
}

/// Returns whether an error counts here. docs/health.md says how operators learn of each other one.
fn is_overload(error: &Error) -> bool {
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
