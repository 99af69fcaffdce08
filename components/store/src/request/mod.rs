//! Requests of clients, and the answers that they wait for.

pub(crate) mod admin;
pub(crate) mod check;
pub(crate) mod read;

use std::{sync::Arc, time::Duration};

use types::{
    Answer, Epoch, Instant, Outcome, PeerId, Query, RegionId, ReplicaRead, Request, StoreId, Term, Token,
};

use crate::{
    error::{Error, Result},
    ledger::{Account, Ledger, Reservation},
    limits::PROPOSAL_OVERHEAD_BYTES,
    stages::Marks,
};

/// The address of a request, checked in the order of [`Error`]'s variants, and the client's timeout.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RequestContext {
    pub region_id: RegionId,
    /// The peer and store, if the client names one.
    pub peer: Option<(PeerId, StoreId)>,
    /// The region's epoch as the client knows it; `None`: not checked (requests of the store's own placement).
    pub epoch: Option<Epoch>,
    /// The term, if the client names one.
    pub term: Option<Term>,
    /// The demands of a read that any replica may answer. `None`: only the leader may.
    pub replica_read: Option<ReplicaRead>,
    /// The time for which the client waits, from when the store gets the request; `None`: it does not say.
    pub timeout: Option<Duration>,
    /// True if the client may next read the state that the answer shows from another replica.
    pub wants_token: bool,
    /// The answer of [`crate::is_light_client`] for the client.
    pub is_light: bool,
    /// True if the client asks for less after a read that was too large or too slow. For others the region is split.
    pub can_page: bool,
    /// True if a batch put is a part of a bulk load, and may travel as a file.
    pub is_load: bool,
}

/// Answers one request, exactly once: by [`Responder::reply`], or by being dropped, which answers "undetermined".
pub struct Responder<T>(Option<Box<dyn Recipient<T>>>);

/// The receiver of the answer to one request.
trait Recipient<T>: Send {
    fn has_left(&self) -> bool;
    fn marks(&mut self) -> &mut Marks;
    fn answer(self: Box<Self>, result: Result<T>, token: Option<Token>);
}

/// A client, with the functions that look after it and answer it.
struct ClientRecipient<C, F> {
    client: C,
    has_left: fn(&C) -> bool,
    answer: F,
    marks: Marks,
}

impl<T, C: Send, F: FnOnce(C, Result<T>, Option<Token>, &Marks) + Send> Recipient<T>
    for ClientRecipient<C, F>
{
    fn has_left(&self) -> bool {
        (self.has_left)(&self.client)
    }

    fn marks(&mut self) -> &mut Marks {
        &mut self.marks
    }

    fn answer(self: Box<Self>, result: Result<T>, token: Option<Token>) {
        (self.answer)(self.client, result, token, &self.marks);
    }
}

impl<T> Responder<T> {
    /// Calls `answer` with the result. It runs on the thread of the actor that answers and must not block.
    pub fn new(answer: impl FnOnce(Result<T>) + Send + 'static) -> Responder<T> {
        Responder::for_client((), |()| false, move |(), result, _| answer(result))
    }

    /// Calls `answer` with the client and the result, likewise, and with the state of the region that the result shows,
    /// if it shows one. The store drops a request that it has not begun once `has_left` returns `true`, and calls
    /// `answer` all the same. It calls `has_left` for each request, so that function must cost next to nothing.
    pub fn for_client<C: Send + 'static>(
        client: C,
        has_left: fn(&C) -> bool,
        answer: impl FnOnce(C, Result<T>, Option<Token>) + Send + 'static,
    ) -> Responder<T> {
        Responder::timed(client, has_left, |client, result, token, _| answer(client, result, token))
    }

    /// Does the same as [`Responder::for_client`], and also gives `answer` the times of the request's stages.
    pub fn timed<C: Send + 'static>(
        client: C,
        has_left: fn(&C) -> bool,
        answer: impl FnOnce(C, Result<T>, Option<Token>, &Marks) + Send + 'static,
    ) -> Responder<T> {
        Responder(Some(Box::new(ClientRecipient { client, has_left, answer, marks: Marks::default() })))
    }

    pub(crate) fn marks(&mut self) -> &mut Marks {
        self.0.as_mut().expect("only its answer empties a responder").marks()
    }

    /// Returns whether the client no longer waits for the answer.
    pub(crate) fn has_left(&self) -> bool {
        self.0.as_ref().is_some_and(|recipient| recipient.has_left())
    }

    pub fn reply(self, result: Result<T>) {
        self.reply_with(result, None);
    }

    /// Answers with a result, and with the state of the region that it shows.
    pub(crate) fn reply_with(mut self, result: Result<T>, token: Option<Token>) {
        if let Some(recipient) = self.0.take() {
            recipient.answer(result, token);
        }
    }
}

impl<T> Drop for Responder<T> {
    fn drop(&mut self) {
        if let Some(recipient) = self.0.take() {
            recipient.answer(Err(Error::Undetermined("the store stopped before it could answer")), None);
        }
    }
}

/// A write on its way into a log.
pub struct Proposal {
    pub context: RequestContext,
    pub request: Request,
    /// Answered after the write was applied.
    pub responder: Responder<Outcome>,
}

impl Proposal {
    /// Reserves memory for a write before any work is done for it. Refuses the write if there is none.
    pub(crate) fn admit(self, arrived: Instant, ledger: &Arc<Ledger>) -> Option<Admitted> {
        let is_control = self.context.region_id == RegionId::PLACEMENT;
        let account = if is_control { Account::Control } else { Account::Proposals };
        let size_bytes = kv::command::size_bytes(&self.request.command);
        let Some(reservation) = ledger.reserve(account, size_bytes + PROPOSAL_OVERHEAD_BYTES) else {
            metrics::counter!(telemetry::names::PROPOSE_BUSY).increment(1);
            self.responder.reply(Err(Error::busy("too many bytes are in flight on this store")));
            return None;
        };
        Some(Admitted { proposal: self, arrived, size_bytes, reservation })
    }
}

/// A write for which the ledger has room.
pub(crate) struct Admitted {
    pub(crate) proposal: Proposal,
    pub(crate) arrived: Instant,
    /// Bytes of its command, computed once.
    pub(crate) size_bytes: usize,
    pub(crate) reservation: Reservation,
}

impl Admitted {
    /// Ends a wait for another store. The region's queue would take it for an overload, and refuse every write while that store is far away.
    pub(crate) fn arrive_again(&mut self, now: Instant) {
        let waited = now.since(std::mem::replace(&mut self.arrived, now));
        let timeout = &mut self.proposal.context.timeout;
        *timeout = timeout.map(|it| it.saturating_sub(waited));
    }
}

/// A read on its way to data.
pub struct ReadRequest {
    pub context: RequestContext,
    pub query: Query,
    pub responder: Responder<Answer>,
}

/// A read that waits for its turn.
pub(crate) struct PendingRead {
    pub(crate) request: ReadRequest,
    pub(crate) arrived: Instant,
}
