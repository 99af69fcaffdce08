//! The requests that wait because their caller has filled the [window](super::window).
//!
//! They wait here, and not in the socket, so that the end of a transaction passes them. A refusal in their place would make a stock
//! client pause for seconds.

use std::{
    collections::VecDeque,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use actor::Clock as _;
use parking_lot::Mutex;
use store::{Account, Error, Proposal, ReadRequest, Reservation, Store};
use tokio::{sync::Notify, time::timeout};
use types::Instant;

use super::{Share, window::REVIEW_INTERVAL};

/// The longest wait for a turn. A request waits as long in the queues of the store.
const WAIT_MAX: Duration = Duration::from_millis(500);

/// The part of `memory_limit` that the waiting requests of one caller may take. The rest of their account is for uploads.
const LEDGER_PART: u64 = 16;

pub(crate) enum Waiting {
    Write(Proposal),
    Read(ReadRequest),
}

#[derive(Default)]
pub(super) struct Turns {
    /// A task serves it while it is not empty.
    queue: Mutex<VecDeque<(Waiting, Instant, Reservation)>>,
    waiting_cost: AtomicU64,
    answered: Notify,
}

impl Turns {
    pub(super) fn on_answer(&self) {
        if self.waiting_cost.load(Relaxed) > 0 {
            self.answered.notify_one();
        }
    }
}

impl Share {
    /// Hands a request to the store when the window has room for it.
    pub(crate) fn delay(self: &Arc<Self>, store: &Store, request: Waiting, cost: u64, arrived: Instant) {
        let (turns, ledger) = (&self.turns, store.ledger());
        let has_room = turns.waiting_cost.load(Relaxed) < ledger.limit_bytes() / LEDGER_PART;
        let bytes = usize::try_from(cost).ok().filter(|_| has_room);
        let Some(reservation) = bytes.and_then(|bytes| ledger.reserve(Account::Requests, bytes)) else {
            return request.refuse();
        };
        self.delay_count.fetch_add(1, Relaxed);
        let mut queue = turns.queue.lock();
        turns.waiting_cost.fetch_add(cost, Relaxed);
        queue.push_back((request, arrived, reservation));
        if queue.len() == 1 {
            let (share, store) = (Arc::clone(self), store.clone());
            tokio::spawn(async move {
                while share.take_turns(&store) {
                    drop(timeout(REVIEW_INTERVAL, share.turns.answered.notified()).await);
                }
            });
        }
    }

    /// Begins the requests whose turn has come, and refuses the late ones. Returns whether any still wait.
    fn take_turns(&self, store: &Store) -> bool {
        let (turns, now, window) =
            (&self.turns, self.pacing.clock.monotonic(), self.pacing.window.load(Relaxed));
        let (mut writes, mut reads, mut late) = (Vec::new(), Vec::new(), Vec::new());
        let mut queue = turns.queue.lock();
        let mut under_way = self.pending_cost.load(Relaxed).saturating_sub(turns.waiting_cost.load(Relaxed));
        while let Some((request, arrived, reservation)) =
            queue.pop_front_if(|(_, arrived, _)| under_way < window || now.since(*arrived) >= WAIT_MAX)
        {
            turns.waiting_cost.fetch_sub(reservation.bytes(), Relaxed);
            if now.since(arrived) >= WAIT_MAX {
                late.push(request);
                continue;
            }
            under_way += reservation.bytes();
            match request {
                Waiting::Write(proposal) => writes.push(proposal),
                Waiting::Read(read) => reads.push(read),
            }
        }
        let goes_on = !queue.is_empty();
        drop(queue);
        late.into_iter().for_each(Waiting::refuse);
        if !writes.is_empty() {
            store.submit(writes);
        }
        if !reads.is_empty() {
            store.read(reads);
        }
        goes_on
    }
}

impl Waiting {
    fn refuse(self) {
        let reason = "the store is overloaded, and this client has its share of it";
        let error = Error::Busy { reason, retry_after: REVIEW_INTERVAL };
        match self {
            Waiting::Write(proposal) => proposal.responder.reply(Err(error)),
            Waiting::Read(read) => read.responder.reply(Err(error)),
        }
    }
}
