//! The quarantine of a damaged peer: it does not serve, apply further entries or send snapshots. Placement removes it, and it
//! ends like any removed peer.
//!
//! It still votes and acknowledges, so one whole copy has the majority that it needs to replace the others. It may even be
//! elected, because its log may be the longest. Then it passes the log on, and hands over.
//!
//! | cause | after a restart |
//! | --- | --- |
//! | placement's order, after a failed read or a wrong digest | a local row keeps it |
//! | keys that were lost with a table file | the same |
//! | an entry that cannot be applied, or a log that cannot be read | the peer tries again: the cause may be a defect that all peers share |
//! | a merge whose source is in quarantine here | the peer reaches the merge again |

use std::fmt::Display;

use bytes::Bytes;
use engine::LogBatch;
use kv::{keys::EngineRange, rows::RegionRows};
use telemetry::names;
use types::{Feature, Instant, PeerId, PeerRole, RegionId};

use crate::{
    disk::loss::LOSS_PREFIX,
    error::{Error, Result},
    health::damage::is_damage,
    limits::{QUARANTINE_LOG_BYTES_MAX, QUARANTINE_WAIT_MAX},
    mail::{Isolation, OperationMail, ReachedCommand},
    peer::Peer,
    round::RaftWorker,
    shared::Shared,
    view::ViewState,
};

/// The local rows of peers in quarantine. The region's id follows, and the value is the peer's id. A start deletes those of
/// peers that have ended.
const ROW_PREFIX: &[u8] = b"quarantine:";

/// Puts the peers of a store that starts into the quarantines that its rows name.
pub(crate) fn resume(shared: &Shared, peers: &mut [Peer]) -> engine::Result<()> {
    let mut rows = shared.log.local_rows()?;
    rows.retain(|(key, _)| key.starts_with(ROW_PREFIX) || key.starts_with(LOSS_PREFIX));
    if rows.is_empty() {
        return Ok(());
    }
    let lost = rows.iter().filter_map(|(key, start_len)| {
        let start_len = usize::try_from(u64::from_be_bytes(start_len.as_ref().try_into().ok()?)).ok()?;
        key.strip_prefix(LOSS_PREFIX)?.split_at_checked(start_len)
    });
    let lost: Vec<_> = lost.collect();
    let mut local_rows: Vec<_> = rows.iter().map(|(key, _)| (key.clone(), None)).collect();
    for peer in peers {
        let has_lost = |own: &EngineRange| {
            lost.iter().any(|(start, end)| **start < *own.end_key && *own.start_key < **end)
        };
        let has_lost =
            peer.region().is_some_and(|it| RegionRows::new(it.id, &it.range).ranges().any(has_lost));
        let (key, value) = row_of(peer);
        if has_lost || rows.contains(&(key.clone(), value.clone())) {
            local_rows.push((key, Some(value)));
            peer.enter_quarantine(shared.clock.monotonic(), shared);
        }
    }
    shared.log.write(&LogBatch { local_rows, ..LogBatch::default() }, true)
}

fn row_of(peer: &Peer) -> (Bytes, Bytes) {
    (
        [ROW_PREFIX, &peer.region_id.0.to_be_bytes()].concat().into(),
        Bytes::copy_from_slice(&peer.me.id.0.to_be_bytes()),
    )
}

impl Shared {
    /// Takes a failed read of a peer's log.
    pub(crate) fn on_unreadable_log(&self, region_id: RegionId, error: &engine::Error) {
        let doing = "read the log";
        let is_isolated = is_damage(error) && self.isolate(region_id, doing, error);
        if !is_isolated && !matches!(error, engine::Error::Poisoned) {
            self.damage.fail_peer(region_id, doing, error);
        }
    }

    /// Puts a peer that cannot go on into quarantine, if other voters can take over. Returns whether it has.
    pub(crate) fn isolate(&self, region_id: RegionId, doing: &str, error: &dyn Display) -> bool {
        let enter = |view: &mut ViewState| {
            let mut peers = view.region.iter().flat_map(|region| &region.peers);
            let has_others = peers.any(|peer| peer.id != view.peer.id && peer.role != PeerRole::Learner);
            // Reads end at once. The raft worker follows with its next round.
            has_others.then(|| (view.peer.id, std::mem::replace(&mut view.is_quarantined, true)))
        };
        let view = self.views.find(region_id).filter(|_| self.version.get().has(Feature::Scrub));
        let Some((peer_id, is_known)) = view.and_then(|view| view.update(enter)) else { return false };
        if !is_known {
            self.damage.keep_error(error);
            let region = region_id.0;
            tracing::error!(region, doing, %error, "the data of region {region} on this store is corrupt");
            self.router.send_operation(region_id, OperationMail::Isolate(Isolation::Failed(peer_id)));
        }
        true
    }
}

