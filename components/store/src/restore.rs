//! A store's part in a restore: it fences the regions that it leads. The crate `backup` has the procedure.

use types::{Command, Feature, KeyRange, RegionId};

use crate::{Error, Proposal, Store};

impl Store {
    /// Returns the parts of a range that this store leads, each with its region.
    #[must_use]
    pub fn led_parts(&self, range: &KeyRange) -> Vec<(RegionId, KeyRange)> {
        let led = self
            .inner
            .views
            .all()
            .into_iter()
            .filter(|view| view.is_leader())
            .filter_map(|view| view.region());
        let inside = led.filter(|region| region.id != RegionId::PLACEMENT && region.range.overlaps(range));
        inside.map(|region| (region.id, region.range.intersection(range))).collect()
    }

    /// Returns a proposal, unless it has a fence or an owner that some peer might not know.
    pub(crate) fn admit_owner(&self, proposal: Proposal) -> Option<Proposal> {
        let has_owner =
            proposal.request.owner > 0 || matches!(proposal.request.command, Command::Fence { .. });
        if has_owner && !self.inner.version.get().has(Feature::RestoreOwners) {
            proposal.responder.reply(Err(Error::busy("the store has not heard of cluster version 3")));
            return None;
        }
        Some(proposal)
    }
}
