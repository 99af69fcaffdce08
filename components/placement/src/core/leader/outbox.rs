//! The effects of a serving placement leader, until the end of the round.
//!
//! All parts write to one list, because the order matters: for example, the address book with a new store must leave before
//! the answer to that store's registration.

use types::{StoreId, Term};

use super::Effect;
use crate::core::api::protocol::{Caller, Order, ReportAnswer, Response};

#[derive(Debug)]
pub(crate) struct Outbox {
    /// The term of this leadership. Stores ignore the orders of an earlier one.
    pub(super) term: Term,
    pub(super) effects: Vec<Effect>,
}

impl Outbox {
    pub(super) fn respond(&mut self, caller: Caller, response: Response) {
        self.effects.push(Effect::Respond(caller, response));
    }

    /// Sends a store a message that answers no request.
    pub(super) fn push(&mut self, store_id: StoreId, message: ReportAnswer) {
        let receiver = Caller { store_id, request_id: 0 };
        self.respond(receiver, Response::Report(Box::new(message)));
    }

    pub(super) fn order(&mut self, store_id: StoreId, order: Order) {
        self.push(
            store_id,
            ReportAnswer { placement_term: self.term, orders: vec![order], ..ReportAnswer::default() },
        );
    }
}
