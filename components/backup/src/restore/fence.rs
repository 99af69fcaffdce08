//! The fence around a range. Each store fences the regions that it leads, and a region passes its fence on in splits and merges.

use std::{
    cell::{Cell, RefCell},
    pin::pin,
};

use futures::future::{select, select_all};
use types::{KeyRange, OpenRestore, RangeSet, StoreId};

use crate::{
    Error, Result, Stores, Target,
    limits::{FENCE_PAUSE, FENCE_TIMEOUT},
};

/// Lets every region of a restore refuse the writes of owners below `least_owner`, and those of clients with their reads.
pub(crate) async fn close(
    cluster: &(impl Stores + Target),
    open: &OpenRestore,
    least_owner: u64,
) -> Result<()> {
    fence(cluster, open, least_owner, cluster.closes_ranges().then_some(&open.range)).await
}

/// Lets every region of a restore refuse the writes of all its owners, and serve clients. The fence lies above those with which
/// former owners close the range, and not above that of the next restore.
pub(super) async fn reopen(cluster: &(impl Stores + Target), open: &OpenRestore) -> Result<()> {
    fence(cluster, open, open.owner + 1, None).await
}

async fn fence(
    cluster: &(impl Stores + Target),
    open: &OpenRestore,
    least_owner: u64,
    closed: Option<&KeyRange>,
) -> Result<()> {
    let (fenced, cause) = (RefCell::new(RangeSet::default()), Cell::new(None));
    let rest = || fenced.borrow().rest_of(&open.range);
    // Each store is asked at its own pace, so that a silent one delays nothing.
    let call = async |store_id: StoreId| {
        while let Some(range) = rest() {
            match cluster.fence(store_id, &range, least_owner, closed).await {
                Ok(parts) => fenced.borrow_mut().extend(parts),
                Err(error) => cause.set(Some(Box::new(error))),
            }
            if rest().is_some() {
                cluster.sleep(FENCE_PAUSE).await;
            }
        }
    };
    let asks: Vec<_> = cluster.find().await?.into_iter().map(|store_id| Box::pin(call(store_id))).collect();
    let silence = async {
        loop {
            let before = fenced.borrow().clone();
            cluster.sleep(FENCE_TIMEOUT).await;
            if *fenced.borrow() == before {
                return;
            }
        }
    };
    if !asks.is_empty() {
        select(select_all(asks), pin!(silence)).await;
    }
    rest().map_or(Ok(()), |rest| Err(Error::NotFenced { key: rest.start_key, cause: cause.take() }))
}
