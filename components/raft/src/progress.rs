//! A leader's knowledge of one peer.

use std::{collections::VecDeque, time::Duration};

use types::{Index, Instant, LogPosition, PeerId, Term};

use crate::{
    Behaviour, Echo, Fortification, PeerStatus, Replication,
    limits::{
        ANSWER_WAIT_HEARTBEATS, COMMIT_STEP_HEARTBEATS, COMMIT_STEP_MAX, INFLIGHT_APPENDS_MAX,
        LAGGING_PAUSE_MAX, PROBE_BYTES_MAX, QUICK_SNAPSHOT_RETRIES,
    },
};

/// The way in which the leader sends entries to a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum ProgressState {
    /// The leader does not know where the logs differ. It sends one append at a time until the peer accepts one.
    Probe {
        /// True if a probe is in flight, or is useless until the peer has been heard.
        is_paused: bool,
    },
    /// The logs match up to the last entry sent. Appends follow one another without waiting for answers.
    Replicate,
    /// The peer needs entries that the log no longer has, so a snapshot is being sent.
    Snapshot,
}

/// An append that the peer has not acknowledged yet.
#[derive(Clone, Copy, Debug, Hash)]
struct Inflight {
    last: Index,
    bytes: usize,
    sent_at: Instant,
}

/// A rejection's hint that is still to be looked up in the leader's log. The next `prev` is the last position in `[low,
/// high]` whose term is at most `term`. The search may read the log from disk, and continues later if an entry is not
/// available.
#[derive(Clone, Copy, Debug, Hash)]
pub(crate) struct HintSearch {
    pub(crate) low: Index,
    pub(crate) high: Index,
    pub(crate) term: Term,
}

/// The leader's view of one peer.
#[derive(Clone, Debug, Hash)]
pub(crate) struct Progress {
    pub(crate) id: PeerId,
    /// The highest index up to which the peer has acknowledged an equal, durable log.
    pub(crate) match_index: Index,
    /// The next index to send.
    pub(crate) next_index: Index,
    pub(crate) state: ProgressState,
    /// Boxed because it is rare, while a leader keeps one progress for each peer, even at rest.
    pub(crate) search: Option<Box<HintSearch>>,
    inflight: VecDeque<Inflight>,
    inflight_bytes: usize,
    /// The highest commit index that was sent in a message with which the peer could use it.
    pub(crate) commit_sent: Index,
    /// True if the next Ready must contain a heartbeat.
    pub(crate) wants_heartbeat: bool,
    /// True if an empty append must be sent. Its answer shows whether an append or its acknowledgement was lost.
    pub(crate) wants_nudge: bool,
    /// True if a probe at `next_index` has had entries. Its repetitions have none, because it may still be on a narrow link.
    pub(crate) has_probed: bool,
    /// True while the peer's store accepts no entries. The peer gets only empty probes.
    pub(crate) is_held: bool,
    /// The snapshots in a row that have failed.
    failure_count: u8,
    /// The time of the last message that asks for an answer.
    sent_at: Instant,
    /// The time of the last heartbeat.
    heartbeat_at: Instant,
    /// The heartbeats since the peer has last rested, acknowledged a new entry, or got a new chance to. A change of state alone
    /// is no progress: a peer that drops entries still accepts empty probes.
    pub(crate) heartbeat_count: u8,
    /// The start of the peer's silence: its last answer, or the first message after a rest. [`Instant::MAX`] during a rest.
    pub(crate) heard_at: Instant,
    /// The time of the peer's last answer.
    pub(crate) answered_at: Instant,
    /// The last time at which `match_index` rose.
    matched_at: Instant,
    /// Until then a probe waits for the peer to install a snapshot that its store has received, or after one that has failed.
    paused_until: Instant,
    /// The time at which the leader made the message whose answer showed that the peer had lost acknowledged entries.
    /// Zero if there was none.
    forgot_at: Instant,
    /// The newest echo that the peer has returned.
    pub(crate) echo: Echo,
    pub(crate) fortification: Fortification,
}

impl From<&Progress> for PeerStatus {
    fn from(progress: &Progress) -> PeerStatus {
        PeerStatus {
            id: progress.id,
            match_index: progress.match_index,
            next_index: progress.next_index,
            replication: match progress.state {
                ProgressState::Probe { .. } => Replication::Probe,
                ProgressState::Replicate => Replication::Replicate,
                ProgressState::Snapshot => Replication::Snapshot,
            },
            inflight_bytes: progress.inflight_bytes,
            heard_at: progress.heard_at,
        }
    }
}

