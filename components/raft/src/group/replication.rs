//! Replication by a leader: its own entries, the answers of other peers, the commit index, and the messages of a Ready.

use bytes::Bytes;
use types::{Entry, EntryKind, Index, Instant, LogPosition, PeerId};

use super::{
    RaftGroup, Refused,
    state::{Leader, Outbox, Retry, RoleState},
};
use crate::{
    Echo, LogReader, Message, MessageBody, NotInMemory, OwnOptions,
    limits::READ_RETRY,
    log::{Log, Search},
    progress::{Progress, ProgressState, Rejected},
};

impl RaftGroup {
    /// Appends an entry that this leader makes.
    pub(super) fn append_own(&mut self, kind: EntryKind, payload: Bytes) -> LogPosition {
        if let RoleState::Leader(leader) = &mut self.role {
            leader.uncommitted_bytes += payload.len() + Entry::OVERHEAD_BYTES;
            leader.last_urgent = self.log.last().index.next();
        }
        self.log.append(self.hard_state.term, kind, payload)
    }

    pub(super) fn on_append_accepted(
        &mut self,
        now: Instant,
        from: PeerId,
        match_index: Index,
        echo: Echo,
    ) -> Refused {
        if match_index > self.log.last().index {
            return Err("it acknowledges an entry that was never sent");
        }
        let truncated = self.log.truncated().index;
        let Some(progress) = self.heard(now, from, echo)? else { return Ok(()) };
        if progress.has_forgotten_since(echo) {
            return Err("the peer has since lost the entries that it acknowledges here");
        }
        if progress.on_accepted(now, match_index, truncated) {
            self.advance_commit(now);
            self.continue_transfer(now);
        }
        self.confirm_reads();
        Ok(())
    }

    pub(super) fn on_append_rejected(
        &mut self,
        now: Instant,
        from: PeerId,
        (prev_index, last_index, hint): (Index, Index, LogPosition),
        echo: Echo,
    ) -> Refused {
        let truncated = self.log.truncated().index;
        let Some(progress) = self.heard(now, from, echo)? else { return Ok(()) };
        match progress.on_rejected(prev_index, last_index, hint, echo, truncated) {
            Rejected::Stale | Rejected::Probe => {}
            Rejected::Forgotten => self.report_memory_loss(from),
            Rejected::Empty => {
                progress.become_snapshot();
                self.outbox.queues().snapshot_wanted.push(from);
            }
        }
        // A rejection in this term confirms the leadership just as an acceptance does.
        self.confirm_reads();
        Ok(())
    }

    pub(super) fn on_heartbeat_response(
        &mut self,
        now: Instant,
        from: PeerId,
        echo: Echo,
        last_index: Index,
    ) -> Refused {
        let interval = self.options.behaviour.heartbeat_interval;
        let Some(progress) = self.heard(now, from, echo)? else { return Ok(()) };
        if progress.on_heartbeat_answered(now, echo, last_index, interval) {
            self.report_memory_loss(from);
        }
        self.confirm_reads();
        Ok(())
    }

    /// Reports that a peer no longer has entries that it acknowledged. From now on only its new acknowledgements count.
    fn report_memory_loss(&mut self, peer: PeerId) {
        tracing::warn!(peer = %self.options.id, from = %peer, "a peer has lost entries that it acknowledged as durable");
        self.outbox.queues().memory_lost.push(peer);
    }

    /// Commits the entries that a quorum has made durable, if the last of them is of this term (Raft, 5.4.2: an older
    /// entry on a majority may still be overwritten). This peer's own log counts only as far as it is durable, and only
    /// if this peer votes.
    pub(super) fn advance_commit(&mut self, now: Instant) {
        let RoleState::Leader(leader) = &mut self.role else { return };
        let own = (self.options.id, self.log.persisted());
        let commit = leader.quorum(self.configurations.in_force(), own, |progress| progress.match_index);
        let earlier = self.hard_state.commit;
        if commit < leader.first_index || commit <= earlier {
            return;
        }
        leader.uncount(&self.log, earlier, commit);
        self.set_commit(commit);
        self.after_commit(now);
    }

