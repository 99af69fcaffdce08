//! The requests that name a timestamp above the newest one that the store knows of. They wait for a new timestamp of placement.
//!
//! No clock can stand in for that. A timestamp that placement has not given out would raise `max_ts`, and commits above it
//! would be hidden from the transactions that begin next. One question serves all requests that wait.

use std::sync::Arc;

use types::txn::Timestamp;

use crate::{
    error::{Error, Result},
    handle::Store,
    ledger::Account,
    limits::PROPOSAL_OVERHEAD_BYTES,
    request::{Proposal, ReadRequest, Responder},
    txn::unconfirmed::{Held, Unconfirmed},
};

impl Store {
    /// Returns the newest timestamp that the store knows placement to have given out.
    #[must_use]
    pub fn newest_timestamp(&self) -> Timestamp {
        Timestamp(self.inner.health.newest_timestamp())
    }

    /// Takes a request in again once placement has given out `ts`, or refuses it.
    pub(super) fn confirm(&self, ts: Timestamp, held: Held) {
        let Some(room) =
            self.inner.ledger.reserve(Account::Proposals, held.size_bytes() + PROPOSAL_OVERHEAD_BYTES)
        else {
            return held.refuse(Error::busy("too many bytes are in flight on this store"));
        };
        let mut waiting = self.inner.txns.unconfirmed.lock();
        waiting.requests.push((ts, held, room));
        if waiting.asked_count == 0 {
            waiting.asked_count = 1;
            drop(waiting);
            self.ask_timestamp();
        }
    }

    fn ask_timestamp(&self) {
        let store = Arc::downgrade(&self.inner);
        self.inner.placement.ask_timestamp(Responder::new(move |answer: Result<u64>| {
            store
                .upgrade()
                .into_iter()
                .for_each(|inner| Store { inner }.on_timestamp(answer.as_ref().ok().copied()));
        }));
    }

    fn on_timestamp(&self, answer: Option<u64>) {
        self.inner.health.on_timestamp_question(self.inner.clock.monotonic(), answer);
        let newest = self.newest_timestamp();
        let mut waiting = self.inner.txns.unconfirmed.lock();
        let Unconfirmed { mut requests, asked_count } = std::mem::take(&mut *waiting);
        waiting.requests.extend(requests.extract_if(asked_count.., |(ts, ..)| *ts > newest));
        waiting.asked_count = waiting.requests.len();
        let asks_again = waiting.asked_count > 0;
        drop(waiting);
        if asks_again {
            self.ask_timestamp();
        }
        let (mut writes, mut reads) = (Vec::new(), Vec::new());
        for (ts, held, _) in requests {
            match held {
                Held::Write(write) if ts <= newest => writes.push(write),
                Held::Read(read) if ts <= newest => reads.push(read),
                _ if answer.is_some() => held.refuse(Error::Invalid(format!(
                    "timestamp {ts} is in the future: take timestamps from placement"
                ))),
                Held::Write(Proposal { context, .. }) | Held::Read(ReadRequest { context, .. }) => {
                    // A store that is cut off must not keep its clients from looking for the next leader.
                    let region_id = context.region_id;
                    held.refuse(
                        match self.inner.views.find(region_id).is_some_and(|view| view.is_leader()) {
                            true => Error::busy("placement gives no timestamp by which to check the request"),
                            false => Error::NotLeader { region_id, leader: None },
                        },
                    );
                }
            }
        }
        self.submit(writes);
        self.read(reads);
    }
}
