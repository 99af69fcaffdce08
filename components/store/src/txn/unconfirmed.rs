//! The requests that wait until placement has confirmed their timestamps.

use types::txn::{Timestamp, TxnQuery};

use crate::{
    error::Error,
    ledger::Reservation,
    request::{Proposal, ReadRequest},
};

#[derive(Default)]
pub(crate) struct Unconfirmed {
    /// In the order of their arrival. A question is open while there are some.
    pub(crate) requests: Vec<(Timestamp, Held, Reservation)>,
    /// The number of those that came before the question. Its answer may be too old for the others.
    pub(crate) asked_count: usize,
}

pub(crate) enum Held {
    Write(Proposal),
    Read(ReadRequest),
}

impl Held {
    pub(crate) fn size_bytes(&self) -> usize {
        match self {
            Held::Write(write) => write.request.command.size_bytes(),
            Held::Read(read) => match read.query.txn() {
                Some(TxnQuery::Get { keys, .. }) => keys.iter().map(|key| size_of_val(key) + key.len()).sum(),
                Some(TxnQuery::Scan(_) | TxnQuery::Locks(_)) | None => 0,
            },
        }
    }

    pub(crate) fn refuse(self, error: Error) {
        match self {
            Held::Write(write) => write.responder.reply(Err(error)),
            Held::Read(read) => read.responder.reply(Err(error)),
        }
    }
}