/// The leader's reaction to a rejection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Rejected {
    /// The rejection is outdated and needs no reaction.
    Stale,
    /// The leader probes at a lower index.
    Probe,
    /// The peer has no log and needs a snapshot.
    Empty,
    /// The peer has lost entries that it acknowledged.
    Forgotten,
}

impl Progress {
    /// Returns the progress of an unknown peer. `now` counts as its first answer, so that a new leader or a new peer
    /// gets a whole election timeout.
    pub(crate) fn new(id: PeerId, next_index: Index, now: Instant) -> Progress {
        Progress {
            id,
            match_index: Index(0),
            next_index,
            state: ProgressState::Probe { is_paused: false },
            search: None,
            inflight: VecDeque::new(),
            inflight_bytes: 0,
            commit_sent: Index(0),
            wants_heartbeat: false,
            wants_nudge: false,
            has_probed: false,
            is_held: false,
            failure_count: 0,
            sent_at: now,
            heartbeat_at: now,
            heartbeat_count: 0,
            heard_at: now,
            answered_at: now,
            matched_at: now,
            paused_until: Instant::ZERO,
            forgot_at: Instant::ZERO,
            echo: Echo::default(),
            fortification: Fortification::default(),
        }
    }

    /// Returns the most bytes of entries that the next append may hold, or `None` if none may be sent now.
    pub(crate) fn append_bytes_max(
        &self,
        append_bytes_max: usize,
        inflight_bytes_max: usize,
    ) -> Option<usize> {
        match self.state {
            ProgressState::Probe { is_paused } => {
                (!is_paused && self.search.is_none()).then_some(PROBE_BYTES_MAX.min(append_bytes_max))
            }
            ProgressState::Replicate => {
                let room = inflight_bytes_max.saturating_sub(self.inflight_bytes);
                let may_send =
                    self.inflight.is_empty() || (room > 0 && self.inflight.len() < INFLIGHT_APPENDS_MAX);
                may_send.then_some(append_bytes_max.min(room.max(1)))
            }
            ProgressState::Snapshot => None,
        }
    }

    /// Releases unused capacity.
    pub(crate) fn shrink(&mut self) {
        self.inflight.shrink_to_fit();
    }

    /// Returns whether appends are in flight.
    pub(crate) fn has_inflight(&self) -> bool {
        !self.inflight.is_empty()
    }

    /// Records that an append up to `last` was sent.
    pub(crate) fn on_append_sent(&mut self, now: Instant, last: Index, bytes: usize, commit: Index) {
        match &mut self.state {
            ProgressState::Probe { is_paused } => {
                (*is_paused, self.has_probed) = (true, self.has_probed || bytes > 0)
            }
            ProgressState::Replicate => {
                if last >= self.next_index {
                    self.inflight.push_back(Inflight { last, bytes, sent_at: now });
                    self.inflight_bytes += bytes;
                    self.next_index = last.next();
                }
                self.commit_sent = self.commit_sent.max(commit.min(last));
            }
            ProgressState::Snapshot => {}
        }
        self.wants_nudge = false;
        self.sent_at = now;
    }

    /// Records that a heartbeat with this commit index was sent.
    pub(crate) fn on_heartbeat_sent(&mut self, now: Instant, commit: Index) {
        self.commit_sent = self.commit_sent.max(commit);
        self.wants_heartbeat = false;
        if !self.is_resting() {
            (self.sent_at, self.heartbeat_at) = (now, now);
            self.heartbeat_count = self.heartbeat_count.saturating_add(1);
        }
    }

    /// Returns the time at which the next heartbeat is due. Usually this is one interval after the last message. If the
    /// peer does not answer that message, it is one interval after the last heartbeat: the peer answers an append only
    /// when it is durable, and its disk may be slow.
    ///
    /// A quiet leader needs no answers for its lease. It sends a heartbeat only to find out whether a message was lost. While a
    /// quorum rests, the pauses double: the heartbeats of many groups would fill the narrow link that their appends wait for.
    /// A peer that [waits](Progress::is_waiting) gets none once it has answered, because the caller reports the end of the wait.
    pub(crate) fn heartbeat_due(&self, behaviour: &Behaviour, is_quiet: bool, quorum_rests: bool) -> Instant {
        let interval = behaviour.heartbeat_interval;
        let due = match self.fortification {
            Fortification::Given if self.is_backing_off() && self.is_resting() => {
                self.paused_until.max(self.heartbeat_at + interval)
            }
            Fortification::Unavailable if is_quiet => Instant::MAX,
            Fortification::Given
                if is_quiet
                    && (self.state == ProgressState::Replicate
                        || self.is_resting()
                        || self.gets_no_entries()) =>
            {
                let wait = (interval * ANSWER_WAIT_HEARTBEATS).min(behaviour.election_timeout / 2);
                (self.heard_at + wait).max(self.heartbeat_at + interval)
            }
            Fortification::Wanted | Fortification::Given | Fortification::Unavailable => {
                (self.sent_at + interval).min(self.heard_at.max(self.heartbeat_at) + interval)
            }
        };
        if due == Instant::MAX || !(is_quiet && quorum_rests) {
            return due;
        }
        if self.is_waiting() && self.heartbeat_count > 0 && self.echo.sent_at >= self.heartbeat_at {
            return Instant::MAX;
        }
        due.max(self.heartbeat_at + doubled(interval, self.heartbeat_count))
    }

