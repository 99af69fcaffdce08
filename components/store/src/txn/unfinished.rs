//! The steps of transactions that are too large for one entry. The leader proposes the rest before it answers.

use types::{
    Outcome, RegionId, Request,
    txn::{Timestamp, TxnCommand, TxnOutcome},
};

use crate::{
    error::{Error, Result},
    request::{Proposal, RequestContext, Responder},
};

/// Returns the proposal of the rest of a command.
pub(crate) fn rest_of(
    region_id: RegionId,
    owner: u64,
    command: &TxnCommand,
    rest: TxnCommand,
    responder: Responder<Outcome>,
) -> Proposal {
    let responder = if let (TxnCommand::Prewrite(_), TxnCommand::Commit(commit)) = (command, &rest) {
        // Its locks are committed. Readers take their values, and a lock resolver ends those that the rest leaves.
        let outcome = TxnOutcome::Prewritten { min_commit_ts: Timestamp::ZERO, commit_ts: commit.commit_ts };
        Responder::new(move |_| responder.reply(Ok(outcome.into())))
    } else if command.locking_ts().is_some() {
        // A transaction that lacks a lock is not committed.
        responder
    } else {
        // The primary may be committed by now.
        let unknown = |_| Error::Undetermined("a large commit was interrupted");
        Responder::new(move |result: Result<Outcome>| responder.reply(result.map_err(unknown)))
    };
    again(region_id, owner, rest, responder)
}

/// Returns a further proposal for a request that the store has accepted, which an overload therefore spares.
pub(crate) fn again(
    region_id: RegionId,
    owner: u64,
    command: TxnCommand,
    responder: Responder<Outcome>,
) -> Proposal {
    let context = RequestContext { region_id, is_light: true, ..RequestContext::default() };
    Proposal { context, request: Request { owner, ..command.into() }, responder }
}
