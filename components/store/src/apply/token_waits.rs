//! The end of waits for an index that may never come. A client's token may be of another cluster, or of the future. A leader
//! confirms a barrier also for a follower that gets no entries.

use std::collections::BTreeSet;

use types::{Instant, RegionId};

use super::ApplyWorker;
use crate::{error::Error, limits::TOKEN_LOOK_INTERVAL};

/// The regions in which reads wait for such an index.
#[derive(Default)]
pub(super) struct TokenWaits {
    regions: BTreeSet<RegionId>,
    /// The time of the next look at them.
    look_at: Instant,
}

impl TokenWaits {
    pub(super) fn note(&mut self, region_id: RegionId, now: Instant) {
        if self.regions.is_empty() {
            self.look_at = now + TOKEN_LOOK_INTERVAL;
        }
        self.regions.insert(region_id);
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        (!self.regions.is_empty()).then_some(self.look_at)
    }
}

impl ApplyWorker {
    /// Refuses the reads that have waited for too long.
    pub(super) fn end_token_waits(&mut self) {
        if self.token_waits.deadline().is_none_or(|deadline| self.now < deadline) {
            return;
        }
        for region_id in std::mem::take(&mut self.token_waits.regions) {
            let Some(applier) = self.regions.get_mut(&region_id) else { continue };
            for read in applier.take_late_reads(self.now) {
                read.request.responder.reply(Err(Error::DataNotReady(region_id)));
            }
            if applier.has_token_reads() {
                self.token_waits.note(region_id, self.now);
            }
        }
    }
}
