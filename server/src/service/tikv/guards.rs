//! The steps that a store takes ahead of a request that could end half of a transaction. Every write passes here, whether it
//! came alone or in a stream.
//!
//! - The rollback of keys, and a question for a status that may end a lock, get the [`guard`] of the client's core.
//! - Stock clients resolve locks, also those of a whole region, by the status of one lock's primary. A pessimistic lock may name a
//!   primary that its transaction has replaced, so the store lets each lock's own primary decide.
//! - The deletion of a range first ends its locks and keeps the status of its versions, in [`delete_range`].
//!
//! The store takes these steps with Sheaf's client, whose requests need only the last one.

use std::{sync::Arc, time::Duration};

use client::{
    Cause, TxnError,
    core::txn::{TxnResult, end_transaction, guard, needs_guard},
};
use store::{Account, Error, Proposal, Responder, Store};
use types::{
    Command, KeyRange, Outcome,
    memcomparable::next_key,
    txn::{CheckStatus, Resolve, Status, Targets, TxnCommand, TxnOutcome},
};

use super::{client_kind::ClientKind, delete_range};
use crate::state::State;

const RETRY_AFTER: Duration = Duration::from_millis(100);

/// The memory of a guard's task beside its command: an estimate of the futures of its requests.
const TASK_BYTES: usize = 8 << 10;

/// Returns a proposal that the caller can submit. It takes one that needs a guard, and submits it after that guard.
pub(super) fn pass(
    state: &Arc<State>,
    store: &Store,
    client: ClientKind,
    mut proposal: Proposal,
) -> Option<Proposal> {
    let Some(command) = proposal.request.command.txn() else { return Some(proposal) };
    // The deletion of a restore also checks the fence, and raises the safe point.
    let deleted =
        command.doomed_range().filter(|range| proposal.request.owner == 0 && !range.is_empty()).cloned();
    if deleted.is_none() && !is_guarded(client, command) {
        return Some(proposal);
    }
    if let Err(error) = store.check_peer(&proposal.context) {
        proposal.responder.reply(Err(error));
        return None;
    }
    // Not from the account of proposals: waiting guards would leave no room for their own requests.
    let bytes = proposal.request.command.size_bytes() + TASK_BYTES;
    let Some(reservation) = store.ledger().reserve(Account::Requests, bytes) else {
        proposal.responder.reply(Err(busy("too many requests wait for the primaries of their locks")));
        return None;
    };
    let (state, store) = (Arc::clone(state), store.clone());
    tokio::spawn(async move {
        if let Some(range) = deleted {
            return Box::pin(delete_range::run(&state, &store, range, proposal)).await;
        }
        let guarded = Box::pin(take_steps(&state, &store, &mut proposal)).await;
        drop(reservation);
        match guarded {
            // Also if nothing is left to do, because it checks the client's route.
            Ok(()) => store.submit(vec![hide_rollback(proposal)]),
            Err(error) => proposal.responder.reply(Err(refusal_of(error))),
        }
    });
    None
}

fn is_guarded(client: ClientKind, command: &TxnCommand) -> bool {
    // `KvDeleteRange` with `notify_only` is such a rollback.
    if matches!(command, TxnCommand::Rollback(rollback) if rollback.keys.is_empty()) {
        return false;
    }
    let rolls_back_locks = matches!(
        command,
        TxnCommand::Resolve(Resolve { fates, .. })
            if fates.iter().any(|status| status.commit_ts.is_zero())
    );
    match client {
        ClientKind::Sheaf => false,
        ClientKind::Go if matches!(command, TxnCommand::CheckStatus(_)) => false,
        ClientKind::Stock | ClientKind::Go | ClientKind::EarlyRust => {
            rolls_back_locks || needs_guard(command)
        }
    }
}

/// Guards a proposal. It carries out the rollbacks of a `Resolve`, and takes them out of the proposal.
async fn take_steps(state: &State, store: &Store, proposal: &mut Proposal) -> TxnResult<()> {
    let Command::Txn(command) = &mut proposal.request.command else { return Ok(()) };
    let TxnCommand::Resolve(Resolve { targets, fates }) = &mut **command else {
        return guard(state.client.get().await?, command).await;
    };
    let ranges: Vec<KeyRange> = match targets {
        Targets::Ranges(ranges) => ranges.clone(),
        Targets::Keys(keys) => keys.iter().map(|key| KeyRange::new(key.clone(), next_key(key))).collect(),
    };
    let region = store.region(proposal.context.region_id).and_then(|here| here.region);
    let ranges: Vec<_> =
        region.iter().flat_map(|it| ranges.iter().map(|range| range.intersection(&it.range))).collect();
    let rollbacks: Vec<_> = fates.extract_if(.., |status| status.commit_ts.is_zero()).collect();
    for range in ranges.into_iter().filter(|range| !range.is_empty()) {
        for status in &rollbacks {
            end_transaction(state.client.get().await?, range.clone(), status.start_ts).await?;
        }
    }
    Ok(())
}

/// Tells a client that has met a pessimistic lock only that the primary has no lock. The guard may have rolled back a primary
/// that the transaction has replaced, and a client that caches "rolled back" would undo keys of a transaction that commits.
fn hide_rollback(proposal: Proposal) -> Proposal {
    let command = proposal.request.command.txn();
    if !matches!(command, Some(TxnCommand::CheckStatus(CheckStatus { has_met_pessimistic: true, .. }))) {
        return proposal;
    }
    let Proposal { context, request, responder } = proposal;
    let responder = Responder::new(move |mut result: store::Result<Outcome>| {
        if let Ok(Outcome::Txn(outcome)) = &mut result
            && **outcome == TxnOutcome::Status(Status::RolledBack)
        {
            **outcome = TxnOutcome::Status(Status::NotLocked);
        }
        responder.reply(result);
    });
    Proposal { context, request, responder }
}

/// Returns the answer to a request whose guard has failed. The request itself has not run.
pub(super) fn refusal_of(error: TxnError) -> Error {
    match error {
        TxnError::Conflict(refusal) | TxnError::Refused(refusal) => Error::Invalid(refusal.to_string()),
        TxnError::Request(client::Error::Failed(Cause::Refused(text))) => Error::Invalid(text),
        TxnError::Request(error) => {
            tracing::debug!(%error, "the guard of a transaction has failed");
            busy("the primaries of the locks do not answer")
        }
    }
}

pub(super) fn busy(reason: &'static str) -> Error {
    Error::Busy { reason, retry_after: RETRY_AFTER }
}
