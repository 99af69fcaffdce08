//! The calls to one store: those that wait to leave, and those that wait for their answers.
//!
//! - Calls leave in order, as far as the window has room. The backlog thus stays in the client, which can still refuse it.
//!   Only the steps that end a transaction pass others.
//! - A call times out by the store's silence, and not by the backlog before it or the time that its own bytes need.
//! - It times out early if its store is silent and has lost a leadership, provided that it is safe to repeat.
//! - A call that has waited for half of its request's time is refused as not sent. Those that leave have time to succeed.
//! - The answer to a call that has timed out serves its next attempt. A large call is not sent behind itself.

mod terms;
#[cfg(test)]
mod tests;
mod window;

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use types::{Instant, Outcome, RegionId, StoreId, Token, size::PROGRESS_BYTES_MIN};

pub use self::terms::CallTerms;
use self::window::{Place, Window};
use super::{CallError, RegionError, Reply};
use crate::limits::{
    BACKLOG_AFTER, LEADER_CHECK_AFTER, MESSAGE_BYTES_MAX, REQUEST_TIMEOUT, WINDOW_MESSAGES_MIN,
};

/// A reply, with the state that it shows if the store names one.
pub type CallResult = Result<(Reply, Option<Token>), CallError>;

/// The calls on one connection, each with a message `M` and a waiter `W`. After any change the driver sends what
/// [`CallQueue::pop`] returns, and delivers [`CallQueue::take_ended`].
#[derive(Debug)]
pub struct CallQueue<M, W> {
    store_id: StoreId,
    unsent: VecDeque<Unsent<M, W>>,
    /// By their numbers, which ascend.
    sent: BTreeMap<u64, Sent<W>>,
    last_number: u64,
    /// The answers to calls that have timed out, by the ids of the calls, each until its deadline.
    late: BTreeMap<u64, (Instant, CallResult)>,
    /// The numbers of the large calls that have timed out, by their ids.
    overdue: BTreeMap<u64, u64>,
    ended: Vec<(W, CallResult)>,
    window: Window,
    /// The time of the last answer, or of the last progress of a large message.
    progress_at: Instant,
    /// The connection's received bytes at the last look after an answer, or at its last progress since. `None` until that look.
    received_bytes: Option<u64>,
    /// The connection's written bytes at its last progress.
    written_bytes: u64,
}

#[derive(Debug)]
struct Unsent<M, W> {
    terms: CallTerms,
    since: Instant,
    message: M,
    waiter: W,
}

#[derive(Debug)]
struct Sent<W> {
    terms: CallTerms,
    place: Place,
    /// The start of the attempt that waits for it.
    attempted_at: Instant,
    /// The time at which the call before it was answered, or its own bytes moved.
    progress_at: Instant,
    /// The bytes of a large call that the connection has yet to take, and the time at which it last took some.
    unwritten_bytes: u64,
    written_at: Instant,
    /// `None`: it has timed out.
    waiter: Option<W>,
}

impl<M, W> CallQueue<M, W> {
    #[must_use]
    pub fn new(store_id: StoreId) -> CallQueue<M, W> {
        CallQueue {
            store_id,
            unsent: VecDeque::new(),
            sent: BTreeMap::new(),
            last_number: 0,
            late: BTreeMap::new(),
            overdue: BTreeMap::new(),
            ended: Vec::new(),
            window: Window::new(),
            progress_at: Instant::ZERO,
            received_bytes: Some(0),
            written_bytes: 0,
        }
    }

    pub fn push(&mut self, now: Instant, terms: CallTerms, message: M, waiter: W) {
        let earlier = terms.id.and_then(|id| self.sent.get_mut(&self.overdue.remove(&id)?));
        if let Some(earlier) = earlier.filter(|call| !self.window.has_arrived(call.place)) {
            (earlier.terms, earlier.attempted_at, earlier.waiter) = (terms, now, Some(waiter));
            return;
        }
        let at = if terms.is_urgent {
            self.unsent.partition_point(|call| call.terms.is_urgent)
        } else {
            self.unsent.len()
        };
        self.unsent.insert(at, Unsent { terms, since: now, message, waiter });
    }

