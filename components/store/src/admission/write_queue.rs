//! The queue of writes that are not in the log yet.
//!
//! The [policy](super::policy) decides which of them are proposed next, and which are refused.

use std::{collections::VecDeque, time::Duration};

use types::{Index, Instant, Outcome, RegionId, Request};

use crate::{
    admission::{
        policy::{Bounds, NextBatch, Order, Overload, Passing, Policy, UnderWay, Waiting, is_exempt},
        waiting::{drop_request, is_awaited, refuse_late},
    },
    error::Error,
    ledger::Reservation,
    request::{Admitted, Proposal, RequestContext, Responder},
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

/// The writes of one region that wait, in the order in which they came.
pub(crate) struct WriteQueue {
    policy: Policy,
    writes: VecDeque<QueuedWrite>,
    waiting_bytes: usize,
    /// The batches that are not applied yet, the oldest first.
    batches: VecDeque<Batch>,
}

/// Writes that were proposed together.
pub(crate) struct Batch {
    pub(crate) last_index: Index,
    pub(crate) proposed_at: Instant,
    pub(crate) write_count: usize,
    pub(crate) size_bytes: usize,
}

impl Default for WriteQueue {
    fn default() -> WriteQueue {
        let policy = Policy::new(&Bounds::WRITES);
        WriteQueue { policy, writes: VecDeque::new(), waiting_bytes: 0, batches: VecDeque::new() }
    }
}

impl WriteQueue {
    pub(crate) fn is_empty(&self) -> bool {
        self.writes.is_empty()
    }

    /// Adds a write that has passed all checks, unless too many bytes wait.
    pub(crate) fn push(&mut self, admitted: Admitted) {
        let Admitted { proposal, arrived, size_bytes, reservation } = admitted;
        let Proposal { context, request, responder } = proposal;
        if !self.waiting(context.region_id).has_room_for(size_bytes) {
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
        self.policy.deadline(self.waiting(region_id))
    }

    /// Returns the new writes to refuse.
    pub(crate) fn judge_overload(&mut self, now: Instant, region_id: RegionId) -> Overload {
        self.policy.judge_overload(now, self.waiting(region_id))
    }

    /// Notes that a hand-over of the leadership, a merge or a hold keeps the writes waiting.
    pub(crate) fn pause(&mut self, now: Instant) {
        self.policy.pause(now);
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

    /// Returns the time for which the oldest batch behind the commit index has been waiting.
    pub(crate) fn stalled_for(&self, now: Instant, commit: Index) -> Duration {
        let oldest = self.batches.iter().find(|batch| batch.last_index > commit);
        oldest.map_or(Duration::ZERO, |oldest| now.since(oldest.proposed_at))
    }

    /// Takes the writes to propose next, as far as the unapplied ones allow.
    pub(crate) fn take_batch(&mut self, now: Instant, region_id: RegionId) -> Vec<QueuedWrite> {
        let under_way = self.under_way();
        loop {
            let mut batch = match self.policy.next_batch(now, self.waiting(region_id), under_way) {
                NextBatch::None => Vec::new(),
                NextBatch::All => Vec::from(std::mem::take(&mut self.writes)),
                NextBatch::Part(order, passing) => {
                    let mut part = self.take_part(order);
                    part.append(&mut self.take_passing(passing));
                    part
                }
                NextBatch::Only(passing) => self.take_passing(passing),
            };
            if batch.is_empty() {
                return batch;
            }
            self.waiting_bytes -= batch.iter().map(|write| write.size_bytes).sum::<usize>();
            let is_useless =
                |write: &mut QueuedWrite| !is_awaited(&write.responder, write.timeout, write.arrived, now);
            batch.extract_if(.., is_useless).for_each(|write| drop_request(write.responder));
            if !batch.is_empty() {
                return batch;
            }
        }
    }

    fn waiting(&self, region_id: RegionId) -> Waiting {
        Waiting {
            count: self.writes.len(),
            size_bytes: self.waiting_bytes,
            since: self.writes.front().map(|oldest| oldest.arrived),
            is_exempt: is_exempt(region_id),
        }
    }

    fn under_way(&self) -> UnderWay {
        UnderWay {
            count: self.batches.iter().map(|batch| batch.write_count).sum(),
            size_bytes: self.batches.iter().map(|batch| batch.size_bytes).sum(),
            since: self.batches.front().map(|oldest| oldest.proposed_at),
        }
    }

    fn take_part(&mut self, order: Order) -> Vec<QueuedWrite> {
        let sizes = self.writes.iter().map(|write| write.size_bytes);
        Vec::from(match order {
            Order::NewestFirst => {
                let count = self.policy.count_of_batch(sizes.rev());
                self.writes.split_off(self.writes.len() - count)
            }
            Order::OldestFirst => {
                let count = self.policy.count_of_batch(sizes);
                let rest = self.writes.split_off(count);
                std::mem::replace(&mut self.writes, rest)
            }
        })
    }

    fn take_passing(&mut self, passing: Passing) -> Vec<QueuedWrite> {
        let passes = |write: &QueuedWrite| passing.includes(write.is_light, write.size_bytes);
        if !self.writes.iter().any(passes) {
            return Vec::new();
        }
        let mut rest = Vec::from(std::mem::take(&mut self.writes));
        let taken = rest.extract_if(.., |write| passes(write)).take(self.policy.batch_count()).collect();
        self.writes = rest.into();
        taken
    }

    pub(crate) fn on_proposed(&mut self, batch: Batch) {
        self.batches.push_back(batch);
    }

    /// Notes that entries up to this one are applied.
    pub(crate) fn on_applied(&mut self, index: Index) {
        while self.batches.pop_front_if(|batch| batch.last_index <= index).is_some() {}
    }

    /// Refuses every write: the leadership is lost.
    pub(crate) fn fail_all(&mut self, error: &Error) {
        self.batches.clear();
        self.refuse_waiting(error);
    }

    pub(crate) fn refuse_waiting(&mut self, error: &Error) {
        self.waiting_bytes = 0;
        self.writes.drain(..).for_each(|write| write.responder.reply(Err(error.clone())));
    }
}

types::prefetch! {
    WriteQueue { batches }
    Batch {}
}
