//! The answers of one stream: the store's threads add them, and the stream takes all that are there.

use std::{
    collections::VecDeque,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll},
};

use futures::task::AtomicWaker;
use parking_lot::Mutex;
use proto::tikvpb::batch_commands_response::{Response, response::Cmd};
use store::Account;
use tonic::Status;

use crate::{
    listener::{ConnectionMemory, HeldBytes, PendingRequests},
    service::limits::{
        ANSWERS_PER_BATCH_MAX, BATCH_BYTES_MAX, ROOM_STEP_BYTES, STREAM_ANSWERS_BYTES_MAX, STREAM_WAITING_MAX,
    },
};

/// Bytes that each answer takes beside its content, from the moment its request was accepted.
const ANSWER_OVERHEAD_BYTES: usize = size_of::<Answer>();

pub(crate) struct Sink {
    queue: Mutex<Queue>,
    /// Requests that were accepted and whose answers have not left.
    pending: PendingRequests,
    /// The stream has ended, so no answer leaves any more.
    is_closed: AtomicBool,
    waker: AtomicWaker,
}

struct Queue {
    answers: VecDeque<Answer>,
    /// One for each request that gets no answer.
    failures: Vec<Status>,
    /// Bytes of the answers here, and of the overhead of those that are still to come.
    used_bytes: usize,
    /// The memory reserved for them, `held_bytes` in all: it grows and shrinks in steps.
    held: HeldBytes,
    held_bytes: usize,
}

struct Answer {
    request_id: u64,
    response: Response,
    bytes: usize,
}

/// Answers that leave in one message.
pub(crate) struct Batch {
    pub(crate) request_ids: Vec<u64>,
    pub(crate) responses: Vec<Response>,
}

impl Sink {
    /// Makes a sink that reserves the memory of its answers in the account of its connection.
    pub(crate) fn new(memory: &Arc<ConnectionMemory>) -> Sink {
        let held = memory.hold(Account::Answers);
        let queue =
            Queue { answers: VecDeque::new(), failures: Vec::new(), used_bytes: 0, held, held_bytes: 0 };
        Sink {
            queue: Mutex::new(queue),
            pending: memory.begin(0),
            is_closed: AtomicBool::new(false),
            waker: AtomicWaker::new(),
        }
    }

    /// Reserves room for the answers to `count` requests. Returns `false` if there is none.
    #[must_use]
    pub(crate) fn expect(&self, count: usize) -> bool {
        let has_room = self.queue.lock().take_room(count * ANSWER_OVERHEAD_BYTES);
        if has_room {
            self.pending.add(count);
        }
        has_room
    }

    /// Returns the number of answers that have not left.
    pub(crate) fn waiting(&self) -> usize {
        self.pending.count()
    }

    /// Returns whether the client is light, even with `new_count` further requests.
    pub(crate) fn is_light_with(&self, new_count: usize) -> bool {
        self.pending.is_light_with(new_count)
    }

    /// Marks the stream as ended. The store drops the requests that it has not begun.
    pub(crate) fn close(&self) {
        self.is_closed.store(true, Ordering::Release);
    }

    /// Returns whether the stream has ended.
    pub(crate) fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::Acquire)
    }

    /// Returns whether the stream must not accept further requests.
    pub(crate) fn is_full(&self) -> bool {
        self.waiting() >= STREAM_WAITING_MAX || self.queue.lock().used_bytes >= STREAM_ANSWERS_BYTES_MAX
    }

    /// Adds an answer without keys and values, for which there is always room.
    pub(crate) fn push(&self, request_id: u64, cmd: Option<Cmd>) {
        self.push_or(request_id, 0, cmd, || None);
    }

    /// Adds an answer that takes `bytes` beside its overhead, or `refusal` where there is no room for it.
    pub(crate) fn push_or(
        &self,
        request_id: u64,
        bytes: usize,
        cmd: Option<Cmd>,
        refusal: impl FnOnce() -> Option<Cmd>,
    ) {
        let mut answer = Answer { request_id, response: Response { cmd }, bytes };
        let mut queue = self.queue.lock();
        if !queue.take_room(bytes) {
            drop(queue);
            answer = Answer { request_id, response: Response { cmd: refusal() }, bytes: 0 };
            queue = self.queue.lock();
        }
        queue.answers.push_back(answer);
        let was_empty = queue.answers.len() == 1;
        drop(queue);
        // Only the first answer of a batch wakes the stream.
        if was_empty {
            self.waker.wake();
        }
    }

    /// Leaves a request without an answer. The stream ends with this status, behind the other answers.
    pub(crate) fn fail(&self, status: Status) {
        self.queue.lock().failures.push(status);
        self.waker.wake();
    }

    pub(crate) fn take_failure(&self) -> Option<Status> {
        let mut queue = self.queue.lock();
        let failures = Some(std::mem::take(&mut queue.failures)).filter(|all| !all.is_empty())?;
        queue.give_back(failures.len() * ANSWER_OVERHEAD_BYTES);
        self.pending.remove(failures.len());
        failures.into_iter().next()
    }

    /// Returns whether there are answers to take.
    pub(crate) fn has_answers(&self) -> bool {
        !self.queue.lock().answers.is_empty()
    }

    /// Takes the answers for one message.
    pub(crate) fn poll_take(&self, context: &Context<'_>) -> Poll<Batch> {
        // Registered first, so that an answer that comes in between wakes the stream again.
        self.waker.register(context.waker());
        let batch = self.take();
        if batch.request_ids.is_empty() { Poll::Pending } else { Poll::Ready(batch) }
    }

    fn take(&self) -> Batch {
        let mut queue = self.queue.lock();
        let count_max = queue.answers.len().min(ANSWERS_PER_BATCH_MAX);
        let mut batch =
            Batch { request_ids: Vec::with_capacity(count_max), responses: Vec::with_capacity(count_max) };
        let (mut bytes, mut taken_bytes) = (0, 0);
        while let Some(answer) = queue.answers.front() {
            bytes += answer.bytes;
            let is_full = batch.request_ids.len() == ANSWERS_PER_BATCH_MAX
                || (bytes > BATCH_BYTES_MAX && !batch.request_ids.is_empty());
            if is_full {
                break;
            }
            if let Some(answer) = queue.answers.pop_front() {
                taken_bytes += answer.bytes + ANSWER_OVERHEAD_BYTES;
                batch.request_ids.push(answer.request_id);
                batch.responses.push(answer.response);
            }
        }
        queue.give_back(taken_bytes);
        drop(queue);
        self.pending.remove(batch.request_ids.len());
        batch
    }
}

