//! The deletion of a range of transactional keys that is empty already.
//!
//! SurrealDB destroys a range for each record that it deletes, at every store, and most of these ranges are empty. Each would cost
//! a log entry and range tombstones on all replicas. So the leader looks first, and answers by itself if there is nothing to delete.
//!
//! The look lies between two linearizable reads, by the same leader in the same term and epoch. The first proves that the data has
//! every acknowledged write. The second proves that no snapshot, removal or repair has taken data away meanwhile. In any doubt
//! the deletion goes through the log.

use store::{ReadRequest, RequestContext, Store};
use tokio::{sync::Semaphore, task::spawn_blocking};
use types::{
    KeyRange,
    txn::{LockScan, Timestamp, TxnQuery},
};

use crate::service::deadline::responder;

/// The looks that may run at one time. Each may hold a thread while it waits for the disk.
static LOOKS: Semaphore = Semaphore::const_new(64);

/// Waits for its turn, and returns whether a range is empty.
pub(super) async fn look(store: &Store, context: RequestContext, range: KeyRange) -> bool {
    let _permit = LOOKS.acquire().await;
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
