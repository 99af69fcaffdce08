//! The timestamps that bound the history of a cluster.

use std::collections::BTreeMap;

use super::Timestamp;
use crate::WallTime;

/// The safe points of a cluster. Neither ever falls.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SafePoints {
    /// Stores refuse reads below it, and locks of transactions that began up to it.
    pub txn: Timestamp,
    /// No transaction that committed up to it has a lock left, so its old versions may go. It is never above `txn`.
    pub gc: Timestamp,
    /// The services that keep `txn` from rising, by name.
    pub services: BTreeMap<String, ServicePoint>,
}

/// The oldest timestamp that a service still reads at.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ServicePoint {
    pub ts: Timestamp,
    pub expires: WallTime,
}

impl SafePoints {
    /// Returns the service with the oldest timestamp that has not expired.
    #[must_use]
    pub fn oldest_service(&self, now: WallTime) -> Option<(&str, ServicePoint)> {
        let live = self.services.iter().filter(|(_, point)| point.expires > now);
        live.min_by_key(|(_, point)| point.ts).map(|(name, point)| (name.as_str(), *point))
    }
}
