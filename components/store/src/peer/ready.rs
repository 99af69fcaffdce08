//! The results of one peer's Raft group in a round: messages, log writes and committed entries.
//!
//! Raft does no I/O, and describes its needs as a `Ready`. Carrying out each one by itself would cost an fsync per region, so
//! the peer only sorts its parts into the batches of the round. Messages that promise durability travel with the log batch,
//! and the applier gets only entries that are committed and durable here.

use std::sync::Arc;

use actor::Now;
use engine::LogWrite;
use raft::{LogReader, NotInMemory, Ready, RoleChange};
use types::{Entry, Index, Instant, KeyRange, LogPosition, PeerId, RegionId};

use super::Peer;
use crate::{
    health::state::other_stores::OtherStores,
    isolate::Isolator,
    lease,
    lease::view::LeaseView,
    ledger::Account,
    limits::{READIES_PER_ROUND_MAX, REREAD_BYTES_MAX, UNREQUESTED_RANGE_BYTES_MAX},
    mail::{ApplyMail, CommittedEntries},
    message::RaftEnvelope,
    operation::{self, Context},
    outbox::Outbox,
    replica::{Replica, RoundOutput},
    shared::Shared,
};

/// The log of one region on disk, for entries that its group no longer holds in memory.
struct EngineLog<'a> {
    shared: &'a Shared,
    region_id: RegionId,
    failure: Option<engine::Error>,
}

impl LogReader for EngineLog<'_> {
    fn read_entries(
        &mut self,
        first: Index,
        last: Index,
        bytes_max: usize,
    ) -> Result<Vec<Entry>, NotInMemory> {
        // If there is no room, the group asks again a little later.
        let ledger = &self.shared.ledger;
        let bytes_max = bytes_max.min(REREAD_BYTES_MAX).min(ledger.room(Account::Reread));
        let mut reservation = ledger.reserve(Account::Reread, bytes_max).ok_or(NotInMemory)?;
        let mut entries = self.read(first, last, bytes_max)?;
        let size_bytes: usize = entries.iter().map(Entry::size_bytes).sum();
        // The engine returns at least one entry, however large it is.
        if !reservation.grow(size_bytes.saturating_sub(bytes_max)) {
            return Err(NotInMemory);
        }
        for entry in &mut entries {
            let part = reservation.split(entry.size_bytes() as u64).ok_or(NotInMemory)?;
            entry.payload = part.hold(std::mem::take(&mut entry.payload));
        }
        Ok(entries)
    }

    fn read_position(&mut self, index: Index) -> Result<LogPosition, NotInMemory> {
        self.read(index, index, usize::MAX).map(|entries| entries[0].position())
    }
}

impl EngineLog<'_> {
    /// Reads at least one entry.
    fn read(&mut self, first: Index, last: Index, bytes_max: usize) -> Result<Vec<Entry>, NotInMemory> {
        match self.shared.log.read_entries(self.region_id, first, last, bytes_max) {
            Ok(entries) if !entries.is_empty() => Ok(entries),
            Ok(_) => Err(NotInMemory),
            Err(error) => {
                self.failure = Some(error);
                Err(NotInMemory)
            }
        }
    }
}

impl Peer {
    /// Adds to `out` the messages, writes and committed entries of this peer. `ready` only lends its memory.
    pub(crate) fn collect_ready(
        &mut self,
        now: Now,
        shared: &Shared,
        others: &OtherStores,
        ready: &mut Ready,
        out: &mut RoundOutput,
    ) {
        for count in 0.. {
            if !self.group.has_ready() {
                break;
            } else if count == READIES_PER_ROUND_MAX {
                out.unfinished.push(self.region_id);
                break;
            }
            let mut log = EngineLog { shared, region_id: self.region_id, failure: None };
            self.group.ready_into(now.monotonic, &mut log, ready);
            if let Some(failure) = log.failure {
                Isolator::new(shared).on_unreadable_log(self.region_id, &failure);
            }
            self.on_ready(now.monotonic, shared, others, ready, out);
        }
        self.group.release_entries(shared.ledger.is_tight());
        operation::advance(self, now.monotonic, shared, out);
    }

    /// Lets this peer apply several entries at once, if nobody waits for them: most of an entry's cost on a follower is that of reaching
    /// its region. Any visit without new entries ends the wait, so elections, operations and reads never meet it.
    pub(crate) fn gather_committed(&mut self, is_allowed: bool) {
        let may_wait = is_allowed
            && !self.is_leader()
            && self.region_id != RegionId::PLACEMENT
            && !self.has_work()
            && self.view.read(|view| !view.has_replica_readers && view.journal.is_none());
        self.group.gather_committed(may_wait);
    }