    /// Returns whether a Ready would contain messages about the log.
    pub(super) fn wants_to_send(&self) -> bool {
        let RoleState::Leader(leader) = &self.role else { return false };
        let wants = |progress: &Progress| {
            let is_on_disk = progress.search.is_some() || progress.next_index.prev() < self.log.base().index;
            progress.wants_heartbeat
                || (wants_append(&self.options, &self.log, progress)
                    && !(is_on_disk && self.retry.is_waiting()))
                || (progress.search.is_some() && !self.retry.is_waiting())
                || wants_commit(progress, self.hard_state.commit.min(leader.last_urgent))
        };
        leader.progress.iter().any(wants)
    }

    /// Makes the messages that peers need now, in order of their ids.
    pub(super) fn replicate(
        &mut self,
        now: Instant,
        reader: &mut dyn LogReader,
        messages: &mut Vec<Message>,
    ) {
        self.begin_read_attempt();
        self.update_rest(now);
        let RoleState::Leader(leader) = &mut self.role else { return };
        let echo = leader.echo(now);
        let mut sender = Sender {
            options: &self.options,
            term: self.hard_state.term,
            commit: self.hard_state.commit,
            last_urgent: leader.last_urgent,
            log: &self.log,
            reader,
            outbox: &mut self.outbox,
            messages,
            echo,
            now,
        };
        let mut is_waiting = false;
        for progress in &mut leader.progress {
            is_waiting |= sender.send_to(progress).is_err();
        }
        if is_waiting {
            self.retry = Retry::at(now + READ_RETRY);
        }
    }

    /// Records an answer of a peer in this term and returns the peer's progress, or `None` if this peer does not lead.
    fn heard(
        &mut self,
        now: Instant,
        from: PeerId,
        echo: Echo,
    ) -> Result<Option<&mut Progress>, &'static str> {
        let RoleState::Leader(leader) = &mut self.role else { return Ok(None) };
        if echo.sent_at > now || echo.nonce > leader.reads.nonce {
            return Err("it answers a message that this leader never sent");
        }
        let Leader { progress, led_since, .. } = &mut **leader;
        let Ok(at) = progress.binary_search_by_key(&from, |progress| progress.id) else {
            return Err("it is from outside the configuration");
        };
        // Each term numbers its read attempts from 1, so an echo of an earlier term could pass for one of this term.
        let is_of_this_term = echo.sent_at >= *led_since;
        progress[at].on_heard(now, if is_of_this_term { echo } else { Echo::default() });
        Ok(progress.get_mut(at))
    }
}

impl Leader {
    /// Subtracts this leader's entries behind `commit`, up to `last`, from its uncommitted bytes.
    pub(super) fn uncount(&mut self, log: &Log, commit: Index, last: Index) {
        let own = log.in_memory(commit.max(self.first_index.prev()), last);
        self.uncommitted_bytes = self.uncommitted_bytes.saturating_sub(own.map(Entry::size_bytes).sum());
    }
}

/// Returns whether there are entries to send to this peer, or an empty append with which to probe it.
fn wants_append(options: &OwnOptions, log: &Log, progress: &Progress) -> bool {
    let may_append = progress
        .append_bytes_max(options.behaviour.append_bytes_max, options.behaviour.inflight_bytes_max)
        .is_some();
    match progress.state {
        ProgressState::Probe { .. } => may_append,
        ProgressState::Replicate => {
            !progress.is_held
                && (progress.wants_nudge || (may_append && progress.next_index <= log.last().index))
        }
        ProgressState::Snapshot => false,
    }
}

/// Returns whether the peer could commit more if it knew the commit index. While appends to it are in flight, the next
/// one will carry the index, so that under load no message is sent for the commit index alone.
fn wants_commit(progress: &Progress, commit: Index) -> bool {
    let is_idle = progress.state == ProgressState::Replicate && !progress.has_inflight();
    is_idle && progress.match_index.min(commit) > progress.commit_sent
}

