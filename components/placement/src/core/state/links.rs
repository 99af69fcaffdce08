//! The broken links that stores have reported to the placement leader.
//!
//! Two stores may both reach placement but not each other, and would be no quorum together. So each report lists the stores
//! that its sender cannot reach, and replaces that sender's previous list.

use std::collections::BTreeMap;

use types::{Links, StoreId};

/// The stores that each store does not reach, by its last report. It is empty while all is well.
#[derive(Clone, Debug, Default)]
pub(crate) struct LinkReports(BTreeMap<StoreId, Vec<StoreId>>);

impl LinkReports {
    pub(crate) fn set(&mut self, from: StoreId, unreachable: Vec<StoreId>) {
        if unreachable.is_empty() {
            self.0.remove(&from);
        } else {
            self.0.insert(from, unreachable);
        }
    }

    pub(crate) fn unreachable_from(&self, id: StoreId) -> &[StoreId] {
        self.0.get(&id).map_or(&[], Vec::as_slice)
    }

    pub(crate) fn links(&self) -> Links<impl Fn(StoreId, StoreId) -> bool> {
        Links { reports_broken: move |one, other| self.unreachable_from(one).contains(&other) }
    }
}
