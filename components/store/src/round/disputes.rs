//! The regions whose replicas are known to differ.
//!
//! In a dispute any replica may be the last correct one, so peers keep the log that a follower lacks and replace no voter by a
//! snapshot. Placement repeats the dispute each second, and says nothing at its end. A restart or a partition is just when a
//! follower falls behind, so neither may end a dispute: it is kept in a local row, and expires only while placement answers.

use std::time::Duration;

use bytes::Bytes;
use engine::LogEngine;
use types::{Feature, RegionId};

use super::RaftWorker;
use crate::limits::DISPUTE_KNOWN_FOR;

/// The local rows of disputes. The region's id follows, and the value is empty.
const ROW_PREFIX: &[u8] = b"dispute:";

pub(super) struct Dispute {
    /// The store's time in contact with placement at which the dispute expires.
    until: Duration,
    /// False below the cluster version that has such rows.
    has_row: bool,
}

/// Returns the regions that were in a dispute when the store stopped.
pub(crate) fn saved_disputes(log: &dyn LogEngine) -> engine::Result<Vec<RegionId>> {
    let id_in = |key: &[u8]| Some(u64::from_be_bytes(key.strip_prefix(ROW_PREFIX)?.try_into().ok()?));
    Ok(log.local_rows()?.iter().filter_map(|(key, _)| id_in(key)).map(RegionId).collect())
}

impl RaftWorker {
    pub(crate) fn note_dispute(&mut self, region_id: RegionId) {
        let until = self.shared.health.time_with_placement() + DISPUTE_KNOWN_FOR;
        let has_row = self.shared.version.get().has(Feature::DisputeRows);
        if self.disputes.insert(region_id, Dispute { until, has_row }).is_none_or(|before| !before.has_row) {
            self.save_dispute(region_id, true);
        }
        self.peers.get_mut(&region_id).into_iter().for_each(|peer| peer.set_disputed(true));
    }

    pub(super) fn expire_disputes(&mut self) {
        let time = self.shared.health.time_with_placement();
        let expired: Vec<_> = self.disputes.extract_if(.., |_, it| it.until <= time).collect();
        for (region_id, _) in expired {
            self.save_dispute(region_id, false);
            self.with_peer(region_id, |peer, _| peer.set_disputed(false));
        }
    }

    fn save_dispute(&mut self, region_id: RegionId, is_disputed: bool) {
        if self.shared.version.get().has(Feature::DisputeRows) {
            let key = [ROW_PREFIX, &region_id.0.to_be_bytes()].concat();
            self.out.batch.local_rows.push((key.into(), is_disputed.then(Bytes::new)));
            self.out.is_synced = true;
        }
    }
}
