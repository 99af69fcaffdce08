//! The queue of writes that are not in the log yet.
//!
//! An overloaded store can carry out only a part of the requests. These should be the ones whose clients still wait,
//! and the other clients should soon get a refusal. Five rules achieve this:
//!
//! - *Writes wait here, and not behind the log.* A write in the log has to be carried out, however late. So a leader
//!   proposes only a part of a long queue at a time, and holds writes back while its unapplied ones are many or old.
//! - *The newest go first once the queue is slow.* If the oldest went first, each write would be proposed just before
//!   its time is up, and clients with shorter timeouts would all be answered too late.
//! - *Small writes pass large ones.* They hardly lengthen a turn, so a client with large values shuts out no other.
//! - *Small writes of light clients pass an overload.* A client with a few pending requests would else compete with thousands
//!   for each free place, and lose for seconds.
//! - *No write waits for long.* After [`QUEUE_TIME_MAX`] it is refused. That is safe, for nothing has happened.
//!
//! Writes that wait at the same time are concurrent, so any order of them is linearizable.
//!
//! The placement group's writes are exempt: the cluster needs them most when it is overloaded.

use std::{collections::VecDeque, time::Duration};

use types::{Index, Instant, Outcome, RegionId, Request};

use crate::{
    Error,
    admission::{
        ledger::Reservation,
        waiting::{drop_request, is_awaited, refuse_late},
    },
    handle::request::{Admitted, Proposal, RequestContext, Responder},
    limits::{
        APPLY_SLOW_AFTER, QUEUE_SLOW_AFTER, QUEUE_TIME_MAX, SMALL_WRITE_BYTES_MAX, TURN_BYTES_MAX,
        TURN_WRITES_MAX, WAITING_BYTES_MAX,
    },
};

/// A write that is not in the log yet.
pub(crate) struct QueuedWrite {
    pub(crate) request: Request,
    pub(crate) responder: Responder<Outcome>,
    pub(crate) reservation: Reservation,
    pub(crate) size_bytes: usize,
    pub(crate) arrived: Instant,
    timeout: Option<Duration>,
    is_light: bool,
}

impl QueuedWrite {
    fn is_small(&self) -> bool {
        self.size_bytes <= SMALL_WRITE_BYTES_MAX
    }

    fn passes_overload(&self) -> bool {
        self.is_light && self.is_small()
    }
}

/// The new writes that a region refuses at once, because it could not carry them out in time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Overload {
    #[default]
    None,
    LargeWrites,
    /// All writes after the next N, except the small ones of light clients. The store counts them where they arrive, because
    /// a busy raft worker would notice a full queue only after thousands more.
    WritesBeyond(u16),
}

impl Overload {
    pub(crate) const ALL_WRITES: Overload = Overload::WritesBeyond(0);

    /// Counts writes that arrive together, and returns the overload that applies to all of them.
    pub(crate) fn arrive(&mut self, count: usize) -> Overload {
        let before = *self;
        if let Overload::WritesBeyond(room) = self {
            *room = room.saturating_sub(u16::try_from(count).unwrap_or(u16::MAX));
        }
        before
    }

    pub(crate) fn refuses(self, proposal: &Proposal) -> bool {
        let is_large = || kv::command::size_bytes(&proposal.request.command) > SMALL_WRITE_BYTES_MAX;
        match self {
            Overload::None => false,
            Overload::LargeWrites => is_large(),
            Overload::WritesBeyond(room) => room == 0 && (!proposal.context.is_light || is_large()),
        }
    }
}

/// The writes of one region that wait, in the order in which they came.
#[derive(Default)]
pub(crate) struct WriteQueue {
    writes: VecDeque<QueuedWrite>,
    waiting_bytes: usize,
    /// The last time at which a hand-over of the leadership kept them waiting.
    paused_at: Instant,
    /// Until this time the queue counts as slow, because it was recently overloaded.
    overloaded_until: Instant,
    /// The turns that are not applied yet, the oldest first.
    turns: VecDeque<Turn>,
}

/// Writes that were proposed together.
pub(crate) struct Turn {
    pub(crate) last_index: Index,
    pub(crate) proposed_at: Instant,
    pub(crate) write_count: usize,
    pub(crate) size_bytes: usize,
}

