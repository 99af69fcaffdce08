//! The rollback of a transaction in a whole region. Stock clients order it by the status of one lock's primary. A pessimistic lock may
//! name a primary that its transaction has replaced, so the store lets each lock's own primary decide.

use std::{sync::Arc, time::Duration};

use client::core::txn::{TxnResult, end_transaction};
use store::{Error, Proposal, Store};
use types::{
    Command,
    txn::{Resolve, Targets, TxnCommand},
};

use super::client_kind::ClientKind;
use crate::state::State;

const RETRY_AFTER: Duration = Duration::from_millis(100);

/// Returns a proposal that the caller can submit. It takes one with such a rollback, and submits its rest later.
pub(super) fn pass(
    state: &Arc<State>,
    store: &Store,
    client: ClientKind,
    proposal: Proposal,
) -> Option<Proposal> {
    let is_meant = matches!(
        proposal.request.command.txn(),
        Some(TxnCommand::Resolve(Resolve { targets: Targets::Ranges(_), fates }))
            if client != ClientKind::Sheaf && fates.iter().any(|status| status.commit_ts.is_zero())
    );
    if !is_meant {
        return Some(proposal);
    }
    let (state, store) = (Arc::clone(state), store.clone());
    tokio::spawn(async move {
        let mut proposal = proposal;
        match Box::pin(roll_back(&state, &store, &mut proposal)).await {
            // The rest also checks the client's route.
            Ok(()) => store.submit(vec![proposal]),
            Err(error) => {
                tracing::debug!(%error, "the rollback in a region has failed");
                let (reason, retry_after) = ("the primaries of the locks do not answer", RETRY_AFTER);
                proposal.responder.reply(Err(Error::Busy { reason, retry_after }));
            }
        }
    });
    None
}

/// Carries out the rollbacks of a proposal, and takes them out of it.
async fn roll_back(state: &State, store: &Store, proposal: &mut Proposal) -> TxnResult<()> {
    let Command::Txn(command) = &mut proposal.request.command else { return Ok(()) };
    let TxnCommand::Resolve(Resolve { targets: Targets::Ranges(ranges), fates }) = &mut **command else {
        return Ok(());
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