    /// Returns the next call that may leave, with the number for its answer. It drops those whose waiter is gone.
    pub fn pop(&mut self, now: Instant, is_gone: impl Fn(&W) -> bool) -> Option<(u64, CallTerms, M)> {
        loop {
            let first = self.unsent.front()?;
            if is_gone(&first.waiter) {
                self.unsent.pop_front();
            } else if let Some(result) = take_late(&mut self.late, &first.terms) {
                self.ended.push((self.unsent.pop_front()?.waiter, result));
            } else {
                let place = self.window.admit(now, &first.terms)?;
                let Unsent { terms, message, waiter, .. } = self.unsent.pop_front()?;
                self.last_number += 1;
                self.sent.insert(
                    self.last_number,
                    Sent {
                        terms,
                        place,
                        attempted_at: now,
                        progress_at: Instant::ZERO,
                        unwritten_bytes: if terms.is_small() { 0 } else { terms.size_bytes as u64 },
                        written_at: now,
                        waiter: Some(waiter),
                    },
                );
                return Some((self.last_number, terms, message));
            }
        }
    }

    pub fn on_answer(&mut self, now: Instant, number: u64, result: CallResult) {
        let Some(Sent { terms, place, waiter, .. }) = self.sent.remove(&number) else { return };
        (self.progress_at, self.received_bytes) = (now, None);
        let is_refused = matches!(result, Err(CallError::Region(RegionError::Busy { .. })));
        self.window.on_answer(now, place, &terms, is_refused);
        if let Some((_, next)) = self.sent.range_mut(number..).next() {
            next.progress_at = now;
        }
        if let Some(waiter) = waiter {
            self.ended.push((waiter, result));
        } else if let Some(id) = terms.id.filter(|_| is_success(&result)) {
            self.late.insert(id, (terms.deadline, result));
        }
    }

    /// Takes the number of bytes that the connection has received. Many of them without an answer are a large one on its way.
    pub fn on_received(&mut self, now: Instant, bytes: u64) {
        let known = self.received_bytes.get_or_insert(bytes);
        if bytes.saturating_sub(*known) >= PROGRESS_BYTES_MIN {
            (*known, self.progress_at) = (bytes, now);
            self.sent.values_mut().take(1).for_each(|call| call.progress_at = now);
        }
    }

    /// Takes the number of bytes that the connection has written. A call counts no more than its own, so later ones hide no silence.
    pub fn on_written(&mut self, now: Instant, bytes: u64) {
        let mut new_bytes = bytes.saturating_sub(self.written_bytes);
        if new_bytes < PROGRESS_BYTES_MIN {
            return;
        }
        self.written_bytes = bytes;
        for call in self.sent.values_mut().filter(|call| call.unwritten_bytes > 0) {
            let own_bytes = new_bytes.min(call.unwritten_bytes);
            new_bytes -= own_bytes;
            call.unwritten_bytes -= own_bytes;
            (call.written_at, call.progress_at, self.progress_at) = (now, now, now);
        }
    }

    /// Takes the store's word that a large request is arriving.
    pub fn on_arriving(&mut self, now: Instant) {
        for call in self.sent.values_mut() {
            if !call.terms.is_small() && !self.window.has_arrived(call.place) {
                (call.written_at, call.progress_at, self.progress_at) = (now, now, now);
            }
        }
    }

    /// Ends the calls whose time is over, or whose earlier attempt has been answered. It is due once in
    /// [`SWEEP_INTERVAL`](crate::limits::SWEEP_INTERVAL).
    pub fn sweep(&mut self, now: Instant) {
        for _ in 0..self.unsent.len() {
            let Some(call) = self.unsent.pop_front() else { break };
            match take_late(&mut self.late, &call.terms).or_else(|| self.refusal(now, &call).map(Err)) {
                Some(result) => self.ended.push((call.waiter, result)),
                None => self.unsent.push_back(call),
            }
        }
        let mut progress_at = Instant::ZERO;
        self.sent.retain(|number, call| {
            progress_at = progress_at.max(call.progress_at);
            if call.waiter.is_some() {
                let is_over = now.since(progress_at.max(call.attempted_at)) >= call.terms.timeout
                    || now >= call.terms.deadline;
                self.overdue.extend(
                    call.terms.id.filter(|_| is_over && !call.terms.is_small()).map(|id| (id, *number)),
                );
                let silence =
                    || Err(CallError::Unanswered(format!("store {} is unresponsive", self.store_id)));
                let result = take_late(&mut self.late, &call.terms).or_else(|| is_over.then(silence));
                self.ended.extend(result.and_then(|result| Some((call.waiter.take()?, result))));
            }
            let is_lost = call.waiter.is_none()
                && now.since(call.written_at) >= REQUEST_TIMEOUT.max(call.terms.timeout);
            if is_lost {
                self.window.forget(call.place);
            }
            !is_lost
        });
        self.overdue.retain(|_, number| self.sent.contains_key(number));
        self.late.retain(|_, (deadline, _)| now < *deadline);
    }

