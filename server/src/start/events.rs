//! Events that placement and the other stores report to the process.

use std::{
    collections::BTreeSet,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use futures::future::BoxFuture;
use net::Certificate;
use parking_lot::Mutex;
use placement::{DiskSpace, GetStore, PlacementEvents, RelayedChange, core::recovery};
use tonic::Status;
use transport::Membership;
use types::{ClusterSettings, ClusterVersion, StoreId, StoreRecord, StoreState};

use super::fatal;
use crate::{machine, state::State};

/// Placement retires an id only when no region needs the store: here an empty directory costs nothing. But the disk may have
/// been mounted so late that another store has run below the mount.
const REMOVED: &str = "no region needed it any more when it was removed. If another store has served at this address since, its \
     data directory may lie hidden below this one's mount: unmount this disk, and start that store again. Else start a new \
     store here, with an empty data directory";

pub(super) struct Events {
    pub(super) state: Arc<State>,
    pub(super) claims: Mutex<RemovalClaims>,
    /// True if the log says that the format cannot be raised. Placement asks again each second.
    pub(super) has_format_failed: AtomicBool,
}

/// The stores that say that this one was removed. Each has asked placement. One of them may be wrong, or may not be the one that
/// should be at its address; more than half of the others are right.
#[derive(Default)]
pub(super) struct RemovalClaims(BTreeSet<StoreId>);

impl RemovalClaims {
    /// Returns whether more than half of `others` have said so.
    fn is_reached(&self, others: &BTreeSet<StoreId>) -> bool {
        self.0.intersection(others).count() * 2 > others.len()
    }
}

impl PlacementEvents for Events {
    fn on_stores(&self, stores: Vec<StoreRecord>) {
        let lost = self.state.running().map(|running| running.store.lost_stores()).unwrap_or_default();
        if recovery::may_lack_survivors(&stores, &lost) {
            self.state.book.extend(stores);
        } else {
            self.state.book.replace(stores);
        }
    }

    fn on_settings(&self, settings: ClusterSettings) {
        self.state.access.set_settings(settings);
    }

    fn known_settings(&self) -> ClusterSettings {
        self.state.access.settings.borrow().clone()
    }

    fn on_relayed(&self, change: RelayedChange) {
        self.state.access.record_relayed(change);
    }

    fn raise_format(&self, format: ClusterVersion) -> bool {
        let raised = self.state.data_dir.raise_format(format);
        match &raised {
            Ok(()) => tracing::info!("the data directory has format {format}, and older binaries refuse it"),
            Err(_) if self.has_format_failed.swap(true, Ordering::Relaxed) => {}
            Err(error) => {
                tracing::warn!(%error, "the upgrade waits: the file SHEAF in the data directory cannot be replaced");
            }
        }
        raised.is_ok()
    }

    fn on_unreadable_rows(&self, reason: Option<String>) {
        *self.state.unreadable_rows.lock() = reason;
    }

    fn disk_space(&self) -> DiskSpace {
        machine::disk_space(self.state.data_dir.path())
    }
}

impl Membership for Events {
    fn was_removed(&self, store_id: StoreId) -> BoxFuture<'static, bool> {
        let state = Arc::clone(&self.state);
        Box::pin(async move {
            let Some(running) = state.running() else { return false };
            match running.call(GetStore { store_id }).await {
                Ok(Some(found)) => found.record.state == StoreState::Removed,
                Ok(None) | Err(_) => false,
            }
        })
    }

    fn on_removed(&self, by: StoreId) {
        let own_id = self.state.ident().map(|ident| ident.store_id);
        let addresses = self.state.book.addresses().into_iter();
        let others = addresses.map(|(id, _)| id).filter(|id| Some(*id) != own_id).collect();
        let mut claims = self.claims.lock();
        let is_news = claims.0.insert(by);
        if claims.is_reached(&others) {
            drop(claims);
            let reason = "this store was removed from its cluster and never comes back under its id";
            fatal(self.state.settings.log_format, self.state.data_dir.path(), reason, REMOVED);
        } else if is_news {
            tracing::warn!(store = %by, others = others.len(), "a store says that this one was removed: it continues until most of the others say so");
        }
    }

    fn check_receiver(&self, certificate: Option<&Certificate>, store_id: StoreId) -> Result<(), Status> {
        self.state.access.check_answer(certificate, store_id)
    }

    fn on_twin(&self) {
        self.state.twin_heard.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_store_cannot_end_another() {
        let stores = |ids: &[u64]| ids.iter().copied().map(StoreId).collect::<BTreeSet<_>>();
        let others = stores(&[2, 3, 4]);
        assert!(!RemovalClaims(stores(&[2])).is_reached(&others));
        assert!(!RemovalClaims(stores(&[2, 9])).is_reached(&others), "an unknown store does not count");
        assert!(RemovalClaims(stores(&[2, 4])).is_reached(&others));
        assert!(RemovalClaims(stores(&[2])).is_reached(&stores(&[2])), "there is only one other");
    }
}