    /// Returns whether the peer's store is reachable, and the peer needs a snapshot or the end of a hold to catch up.
    pub(crate) fn is_waiting(&self) -> bool {
        self.fortification != Fortification::Unavailable
            && (self.is_in_snapshot() || (self.is_held && self.state == ProgressState::Replicate))
    }

    /// Restarts the silence of a peer whose wait ends. A quiet leader has asked it nothing in the meantime.
    pub(crate) fn end_wait(&mut self, now: Instant, is_quiet: bool) {
        if is_quiet && self.is_waiting() {
            self.heard_at = self.heard_at.max(now);
        }
    }

    /// Returns the time at which a resting peer gets a commit index that no append has carried. It lies one to two steps ahead,
    /// on a grid, so that the messages of many groups travel together.
    pub(crate) fn commit_due(&self, behaviour: &Behaviour, commit: Index) -> Instant {
        if !self.is_resting() || self.commit_sent >= commit.min(self.match_index) {
            return Instant::MAX;
        }
        let step = (behaviour.heartbeat_interval * COMMIT_STEP_HEARTBEATS).min(COMMIT_STEP_MAX);
        let step = (Instant::ZERO + step).0.max(1);
        Instant((self.matched_at.0 / step + 2).saturating_mul(step))
    }

    /// Returns whether a peer without support has neither answered nor got a heartbeat for an election timeout.
    pub(crate) fn is_long_silent(&self, now: Instant, behaviour: &Behaviour) -> bool {
        self.fortification == Fortification::Unavailable
            && now >= self.heard_at.max(self.heartbeat_at) + behaviour.election_timeout
    }

    /// Returns whether the peer has the whole log, and has answered the last message.
    pub(crate) fn owes_nothing(&self, last_index: Index) -> bool {
        let has_log = self.state == ProgressState::Replicate && self.match_index == last_index;
        has_log && self.echo.sent_at >= self.sent_at && !self.wants_heartbeat && !self.wants_nudge
    }

    /// Returns whether the peer can get no entries, knows the commit of those that it has, and has answered the last message.
    pub(crate) fn is_idle_in_hold(&self, commit: Index) -> bool {
        self.gets_no_entries()
            && self.commit_sent >= commit.min(self.match_index)
            && self.echo.sent_at >= self.sent_at
            && !self.wants_heartbeat
    }

    fn gets_no_entries(&self) -> bool {
        self.is_backing_off() || (self.is_held && self.is_waiting())
    }

    fn is_backing_off(&self) -> bool {
        self.failure_count > QUICK_SNAPSHOT_RETRIES && self.state == ProgressState::Probe { is_paused: true }
    }

    /// Returns whether the leader expects no answer, so that the peer's silence means nothing.
    pub(crate) fn is_resting(&self) -> bool {
        self.heard_at == Instant::MAX
    }

    pub(crate) fn set_resting(&mut self, now: Instant, is_resting: bool) {
        if is_resting != self.is_resting() {
            self.heard_at = if is_resting { Instant::MAX } else { now };
            self.heartbeat_count = 0;
        }
    }

    /// Records an answer in the leader's term: the peer is alive and has recognised the leader after `echo.sent_at`.
    pub(crate) fn on_heard(&mut self, now: Instant, echo: Echo) {
        (self.heard_at, self.answered_at) = (now, now);
        self.echo.nonce = self.echo.nonce.max(echo.nonce);
        self.echo.sent_at = self.echo.sent_at.max(echo.sent_at);
    }

