//! A store's part in a restore: it fences the regions that it leads. The crate `backup` has the procedure.

use kv::command::{Bounds, bounds};
use types::{Command, Feature, KeyRange, RegionId, size::COMMAND_BYTES_MAX};

use crate::{
    error::{Error, from_invalid},
    handle::Store,
    request::Proposal,
};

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
        let Some(error) = self.refusal_for_version(&proposal) else { return Some(proposal) };
        proposal.responder.reply(Err(error));
        None
    }

    /// Returns the error for a proposal with a fence, an owner, a key or a size that some peer might not know.
    pub(super) fn refusal_for_version(&self, proposal: &Proposal) -> Option<Error> {
        let (version, command) = (self.inner.version.get(), &proposal.request.command);
        let has_owner = proposal.request.owner > 0 || matches!(command, Command::Fence { .. });
        let error = if has_owner && !version.has(Feature::RestoreOwners) {
            Error::busy("the store does not yet know of cluster version 3")
        } else if matches!(command, Command::Fence { closed: Some(_), .. })
            && !version.has(Feature::ClosedRanges)
        {
            Error::busy("the store does not yet know of cluster version 5")
        } else if !version.has(Feature::EmptyKey)
            && matches!(bounds(command), Bounds::Keys { first_key, .. } if first_key.is_empty())
        {
            Error::Invalid("the empty key needs cluster version 4: run `sheaf upgrade finalize`".to_owned())
        } else if !version.has(Feature::LargePrewrites) && command.expanded_bytes() > COMMAND_BYTES_MAX {
            from_invalid(
                &kv::Invalid::TooLarge { size_bytes: command.expanded_bytes() },
                proposal.context.region_id,
            )
        } else {
            return None;
        };
        Some(error)
    }
}