/// The writes that a leader has proposed and not applied, as a bound on its next turn.
#[derive(Clone, Copy)]
enum Backlog {
    /// Any writes may follow.
    Short,
    /// The writes are few, but their bytes exceed a turn. Only small writes may follow.
    Large,
    /// The writes are many or old. None may follow.
    Long,
}

impl WriteQueue {
    pub(crate) fn is_empty(&self) -> bool {
        self.writes.is_empty()
    }

    /// Adds a write that has passed all checks, unless too many bytes wait.
    pub(crate) fn push(&mut self, admitted: Admitted) {
        let Admitted { proposal, arrived, size_bytes, reservation } = admitted;
        let Proposal { context, request, responder } = proposal;
        let room_for_small = if size_bytes <= SMALL_WRITE_BYTES_MAX { TURN_BYTES_MAX } else { 0 };
        if self.waiting_bytes + size_bytes > WAITING_BYTES_MAX + room_for_small && !self.writes.is_empty() {
            return responder.reply(Err(Error::busy("too many bytes wait to be proposed")));
        }
        self.waiting_bytes += size_bytes;
        let RequestContext { timeout, is_light, .. } = context;
        self.writes.push_back(QueuedWrite {
            request,
            responder,
            reservation,
            size_bytes,
            arrived,
            timeout,
            is_light,
        });
    }

    /// Returns the time at which the oldest write has waited for too long.
    pub(crate) fn deadline(&self, region_id: RegionId) -> Instant {
        match self.writes.front() {
            Some(oldest) if region_id != RegionId::PLACEMENT => {
                oldest.arrived.max(self.paused_at) + QUEUE_TIME_MAX
            }
            Some(_) | None => Instant::MAX,
        }
    }

    /// Returns the writes to refuse while the queue is slow, so that it holds no more than one turn. With the newest
    /// first, further writes would let the oldest wait in vain, and refusing them late costs what others need.
    ///
    /// While an overload lasts, the length alone decides. Otherwise the queue would take every write for another
    /// [`QUEUE_SLOW_AFTER`] each time that it has drained.
    pub(crate) fn judge_overload(&mut self, now: Instant, region_id: RegionId) -> Overload {
        let is_slow =
            |oldest: &QueuedWrite| now.since(oldest.arrived.max(self.paused_at)) >= QUEUE_SLOW_AFTER;
        let is_slow = now < self.overloaded_until || self.writes.front().is_some_and(is_slow);
        if region_id == RegionId::PLACEMENT || !is_slow {
            return Overload::None;
        }
        let room = TURN_WRITES_MAX.saturating_sub(self.writes.len());
        let overload = if room == 0 {
            Overload::ALL_WRITES
        } else if self.waiting_bytes > TURN_BYTES_MAX {
            Overload::LargeWrites
        } else {
            return Overload::WritesBeyond(u16::try_from(room).unwrap_or(u16::MAX));
        };
        self.overloaded_until = now + QUEUE_TIME_MAX;
        overload
    }

    /// Notes that the leadership is being handed over. The time until its end, which is near, does not count as
    /// waiting.
    pub(crate) fn pause(&mut self, now: Instant) {
        self.paused_at = now;
    }

    /// Refuses the writes that have waited for too long.
    pub(crate) fn expire(&mut self, now: Instant, region_id: RegionId, error: &Error) {
        let late = std::iter::from_fn(|| {
            let write = (self.deadline(region_id) <= now).then(|| self.writes.pop_front())??;
            self.waiting_bytes -= write.size_bytes;
            Some(write.responder)
        });
        refuse_late(late, error);
    }