    /// Returns the region of a waiting call, if the store has been silent for so long that another one may lead it.
    pub(crate) fn doubted_region(&self, now: Instant) -> Option<RegionId> {
        let silent_since = self.sent.values().next()?.attempted_at.max(self.progress_at);
        if now.since(silent_since) < LEADER_CHECK_AFTER {
            return None;
        }
        let sent = self.sent.values().filter(|call| call.waiter.is_some()).map(|call| &call.terms);
        sent.chain(self.unsent.iter().map(|call| &call.terms)).find_map(|terms| terms.region_id)
    }

    /// Takes the news that another store leads the doubted region. A store that hangs loses all its regions together.
    pub(crate) fn on_leader_moved(&mut self, now: Instant) {
        if self.doubted_region(now).is_some() {
            let sent = self.sent.values_mut().map(|call| &mut call.terms);
            let all = sent.chain(self.unsent.iter_mut().map(|call| &mut call.terms));
            all.filter(|terms| terms.region_id.is_some()).for_each(|terms| terms.timeout = Duration::ZERO);
            self.sweep(now);
        }
    }

    fn refusal(&self, now: Instant, Unsent { terms, since, .. }: &Unsent<M, W>) -> Option<CallError> {
        if self.progress_at > *since && now.since(*since) >= terms.deadline.since(now) {
            return Some(CallError::NotSent(CallError::OVERLOAD.to_owned()));
        }
        let is_over = now.since(self.progress_at.max(*since)) >= terms.timeout || now >= terms.deadline;
        is_over.then(|| CallError::NotSent(format!("store {} takes no requests", self.store_id)))
    }

    /// Ends the calls that have not left, because there is no connection.
    pub fn end_unsent(&mut self, reason: &str) {
        self.ended.extend(
            self.unsent.drain(..).map(|call| (call.waiter, Err(CallError::NotSent(reason.to_owned())))),
        );
    }

    /// Ends the calls that have left, because their connection has ended.
    pub fn end_sent(&mut self, error: &CallError) {
        let waiters = std::mem::take(&mut self.sent).into_values().filter_map(|call| call.waiter);
        self.ended.extend(waiters.map(|waiter| (waiter, Err(error.clone()))));
        self.window = Window::new();
    }

    pub fn take_ended(&mut self) -> Vec<(W, CallResult)> {
        std::mem::take(&mut self.ended)
    }

    /// Returns whether new work has to wait before it leaves.
    #[must_use]
    pub fn has_backlog(&self, now: Instant) -> bool {
        self.unsent
            .iter()
            .find(|call| !call.terms.is_urgent)
            .is_some_and(|call| now.since(call.since) >= BACKLOG_AFTER)
    }

    /// Returns the bytes after which a message is full.
    #[must_use]
    pub fn message_bytes_max(&self) -> usize {
        usize::try_from(self.window.size_bytes / WINDOW_MESSAGES_MIN)
            .unwrap_or(usize::MAX)
            .clamp(1, MESSAGE_BYTES_MAX)
    }

    #[must_use]
    pub fn unsent_count(&self) -> usize {
        self.unsent.len()
    }
}

fn take_late(late: &mut BTreeMap<u64, (Instant, CallResult)>, terms: &CallTerms) -> Option<CallResult> {
    Some(late.remove(&terms.id?)?.1)
}

/// Returns whether an answer stays true whatever later attempts do. After a refusal, one of them may take effect.
fn is_success(result: &CallResult) -> bool {
    match result {
        Ok((Reply::Written(Outcome::Txn(outcome)), _)) => outcome.first_error().is_none(),
        other => other.is_ok(),
    }
}
