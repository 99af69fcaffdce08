//! Reads that have not begun.
//!
//! The [policy](super::policy) decides which of them is begun next, and which are refused.

use std::{collections::VecDeque, vec};

use types::Instant;

use crate::{
    admission::{
        policy::{Bounds, Order, Overload, Policy, Waiting, is_exempt},
        waiting::refuse_late,
    },
    error::Error,
    request::{PendingRead, ReadRequest, read::ConfirmedRead},
};

/// The reads of one worker that wait for their turn.
pub(crate) struct ReadQueue {
    policy: Policy,
    /// Reads that are exempt. They go first.
    control: VecDeque<PendingRead>,
    /// Reads whose index is applied. A quorum or an applier has worked for them, so they go first and are not refused.
    confirmed: VecDeque<ConfirmedRead>,
    /// Reads of light clients.
    light: Line,
    others: Line,
}

/// Reads of one kind of client, in the order in which they came.
#[derive(Default)]
struct Line {
    batches: VecDeque<Batch>,
    read_count: usize,
}

/// Reads that came together.
struct Batch {
    reads: vec::IntoIter<ReadRequest>,
    arrived: Instant,
}

impl Default for ReadQueue {
    fn default() -> ReadQueue {
        ReadQueue {
            policy: Policy::new(&Bounds::READS),
            control: VecDeque::new(),
            confirmed: VecDeque::new(),
            light: Line::default(),
            others: Line::default(),
        }
    }
}

impl ReadQueue {
    pub(crate) fn is_empty(&self) -> bool {
        self.control.is_empty()
            && self.confirmed.is_empty()
            && self.light.read_count + self.others.read_count == 0
    }

    /// Adds reads that came together, from one client or from the placement leader.
    pub(crate) fn push(&mut self, reads: Vec<ReadRequest>, arrived: Instant) {
        let Some(context) = reads.first().map(|read| read.context) else { return };
        if is_exempt(context.region_id) {
            let pending = reads.into_iter().map(|request| PendingRead { request, arrived });
            return self.control.extend(pending);
        }
        let line = if context.is_light { &mut self.light } else { &mut self.others };
        line.read_count += reads.len();
        line.batches.push_back(Batch { reads: reads.into_iter(), arrived });
    }

    /// Returns whether the queue is full. Light clients do not fill it.
    pub(crate) fn judge_overload(&mut self, now: Instant) -> bool {
        self.policy.judge_overload(now, self.others.waiting()) == Overload::FULL
    }

    pub(crate) fn push_confirmed(&mut self, reads: impl IntoIterator<Item = ConfirmedRead>) {
        self.confirmed.extend(reads);
    }

    /// Refuses the reads that have waited for too long.
    pub(crate) fn expire(&mut self, now: Instant) {
        self.light.expire(now, &self.policy);
        self.others.expire(now, &self.policy);
    }

    pub(crate) fn pop_confirmed(&mut self) -> Option<ConfirmedRead> {
        self.confirmed.pop_front()
    }

    /// Takes the read that is begun next.
    pub(crate) fn pop(&mut self, now: Instant) -> Option<PendingRead> {
        if let Some(read) = self.control.pop_front() {
            return Some(read);
        }
        let is_light = self.policy.is_light_next(self.light.waiting(), self.others.waiting());
        if is_light { self.light.pop(now) } else { self.others.pop(now) }
    }
}

impl Line {
    fn waiting(&self) -> Waiting {
        let since = self.batches.front().map(|oldest| oldest.arrived);
        Waiting { count: self.read_count, size_bytes: 0, since, is_exempt: false }
    }

    fn expire(&mut self, now: Instant, policy: &Policy) {
        while policy.deadline(self.waiting()) <= now
            && let Some(late) = self.batches.pop_front()
        {
            self.read_count -= late.reads.len();
            let error = Error::late("the read waited too long in the queue");
            refuse_late(late.reads.map(|read| read.responder), &error);
        }
    }

    fn pop(&mut self, now: Instant) -> Option<PendingRead> {
        let at = match self.waiting().order(now) {
            Order::OldestFirst => 0,
            Order::NewestFirst => self.batches.len() - 1,
        };
        let batch = self.batches.get_mut(at)?;
        let read =
            PendingRead { request: batch.reads.next().expect("no batch is empty"), arrived: batch.arrived };
        if batch.reads.len() == 0 {
            self.batches.remove(at);
        }
        self.read_count -= 1;
        Some(read)
    }
}
