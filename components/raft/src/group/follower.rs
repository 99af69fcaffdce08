//! The handling of appends, heartbeats and snapshots by a follower.

use types::{Chain, ConfigurationChange, Entry, EntryKind, Index, Instant, LogPosition, PeerId, Term};

use super::{RaftGroup, Refused, state::Retry};
use crate::{
    Echo, LogReader, Message, MessageBody, NotInMemory, SnapshotMeta,
    limits::{INDEX_MAX, PARKED_MAX},
    log::Search,
};

/// The relation of an append to the log.
enum Fit {
    /// The logs are equal up to this position. The append's entries behind it are new.
    After(LogPosition),
    /// The log has no entry at `prev`, or one of another term. No position above this one can match.
    Conflict(LogPosition),
    /// Index and term are equal, but the contents differ.
    ChainMismatch,
    /// The leader lacks an entry that is committed here.
    Contradiction,
}

impl RaftGroup {
    /// Handles an append from the leader that this peer follows.
    pub(super) fn on_append(
        &mut self,
        from: PeerId,
        prev: LogPosition,
        entries: Vec<Entry>,
        commit: Index,
        echo: Echo,
        reader: &mut dyn LogReader,
    ) -> Refused {
        check_received(prev, &entries, self.hard_state.term)?;
        let last_sent = entries.last().map_or(prev.index, |entry| entry.index);
        if self.log.is_uninitialised() {
            self.reject_append(from, prev, LogPosition::default(), echo);
            return Ok(());
        }
        if last_sent <= self.hard_state.commit && prev.index < self.hard_state.commit {
            // These entries are committed here, so they are equal (leader completeness) and need no comparison.
            self.accept_append(from, self.hard_state.commit.min(self.log.persisted()), echo);
            return Ok(());
        }
        match self.fit(prev, &entries, reader) {
            Ok(Fit::After(equal)) => {
                self.append_received(entries, equal)?;
                // The commit index may rise only as far as this message has verified the log.
                self.set_commit(commit.min(last_sent));
                self.accept_append(from, last_sent, echo);
            }
            Ok(Fit::Conflict(hint)) => self.reject_append(from, prev, hint, echo),
            Ok(Fit::Contradiction) => {
                if !std::mem::replace(&mut self.has_diverged, true) {
                    self.outbox.queues().contradicted_by = Some(from);
                }
                return Err("it contradicts a committed entry");
            }
            Ok(Fit::ChainMismatch) => {
                // There is no answer: after a rejection the leader would probe below the difference, and match there.
                self.report_divergence(from);
            }
            Err(NotInMemory) => {
                self.park(from, self.hard_state.term, MessageBody::Append { prev, entries, commit, echo })
            }
        }
        Ok(())
    }

    pub(super) fn on_heartbeat(&mut self, from: PeerId, commit: Index, echo: Echo) {
        let last_index = self.log.last().index;
        // The leader has capped the commit index at what this peer acknowledged in this term. If this peer's log is
        // shorter, it has lost entries, and its answer shows that.
        if commit <= last_index {
            self.set_commit(commit);
        }
        if !self.is_fortifying() || echo.wants_answer() {
            self.reply(from, MessageBody::HeartbeatResponse { echo, last_index });
        }
    }

    /// Handles a snapshot that has arrived at the local store. The leader sent it in this term or an earlier one.
    pub(super) fn on_snapshot(
        &mut self,
        from: PeerId,
        term: Term,
        meta: SnapshotMeta,
        reader: &mut dyn LogReader,
    ) -> Refused {
        if matches!(self.role, super::RoleState::Leader(_)) {
            return Err("a leader installs no snapshot");
        }
        let position = meta.position;
        if position.index == Index(0)
            || position.index >= Index(INDEX_MAX)
            || position.term > self.hard_state.term
        {
            return Err("no snapshot has such a position");
        }
        if meta.configuration.0 > position.index || meta.configuration.1.check().is_err() {
            return Err("the snapshot's configuration is not well formed");
        }
        if position.index <= self.hard_state.commit {
            self.accept_snapshot(self.hard_state.commit.min(self.log.persisted()));
            return Ok(());
        }
        let is_in_log = position.index <= self.log.last().index;
        match is_in_log.then(|| self.log.read_position(position.index, reader)) {
            Some(Ok(own)) if own.term == position.term => {
                if own.chain != position.chain {
                    self.report_divergence(from);
                    return Err("the logs differ at equal index and term");
                }
                self.set_commit(position.index);
                self.accept_snapshot(position.index.min(self.log.persisted()));
            }
            // The log above the snapshot may be equal to the leader's and already acknowledged, so the snapshot must
            // not replace it unread.
            Some(Err(NotInMemory)) => self.park(from, term, MessageBody::Snapshot { meta }),
            Some(Ok(_)) | None => {
                self.install(meta);
                self.accept_snapshot(position.index);
            }
        }
        Ok(())
    }

