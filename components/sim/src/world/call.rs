//! Calls of clients and operators to a store, and the collection of their answers.

use std::sync::Arc;

use parking_lot::Mutex;
use store::{AdminAction, RequestContext};
use types::{
    Answer, BackupRead, CutReport, CutStep, Outcome, Page, Query, RecoveryOrder, RegionId, Request, Token,
    feed::{JournalAnswer, JournalCall},
};

use super::{HostId, network::Site};

/// The number of a call, which is never used again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct CallId(pub u64);

/// A call on its way to a store.
#[derive(Clone, Debug)]
pub struct Call {
    pub id: CallId,
    pub from: Site,
    pub body: CallBody,
}

#[derive(Clone, Debug)]
pub enum CallBody {
    Write(RequestContext, Request),
    Read(RequestContext, Query),
    /// A call to placement.
    Placement(placement::Call),
    /// A request of an operator.
    Admin(RegionId, AdminAction),
    Compact(RegionId),
    Recover(RecoveryOrder),
    /// A step of the cut with this id.
    Cut(CutStep, u64),
    ReadBackup(BackupRead),
    Journal(JournalCall),
}

/// The result of a call.
#[derive(Clone, Debug, PartialEq)]
pub enum AnswerBody {
    Written(store::Result<Outcome>),
    Read(store::Result<Answer>),
    /// The answer of placement.
    Placement(placement::Result<placement::Answer>),
    /// The answer to a request of an operator.
    Admin(store::Result<()>),
    Cut(store::Result<CutReport>),
    Page(store::Result<Page>),
    Journal(store::Result<JournalAnswer>),
    /// No process listened, so the call was not carried out.
    Refused,
    /// The connection broke, and the outcome of the call is unknown.
    Broken,
}

impl AnswerBody {
    /// Returns the answer to a write with memory of its own, as the wire does. That of a repeated compare-and-swap is a slice of
    /// its entry, so a client that keeps it would keep the entry in the store's ledger.
    pub(super) fn written(mut result: store::Result<Outcome>) -> AnswerBody {
        if let Ok(Outcome::Swapped { previous: Some(value), .. }) = &mut result {
            *value = value.to_vec().into();
        }
        AnswerBody::Written(result)
    }
}

/// An answer on its way to its client.
#[derive(Clone, Debug)]
pub struct Answered {
    pub id: CallId,
    /// The sender of the call.
    pub to: Site,
    /// The host that has answered.
    pub from: HostId,
    pub body: AnswerBody,
    /// The state that the answer shows, if the store names it.
    pub token: Option<Token>,
}

/// An answer that has not left its process yet.
type Reply = (CallId, AnswerBody, Option<Token>);

/// The answers of one process. Its responders put them here, and the world takes them after each event.
#[derive(Clone, Default)]
pub(crate) struct Answers {
    answers: Arc<Mutex<Vec<Reply>>>,
}

impl Answers {
    pub(crate) fn take(&self) -> Vec<Reply> {
        std::mem::take(&mut *self.answers.lock())
    }

    pub(crate) fn responder<T: 'static>(
        &self,
        id: CallId,
        wrap: impl FnOnce(store::Result<T>) -> AnswerBody + Send + 'static,
    ) -> store::Responder<T> {
        let answer = move |answers: Answers, result, token| {
            answers.answers.lock().push((id, wrap(result), token));
        };
        store::Responder::for_client(self.clone(), |_| false, answer)
    }

    pub(crate) fn placement_responder(&self, id: CallId) -> placement::Responder<placement::Answer> {
        let answers = self.clone();
        placement::Responder::new(move |result| {
            answers.answers.lock().push((id, AnswerBody::Placement(result), None))
        })
    }
}