    fn on_ready(
        &mut self,
        now: Instant,
        shared: &Shared,
        others: &OtherStores,
        ready: &mut Ready,
        out: &mut RoundOutput,
    ) {
        if let Some(change) = ready.role_change {
            self.on_role_change(now, change);
        }
        assert!(!self.is_quarantined || ready.committed.is_empty(), "a peer in quarantine applies nothing");
        if self.is_silenced(shared) {
            ready.messages.clear();
            ready.messages_after_persist.clear();
        }
        let replicated_index = self.group.replicated_index().unwrap_or_default();
        for message in ready.messages.drain(..) {
            self.send(message, replicated_index, others, &mut out.messages);
        }
        for message in ready.messages_after_persist.drain(..) {
            self.send(message, replicated_index, others, &mut out.messages_after_persist);
        }
        for state in &ready.reads {
            if let Some((index, read)) = self.on_read_state(*state) {
                let read = Box::new(read);
                out.applies
                    .push((self.region_id, ApplyMail::Await { region_id: self.region_id, index, read }));
            }
        }
        operation::on_ready(self, now, shared, ready, out);
        for lost in &ready.memory_lost {
            tracing::error!(
                region = self.region_id.0,
                peer = lost.0,
                "a replica has lost entries that it had acknowledged: the disk of its store is faulty; remove that \
                 store, and let the region get another replica"
            );
        }
        self.note_divergence(shared, ready);
        if ready.must_persist() {
            self.persist(now, ready, out);
        }
        self.hand_over_committed(now, std::mem::take(&mut ready.committed), out);
    }

    /// Adds the Ready's durable part to the round's batch.
    fn persist(&mut self, now: Instant, ready: &mut Ready, out: &mut RoundOutput) {
        let is_changed = ready.hard_state.is_some() || !ready.entries.is_empty() || ready.snapshot.is_some();
        if is_changed {
            let mut write = LogWrite {
                region_id: self.region_id,
                previous_last_index: self.written_index,
                raft_state: self.needs_state_written(ready).then(|| self.raft_state()),
                ..LogWrite::default()
            };
            out.is_synced |=
                ready.is_hard_state_urgent || !ready.entries.is_empty() || ready.snapshot.is_some();
            if let Some(meta) = &ready.snapshot {
                write.is_cleared = true;
                write.previous_last_index = Index(0);
                self.written_index = meta.position.index;
                self.log_age = None;
                if let Some(requests) = &mut self.requests {
                    requests.proposals.abandon_stale();
                }
            }
            if let Some(last) = ready.entries.last() {
                self.log_age.get_or_insert_default().on_written(now, &ready.entries);
                self.written_index = last.index;
            }
            write.entries = std::mem::take(&mut ready.entries);
            out.batch.writes.push(write);
        }
        out.persisted.push((self.region_id, ready.number));
    }

    /// Returns whether the Raft state has to be written with this Ready. Entries that only extend the log need none: a
    /// start finds the end of the log, and the commit index in the last state is a lower bound. While the log holds
    /// more than one configuration, each state repeats them, for the last one may not have been committed when the
    /// state before was written.
    fn needs_state_written(&self, ready: &Ready) -> bool {
        let extends = ready.entries.first().is_some_and(|first| first.index == self.written_index.next());
        ready.is_hard_state_urgent
            || ready.snapshot.is_some()
            || !extends
            || self.group.configurations().len() > 1
    }

    /// Takes the news that the Readies up to this number are durable.
    pub(crate) fn on_persisted(&mut self, now: Instant, number: u64, out: &mut RoundOutput) {
        self.group.on_persisted(now, number);
        if let Some(requests) = &mut self.requests {
            requests.proposals.on_durable(now, self.group.persisted_index());
        }
        operation::on_persisted(self, number, out);
    }

    fn hand_over_committed(&mut self, now: Instant, entries: Vec<Entry>, out: &mut RoundOutput) {
        if entries.is_empty() {
            return;
        }
        let proposals = self.take_committed(now, &entries);
        let committed = CommittedEntries { region_id: self.region_id, entries, proposals };
        out.applies.push((self.region_id, ApplyMail::Commit(committed)));
    }

