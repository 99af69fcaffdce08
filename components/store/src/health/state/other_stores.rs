//! The health of the other stores, as the peers of one raft worker know it.

use std::{collections::BTreeMap, sync::Arc};

use types::StoreId;

use super::other::OtherHealth;

#[derive(Default)]
pub(crate) struct OtherStores {
    pub(crate) health_by_store: BTreeMap<StoreId, OtherHealth>,
    /// True if the disk of another store is full.
    pub(crate) has_full_store: bool,
    pub(crate) avoided: Arc<AvoidedStores>,
}

impl OtherStores {
    pub(crate) fn health_of(&self, store: StoreId) -> OtherHealth {
        self.health_by_store.get(&store).copied().unwrap_or_default()
    }
}

/// The stores that should get no leadership now. All peers of a raft worker share the lists.
#[derive(Default)]
pub(crate) struct AvoidedStores {
    pub(crate) unreachable: Vec<StoreId>,
    pub(crate) unfit: Vec<StoreId>,
}
