//! The reads that wait until other stores confirm their support.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};

use types::{Index, Instant, StoreId};

use super::{Parts, await_index, request_read_index};
use crate::{
    admission::read_queue::ReadQueue,
    error::Error,
    lease::{Confirmations, view::Supporters},
    limits::WAITING_READS_MAX,
    message::Confirmation,
    ports::Transport,
    request::{
        PendingRead,
        read::{ConfirmedRead, ReadProof, is_of_one_key},
    },
    shared::Shared,
};

/// The waiting reads of one read worker. No peer has any state for them.
pub(super) struct Unconfirmed {
    /// Each read, with the commit index of its arrival if that was not applied.
    confirmations: Confirmations<(PendingRead, Option<Index>)>,
    /// True if a read of several keys has come since the last time at which none waited.
    has_long_reads: bool,
}

impl Unconfirmed {
    pub(super) fn new(at: usize, shared: &Shared, transport: Arc<dyn Transport>) -> Unconfirmed {
        let confirmations = Confirmations::new(shared.ident.store_id, shared.run(), at, transport);
        Unconfirmed { confirmations, has_long_reads: false }
    }

    pub(super) fn push(
        &mut self,
        now: Instant,
        supporters: Arc<Supporters>,
        index: Option<Index>,
        read: PendingRead,
    ) {
        if self.confirmations.waiting_count() >= WAITING_READS_MAX {
            return read.request.responder.reply(Err(Error::busy("too many reads wait for other stores")));
        }
        self.has_long_reads |= !is_of_one_key(&read.request.query);
        self.confirmations.push(now, supporters, (read, index));
    }

    pub(super) fn on_answer(&mut self, now: Instant, from: StoreId, answer: Confirmation) {
        self.confirmations.on_answer(now, from, answer);
    }

    /// Queues the confirmed reads. Those that no quorum confirms go to their peers, which find out whether they still lead.
    pub(super) fn settle(&mut self, now: Instant, queue: &mut ReadQueue, parts: &Parts) {
        self.confirmations.settle(now, |reads, is_confirmed| {
            if !is_confirmed {
                return reads.into_iter().for_each(|(read, _)| request_read_index(read, parts));
            }
            for (PendingRead { request, arrived }, index) in reads {
                let region_id = request.context.region_id;
                let read = [ConfirmedRead { request, arrived, proof: ReadProof::Support }];
                match index {
                    Some(index) => queue.push_confirmed(await_index(region_id, index, read, parts)),
                    None => queue.push_confirmed(read),
                }
            }
        });
        self.has_long_reads &= self.confirmations.waiting_count() > 0;
    }

    /// Sends the round's questions. By `get_count`, the thread that receives an answer decides whether to run the round itself.
    pub(super) fn ask(&mut self, now: Instant, get_count: &AtomicUsize) {
        let count = if self.has_long_reads { usize::MAX } else { self.confirmations.waiting_count() };
        get_count.store(count, Ordering::Relaxed);
        self.confirmations.ask(now);
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.confirmations.deadline()
    }
}
