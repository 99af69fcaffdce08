//! The deletion of a range of transactional keys that is empty already.
//!
//! SurrealDB destroys a range for each record that it deletes, at every store, and most of these ranges are empty. Each would cost
//! a log entry and range tombstones on all replicas. So the leader looks first, and answers by itself if there is nothing to delete.
//!
//! The look lies between two linearizable reads, by the same leader in the same term and epoch. The first proves that the data has
//! every acknowledged write. The second proves that no snapshot, removal or repair has taken data away meanwhile. In any doubt
//! the deletion goes through the log.

use store::{Proposal, ReadRequest, RequestContext, Store};
use tokio::{sync::Semaphore, task::spawn_blocking};
use types::{
    KeyRange,
    txn::{LockScan, Timestamp, TxnCommand, TxnOutcome, TxnQuery},
};

use crate::service::deadline::responder;

/// The looks that may run at one time. Each may hold a thread while it waits for the disk.
static LOOKS: Semaphore = Semaphore::const_new(64);

/// Returns a proposal that the caller can submit. It takes the deletion of a range, and answers or submits it after the look.
pub(super) fn pass(store: &Store, proposal: Proposal) -> Option<Proposal> {
    let Some(TxnCommand::DeleteRange(range)) = proposal.request.command.txn() else { return Some(proposal) };
    // The deletion of a restore also checks the fence, and raises the safe point.
    if proposal.request.owner != 0 || proposal.request.session.is_some() || range.is_empty() {
        return Some(proposal);
    }
    let Ok(permit) = LOOKS.try_acquire() else { return Some(proposal) };
    let (store, range, context) = (store.clone(), range.clone(), proposal.context);
    tokio::spawn(async move {
        let is_empty = is_empty(&store, context, range).await;
        drop(permit);
        if is_empty {
            proposal.responder.reply(Ok(TxnOutcome::Done.into()));
        } else {
            store.submit(vec![proposal]);
        }
    });
    None
}

/// Waits for its turn, and returns whether a range is empty.
pub(super) async fn look(store: &Store, context: RequestContext, range: KeyRange) -> bool {
    let _permit = LOOKS.acquire().await;
    is_empty(store, context, range).await
}

async fn is_empty(store: &Store, context: RequestContext, range: KeyRange) -> bool {
    let Some(here) = store.region(context.region_id) else { return false };
    let is_inside = here.region.is_some_and(|region| {
        region.range.contains_range(&range)
            && context.epoch.is_some_and(|epoch| epoch.version == region.epoch.version)
    });
    // A read fails in any later term than the one that it names.
    let term = Some(context.term.map_or(here.term, |named| named.min(here.term)));
    let context = RequestContext { term, replica_read: None, ..context };
    let (looking, looked_at) = (store.clone(), range.clone());
    is_inside
        && can_read(store, context, &range).await
        && spawn_blocking(move || looking.lacks_txn_rows(&looked_at)).await.unwrap_or(false)
        && !store.may_be_closed(context.region_id)
        && can_read(store, context, &range).await
}

async fn can_read(store: &Store, context: RequestContext, range: &KeyRange) -> bool {
    let query = TxnQuery::Locks(LockScan { max_ts: Timestamp::MAX, ranges: vec![range.clone()], limit: 1 });
    let (responder, receiver) = responder();
    store.read(vec![ReadRequest { context, query: query.into(), responder }]);
    receiver.await.is_ok_and(|(answer, _)| answer.is_ok())
}