    /// Forgets the snapshots that wait for a read of the log: the local store has deleted their data, so the leader
    /// must send them again.
    pub fn forget_parked_snapshots(&mut self) {
        if self.outbox.peek().is_some_and(|queues| !queues.parked.is_empty()) {
            let parked = &mut self.outbox.queues().parked;
            parked.retain(|message| !matches!(message.body, MessageBody::Snapshot { .. }));
        }
    }

    /// Handles again the messages that had to wait for the disk. It reads single positions, because memory may not hold the
    /// entries that they ask about.
    pub(super) fn resume_parked(&mut self, now: Instant, reader: &mut dyn LogReader) {
        if self.has_parked() {
            for message in self.outbox.take_parked() {
                self.step_with(now, message, reader);
            }
        }
        if self.has_parked() {
            self.retry = Retry::at(now + crate::limits::READ_RETRY);
        }
    }

    pub(super) fn has_parked(&self) -> bool {
        self.outbox.peek().is_some_and(|queues| !queues.parked.is_empty())
    }

    /// Raises the commit index to `commit`, unless it is already higher.
    pub(super) fn set_commit(&mut self, commit: Index) {
        if commit > self.hard_state.commit {
            assert!(commit <= self.log.last().index, "what is not in the log is not committed");
            self.hard_state.commit = commit;
        }
    }

    /// Reports that this log differs from that of the leader `from` at an equal index and term. One report a term suffices:
    /// the leader repeats its message with every heartbeat.
    fn report_divergence(&mut self, from: PeerId) {
        if !std::mem::replace(&mut self.has_diverged, true) {
            self.outbox.queues().diverged_from = Some(from);
        }
    }

    fn install(&mut self, meta: SnapshotMeta) {
        self.has_diverged = false;
        let position = meta.position;
        self.log.reset(position, self.hard_state.commit);
        self.persistence.on_truncated(self.hard_state.commit);
        self.hard_state.commit = position.index;
        self.handed_out = position.index;
        self.configurations = crate::configurations::Configurations::new(vec![meta.configuration.clone()]);
        // These acknowledgements concern the log that the snapshot has replaced.
        self.drop_acknowledgements();
        self.outbox.queues().snapshot = Some(meta);
    }

    fn fit(
        &self,
        prev: LogPosition,
        entries: &[Entry],
        reader: &mut dyn LogReader,
    ) -> Result<Fit, NotInMemory> {
        let (commit, last) = (self.hard_state.commit, self.log.last());
        if prev.index > last.index {
            return self.conflict_hint(prev, reader).map(Fit::Conflict);
        }
        let up_to = |index| &entries[..entries.partition_point(|entry| entry.index <= index)];
        let is_sent =
            |own: LogPosition| own.term == up_to(own.index).last().map_or(prev.term, |entry| entry.term);
        // Entries up to the commit index are equal, so the comparison begins there.
        let anchor = self.log.read_position(prev.index.max(commit), reader)?;
        if !is_sent(anchor) {
            return if anchor.index == commit {
                Ok(Fit::Contradiction)
            } else {
                self.conflict_hint(prev, reader).map(Fit::Conflict)
            };
        }
        let last_shared = up_to(last.index).last().map_or(prev.index, |entry| entry.index);
        let equal = self.log.find_last(anchor, last_shared, reader, is_sent)?;
        // A chain covers all entries before it.
        let link =
            |chain: Chain, entry: &Entry| chain.link(entry.index, entry.term, entry.kind, &entry.payload);
        let chain = up_to(equal.index).iter().fold(prev.chain, link);
        Ok(if chain == equal.chain { Fit::After(equal) } else { Fit::ChainMismatch })
    }