    fn on_role_change(&mut self, now: Instant, change: RoleChange) {
        let (is_campaign, is_victory) =
            (change.role == raft::Role::Candidate, change.role == raft::Role::Leader);
        metrics::counter!(telemetry::names::RAFT_ELECTIONS).increment(u64::from(is_campaign));
        metrics::counter!(telemetry::names::RAFT_ELECTIONS_WON).increment(u64::from(is_victory));
        // Not louder: a store that starts has thousands of these.
        tracing::debug!(
            region = self.region_id.0,
            peer = self.me.id.0,
            term = change.term.0,
            leader = change.leader.map(|leader| leader.0),
            "role is {:?}",
            change.role
        );
        if change.role != raft::Role::Leader {
            let not_leader = self.not_leader();
            if let Some(requests) = &mut self.requests {
                requests.proposals.on_leadership_lost(now, &not_leader);
            }
            operation::on_leadership_lost(self, now);
        }
    }

    fn send(
        &mut self,
        message: raft::Message,
        replicated_index: Index,
        others: &OtherStores,
        outbox: &mut Outbox,
    ) {
        let Some(to) = self.find_identity(message.to) else {
            tracing::debug!(to = message.to.0, "drop a message: no address known for the replica's store");
            return;
        };
        let range = self.range_for(message.to);
        outbox.push_raft(RaftEnvelope {
            region_id: self.region_id,
            from: self.me,
            to,
            range,
            replicated_index,
            is_quarantined: self.is_quarantined,
            sync_mark: None,
            support_epoch: lease::support_epoch(self, &message, others.health_of(to.store_id)),
            message,
        });
    }

    /// Ends the peer's round. Updates the view that other threads read, before anything of this round leaves the store.
    pub(crate) fn publish(&mut self, now: Instant, wall_lead_ms: impl Fn(Instant) -> i64) {
        self.is_touched = false;
        self.refresh_identity();
        // A removed peer hears of no new leader: it must not send clients to the old one for ever.
        let leader = self.leader_identity().filter(|_| !self.contact.is_leaderless);
        let term = self.group.term();
        let commit_index = self.group.commit_index();
        let applied_index = self.group.applied_index();
        let lease = self.group.lease(now).filter(|_| !self.is_quarantined).map(|lease| LeaseView {
            term: lease.term,
            until: lease.until,
            wall_lead_ms: wall_lead_ms(lease.sent_at),
        });
        let changes = self.group.configurations().iter().rev().map(|(index, _)| *index);
        let blocked = changes.into_iter().find(|index| *index > applied_index && *index <= commit_index);
        let blocked = blocked.max(self.operations.settle(applied_index, commit_index));
        let (me, last, is_asleep) = (self.me, self.group.last(), self.is_asleep());
        let overload = self.judge_overload(now);
        let supporters = lease::supporters(self);
        self.view.update(|view| {
            view.peer = me;
            view.overload = overload;
            view.last = last;
            let was_asleep = std::mem::replace(&mut view.is_asleep, is_asleep);
            if is_asleep && !view.was_read {
                view.time.on_sleep();
            }
            view.has_replica_readers &= was_asleep || !is_asleep;
            view.leader = leader;
            view.term = term;
            view.commit_index = commit_index;
            view.lease = lease;
            if view.supporters.as_ref().map(Arc::as_ptr) != supporters.map(Arc::as_ptr) {
                view.supporters = supporters.cloned();
            }
            view.lease_blocked_to = view.lease_blocked_to.max(blocked.unwrap_or(Index(0)));
            if self.is_quarantined {
                assert!(view.is_quarantined, "read workers know of a quarantine");
                assert!(
                    view.lease.is_none() && view.supporters.is_none(),
                    "a peer in quarantine has no lease"
                );
            }
        });
    }

    /// Gives this peer the role of the last configuration in its log.
    fn refresh_identity(&mut self) {
        let last = self.group.configurations().last();
        if let Some(me) = last.and_then(|(_, change)| change.peers.iter().find(|peer| peer.id == self.me.id))
        {
            self.me = *me;
        }
    }

    /// Returns the range for a message to a peer that may not exist yet. A long one goes only on request: followers seldom hear of
    /// each other, so their votes would fill a narrow link just when it has lost a heartbeat.
    fn range_for(&mut self, to: PeerId) -> Option<KeyRange> {
        if self.has_answered(to) {
            return None;
        }
        let range = self.range();
        let is_short = range.start_key.len() + range.end_key.len() <= UNREQUESTED_RANGE_BYTES_MAX;
        let is_requested = self.hints.as_mut().is_some_and(|hints| hints.range_requests.remove(&to));
        (is_short || is_requested).then_some(range)
    }
}