    /// Records that the peer's log matches up to `match_index`. Returns whether that index has risen.
    pub(crate) fn on_accepted(&mut self, now: Instant, match_index: Index, truncated: Index) -> bool {
        let is_news = match_index > self.match_index;
        if is_news {
            self.match_index = match_index;
            self.matched_at = now;
            self.heartbeat_count = 0;
        }
        while let Some(front) = self.inflight.front().filter(|front| front.last <= match_index) {
            self.inflight_bytes -= front.bytes;
            self.inflight.pop_front();
        }
        match self.state {
            ProgressState::Probe { .. } => {
                if match_index >= self.next_index.prev() {
                    self.become_replicate(match_index);
                }
            }
            ProgressState::Replicate => self.next_index = self.next_index.max(match_index.next()),
            ProgressState::Snapshot => {
                if match_index >= truncated {
                    self.become_replicate(match_index);
                }
            }
        }
        is_news
    }

    /// Records that the peer has rejected an append after `prev_index`, and returns the leader's reaction.
    pub(crate) fn on_rejected(
        &mut self,
        prev_index: Index,
        last_index: Index,
        hint: LogPosition,
        echo: Echo,
        truncated: Index,
    ) -> Rejected {
        if self.shows_loss(echo, last_index) {
            self.forget(echo, last_index);
            return Rejected::Forgotten;
        }
        let is_stale = match self.state {
            ProgressState::Probe { .. } => prev_index != self.next_index.prev() || self.search.is_some(),
            // The leader has sent no append at this index.
            ProgressState::Replicate => prev_index >= self.next_index,
            ProgressState::Snapshot => true,
        };
        if is_stale || prev_index <= self.match_index {
            return Rejected::Stale;
        }
        if last_index == Index(0) {
            return Rejected::Empty;
        }
        let high = prev_index.prev().min(last_index).min(hint.index);
        let low = self.match_index.max(truncated);
        self.become_probe(high.next());
        self.search = Some(Box::new(HintSearch { low, high, term: hint.term }));
        Rejected::Probe
    }

    /// Returns whether the answer proves that the peer has lost acknowledged entries. Only an answer to a message that
    /// the leader made after the acknowledgement proves it; a delayed one does not.
    fn shows_loss(&self, echo: Echo, last_index: Index) -> bool {
        last_index < self.match_index && echo.sent_at > self.matched_at
    }

    /// Forgets all acknowledgements of the peer.
    fn forget(&mut self, echo: Echo, last_index: Index) {
        self.match_index = Index(0);
        self.commit_sent = Index(0);
        self.forgot_at = echo.sent_at;
        if !self.is_in_snapshot() {
            self.become_probe(last_index.next());
        }
    }

    /// Returns whether the peer has lost entries after it answered a message with this echo.
    pub(crate) fn has_forgotten_since(&self, echo: Echo) -> bool {
        echo.sent_at < self.forgot_at
    }

    /// Records the answer to a heartbeat, with the end of the peer's log. Returns whether the peer has lost
    /// acknowledged entries.
    pub(crate) fn on_heartbeat_answered(
        &mut self,
        now: Instant,
        echo: Echo,
        last_index: Index,
        interval: Duration,
    ) -> bool {
        if self.shows_loss(echo, last_index) {
            self.forget(echo, last_index);
            return true;
        }
        let is_installed = last_index >= self.next_index.prev() && !self.is_backing_off();
        match &mut self.state {
            ProgressState::Probe { is_paused } => {
                if is_installed || now >= self.paused_until {
                    // Either the probe in flight is lost, or the peer will answer two, which does no harm.
                    *is_paused = false;
                    // A greeting answers nothing: the peer did not exist when the probe came.
                    self.has_probed &= echo != Echo::default();
                }
            }
            ProgressState::Replicate => {
                if self.inflight.front().is_some_and(|front| front.sent_at + interval <= echo.sent_at) {
                    self.wants_nudge = true;
                }
            }
            ProgressState::Snapshot => {}
        }
        false
    }

    pub(crate) fn is_in_snapshot(&self) -> bool {
        self.state == ProgressState::Snapshot
    }

    /// Records that a message could not be delivered.
    pub(crate) fn on_unreachable(&mut self) {
        if self.state == ProgressState::Replicate && !self.is_resting() {
            self.become_probe(self.match_index.next());
        }
    }

    pub(crate) fn become_probe(&mut self, next_index: Index) {
        self.state = ProgressState::Probe { is_paused: false };
        self.next_index = next_index;
        self.search = None;
        self.clear_inflight();
    }

    pub(crate) fn become_snapshot(&mut self) {
        self.state = ProgressState::Snapshot;
        self.search = None;
        self.clear_inflight();
    }

    /// Records that the peer's store has received the snapshot, up to `index`, and will install it soon.
    pub(crate) fn on_snapshot_sent(&mut self, index: Index, paused_until: Instant) {
        self.become_probe(self.match_index.max(index).next());
        self.state = ProgressState::Probe { is_paused: true };
        self.paused_until = paused_until;
        (self.heartbeat_count, self.failure_count) = (0, 0);
    }

