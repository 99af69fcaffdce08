//! The regions whose replicas are known to differ.
//!
//! In a dispute any replica may be the last correct one, so peers keep the log that a follower lacks and replace no voter by a
//! snapshot. Placement repeats the dispute each second, and says nothing at its end. A restart or a partition is just when a
//! follower falls behind, so neither may end a dispute: it is kept in a local row, and expires only while placement answers.

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;
use engine::LogEngine;
use types::RegionId;

use crate::{
    limits::DISPUTE_KNOWN_FOR,
    peer::Peer,
    region_map::RegionMap,
    replica::{RoundOutput, Scope},
    shared::Shared,
};

/// The local rows of disputes. The region's id follows, and the value is empty.
const ROW_PREFIX: &[u8] = b"dispute:";

/// The disputed regions, each with the store's time in contact with placement at which its dispute expires.
#[derive(Default)]
pub(super) struct Disputes(BTreeMap<RegionId, Duration>);

/// Returns the regions that were in a dispute when the store stopped.
pub(crate) fn saved_disputes(log: &dyn LogEngine) -> engine::Result<Vec<RegionId>> {
    let id_in = |key: &[u8]| Some(u64::from_be_bytes(key.strip_prefix(ROW_PREFIX)?.try_into().ok()?));
    Ok(log.local_rows()?.iter().filter_map(|(key, _)| id_in(key)).map(RegionId).collect())
}

impl Disputes {
    pub(super) fn note(
        &mut self,
        region_id: RegionId,
        peers: &mut RegionMap<Peer>,
        shared: &Shared,
        out: &mut RoundOutput,
    ) {
        let until = shared.health.time_with_placement() + DISPUTE_KNOWN_FOR;
        if self.0.insert(region_id, until).is_none() {
            save(out, region_id, true);
        }
        peers.get_mut(&region_id).into_iter().for_each(|peer| peer.set_disputed(true));
    }

    pub(super) fn expire(&mut self, scope: &mut Scope<'_, Peer>) {
        let time = scope.shared.health.time_with_placement();
        let expired: Vec<_> = self.0.extract_if(.., |_, until| *until <= time).collect();
        for (region_id, _) in expired {
            save(scope.out, region_id, false);
            scope.with_peer(region_id, |peer| peer.set_disputed(false));
        }
    }
}

fn save(out: &mut RoundOutput, region_id: RegionId, is_disputed: bool) {
    let key = [ROW_PREFIX, &region_id.0.to_be_bytes()].concat();
    out.batch.local_rows.push((key.into(), is_disputed.then(Bytes::new)));
    out.is_synced = true;
}
