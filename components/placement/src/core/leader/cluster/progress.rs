//! The progress of moves in bytes, by the reports of the stores that receive their snapshots.

use std::time::Duration;

use types::{PeerRole, StoreId};

use super::Cluster;
use crate::core::api::{OperationStatus, operation::Operation, protocol::Arrival};

impl Cluster {
    pub(crate) fn take_arrivals(&mut self, from: StoreId, arrivals: &[Arrival]) {
        for Arrival { region_id, received_bytes } in arrivals {
            if let Some(operation) = self.operations.find_by_region(*region_id) {
                self.reported.copied.entry(operation.id).or_default().insert(from, *received_bytes);
            }
        }
    }

    /// Returns the status of a running operation with its bytes, and the time that the rest of them needs.
    pub(super) fn status_with_bytes(&self, operation: &Operation) -> OperationStatus {
        let mut status = self.status_of(operation);
        let Some(region) = self.find_region(operation.region_id) else {
            return status;
        };
        let size_bytes = self.reported.size(region.id).unwrap_or_default().size_bytes;
        let is_behind = |id| self.reported.seen(region).pending_peers.contains(&id);
        for peer in operation.goal.peers() {
            let received = self.reported.copied.get(&operation.id).and_then(|it| it.get(&peer.store_id));
            let lacks_data = region
                .find_peer(peer.id)
                .is_none_or(|it| it.role == PeerRole::Learner && (it.role != peer.role || is_behind(it.id)));
            let copied_bytes = match (lacks_data, received) {
                (true, _) => received.copied().unwrap_or(0),
                (false, Some(_)) => size_bytes,
                (false, None) => continue,
            };
            status.copied_bytes = status.copied_bytes.saturating_add(copied_bytes);
            status.total_bytes = status.total_bytes.saturating_add(size_bytes.max(copied_bytes));
        }
        if status.copied_bytes < status.total_bytes {
            let scaled = operation.age(self.now.wall).as_millis()
                * u128::from(status.total_bytes - status.copied_bytes);
            let left_ms = scaled.checked_div(status.copied_bytes.into()).and_then(|it| it.try_into().ok());
            status.eta = left_ms.map(Duration::from_millis);
        }
        status
    }
}