    /// Records that sending the snapshot failed. The leader asks for another one when the peer answers again. A cause
    /// may last, such as a dispute or a faulty disk, so the later attempts wait.
    pub(crate) fn on_snapshot_failed(&mut self, now: Instant, interval: Duration) {
        if let Some(count) = self.failure_count.checked_sub(QUICK_SNAPSHOT_RETRIES) {
            self.paused_until = now + doubled(interval, count);
        }
        self.failure_count = self.failure_count.saturating_add(1);
        self.become_probe(self.match_index.next());
        self.state = ProgressState::Probe { is_paused: true };
    }

    /// Moves every instant for the model check, so that no wait hides a behaviour.
    #[cfg(test)]
    pub(crate) fn forget_time(&mut self) {
        let moment = crate::group::timeless::MOMENT;
        for instant in [&mut self.sent_at, &mut self.heartbeat_at, &mut self.heard_at, &mut self.answered_at]
        {
            *instant = moment;
        }
        // No peer of the model loses acknowledged entries, so no answer may seem to prove that.
        self.matched_at = moment + Duration::from_secs(1);
        self.inflight.iter_mut().for_each(|inflight| inflight.sent_at = moment);
        self.paused_until = Instant::ZERO;
        self.echo.sent_at = Instant::ZERO;
        (self.heartbeat_count, self.failure_count) = (0, 0);
    }

    /// Checks the invariants.
    pub(crate) fn check(&self) {
        assert_eq!(self.inflight_bytes, self.inflight.iter().map(|inflight| inflight.bytes).sum::<usize>());
        assert!(self.inflight.iter().is_sorted_by(|left, right| left.last < right.last));
        match self.state {
            ProgressState::Replicate => assert!(self.search.is_none()),
            ProgressState::Probe { .. } | ProgressState::Snapshot => assert!(self.inflight.is_empty()),
        }
    }

    fn become_replicate(&mut self, match_index: Index) {
        self.state = ProgressState::Replicate;
        self.failure_count = 0;
        self.next_index = match_index.next();
        self.search = None;
        self.clear_inflight();
    }

    fn clear_inflight(&mut self) {
        self.inflight = VecDeque::new();
        self.inflight_bytes = 0;
        self.wants_nudge = false;
        self.has_probed = false;
    }
}

fn doubled(interval: Duration, count: u8) -> Duration {
    interval.saturating_mul(2_u32.saturating_pow(count.into())).min(LAGGING_PAUSE_MAX)
}

types::prefetch! {
    Progress { inflight }
    Inflight {}
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failing_snapshots_back_off_although_the_peer_answers_every_heartbeat() {
        let (interval, mut attempts) = (Duration::from_millis(100), Vec::new());
        let mut progress = Progress::new(PeerId(2), Index(1), Instant::ZERO);
        for step in 0..110 {
            let now = Instant::ZERO + interval * step;
            progress.on_heartbeat_answered(now, Echo::default(), Index(0), interval);
            if progress.append_bytes_max(1, 1).is_some() {
                attempts.push(step);
                progress.become_snapshot();
                progress.on_snapshot_failed(now, interval);
            }
        }
        assert_eq!(attempts[10..], [10, 11, 13, 17, 25, 41, 71, 101]);
    }

    #[test]
    fn a_peer_whose_snapshots_fail_comes_to_rest_although_its_answers_take_longer_than_an_interval() {
        let behaviour = Behaviour::default();
        let (interval, mut echoes) = (behaviour.heartbeat_interval, VecDeque::new());
        let mut progress = Progress::new(PeerId(2), Index(1), Instant::ZERO);
        progress.fortification = Fortification::Given;
        (0..20).for_each(|_| progress.on_snapshot_failed(Instant::ZERO, interval));
        for now in (1..100).map(|step| Instant::ZERO + interval * step / 10) {
            if let Some(echo) = echoes.pop_front_if(|echo: &mut Echo| echo.sent_at + interval * 3 / 2 <= now)
            {
                progress.on_heard(now, echo);
            }
            progress
                .set_resting(now, progress.is_idle_in_hold(Index(0)) && progress.answered_at > Instant::ZERO);
            if progress.heartbeat_due(&behaviour, true, false) <= now {
                progress.on_heartbeat_sent(now, Index(0));
                echoes.push_back(Echo { nonce: 0, sent_at: now });
            }
        }
        assert!(progress.is_resting() && echoes.is_empty(), "{progress:?}");
    }
}
