//! The queue of messages for one store on one lane.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use parking_lot::Mutex;
use store::{Account, Lane, Ledger, Reservation, StoreMessage};
use tokio::sync::Notify;

use crate::{
    codec::{own_size_of, size_of},
    lane_metrics::{DropReason, LaneMetrics},
    limits::{QUEUE_LEDGER_PART, queue_bytes_max},
};

/// A bounded queue. The store's threads fill it, and the lane's task empties it.
pub(crate) struct LaneQueue {
    bytes_max: usize,
    metrics: Arc<LaneMetrics>,
    state: Mutex<Backlog>,
    filled: Notify,
    /// Counts the bytes that have left.
    pub(crate) meter: net::Meter,
    ack_count: AtomicU64,
}

struct Backlog {
    messages: Vec<StoreMessage>,
    /// Bytes of messages that are queued, or taken and not yet part of a frame.
    bytes: usize,
    /// The part of these bytes that only this queue counts in the store's ledger. `None` before the first message.
    reservation: Option<Reservation>,
    /// Raised with every connection. The stream of an older one gets no more messages.
    generation: u64,
    link: LinkState,
}

/// The result of the last attempt to reach the store.
#[derive(Clone, Copy, PartialEq, Eq)]
enum LinkState {
    /// The first attempt is under way.
    Untried,
    Open,
    Down,
}

impl LaneQueue {
    pub(crate) fn new(lane: Lane, metrics: Arc<LaneMetrics>) -> LaneQueue {
        let state = Backlog {
            messages: Vec::new(),
            bytes: 0,
            reservation: None,
            generation: 0,
            link: LinkState::Untried,
        };
        LaneQueue {
            bytes_max: queue_bytes_max(lane),
            metrics,
            state: Mutex::new(state),
            filled: Notify::new(),
            meter: net::Meter::default(),
            ack_count: AtomicU64::new(0),
        }
    }

    pub(crate) fn on_acknowledged(&self) {
        self.ack_count.fetch_add(1, Ordering::Relaxed);
    }

    /// Returns a number that rises while data leaves here, or arrives at the other store.
    pub(crate) fn progress(&self) -> u64 {
        self.meter.progress() + self.ack_count.load(Ordering::Relaxed)
    }

    /// Adds as many messages as fit into the queue and into the store's ledger.
    pub(crate) fn push(&self, mut messages: Vec<StoreMessage>, ledger: Option<&Arc<Ledger>>) {
        let (mut dropped, mut unreserved) = (0, 0);
        let share = ledger.and_then(|it| usize::try_from(it.limit_bytes() / QUEUE_LEDGER_PART).ok());
        let bytes_max = self.bytes_max.min(share.unwrap_or(usize::MAX));
        {
            let mut state = self.state.lock();
            if state.link == LinkState::Down {
                drop(state);
                self.metrics.on_dropped(DropReason::Unreachable, messages.len());
                return;
            }
            messages.retain(|message| {
                let bytes = size_of(message);
                // The first message of an empty queue always fits, so that no bound can stop a large entry for ever.
                if state.bytes > 0 && state.bytes + bytes > bytes_max {
                    dropped += 1;
                    return false;
                }
                if !state.reserve(own_size_of(message), ledger) {
                    unreserved += 1;
                    return false;
                }
                state.bytes += bytes;
                true
            });
            types::batch::append(&mut state.messages, messages);
            self.metrics.queue_bytes.set(state.bytes as f64);
        }
        if dropped > 0 {
            self.metrics.on_dropped(DropReason::QueueFull, dropped);
        }
        if unreserved > 0 {
            self.metrics.on_dropped(DropReason::NoRoom, unreserved);
        }
        self.filled.notify_one();
    }

    /// Waits for messages and takes them all. Returns `None` once a newer connection has begun.
    pub(crate) async fn take(&self, generation: u64) -> Option<Vec<StoreMessage>> {
        loop {
            {
                let mut state = self.state.lock();
                if state.generation != generation {
                    drop(state);
                    // The newer stream may have been the one to wake.
                    self.filled.notify_one();
                    return None;
                }
                if !state.messages.is_empty() {
                    return Some(std::mem::take(&mut state.messages));
                }
            }
            self.filled.notified().await;
        }
    }

    /// Releases the bytes of messages that the stream of this generation has taken, and that are now part of a frame or
    /// were dropped. `own_bytes` is the part that only this queue counts.
    pub(crate) fn release(&self, generation: u64, bytes: usize, own_bytes: usize) {
        let mut state = self.state.lock();
        if state.generation == generation {
            state.bytes = state.bytes.saturating_sub(bytes);
            if let Some(reservation) = &mut state.reservation {
                let left = reservation.bytes().saturating_sub(own_bytes as u64);
                reservation.shrink_to(left);
            }
            self.metrics.queue_bytes.set(state.bytes as f64);
        }
    }

    /// Begins a new generation before an attempt to connect, and returns its number.
    pub(crate) fn on_connecting(&self) -> u64 {
        let mut state = self.state.lock();
        state.generation += 1;
        state.generation
    }

    /// Returns whether the store has accepted the lane, and its connection has not failed since.
    pub(crate) fn is_open(&self) -> bool {
        self.state.lock().link == LinkState::Open
    }

    /// Records that the lane is open.
    pub(crate) fn on_open(&self) {
        self.state.lock().link = LinkState::Open;
    }

