//! The truncation of a raft worker's logs. A log is the redo log of the KV engine, so only flushed entries may go.

use types::{Index, Instant, LogPosition, RegionId};

use crate::{
    disk::{codec::ApplyState, space::Space},
    error::Error,
    limits::{LOG_STORE_KEPT_BYTES_MAX, LOG_STORE_LAG_BYTES_MAX},
    peer::LogRoom,
    round::RaftWorker,
    shared::Shared,
};

impl RaftWorker {
    /// Truncates logs after a flush. Regions without a log are not visited.
    pub(super) fn on_flushed(&mut self, now: Instant) {
        let with_log = std::mem::take(&mut self.with_log);
        let peers = with_log.iter().filter_map(|region_id| self.peers.get(region_id));
        let (mut log_bytes, mut catch_up_bytes) = (0, 0);
        for peer in peers {
            *if peer.keeps_log_for_snapshot() { &mut catch_up_bytes } else { &mut log_bytes } +=
                peer.log_bytes();
        }
        let worker_count = self.shared.config.raft_worker_count as u64;
        let room = LogRoom {
            kept_bytes: LOG_STORE_KEPT_BYTES_MAX / worker_count / with_log.len().max(1) as u64,
            may_wait: self.space == Space::Ample && log_bytes <= LOG_STORE_LAG_BYTES_MAX / worker_count,
            // A store sends few snapshots at a time, and one may need more than its worker's share.
            may_catch_up: self.space == Space::Ample && catch_up_bytes <= LOG_STORE_LAG_BYTES_MAX,
        };
        for region_id in with_log {
            let Some(peer) = self.peers.get_mut(&region_id) else { continue };
            let Some(position) = flushed_position(&self.shared, region_id) else { return };
            if position.index > Index(0) {
                peer.truncate_log(now, &self.shared, position, room, &mut self.out);
            }
            peer.note_log_again(&mut self.with_log);
        }
    }

    pub(super) fn compact(&mut self, region_id: RegionId) -> Result<u64, Error> {
        let peer = self.peers.get_mut(&region_id).ok_or(Error::RegionNotFound(region_id))?;
        let flushed = flushed_position(&self.shared, region_id).ok_or(Error::Stopping)?;
        Ok(peer.compact_log(&self.shared, flushed, &mut self.out))
    }
}

/// Returns the last entry of a region whose effect is flushed; `None` if the engine has failed.
fn flushed_position(shared: &Shared, region_id: RegionId) -> Option<LogPosition> {
    let flushed = ApplyState::read(region_id, |key| shared.kv.get_flushed(key));
    Some(
        shared
            .damage
            .or_damage(region_id, "read the flushed apply state", flushed)?
            .unwrap_or_default()
            .position,
    )
}
