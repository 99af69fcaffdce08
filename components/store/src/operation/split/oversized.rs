//! The leader of a region that is too large reports it to placement, until it is split or no longer led here.

use bytes::Bytes;
use types::Instant;

use crate::{
    limits::{SPLIT_REPORT_COUNT_MAX, SPLIT_REPORT_INTERVAL},
    operation::Context,
    ports::{OversizedRegion, PlacementClient},
};

/// The keys at which a region should be divided, and the reports of them.
pub(crate) struct Oversized {
    /// The version of the region in which the keys were found.
    version: u64,
    keys: Vec<Bytes>,
    report_count: u32,
    report_at: Instant,
}

impl Oversized {
    pub(crate) fn report_at(&self) -> Instant {
        self.report_at
    }
}

/// Takes the result of a count or a read that has found the region too large.
pub(super) fn on_oversized(peer: &mut impl Context, now: Instant, version: u64, keys: Vec<Bytes>) {
    if !peer.is_leader() {
        // The present leader counts for itself.
        return;
    }
    if keys.is_empty() {
        tracing::info!(
            region = peer.region_id().0,
            "the region is too large and cannot be split: it has no split key"
        );
        return;
    }
    peer.state_mut().split = Some(Oversized { version, keys, report_count: 0, report_at: now });
}

/// Reports the region, if it is time and nothing else is under way.
pub(in crate::operation) fn report_oversized(
    peer: &mut impl Context,
    now: Instant,
    placement: &dyn PlacementClient,
) {
    if peer.state().split.as_ref().is_none_or(|oversized| now < oversized.report_at) {
        return;
    }
    // Refused splits would use up the reports, and the region would stay too large after its repair.
    let (is_leader, must_wait) = (peer.is_leader(), peer.check_split(now).is_err());
    let state = peer.state();
    let is_busy = state.proposal.is_some()
        || state.reached().is_some()
        || state.merge.part().is_some()
        || peer.group().configuration().is_joint();
    let (region_id, epoch) = (peer.region_id(), peer.region().map(|region| region.epoch));
    let Some(oversized) = &mut peer.state_mut().split else { return };
    let epoch = epoch.filter(|epoch| epoch.version == oversized.version);
    let Some(epoch) = epoch.filter(|_| is_leader && oversized.report_count < SPLIT_REPORT_COUNT_MAX) else {
        // A region that was divided, or has another leader, is counted anew.
        peer.state_mut().split = None;
        return;
    };
    if is_busy || must_wait {
        oversized.report_at = now + SPLIT_REPORT_INTERVAL;
        return;
    }
    metrics::counter!(telemetry::names::SIZE_SPLITS_WANTED).increment(1);
    let keys = oversized.keys.clone();
    placement.split_wanted(OversizedRegion { region_id, epoch, keys });
    oversized.report_at = now + SPLIT_REPORT_INTERVAL * 2_u32.pow(oversized.report_count);
    oversized.report_count += 1;
}