/// The maker of one leader's messages.
struct Sender<'a> {
    options: &'a OwnOptions,
    term: types::Term,
    commit: Index,
    last_urgent: Index,
    log: &'a Log,
    reader: &'a mut dyn LogReader,
    outbox: &'a mut Outbox,
    messages: &'a mut Vec<Message>,
    echo: Echo,
    now: Instant,
}

impl Sender<'_> {
    /// Sends everything that a peer needs now. An error means that a part of it waits for the log reader.
    fn send_to(&mut self, progress: &mut Progress) -> Result<(), NotInMemory> {
        let appended = self.send_appends(progress);
        // A store that stalls now and then gives no support, and only an answer lets a lost probe be repeated.
        progress.wants_heartbeat |=
            self.log.has_unoffered() && progress.is_long_silent(self.now, &self.options.behaviour);
        if progress.wants_heartbeat || wants_commit(progress, self.commit.min(self.last_urgent)) {
            self.send_heartbeat(progress);
        }
        appended
    }

    fn send_appends(&mut self, progress: &mut Progress) -> Result<(), NotInMemory> {
        self.resolve_search(progress)?;
        while wants_append(self.options, self.log, progress) {
            let prev_index = progress.next_index.prev();
            if prev_index < self.log.truncated().index {
                progress.become_snapshot();
                self.outbox.queues().snapshot_wanted.push(progress.id);
                break;
            }
            let prev = self.log.read_position(prev_index, self.reader)?;
            let bytes_max = progress.append_bytes_max(
                self.options.behaviour.append_bytes_max,
                self.options.behaviour.inflight_bytes_max,
            );
            let entries = match bytes_max.filter(|_| !progress.is_held) {
                Some(bytes_max) if progress.next_index <= self.log.last().index && !progress.has_probed => {
                    let (first, last) = (progress.next_index, self.log.last().index);
                    self.log.read_entries(first, last, bytes_max, self.reader)?
                }
                Some(_) | None => Vec::new(),
            };
            let last = entries.last().map_or(prev_index, |entry| entry.index);
            let bytes = entries.iter().map(Entry::size_bytes).sum();
            let body = MessageBody::Append { prev, entries, commit: self.commit, echo: self.echo };
            self.push(progress.id, body);
            progress.on_append_sent(self.now, last, bytes, self.commit);
        }
        Ok(())
    }

    /// Sends a heartbeat. It must not commit more than the peer is known to have.
    fn send_heartbeat(&mut self, progress: &mut Progress) {
        let commit = self.commit.min(progress.match_index);
        let echo = if progress.is_resting() { Echo::default() } else { self.echo };
        self.push(progress.id, MessageBody::Heartbeat { commit, echo });
        progress.on_heartbeat_sent(self.now, commit);
    }

    /// Looks up a rejection's hint in the log. The logs may meet at the last position whose term is not above the
    /// hint's. Terms ascend, so this is a binary search.
    fn resolve_search(&mut self, progress: &mut Progress) -> Result<(), NotInMemory> {
        let Some(search) = &mut progress.search else { return Ok(()) };
        let mut high = search.high.min(self.log.last().index);
        let low = search.low.max(self.log.truncated().index);
        match self.log.search(high, search.term) {
            Search::Found(position) => high = position.index,
            Search::Below(index) => {
                high = index;
                let mut reached = low;
                while reached < high {
                    let middle = Index(high.0 - (high.0 - reached.0) / 2);
                    if self.log.read_position(middle, self.reader)?.term <= search.term {
                        reached = middle;
                    } else {
                        high = middle.prev();
                        search.high = high;
                    }
                }
            }
        }
        // Below `low` the logs are known to match, or the leader's log does not reach. If even the hint lies before the
        // beginning of the log, the peer needs a snapshot.
        let is_behind = high < self.log.truncated().index;
        progress.next_index = if is_behind { high.next() } else { high.max(low).next() };
        progress.search = None;
        Ok(())
    }

    fn push(&mut self, to: PeerId, body: MessageBody) {
        self.messages.push(Message { from: self.options.id, to, term: self.term, body });
    }
}
