//! Reads that have not begun.
//!
//! As with writes (`peer/write_queue.rs`), a read worker that cannot keep up begins the newest reads first, so that
//! their answers come in time, and refuses reads that have waited for too long.

use std::{collections::VecDeque, vec};

use types::{Instant, RegionId};

use crate::{
    Error, ReadRequest,
    limits::{QUEUE_SLOW_AFTER, QUEUE_TIME_MAX, READS_WAITING_AMPLE},
    read::ConfirmedRead,
    request::PendingRead,
    waiting::refuse_late,
};

/// The reads of one worker that wait for their turn.
#[derive(Default)]
pub(super) struct ReadQueue {
    /// Reads of placement's rows. They go first and are not refused: an overloaded cluster needs them most.
    control: VecDeque<PendingRead>,
    /// Reads whose index is applied. A quorum or an applier has worked for them, so they go first and are not refused.
    confirmed: VecDeque<ConfirmedRead>,
    /// Reads of modest clients. They take turns with the others, so that neither kind shuts out the other.
    modest: Line,
    others: Line,
    is_modest_turn: bool,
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

impl ReadQueue {
    pub(super) fn is_empty(&self) -> bool {
        self.control.is_empty()
            && self.confirmed.is_empty()
            && self.modest.read_count + self.others.read_count == 0
    }

    /// Adds reads that came together, from one client or from the placement leader.
    pub(super) fn push(&mut self, reads: Vec<ReadRequest>, arrived: Instant) {
        let Some(context) = reads.first().map(|read| read.context) else { return };
        if context.region_id == RegionId::PLACEMENT {
            let pending = reads.into_iter().map(|request| PendingRead { request, arrived });
            return self.control.extend(pending);
        }
        let line = if context.is_modest { &mut self.modest } else { &mut self.others };
        line.read_count += reads.len();
        line.batches.push_back(Batch { reads: reads.into_iter(), arrived });
    }

    /// Returns whether the line of the other clients is slow and longer than some rounds take. With the newest first, its
    /// oldest reads would then wait in vain.
    pub(super) fn is_crowded(&self, now: Instant) -> bool {
        self.others.read_count > READS_WAITING_AMPLE && self.others.is_slow(now)
    }

    pub(super) fn push_confirmed(&mut self, reads: Vec<ConfirmedRead>) {
        self.confirmed.extend(reads);
    }

    /// Refuses the reads that have waited for too long.
    pub(super) fn expire(&mut self, now: Instant) {
        self.modest.expire(now);
        self.others.expire(now);
    }

    pub(super) fn pop_confirmed(&mut self) -> Option<ConfirmedRead> {
        self.confirmed.pop_front()
    }

    /// Takes the read that is begun next.
    pub(super) fn pop(&mut self, now: Instant) -> Option<PendingRead> {
        if let Some(read) = self.control.pop_front() {
            return Some(read);
        }
        self.is_modest_turn = !self.is_modest_turn;
        let is_modest = self.others.read_count == 0 || (self.is_modest_turn && self.modest.read_count > 0);
        if is_modest { self.modest.pop(now) } else { self.others.pop(now) }
    }
}

impl Line {
    fn is_slow(&self, now: Instant) -> bool {
        self.batches.front().is_some_and(|oldest| now.since(oldest.arrived) >= QUEUE_SLOW_AFTER)
    }

    fn expire(&mut self, now: Instant) {
        while let Some(late) = self.batches.pop_front_if(|batch| now.since(batch.arrived) >= QUEUE_TIME_MAX) {
            self.read_count -= late.reads.len();
            let error = Error::late("the read waited for too long to be begun");
            refuse_late(late.reads.map(|read| read.responder), &error);
        }
    }

    fn pop(&mut self, now: Instant) -> Option<PendingRead> {
        let at = if self.is_slow(now) { self.batches.len() - 1 } else { 0 };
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

#[cfg(test)]
mod tests {
    use types::Query;

    use super::*;
    use crate::{RequestContext, Responder};

    fn read() -> ReadRequest {
        let query = Query::Get { key: bytes::Bytes::new() };
        ReadRequest { context: RequestContext::default(), query, responder: Responder::new(drop) }
    }

    #[test]
    fn a_queue_is_crowded_while_it_is_long_and_slow() {
        let mut queue = ReadQueue::default();
        queue.push((0..=READS_WAITING_AMPLE).map(|_| read()).collect(), Instant::ZERO);
        let slow = Instant::ZERO + QUEUE_SLOW_AFTER;
        assert!(!queue.is_crowded(slow - std::time::Duration::from_millis(1)), "a burst");
        assert!(queue.is_crowded(slow));
        assert!(queue.pop(slow).is_some());
        assert!(!queue.is_crowded(slow), "a few rounds take the rest");
        queue.push(vec![read()], slow);
        assert!(queue.is_crowded(slow));
        queue.expire(Instant::ZERO + QUEUE_TIME_MAX);
        assert!(!queue.is_crowded(Instant::ZERO + QUEUE_TIME_MAX));
        assert_eq!(queue.others.read_count, 1);
    }

    #[test]
    fn modest_clients_and_others_take_turns() {
        let mut queue = ReadQueue::default();
        let modest =
            || ReadRequest { context: RequestContext { is_modest: true, ..read().context }, ..read() };
        queue.push(vec![read(), read(), read(), read()], Instant::ZERO);
        queue.push(vec![modest(), modest()], Instant::ZERO);
        let order =
            std::iter::from_fn(|| queue.pop(Instant::ZERO)).map(|read| read.request.context.is_modest);
        assert_eq!(order.collect::<Vec<_>>(), [true, false, true, false, false, false]);
        assert!(queue.is_empty());
    }
}