impl Queue {
    fn take_room(&mut self, bytes: usize) -> bool {
        let used_bytes = self.used_bytes + bytes;
        if let Some(missing_bytes) = used_bytes.checked_sub(self.held_bytes).filter(|missing| *missing > 0) {
            let step_bytes = missing_bytes.max(ROOM_STEP_BYTES);
            let Some(grown_bytes) =
                [step_bytes, missing_bytes].into_iter().find(|bytes| self.held.grow(*bytes))
            else {
                return false;
            };
            self.held_bytes += grown_bytes;
        }
        self.used_bytes = used_bytes;
        true
    }

    fn give_back(&mut self, bytes: usize) {
        self.used_bytes -= bytes;
        let excess_bytes = self.held_bytes - self.used_bytes;
        // An idle stream holds nothing.
        if self.used_bytes == 0 || excess_bytes > 2 * ROOM_STEP_BYTES {
            self.held.shrink(excess_bytes);
            self.held_bytes = self.used_bytes;
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use futures::task::noop_waker;
    use proto::kvrpcpb::RawGetResponse;

    use super::*;

    fn sink() -> Sink {
        Sink::new(&ConnectionMemory::for_tests(1 << 30))
    }

    fn value(bytes: usize) -> Option<Cmd> {
        Some(Cmd::RawGet(RawGetResponse { value: Bytes::from(vec![0; bytes]), ..RawGetResponse::default() }))
    }

    fn push(sink: &Sink, id: u64, bytes: usize) {
        sink.push_or(id, bytes, value(bytes), || None);
    }

    fn take(sink: &Sink) -> Vec<u64> {
        match sink.poll_take(&Context::from_waker(&noop_waker())) {
            Poll::Ready(batch) => batch.request_ids,
            Poll::Pending => Vec::new(),
        }
    }

    #[test]
    fn all_answers_that_are_there_go_out_together() {
        let sink = sink();
        assert!(sink.expect(3));
        assert!(take(&sink).is_empty());
        (1..=3).for_each(|id| push(&sink, id, 1));
        assert_eq!(take(&sink), [1, 2, 3]);
        assert_eq!(sink.waiting(), 0);
    }

    #[test]
    fn a_message_stays_below_what_clients_take_and_a_large_answer_goes_alone() {
        let sink = sink();
        assert!(sink.expect(4));
        push(&sink, 1, BATCH_BYTES_MAX);
        push(&sink, 2, 1);
        push(&sink, 3, BATCH_BYTES_MAX * 2);
        push(&sink, 4, 1);
        assert_eq!(take(&sink), [1]);
        assert_eq!(take(&sink), [2]);
        assert_eq!(take(&sink), [3]);
        assert_eq!(take(&sink), [4]);
    }

    #[test]
    fn an_answer_without_room_is_refused_and_what_has_left_is_given_back() {
        let sink = Sink::new(&ConnectionMemory::for_tests(8 << 20));
        assert!(sink.expect(3));
        let refused =
            || Some(Cmd::RawGet(RawGetResponse { error: "busy".into(), ..RawGetResponse::default() }));
        for id in 1..=3 {
            sink.push_or(id, 1 << 20, value(1 << 20), refused);
        }
        assert_eq!(sink.queue.lock().answers.iter().filter(|answer| answer.bytes > 0).count(), 1);
        while !take(&sink).is_empty() {}
        let queue = sink.queue.lock();
        assert_eq!((queue.used_bytes, queue.held_bytes, queue.held.bytes()), (0, 0, 0));
    }
}
