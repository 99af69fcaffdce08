//! A leader's steps before it deletes a range of transactions' keys (docs/internals/transactions.md).

use std::{sync::Arc, time::Duration};

use client::core::txn::end_prewritten;
use futures::{TryStreamExt, stream};
use store::{DeletionGate, Error, Proposal, RequestContext, Responder, Result, Store};
use tokio::{task::spawn_blocking, time::sleep};
use types::{KeyRange, Request, txn::TxnOutcome};

use super::{
    empty_range,
    guards::{busy, refusal_of},
};
use crate::{service::deadline::responder, state::State};

/// The interval at which a deletion looks whether an earlier one of its range has ended.
const TURN_INTERVAL: Duration = Duration::from_millis(2);

/// The writes of status records that are under way, so that a far link does not set the pace.
const WRITES_MAX: usize = 16;

/// Carries out the deletion of `range`, or answers it.
pub(super) async fn run(state: &State, store: &Store, range: KeyRange, proposal: Proposal) {
    let Proposal { context, request, responder } = proposal;
    // Stock clients send a deletion through every store, and repeat one that takes long. All but the first find the range empty.
    let gate = loop {
        while store.has_gate(context.region_id, &range) {
            sleep(TURN_INTERVAL).await;
        }
        if empty_range::look(store, context, range.clone()).await {
            return responder.reply(Ok(TxnOutcome::Done.into()));
        } else if !store.has_gate(context.region_id, &range) {
            break store.close_gate(context.region_id, &request);
        }
    };
    if let Some(gate) = &gate
        && let Err(error) = settle(state, store, gate, context).await
    {
        return responder.reply(Err(error));
    }
    let responder = Responder::new(move |result| {
        drop(gate);
        responder.reply(result);
    });
    store.submit(vec![Proposal { context, request, responder }]);
}

/// Ends the locks in the range of a gate, and keeps the status of its versions.
async fn settle(
    state: &State,
    store: &Store,
    gate: &Arc<DeletionGate>,
    context: RequestContext,
) -> Result<()> {
    write(store, context, gate.barrier()).await?;
    let ended = async { end_prewritten(state.client.get().await?, gate.range().clone()).await };
    ended.await.map_err(refusal_of)?;
    let requests = stream::try_unfold(Some(gate.range().clone()), |rest| {
        let (store, gate) = (store.clone(), Arc::clone(gate));
        let find = move || rest.map(|part| store.find_statuses(&gate, &part)).transpose();
        async { spawn_blocking(find).await.or(Err(Error::Stopping))? }
    });
    let keep = |request: Option<Request>| async move {
        let Some(request) = request else { return Ok(()) };
        write(store, context, request).await
    };
    requests.try_for_each_concurrent(WRITES_MAX, keep).await?;
    gate.on_settled();
    Ok(())
}

async fn write(store: &Store, context: RequestContext, request: Request) -> Result<()> {
    let (responder, receiver) = responder();
    store.submit(vec![Proposal { context, request, responder }]);
    match receiver.await.or(Err(Error::Stopping))?.0 {
        // The deletion itself has not run.
        Err(Error::Undetermined(_)) => Err(busy("the region's leader has changed")),
        answer => answer.map(drop),
    }
}