    /// Takes the writes to propose next, as far as the unapplied ones allow.
    pub(crate) fn take_turn(&mut self, now: Instant, region_id: RegionId) -> Vec<QueuedWrite> {
        let is_exempt = region_id == RegionId::PLACEMENT;
        let backlog = if is_exempt { Backlog::Short } else { self.judge_backlog(now) };
        loop {
            let is_slow = |oldest: &QueuedWrite| now.since(oldest.arrived) >= QUEUE_SLOW_AFTER;
            let mut turn = match backlog {
                Backlog::Short => self.take_part(!is_exempt && self.writes.front().is_some_and(is_slow)),
                Backlog::Large => self.take_passing(self.passing_rule()),
                Backlog::Long => Vec::new(),
            };
            if turn.is_empty() {
                return turn;
            }
            self.waiting_bytes -= turn.iter().map(|write| write.size_bytes).sum::<usize>();
            let is_useless =
                |write: &mut QueuedWrite| !is_awaited(&write.responder, write.timeout, write.arrived, now);
            turn.extract_if(.., is_useless).for_each(|write| drop_request(write.responder));
            if !turn.is_empty() {
                return turn;
            }
        }
    }

    /// Judges the unapplied writes. A second turn may follow a first one, so that the stores write one while they apply the
    /// other. Age alone would be no bound: in that time a fast disk takes more than an applier carries out in a second.
    fn judge_backlog(&self, now: Instant) -> Backlog {
        let sum = |of: fn(&Turn) -> usize| self.turns.iter().map(of).sum::<usize>();
        if sum(|turn| turn.write_count) > TURN_WRITES_MAX {
            Backlog::Long
        } else if sum(|turn| turn.size_bytes) > TURN_BYTES_MAX {
            Backlog::Large
        } else if self.turns.front().is_some_and(|oldest| now.since(oldest.proposed_at) >= APPLY_SLOW_AFTER) {
            Backlog::Long
        } else {
            Backlog::Short
        }
    }

    /// Takes as many of the newest or the oldest writes as may be proposed together, and the small writes that pass the
    /// rest.
    fn take_part(&mut self, is_newest: bool) -> Vec<QueuedWrite> {
        let passes = self.passing_rule();
        let mut part =
            Vec::from(if self.writes.len() <= TURN_WRITES_MAX && self.waiting_bytes <= TURN_BYTES_MAX {
                std::mem::take(&mut self.writes)
            } else if is_newest {
                let count = count_of_turn(self.writes.iter().rev());
                self.writes.split_off(self.writes.len() - count)
            } else {
                let rest = self.writes.split_off(count_of_turn(self.writes.iter()));
                std::mem::replace(&mut self.writes, rest)
            });
        part.append(&mut self.take_passing(passes));
        part
    }

    /// Returns the test for a write that need not wait for the others. Every small write passes unless the writes are many.
    fn passing_rule(&self) -> fn(&QueuedWrite) -> bool {
        if self.writes.len() <= TURN_WRITES_MAX {
            QueuedWrite::is_small
        } else {
            QueuedWrite::passes_overload
        }
    }

    fn take_passing(&mut self, passes: fn(&QueuedWrite) -> bool) -> Vec<QueuedWrite> {
        if !self.writes.iter().any(passes) {
            return Vec::new();
        }
        let mut rest = Vec::from(std::mem::take(&mut self.writes));
        let passing = rest.extract_if(.., |write| passes(write)).take(TURN_WRITES_MAX).collect();
        self.writes = rest.into();
        passing
    }

    pub(crate) fn on_proposed(&mut self, turn: Turn) {
        self.turns.push_back(turn);
    }

    /// Notes that entries up to this one are applied.
    pub(crate) fn on_applied(&mut self, index: Index) {
        while self.turns.pop_front_if(|turn| turn.last_index <= index).is_some() {}
    }

    /// Refuses every write: the leadership is lost.
    pub(crate) fn fail_all(&mut self, error: &Error) {
        self.turns.clear();
        self.waiting_bytes = 0;
        self.writes.drain(..).for_each(|write| write.responder.reply(Err(error.clone())));
    }
}

/// Returns the number of these writes that make one turn: at least one.
fn count_of_turn<'a>(writes: impl Iterator<Item = &'a QueuedWrite>) -> usize {
    let mut bytes = 0;
    let fits = |write: &&QueuedWrite| {
        bytes += write.size_bytes;
        bytes <= TURN_BYTES_MAX
    };
    writes.take(TURN_WRITES_MAX).take_while(fits).count().max(1)
}