impl RaftWorker {
    /// Carries out placement's order, which is repeated each second.
    pub(super) fn on_quarantine(&mut self, now: Instant, region_id: RegionId, peer_id: PeerId) -> Result<()> {
        let peer = self.peers.get_mut(&region_id).filter(|peer| peer.me.id == peer_id);
        let peer = peer.ok_or(Error::RegionNotFound(region_id))?;
        if peer.has_undecided_snapshot()
            || peer.delays_quarantine(now)
            || !self.shared.version.get().has(Feature::Scrub)
        {
            return Err(Error::busy("the replica cannot go into quarantine yet"));
        }
        let (key, value) = row_of(peer);
        self.out.batch.local_rows.push((key, Some(value)));
        self.out.is_synced = true;
        self.on_isolate(now, region_id, Isolation::Failed(peer_id));
        Ok(())
    }

    pub(super) fn on_isolate(&mut self, now: Instant, region_id: RegionId, cause: Isolation) {
        let Some(peer) = self.peers.get_mut(&region_id) else { return };
        match cause {
            Isolation::Failed(peer_id) if peer_id != peer.me.id => return,
            // Raft decides on the snapshot in this round.
            Isolation::Failed(_) if peer.has_undecided_snapshot() => {
                return self.shared.router.send_operation(region_id, OperationMail::Isolate(cause));
            }
            Isolation::Failed(_) => {}
            Isolation::Absorbs => {
                if peer.operations.reached.take_if(|it| matches!(**it, ReachedCommand::Absorb(_))).is_none() {
                    return;
                }
                self.shared.meta.end_change(region_id);
            }
        }
        peer.enter_quarantine(now, &self.shared);
        self.spare_neighbour(region_id);
        self.touch(region_id);
    }

    /// Keeps the neighbour that waits to absorb a peer in quarantine from taking its data.
    pub(super) fn spare_neighbour(&mut self, region_id: RegionId) {
        let peer = self.peers.get_mut(&region_id).filter(|peer| peer.is_quarantined);
        if let Some(closing) = peer.and_then(|peer| peer.operations.closing.take_if(|it| it.behind.is_some()))
        {
            self.shared.router.send_operation(closing.closed_by, OperationMail::Isolate(Isolation::Absorbs));
        }
    }
}

impl Peer {
    /// Returns whether this peer is in quarantine, and must neither hear nor send Raft's messages. A recovery takes it for absent.
    pub(crate) fn is_silenced(&self, shared: &Shared) -> bool {
        let mut members =
            self.group.configurations().last().into_iter().flat_map(|(_, change)| &change.peers);
        self.is_quarantined
            && (!shared.version.get().has(Feature::Healing)
                || self.log_bytes() > QUARANTINE_LOG_BYTES_MAX
                || members.any(|peer| shared.fence.is_lost(peer.store_id)))
    }

    /// Returns whether the log has a region command to apply first. If that is a split, the new regions may need this store's
    /// vote. The wait is bounded, because a diverged log never commits.
    fn delays_quarantine(&mut self, now: Instant) -> bool {
        !self.is_quarantined
            && self
                .operations
                .region_entries
                .as_ref()
                .and_then(|it| it.last())
                .is_some_and(|index| *index > self.group.applied_index())
            && now
                < *self.hints.get_or_insert_default().quarantine_due.get_or_insert(now + QUARANTINE_WAIT_MAX)
    }

    fn enter_quarantine(&mut self, now: Instant, shared: &Shared) {
        if std::mem::replace(&mut self.is_quarantined, true) {
            return;
        }
        self.view.update(|view| view.is_quarantined = true);
        self.group.stop_applying();
        self.group.quorum_lost(now);
        self.on_operations_leadership_lost(now);
        self.fail_all();
        shared.damage.on_quarantine(self.region_id);
        metrics::counter!(names::PEERS_QUARANTINED).increment(1);
        let region = self.region_id.0;
        tracing::warn!(
            region,
            "the replica of region {region} on this store is in quarantine until it is replaced"
        );
    }
}
