//! Log truncation (docs/internals/life-of-a-snapshot.md).
//!
//! A crash needs the entries whose effects are not flushed, so these always stay. A flushed entry goes as soon as every peer has
//! it. Else each peer keeps a few for followers that are briefly behind, and a leader keeps more. Both have bounds of count,
//! size and age, so that no log grows for ever. A peer that is further behind gets a snapshot, and the leader keeps the log behind
//! that until the peer has caught up: a busy region would otherwise need one snapshot after the other.

use std::collections::BTreeSet;

use engine::LogWrite;
use raft::Replication;
use types::{Entry, Index, Instant, LogPosition, RegionId};

use super::{
    Peer,
    log_age::{Bounds, LogAge},
};
use crate::{
    isolate::Isolator,
    limits::{
        CATCH_UP_LOG_FACTOR, LOG_KEPT_AGE, LOG_KEPT_BYTES_MAX, LOG_LAG_AGE, LOG_LAG_BYTES_MAX,
        LOG_TRUNCATE_BYTES_MIN, PEER_DOWN_AFTER,
    },
    replica::{Members, Replica, RoundOutput},
    shared::Shared,
};

/// The room that a store has for flushed entries which some peer lacks.
#[derive(Clone, Copy)]
pub(crate) struct LogRoom {
    /// Each region's share.
    pub(crate) kept_bytes: u64,
    /// True if leaders may keep more.
    pub(crate) may_wait: bool,
    /// True if they may keep the log behind a snapshot.
    pub(crate) may_catch_up: bool,
}

impl Peer {
    /// Returns whether there is anything to truncate, now or later.
    pub(crate) fn has_log(&self) -> bool {
        self.group.last().index > self.group.truncated().index
    }

    /// Returns the bytes of the log on disk that this run has written.
    pub(crate) fn log_bytes(&self) -> u64 {
        self.log_age.as_deref().map_or(0, LogAge::bytes)
    }

    /// Truncates the log as far as neither a crash nor a peer that is briefly behind needs it.
    pub(crate) fn truncate_log(
        &mut self,
        now: Instant,
        shared: &Shared,
        flushed: LogPosition,
        room: LogRoom,
        out: &mut RoundOutput,
    ) {
        let target = self.truncation_target(now, shared, flushed.index, room);
        let target =
            self.find_index_for_snapshots(now, target).filter(|_| room.may_catch_up).unwrap_or(target);
        if target > self.group.truncated().index && self.is_worth_a_write(shared, target) {
            self.truncate_to(shared, target, flushed, out);
        }
    }

    /// Truncates the log as far as no crash needs it. Returns the number of dropped entries.
    pub(crate) fn compact_log(
        &mut self,
        shared: &Shared,
        flushed: LogPosition,
        out: &mut RoundOutput,
    ) -> u64 {
        let (truncated, target) =
            (self.group.truncated().index, flushed.index.min(self.group.applied_index()));
        let target = if self.may_be_corrupt(shared) { target.min(self.index_of_all()) } else { target };
        if target > truncated {
            self.truncate_to(shared, target, flushed, out);
        }
        self.group.truncated().index.since(truncated)
    }

    fn truncate_to(&mut self, shared: &Shared, target: Index, flushed: LogPosition, out: &mut RoundOutput) {
        // A peer in quarantine sends no snapshot, so a whole replica that is behind needs its log.
        if self.is_quarantined {
            return;
        }
        let truncated = self.group.truncated().index;
        let position = Some(flushed)
            .filter(|flushed| flushed.index == target)
            .or_else(|| self.group.position(target))
            .or_else(|| {
                let read = shared.log.read_entries(self.region_id, target, target, usize::MAX);
                read.map_err(|error| Isolator::new(shared).on_unreadable_log(self.region_id, &error))
                    .ok()?
                    .first()
                    .map(Entry::position)
            });
        let Some(position) = position else { return };
        let truncated_bytes = self.log_bytes_up_to(target);
        self.group.compact(position);
        self.log_age.take_if(|age| {
            age.on_truncated(target);
            age.is_empty()
        });
        tracing::debug!(region = self.region_id.0, index = target.0, "log is truncated");
        out.batch.writes.push(LogWrite {
            region_id: self.region_id,
            previous_last_index: self.written_index,
            truncate_to: Some(target),
            truncate_from: truncated.next(),
            truncated_bytes,
            raft_state: Some(self.raft_state()),
            ..LogWrite::default()
        });
    }

