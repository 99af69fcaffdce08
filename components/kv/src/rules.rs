//! The rules of apply that differ between cluster versions.
//!
//! A migration cannot drain the entries of an older version: a start replays the log from the last flush, replicas stop at
//! different indexes, an uncommitted tail may still commit, and the hash chain forbids rewriting an entry. Some replicas have applied
//! such an entry with an older binary, so the others must get the same result. Each entry therefore names its version, and apply
//! takes its rules from here alone, never from the version of the store.

use types::{ClusterVersion, Feature};

/// The rules by which one log entry is applied.
#[derive(Clone, Copy, Debug)]
pub struct EntryRules {
    /// New values and sessions live from the present time on. Without it they go by the region clock, which may be ahead.
    pub uses_present_time: bool,
    /// The leader has judged the clients' ids, and the entry may reset the highest forgotten one. Without it apply judges them.
    pub has_checked_client_ids: bool,
    /// The entry counts its expiring values, so an empty region that begins with it has none that are uncounted.
    pub counts_expiring: bool,
    /// A region that begins with this entry has rows that no replica has taken from another one.
    pub begins_own_rows: bool,
    /// Large values of transactions have rows of their own, and a lock is committed or lies above the reads before it.
    pub has_lock_heads: bool,
    /// A restore raises the safe point of the versions that it deletes.
    pub raises_restored_safe_point: bool,
    /// A forced lock that meets a newer commit and takes no lock reports a write conflict.
    pub reports_forced_conflicts: bool,
    /// A fence closes its range to clients.
    pub closes_ranges: bool,
    /// The removal of an expired value is a deletion in the journal.
    pub journals_expiries: bool,
    /// A range deletion keeps the status records of transactions.
    pub keeps_status_records: bool,
}

impl EntryRules {
    /// Returns the rules for an entry with this version.
    #[must_use]
    pub fn of(version: ClusterVersion) -> EntryRules {
        EntryRules {
            uses_present_time: version.0 >= 2,
            has_checked_client_ids: version.0 >= 2,
            counts_expiring: version.0 >= 2,
            begins_own_rows: version.0 >= 2,
            has_lock_heads: version.0 >= 3,
            raises_restored_safe_point: version.0 >= 4,
            reports_forced_conflicts: version.0 >= 4,
            closes_ranges: version.has(Feature::ClosedRanges),
            journals_expiries: version.has(Feature::ExpiryChanges),
            keeps_status_records: version.has(Feature::SettledDeletions),
        }
    }
}
