//! The port through which the transport asks which stores belong to the cluster.

use std::time::Instant;

use futures::future::BoxFuture;
use net::Certificate;
use proto::{Message, raft::StoreRemoved};
use tonic::{Code, Status};
use types::{ClusterId, StoreId};

use crate::{Identity, limits::REMOVAL_CHECK_INTERVAL};

/// Knows which stores belong to the cluster.
pub trait Membership: Send + Sync {
    /// Returns whether a store without a known address was removed for good, and `false` if that cannot be determined.
    /// The answer may take any time, because the store's messages are received in the meantime.
    fn was_removed(&self, store_id: StoreId) -> BoxFuture<'static, bool>;

    /// Reports that the process at the address of the store `by` claims that this store was removed for good. That
    /// alone proves nothing.
    fn on_removed(&self, by: StoreId);

    /// Reports that another store hears a different process under the id of this one.
    fn on_twin(&self);

    /// Refuses the process at the address of a store if its certificate does not speak for that store.
    fn check_receiver(&self, certificate: Option<&Certificate>, store_id: StoreId) -> Result<(), Status>;
}

/// Returns the status with which the lanes of a removed store end.
pub(crate) fn removed(cluster_id: ClusterId, store_id: StoreId) -> Status {
    let details = StoreRemoved { cluster_id: cluster_id.0, store_id: store_id.0 };
    let text = format!("store {store_id} was removed from the cluster");
    Status::with_details(Code::PermissionDenied, text, details.encode_to_vec().into())
}

/// Returns whether a lane has ended because this store was removed. The status code alone is not enough, since other
/// errors may use it.
pub(crate) fn says_removed(status: &Status, own: &Identity) -> bool {
    status.code() == Code::PermissionDenied
        && StoreRemoved::decode(status.details())
            .is_ok_and(|removed| removed.cluster_id == own.cluster_id.0 && removed.store_id == own.store_id.0)
}

/// The check whether the store behind a lane was removed.
pub(crate) enum RemovalCheck {
    /// An address of the store is known.
    None,
    /// No address is known, and the reason is being determined.
    Asked(BoxFuture<'static, bool>),
    /// No address is known, but the store was not removed. Either it is new, or placement did not answer.
    Unknown { retry_at: Instant },
}

impl RemovalCheck {
    /// Records that a message has arrived from the store.
    pub(crate) fn on_heard(&mut self, store_id: StoreId, is_known: bool, membership: &dyn Membership) {
        if is_known {
            *self = RemovalCheck::None;
            return;
        }
        match self {
            RemovalCheck::Asked(_) => {}
            RemovalCheck::Unknown { retry_at } if Instant::now() < *retry_at => {}
            RemovalCheck::None | RemovalCheck::Unknown { .. } => {
                *self = RemovalCheck::Asked(membership.was_removed(store_id));
            }
        }
    }

    /// Waits until it is certain that the store was removed. The caller may drop the future and call this again.
    pub(crate) async fn confirmed(&mut self) {
        if let RemovalCheck::Asked(answer) = self {
            if answer.await {
                return;
            }
            *self = RemovalCheck::Unknown { retry_at: Instant::now() + REMOVAL_CHECK_INTERVAL };
        }
        std::future::pending().await
    }
}

#[cfg(test)]
mod tests {
    use types::Incarnation;

    use super::*;

    #[test]
    fn only_the_own_removal_counts() {
        let own = |cluster, store| Identity {
            cluster_id: ClusterId(cluster),
            store_id: StoreId(store),
            incarnation: Incarnation(1),
            run: 1,
        };
        let status = removed(ClusterId(7), StoreId(3));
        assert!(says_removed(&status, &own(7, 3)));
        assert!(!says_removed(&status, &own(7, 4)));
        assert!(!says_removed(&status, &own(8, 3)));
        assert!(!says_removed(&Status::permission_denied(status.message()), &own(7, 3)));
    }
}