    fn truncation_target(&self, now: Instant, shared: &Shared, flushed: Index, room: LogRoom) -> Index {
        let done = flushed.min(self.group.applied_index());
        let kept_entries = shared.config.log_kept_entries;
        if room.may_wait && self.may_be_corrupt(shared) {
            return self.index_of_all().min(done);
        }
        let bounds = if self.is_leader() && room.may_wait {
            let entries = shared.config.log_lag_entries_max.saturating_add(kept_entries);
            Bounds { entries, bytes: LOG_LAG_BYTES_MAX, age: LOG_LAG_AGE }
        } else {
            Bounds {
                entries: kept_entries,
                bytes: LOG_KEPT_BYTES_MAX.min(room.kept_bytes),
                age: LOG_KEPT_AGE,
            }
        };
        let empty = LogAge::default();
        let limit = self.log_age.as_deref().unwrap_or(&empty).find_limit(now, done, &bounds);
        limit.max(self.index_of_all()).min(done)
    }

    /// Returns the index below `target` behind which the receivers of snapshots need the log. Forgets those that have caught
    /// up, are down, or fall ever further behind.
    fn find_index_for_snapshots(&mut self, now: Instant, target: Index) -> Option<Index> {
        let mut catching_up = std::mem::take(&mut self.hints.as_mut()?.catching_up);
        let (status, bytes_max) = (
            self.group.status(),
            LOG_LAG_BYTES_MAX + CATCH_UP_LOG_FACTOR * self.view.read(|view| view.size.size_bytes),
        );
        catching_up.retain(|id, index| {
            let Some(peer) = status.peers.iter().find(|peer| peer.id == *id) else { return false };
            *index = peer.match_index.max(*index);
            let is_behind = peer.replication != Replication::Replicate || *index < target;
            let is_alive =
                peer.replication == Replication::Snapshot || now.since(peer.heard_at) <= PEER_DOWN_AFTER;
            is_behind && is_alive && self.log_bytes() - self.log_bytes_up_to(*index) <= bytes_max
        });
        let least = catching_up.values().copied().min().filter(|index| *index < target);
        self.hints.as_mut()?.catching_up = catching_up;
        least
    }

    pub(crate) fn keeps_log_for_snapshot(&self) -> bool {
        self.hints.iter().any(|hints| !hints.catching_up.is_empty())
    }

    /// Returns whether a snapshot from here could not stand in for the log: the peer that lacks it may be the last correct replica.
    fn may_be_corrupt(&self, shared: &Shared) -> bool {
        self.is_disputed() || shared.error_handler.concerns(self.region_id)
    }

    /// Returns the index up to which every peer has the log.
    fn index_of_all(&self) -> Index {
        self.group.replicated_index().unwrap_or(self.replicated_index)
    }

    /// Returns whether a truncation is worth a write of the Raft state: not for a few entries, unless the log is empty
    /// afterwards.
    fn is_worth_a_write(&self, shared: &Shared, target: Index) -> bool {
        target.since(self.group.truncated().index) >= shared.config.log_kept_entries.max(1)
            || self.log_bytes_up_to(target) >= LOG_TRUNCATE_BYTES_MIN
            || target == self.group.last().index
    }

    fn log_bytes_up_to(&self, index: Index) -> u64 {
        self.log_age.as_ref().map_or(0, |age| age.bytes_up_to(index))
    }

    /// Puts this peer among those with a log to truncate, once.
    pub(crate) fn note_log(&mut self, with_log: &mut BTreeSet<RegionId>) {
        if self.has_log() && !std::mem::replace(&mut self.is_log_noted, true) {
            with_log.insert(self.region_id);
        }
    }

    /// Does the same after the worker has emptied that set.
    pub(crate) fn note_log_again(&mut self, with_log: &mut BTreeSet<RegionId>) {
        self.is_log_noted = false;
        self.note_log(with_log);
    }
}
