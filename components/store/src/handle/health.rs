//! The corrupt peers of this store, and the stores that are lost for good.

use types::{CorruptPeer, StoreId};

use crate::{
    error::{Error, Result},
    handle::Store,
};

impl Store {
    /// Returns the errors that have shown corruption in this run. They may name files.
    #[must_use]
    pub fn corruption_errors(&self) -> Vec<String> {
        self.inner.error_handler.errors()
    }

    #[must_use]
    pub fn corrupt_peers(&self) -> Vec<CorruptPeer> {
        let peer_of = |region_id| self.inner.views.find(region_id).map(|view| view.read(|view| view.peer.id));
        self.inner.error_handler.peers(peer_of)
    }

    /// Notes that placement has answered a report. A store forgets a dispute only while that happens.
    pub fn note_placement_answer(&self) {
        self.inner.health.note_placement_answer(self.inner.clock.monotonic());
    }

    /// Declares stores lost for good, durably. Refused for this store, and for one that was heard a short while ago.
    /// Blocks.
    pub(crate) fn fence(&self, lost: &[StoreId]) -> Result<()> {
        let now = self.inner.clock.monotonic();
        let lost_stores = &self.inner.lost_stores;
        let news: Vec<_> = lost.iter().copied().filter(|store| !lost_stores.is_lost(*store)).collect();
        if lost.contains(&self.inner.ident.store_id) {
            return Err(Error::Refused("a store cannot declare itself lost".to_owned()));
        }
        if let Some(living) = news.iter().find(|store| !lost_stores.is_silent(now, **store)) {
            return Err(Error::Refused(format!("store {living} was alive a moment ago, or may have been")));
        }
        if news.is_empty() {
            return Ok(());
        }
        lost_stores.save(&news, &*self.inner.log)?;
        tracing::warn!(stores = ?news, "these stores are lost permanently: their messages are ignored");
        Ok(())
    }

    /// Returns the stores that were declared lost for good.
    #[must_use]
    pub fn lost_stores(&self) -> Vec<StoreId> {
        self.inner.lost_stores.ids()
    }

    /// Returns whether a store was heard a short while ago, or may have been before this one was started.
    pub(crate) fn may_live(&self, store: StoreId) -> bool {
        !self.inner.lost_stores.is_silent(self.inner.clock.monotonic(), store)
    }
}
