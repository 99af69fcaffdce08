//! Reads that have not begun.
//!
//! As with writes (`write_queue.rs`), a read worker that cannot keep up begins the newest reads first, so that
//! their answers come in time, and refuses reads that have waited for too long.

use std::{collections::VecDeque, vec};

use types::{Instant, RegionId};

use crate::{
    Error, ReadRequest,
    admission::waiting::refuse_late,
    handle::request::PendingRead,
    limits::{QUEUE_SLOW_AFTER, QUEUE_TIME_MAX, READS_PER_ROUND_MAX, READS_WAITING_AMPLE},
    read::ConfirmedRead,
};

/// The reads of one worker that wait for their turn.
#[derive(Default)]
pub(crate) struct ReadQueue {
    /// Reads of placement's rows. They go first and are not refused: an overloaded cluster needs them most.
    control: VecDeque<PendingRead>,
    /// Reads whose index is applied. A quorum or an applier has worked for them, so they go first and are not refused.
    confirmed: VecDeque<ConfirmedRead>,
    /// Reads of light clients. They take turns with the others, so that neither kind shuts out the other.
    light: Line,
    others: Line,
    is_light_turn: bool,
    /// Until this time the overload counts as lasting, because the queue was recently overloaded.
    overloaded_until: Instant,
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
    pub(crate) fn is_empty(&self) -> bool {
        self.control.is_empty()
            && self.confirmed.is_empty()
            && self.light.read_count + self.others.read_count == 0
    }

    /// Adds reads that came together, from one client or from the placement leader.
    pub(crate) fn push(&mut self, reads: Vec<ReadRequest>, arrived: Instant) {
        let Some(context) = reads.first().map(|read| read.context) else { return };
        if context.region_id == RegionId::PLACEMENT {
            let pending = reads.into_iter().map(|request| PendingRead { request, arrived });
            return self.control.extend(pending);
        }
        let line = if context.is_light { &mut self.light } else { &mut self.others };
        line.read_count += reads.len();
        line.batches.push_back(Batch { reads: reads.into_iter(), arrived });
    }

    /// Returns whether to refuse new reads of the other clients. A slow line holds no more than one round takes: with the
    /// newest first, its oldest reads would otherwise wait in vain.
    ///
    /// While an overload lasts, a line that is not slow has a bound too. Otherwise it would take every read for another
    /// [`QUEUE_SLOW_AFTER`] each time that it has drained.
    pub(crate) fn judge_overload(&mut self, now: Instant) -> bool {
        let is_overloaded = if self.others.is_slow(now) {
            self.others.read_count > READS_PER_ROUND_MAX
        } else {
            now < self.overloaded_until && self.others.read_count > READS_WAITING_AMPLE
        };
        if is_overloaded {
            self.overloaded_until = now + QUEUE_TIME_MAX;
        }
        is_overloaded
    }

    pub(crate) fn push_confirmed(&mut self, reads: Vec<ConfirmedRead>) {
        self.confirmed.extend(reads);
    }

    /// Refuses the reads that have waited for too long.
    pub(crate) fn expire(&mut self, now: Instant) {
        self.light.expire(now);
        self.others.expire(now);
    }

    pub(crate) fn pop_confirmed(&mut self) -> Option<ConfirmedRead> {
        self.confirmed.pop_front()
    }

    /// Takes the read that is begun next.
    pub(crate) fn pop(&mut self, now: Instant) -> Option<PendingRead> {
        if let Some(read) = self.control.pop_front() {
            return Some(read);
        }
        self.is_light_turn = !self.is_light_turn;
        let is_light = self.others.read_count == 0 || (self.is_light_turn && self.light.read_count > 0);
        if is_light { self.light.pop(now) } else { self.others.pop(now) }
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
    use std::time::Duration;

    use types::Query;

    use super::*;
    use crate::{RequestContext, Responder};

    fn read() -> ReadRequest {
        let query = Query::Get { key: bytes::Bytes::new() };
        ReadRequest { context: RequestContext::default(), query, responder: Responder::new(drop) }
    }

    #[test]
    fn a_queue_is_overloaded_while_it_is_long_and_slow() {
        let mut queue = ReadQueue::default();
        queue.push((0..=READS_PER_ROUND_MAX).map(|_| read()).collect(), Instant::ZERO);
        let slow = Instant::ZERO + QUEUE_SLOW_AFTER;
        assert!(!queue.judge_overload(slow - Duration::from_millis(1)), "a burst");
        assert!(queue.judge_overload(slow));
        assert!(queue.pop(slow).is_some());
        assert!(!queue.judge_overload(slow), "one round takes the rest");
        queue.push(vec![read()], slow);
        assert!(queue.judge_overload(slow));
        queue.expire(Instant::ZERO + QUEUE_TIME_MAX);
        assert!(!queue.judge_overload(Instant::ZERO + QUEUE_TIME_MAX));
        assert_eq!(queue.others.read_count, 1);
    }

    #[test]
    fn a_long_queue_is_overloaded_at_once_while_an_overload_lasts() {
        let mut queue = ReadQueue::default();
        let mut burst_at = |now: Instant, wait| {
            queue.push((0..=READS_WAITING_AMPLE).map(|_| read()).collect(), now);
            let is_overloaded = queue.judge_overload(now + wait);
            while queue.pop(now + wait).is_some() {}
            is_overloaded
        };
        assert!(!burst_at(Instant::ZERO, Duration::ZERO));
        assert!(burst_at(Instant::ZERO, QUEUE_SLOW_AFTER));
        let soon = Instant::ZERO + QUEUE_TIME_MAX;
        assert!(burst_at(soon, Duration::ZERO));
        assert!(!burst_at(soon + QUEUE_TIME_MAX, Duration::ZERO));
    }

    #[test]
    fn light_clients_and_others_take_turns() {
        let mut queue = ReadQueue::default();
        let light = || ReadRequest { context: RequestContext { is_light: true, ..read().context }, ..read() };
        queue.push(vec![read(), read(), read(), read()], Instant::ZERO);
        queue.push(vec![light(), light()], Instant::ZERO);
        let order = std::iter::from_fn(|| queue.pop(Instant::ZERO)).map(|read| read.request.context.is_light);
        assert_eq!(order.collect::<Vec<_>>(), [true, false, true, false, false, false]);
        assert!(queue.is_empty());
    }
}
