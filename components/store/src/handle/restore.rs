//! A store's part in a restore: it fences the regions that it leads. The crate `backup` has the procedure.

use types::{Command, Feature, KeyRange, RegionId};

use crate::{error::Error, handle::Store, request::Proposal};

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

    /// Returns whether a restore may have closed keys of a region.
    #[must_use]
    pub fn may_be_closed(&self, region_id: RegionId) -> bool {
        let view = self.inner.views.find(region_id);
        view.is_none_or(|view| view.may_be_closed(view.read(|state| state.applied.index)))
    }

    /// Returns a proposal, unless the cluster version forbids it. Then it is answered.
    pub(crate) fn admit_for_version(&self, proposal: Proposal) -> Option<Proposal> {
        if !self.is_too_new(&proposal) {
            return Some(proposal);
        }
        proposal.responder.reply(Err(Error::busy("the store does not yet know of cluster version 5")));
        None
    }

    /// Returns whether a proposal closes a range, and some peer might not know that.
    pub(super) fn is_too_new(&self, proposal: &Proposal) -> bool {
        matches!(proposal.request.command, Command::Fence { closed: Some(_), .. })
            && !self.inner.version.get().has(Feature::ClosedRanges)
    }
}
