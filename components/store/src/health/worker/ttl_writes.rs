//! The writes with a TTL, which wait until another store has checked this store's time.
//!
//! A hypervisor may stop all clocks of a machine, and the store learns of that only from the next heartbeat. If no other leader could be
//! elected meanwhile, the writes that have waited in its sockets would commit with the time of the pause, and expire too early.
//! One question serves all waiting writes.

use std::sync::Arc;

use types::{Instant, StoreId, WallTime};

use crate::{
    error::Error,
    limits::{CLOCK_OFFSET_MAX_MS, TIME_CHECK_WAIT_MAX},
    message::{Lane, Question, StoreMessage, SupportMessage},
    ports::Transport,
    request::Admitted,
    router::Router,
    shared::{Shared, parts},
    view::Views,
};

parts! {
    router: Router,
    views: Views,
}

pub(super) struct TtlWrites {
    parts: Parts,
    transport: Arc<dyn Transport>,
    /// The last one that was sent.
    question: Question,
    /// The writes that came before it. Empty if it is answered.
    asked: Vec<Admitted>,
    later: Vec<Admitted>,
}

impl TtlWrites {
    pub(super) fn new(shared: &Shared, transport: Arc<dyn Transport>) -> TtlWrites {
        let question = Question { run: shared.run(), asker: Router::TIME_ASKER, number: 0 };
        TtlWrites { parts: Parts::of(shared), transport, question, asked: Vec::new(), later: Vec::new() }
    }

    pub(super) fn hold(&mut self, writes: Vec<Admitted>) {
        self.later.extend(writes);
    }

    /// Sends a new question to the store that `nearest` names, if writes wait for one.
    pub(super) fn ask(&mut self, nearest: impl FnOnce() -> Option<StoreId>) {
        if self.asked.is_empty() && !self.later.is_empty() {
            self.asked = std::mem::take(&mut self.later);
            self.question.number += 1;
            self.send(nearest());
        }
    }

    /// Proposes the writes before a question, unless the answer has a later time. The next heartbeat then corrects this store's.
    pub(super) fn on_answer(&mut self, now: Instant, question: Question, [own, other]: [WallTime; 2]) {
        // Each of the two may differ from the majority's by that offset.
        if question == self.question && other.0 <= own.0 + 2 * CLOCK_OFFSET_MAX_MS {
            let mut writes = std::mem::take(&mut self.asked);
            writes.iter_mut().for_each(|write| write.arrive_again(now));
            self.parts.router.propose(writes);
        }
    }

    /// Ends the waits that have no use, and repeats an open question to all stores.
    pub(super) fn tick(&mut self, now: Instant, stores: impl IntoIterator<Item = StoreId>) {
        for writes in [&mut self.asked, &mut self.later] {
            let is_led = |write: &Admitted| {
                self.parts.views.find(write.proposal.context.region_id).is_some_and(|view| view.is_leader())
            };
            let misdirected: Vec<_> = writes.extract_if(.., |write| !is_led(write)).collect();
            self.parts.router.propose(misdirected);
            for write in writes.extract_if(.., |write| now.since(write.arrived) >= TIME_CHECK_WAIT_MAX) {
                write.proposal.responder.reply(Err(Error::busy(
                    "no other store confirms the time, which a write with a TTL needs",
                )));
            }
        }
        if !self.asked.is_empty() {
            self.send(stores);
        }
    }

    fn send(&self, stores: impl IntoIterator<Item = StoreId>) {
        for id in stores {
            self.transport.send(
                id,
                Lane::Liveness,
                vec![StoreMessage::Support(SupportMessage::Question(self.question))],
            );
        }
    }
}
