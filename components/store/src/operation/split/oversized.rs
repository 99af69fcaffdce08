//! The leader of a region that is too large reports it to placement, until it is split or no longer led here.

use bytes::Bytes;
use types::Instant;

use crate::{
    limits::{SPLIT_REPORT_COUNT_MAX, SPLIT_REPORT_INTERVAL},
    peer::{Peer, operations::Oversized},
    ports::{OversizedRegion, PlacementClient},
};

impl Peer {
    /// Takes the result of a count that has found the region too large.
    pub(crate) fn on_oversized(&mut self, now: Instant, version: u64, keys: Vec<Bytes>) {
        if !self.is_leader() {
            // The present leader counts for itself.
            return;
        }
        if keys.is_empty() {
            tracing::info!(
                region = self.region_id.0,
                "the region is too large and cannot be split: it has no split key"
            );
            return;
        }
        self.operations.oversized =
            Some(Box::new(Oversized { version, keys, report_count: 0, report_at: now }));
    }

    /// Reports the region, if it is time and nothing else is under way.
    pub(crate) fn report_oversized(&mut self, now: Instant, placement: &dyn PlacementClient) {
        if self.operations.oversized.as_ref().is_none_or(|oversized| now < oversized.report_at) {
            return;
        }
        // Refused splits would use up the reports, and the region would stay too large after its repair.
        let (is_leader, must_wait) = (self.is_leader(), self.check_split(now).is_err());
        let operations = &mut self.operations;
        let is_busy = operations.change.is_some()
            || operations.proposed.is_some()
            || operations.reached.is_some()
            || operations.merge.is_some()
            || self.group.configuration().is_joint();
        let Some(oversized) = operations.oversized.as_mut() else {
            return;
        };
        let region = self.region.as_ref().filter(|region| region.epoch.version == oversized.version);
        let Some(region) = region.filter(|_| is_leader && oversized.report_count < SPLIT_REPORT_COUNT_MAX)
        else {
            // A region that was divided, or has another leader, is counted anew.
            operations.oversized = None;
            return;
        };
        if is_busy || must_wait {
            oversized.report_at = now + SPLIT_REPORT_INTERVAL;
            return;
        }
        metrics::counter!(telemetry::names::SIZE_SPLITS_WANTED).increment(1);
        let keys = oversized.keys.clone();
        placement.split_wanted(OversizedRegion { region_id: self.region_id, epoch: region.epoch, keys });
        oversized.report_at = now + SPLIT_REPORT_INTERVAL * 2_u32.pow(oversized.report_count);
        oversized.report_count += 1;
    }
}