    /// Appends the entries behind `equal`, in the place of any that the log holds there.
    fn append_received(&mut self, entries: Vec<Entry>, equal: LogPosition) -> Refused {
        let start = entries.partition_point(|entry| entry.index <= equal.index);
        let new = &entries[start..];
        let mut changes = Vec::new();
        for entry in new.iter().filter(|entry| entry.kind == EntryKind::Configuration) {
            let change = ConfigurationChange::decode(&entry.payload)
                .map_err(|_| "it holds a malformed configuration")?;
            changes.push((entry.index, change));
        }
        let Some(first) = new.first() else { return Ok(()) };
        if first.index <= self.log.last().index {
            self.log.truncate_after(equal, self.hard_state.commit);
            self.persistence.on_truncated(first.index.prev());
            self.configurations.truncate_from(first.index);
        }
        for entry in entries.into_iter().skip(start) {
            self.log.append_received(entry);
        }
        for (index, change) in changes {
            self.configurations.append(index, change);
        }
        Ok(())
    }

    /// Returns the highest position that can match the leader's log: above it, the log has no entry, or only entries of
    /// terms that the leader cannot have there.
    fn conflict_hint(
        &self,
        prev: LogPosition,
        reader: &mut dyn LogReader,
    ) -> Result<LogPosition, NotInMemory> {
        let commit = self.hard_state.commit;
        match self.log.search(prev.index.prev(), prev.term) {
            Search::Found(hint) if hint.index >= commit => Ok(hint),
            // The committed part matches, so the search need not look further down.
            Search::Found(LogPosition { index, .. }) | Search::Below(index) => {
                let committed = self.log.read_position(commit, reader)?;
                self.log.find_last(committed, index, reader, |own| own.term <= prev.term)
            }
        }
    }

    fn accept_append(&mut self, to: PeerId, match_index: Index, echo: Echo) {
        let body = MessageBody::AppendAccepted { match_index, echo };
        if match_index <= self.log.persisted() {
            self.reply(to, body);
            return;
        }
        // A later acknowledgement replaces an earlier one that still waits for the disk.
        if let Some(Message { to: waiting_to, term, body: waiting, .. }) =
            self.outbox.queues().messages_after_persist.last_mut()
            && *waiting_to == to
            && *term == self.hard_state.term
            && let MessageBody::AppendAccepted { match_index: waiting_match, echo: waiting_echo } = waiting
        {
            *waiting_match = match_index.max(*waiting_match);
            waiting_echo.nonce = waiting_echo.nonce.max(echo.nonce);
            waiting_echo.sent_at = waiting_echo.sent_at.max(echo.sent_at);
            return;
        }
        let message = Message { from: self.options.id, to, term: self.hard_state.term, body };
        self.outbox.queues().messages_after_persist.push(message);
    }

    fn reject_append(&mut self, to: PeerId, prev: LogPosition, hint: LogPosition, echo: Echo) {
        let last_index = self.log.last().index;
        self.reply(to, MessageBody::AppendRejected { prev_index: prev.index, last_index, hint, echo });
    }

    /// Tells the leader, if one is known, up to which index the log matches after a snapshot.
    fn accept_snapshot(&mut self, match_index: Index) {
        if let Some(leader) = self.leader().filter(|leader| *leader != self.options.id) {
            self.accept_append(leader, match_index, Echo::default());
        }
    }

    fn park(&mut self, from: PeerId, term: Term, body: MessageBody) {
        if self.outbox.peek().is_none_or(|queues| queues.parked.len() < PARKED_MAX) {
            let message = Message { from, to: self.options.id, term, body };
            self.outbox.queues().parked.push(message);
        }
    }

    /// Drops the acknowledgements that still wait for the disk: they may concern entries that will never be durable
    /// here.
    pub(super) fn drop_acknowledgements(&mut self) {
        if self.outbox.peek().is_some() {
            let waiting = &mut self.outbox.queues().messages_after_persist;
            waiting.retain(|message| !matches!(message.body, MessageBody::AppendAccepted { .. }));
        }
    }
}

/// Checks that an append is well formed, regardless of the log.
fn check_received(prev: LogPosition, entries: &[Entry], term: Term) -> Refused {
    if prev.index >= Index(INDEX_MAX) || prev.term > term {
        return Err("no leader of this term has such a log");
    }
    let mut last = (prev.index, prev.term);
    for entry in entries {
        if entry.index != last.0.next() || entry.term < last.1 || entry.term > term {
            return Err("its entries do not follow one another");
        }
        last = (entry.index, entry.term);
    }
    Ok(())
}