    /// Records that the connection failed, and drops the queued messages, which would be outdated after the next
    /// connection.
    pub(crate) fn on_down(&self) {
        let dropped = {
            let mut state = self.state.lock();
            state.link = LinkState::Down;
            state.generation += 1;
            state.bytes = 0;
            state.reservation = None;
            std::mem::take(&mut state.messages).len()
        };
        self.metrics.on_dropped(DropReason::Unreachable, dropped);
        self.filled.notify_one();
    }
}

impl Backlog {
    /// Reserves additional bytes in the ledger. Returns whether it has room.
    fn reserve(&mut self, bytes: usize, ledger: Option<&Arc<Ledger>>) -> bool {
        let Some(ledger) = ledger else { return true };
        self.reservation.get_or_insert_with(|| ledger.empty(Account::Transport)).grow(bytes)
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use futures::FutureExt;
    use store::PlacementMessage;

    use super::*;

    fn queue(lane: Lane) -> LaneQueue {
        LaneQueue::new(lane, Arc::new(LaneMetrics::new(lane)))
    }

    fn message(id: u64, bytes: usize) -> StoreMessage {
        StoreMessage::Placement(PlacementMessage {
            id,
            is_response: false,
            body: Bytes::from(vec![0; bytes]),
        })
    }

    fn ids(messages: Option<Vec<StoreMessage>>) -> Vec<u64> {
        let id_of = |message| match message {
            StoreMessage::Placement(message) => message.id,
            other @ (StoreMessage::Raft(_)
            | StoreMessage::Heartbeat(_)
            | StoreMessage::Snapshot(_)
            | StoreMessage::Membership(_)
            | StoreMessage::Sleep(_)
            | StoreMessage::Probe(_)
            | StoreMessage::DeadRows(_)
            | StoreMessage::Barrier(_)
            | StoreMessage::Support(_)) => {
                panic!("unexpected {other:?}")
            }
        };
        messages.unwrap_or_default().into_iter().map(id_of).collect()
    }

    #[test]
    fn everything_that_waits_is_taken_together_in_order() {
        let queue = queue(Lane::Append);
        let stream = queue.on_connecting();
        queue.push(vec![message(1, 10), message(2, 10)], None);
        queue.push(vec![message(3, 10)], None);
        assert_eq!(ids(queue.take(stream).now_or_never().flatten()), [1, 2, 3]);
        assert!(queue.take(stream).now_or_never().is_none(), "nothing is left");
    }

    #[test]
    fn what_does_not_fit_is_dropped_until_there_is_room_again() {
        let queue = queue(Lane::Liveness);
        let stream = queue.on_connecting();
        let half = queue_bytes_max(Lane::Liveness) / 2 + 1;
        queue.push(vec![message(1, half), message(2, half), message(3, 1)], None);
        assert_eq!(ids(queue.take(stream).now_or_never().flatten()), [1, 3]);
        queue.push(vec![message(4, half)], None);
        assert!(queue.take(stream).now_or_never().is_none(), "taken is not sent yet");
        queue.release(stream, 2 * half, 0);
        queue.push(vec![message(5, half)], None);
        assert_eq!(ids(queue.take(stream).now_or_never().flatten()), [5]);
    }

    #[test]
    fn a_slow_link_leaves_memory_for_writes() {
        let (queue, ledger) = (queue(Lane::Append), Ledger::new(64 << 20));
        (0..64).for_each(|id| queue.push(vec![message(id, 1 << 20)], Some(&ledger)));
        assert!(ledger.reserve(Account::Proposals, 16 << 20).is_some(), "{ledger:?}");
    }

    #[test]
    fn a_message_larger_than_the_queue_passes_alone() {
        let queue = queue(Lane::Liveness);
        let stream = queue.on_connecting();
        queue.push(vec![message(1, queue_bytes_max(Lane::Liveness) * 2), message(2, 1)], None);
        assert_eq!(ids(queue.take(stream).now_or_never().flatten()), [1]);
    }

    #[test]
    fn a_stream_that_is_over_gets_nothing_and_nothing_waits_for_a_store_that_is_down() {
        let queue = queue(Lane::Append);
        let old = queue.on_connecting();
        queue.push(vec![message(1, 1)], None);
        queue.on_down();
        queue.push(vec![message(2, 1)], None);
        assert_eq!(queue.take(old).now_or_never().map(|taken| taken.is_none()), Some(true));
        let new = queue.on_connecting();
        queue.on_open();
        queue.push(vec![message(3, 1)], None);
        assert_eq!(ids(queue.take(new).now_or_never().flatten()), [3]);
    }

    #[test]
    fn queued_messages_stay_in_the_ledger_until_they_are_sent_or_dropped() {
        let queue = queue(Lane::Liveness);
        let ledger = Ledger::new(32 << 10);
        let others = ledger.reserve(Account::Reread, 28 << 10);
        let stream = queue.on_connecting();
        queue.push(vec![message(1, 1_000), message(2, 1_000), message(3, 3_000)], Some(&ledger));
        drop(others);
        let reserved = ledger.account_bytes(Account::Transport);
        assert!((2_000..3_000).contains(&reserved), "{reserved}: there is no room for the third");
        assert_eq!(ids(queue.take(stream).now_or_never().flatten()), [1, 2]);
        assert_eq!(ledger.reserved_bytes(), reserved, "taken is not sent yet");
        queue.release(stream, 0, 1_000);
        assert_eq!(ledger.reserved_bytes(), reserved - 1_000);
        queue.on_down();
        assert_eq!(ledger.reserved_bytes(), 0);
    }
}
