//! The choice of the regions that are searched for expired values. No write announces an expiry, so the worker looks at its
//! regions in turn.

use std::collections::{BTreeMap, btree_map::Entry};

use kv::expiry::Findings;
use types::{Instant, RegionId, WallTime};

use super::{Applier, ApplyWorker};
use crate::{
    error::Result,
    limits::{EXPIRY_LOOK_INTERVAL, EXPIRY_LOOK_REGIONS_MAX},
    mail::RemoverMail,
    size::SizeEstimate,
    txn::Tenure,
};

/// The searches that an apply worker has asked for.
#[derive(Default)]
pub(super) struct Searches {
    pub(super) next_look: Instant,
    /// The region with which the next look begins.
    next_region: RegionId,
    /// Within one tenure, neither a snapshot nor a merge brings values that a search has missed.
    pub(super) running: BTreeMap<RegionId, Tenure>,
    /// `None` while no region here has keys of a feed.
    pub(super) next_timetable_look: Option<Instant>,
    /// The timetables that share the memory, as of the last look.
    pub(super) large_timetable_count: usize,
}

impl Searches {
    /// Counts a search of the region as running. Returns false if one runs already.
    pub(super) fn begin(&mut self, applier: &mut Applier, tenure: Tenure) -> bool {
        let Entry::Vacant(place) = self.running.entry(applier.region_id()) else { return false };
        place.insert(tenure);
        applier.state.size.expiring.begin_search();
        true
    }
}

impl ApplyWorker {
    /// Must follow the round's write, so that a search sees every value that the estimate has counted.
    pub(super) fn begin_due_searches(&mut self) {
        let searches = &mut self.searches;
        if self.now < searches.next_look {
            return;
        }
        searches.next_look = self.now + EXPIRY_LOOK_INTERVAL;
        let Some(expired_by) = self.parts.health.settled_time(self.now) else {
            return;
        };
        let first = searches.next_region;
        let mut regions = self.regions.select(|region_id| region_id >= first);
        for (region_id, applier) in regions.by_ref().take(EXPIRY_LOOK_REGIONS_MAX) {
            if applier.announces_expiries(&self.parts) {
                searches.next_timetable_look.get_or_insert(self.now);
                continue;
            }
            let size = &applier.state.size;
            // The first command of an empty region sets its estimate.
            let is_unwritten = applier.state.region_clock == WallTime(0) && *size == SizeEstimate::EMPTY;
            if region_id != RegionId::PLACEMENT
                && !is_unwritten
                && size.expiring.is_due(expired_by, size.estimate().size_bytes)
                && let Some(tenure) = applier.view.read(Tenure::of)
                && searches.begin(applier, tenure)
            {
                self.parts.router.remover.send(RemoverMail::Due(region_id));
            }
        }
        searches.next_region = regions.next().map(|(region_id, _)| region_id).unwrap_or_default();
    }

    pub(super) fn on_searched(&mut self, region_id: RegionId, result: Result<Box<Findings>>) {
        let tenure = self.searches.running.remove(&region_id);
        let Some(applier) = self.regions.get_mut(&region_id) else { return };
        if let Ok(found) = result
            && tenure == applier.view.read(Tenure::of)
            && !applier.is_paused()
        {
            applier.state.size.expiring.on_searched(found.due, found.timetable.first());
            if let Some(upcoming) = &mut applier.upcoming {
                upcoming.timetable.complete(found.timetable);
            }
            // The end of the round writes the estimate into the row.
            self.effects.dirty.insert(region_id);
        } else {
            applier.upcoming = None;
        }
    }
}
