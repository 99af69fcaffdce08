//! Checks of a cluster's state.
//!
//! A [`Checker`] gets one status after the other. It keeps *ghosts*, which no store has: the leader of each term, the
//! committed positions, and the progress of each peer. So it notices violations that no single status shows.

mod committed;
mod invariant;
mod region;
mod settled;
mod status;
mod store;

use std::collections::BTreeMap;

use types::{Instant, RegionId, StoreId};

use self::{region::RegionGhost, store::PeerGhosts};

pub use committed::CommittedLog;
pub use invariant::{Invariant, Violation};
pub use settled::check_settled;
pub use status::{BudgetStatus, ClusterStatus, LogStatus, PeerStatus, StoreStatus};

/// The most elements of each kind that the ghosts of one region hold. The oldest are dropped first. The number is far
/// greater than the span of any two related statuses.
const GHOSTS_MAX: usize = 8_192;

/// A checker of one cluster, which gets statuses in the order of time.
#[derive(Clone, Debug, Default)]
pub struct Checker {
    regions: BTreeMap<RegionId, RegionGhost>,
    peers: PeerGhosts,
}

impl Checker {
    /// Returns a checker that has seen no status yet.
    #[must_use]
    pub fn new() -> Checker {
        Checker::default()
    }

    /// Checks a status alone and against earlier ones. `now` is the time by which leases are judged.
    pub fn observe(&mut self, now: Instant, status: &ClusterStatus) -> Result<(), Violation> {
        for store in &status.stores {
            let violation =
                |region_id, (invariant, message)| Violation { invariant, region_id, at: now, message };
            store::check_store(store).map_err(|finding| violation(None, finding))?;
            self.peers.observe(store).map_err(|(region_id, finding)| violation(Some(region_id), finding))?;
        }
        for (region_id, peers) in by_region(status) {
            let peers: Vec<_> = peers.into_values().collect();
            let ghost = self.regions.entry(region_id).or_default();
            let violation =
                |(invariant, message)| Violation { invariant, region_id: Some(region_id), at: now, message };
            ghost.observe(now, &peers).map_err(violation)?;
        }
        Ok(())
    }
}

/// Returns each region's peers, by store.
fn by_region(status: &ClusterStatus) -> BTreeMap<RegionId, BTreeMap<StoreId, &PeerStatus>> {
    let mut regions: BTreeMap<RegionId, BTreeMap<StoreId, &PeerStatus>> = BTreeMap::new();
    for store in &status.stores {
        for peer in &store.peers {
            regions.entry(peer.region_id).or_default().insert(store.id, peer);
        }
    }
    regions
}

/// Drops the lowest elements of a ghost.
fn trim<K: Ord, V>(ghost: &mut BTreeMap<K, V>) {
    while ghost.len() > GHOSTS_MAX {
        ghost.pop_first();
    }
}

#[cfg(test)]
mod tests;
