//! The range that a restore has closed, as a region's applier knows it. Clients' requests cost no read of the fence.

use std::sync::Arc;

use kv::command::fence::Fence;
use types::Index;

use super::Applier;

impl Applier {
    /// Takes the fence from the engine, or from the round that has just written it. The view learns of it before the engine does.
    pub(super) fn load_fence(
        &mut self,
        get: impl FnOnce(&[u8]) -> engine::Result<Option<bytes::Bytes>>,
    ) -> kv::Result<()> {
        let fence = Fence::read(self.region_id(), get)?;
        let open_since = if fence.least_owner == 0 { Index(0) } else { self.state.position.index };
        self.view.set_open_since(fence.closed.is_none().then_some(open_since));
        self.closing_fence = fence.closed.is_some().then(|| Arc::new(fence));
        Ok(())
    }
}
