//! The loss of keys with a corrupt file, before the store opens. The peers that have some of them start in quarantine.

use bytes::Bytes;
use engine::{LogBatch, LogEngine};
use kv::{keys, rows::RegionRows};
use types::{PeerId, PeerRole, Region};

use super::codec::RegionRow;

/// The local rows of lost engine keys. The first key and the end follow, and the value is the length of the first key.
pub(crate) const LOSS_PREFIX: &[u8] = b"quarantine-keys:";

/// The peers of a store that is not open, each with its region.
pub struct Holdings(Vec<(PeerId, Region)>);

impl Holdings {
    /// Reads the regions' rows with `get`.
    pub fn read(
        log: &dyn LogEngine,
        get: impl Fn(&[u8]) -> engine::Result<Option<Bytes>>,
    ) -> engine::Result<Holdings> {
        let mut peers = Vec::new();
        for (region_id, state) in log.raft_states_with_ends()? {
            peers.extend(RegionRow::read(region_id, &get)?.map(|row| (state.peer_id, row.region)));
        }
        Ok(Holdings(peers))
    }

    /// Returns the engine keys at which the rows of one region end and those of another may begin, ascending.
    #[must_use]
    pub fn borders(&self) -> Vec<Vec<u8>> {
        let mut borders = Vec::new();
        for (_, region) in &self.0 {
            let rows = RegionRows::new(region.id, &region.range);
            borders.extend(rows.ranges().flat_map(|range| [range.start_key.clone(), range.end_key.clone()]));
        }
        borders.sort_unstable();
        borders.dedup();
        borders
    }

    /// Notes durably that these ranges of engine keys are lost. The error says why the store cannot do without them.
    pub fn give_up(&self, log: &dyn LogEngine, lost: &[(Vec<u8>, Vec<u8>)]) -> Result<(), String> {
        let is_lost = |start_key: &[u8], end_key: &[u8]| {
            lost.iter().any(|(start, end)| **start < *end_key && *start_key < **end)
        };
        if lost.is_empty() {
            return Ok(());
        } else if keys::OWN_RANGES.iter().any(|[start_key, end_key]| is_lost(start_key, end_key)) {
            return Err(
                "the corruption may have destroyed the rows in which the store describes its replicas"
                    .to_owned(),
            );
        }
        for (peer_id, region) in &self.0 {
            let is_alone =
                region.peers.iter().all(|peer| peer.id == *peer_id || peer.role == PeerRole::Learner);
            if is_alone
                && RegionRows::new(region.id, &region.range)
                    .ranges()
                    .any(|it| is_lost(&it.start_key, &it.end_key))
            {
                return Err(format!("region {} has no other replica", region.id));
            }
        }
        // The key holds both ends, so that a second loss replaces no row.
        let row = |(start_key, end_key): &(Vec<u8>, Vec<u8>)| {
            let start_len = (start_key.len() as u64).to_be_bytes();
            (
                Bytes::from([LOSS_PREFIX, start_key, end_key].concat()),
                Some(Bytes::copy_from_slice(&start_len)),
            )
        };
        log.write(&LogBatch { local_rows: lost.iter().map(row).collect(), ..LogBatch::default() }, true)
            .map_err(|error| error.to_string())
    }
}
