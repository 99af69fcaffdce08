//! One call to all leaders of a range. No directory is needed: each store says which keys its answer covers.

use std::{collections::BTreeSet, pin::pin, time::Duration};

use futures::{
    StreamExt,
    future::{Either, select},
    stream::FuturesUnordered,
};
use types::{
    Instant, RangeSet, StoreId,
    feed::{JournalAnswer, JournalCall, WatchError},
};

use crate::{
    Stores,
    limits::{RETRY_PAUSE, RETRY_PAUSE_MAX},
};

/// Repeats a call until the answers cover its part and the origins that they name. Returns the stores that have covered keys.
///
/// Each store is asked at its own pace, so a silent one delays nothing once others lead its regions.
pub(crate) async fn cover(
    stores: &impl Stores,
    leaders: &BTreeSet<StoreId>,
    mut call: JournalCall,
    deadline: Instant,
    mut take: impl FnMut(JournalAnswer),
) -> Result<BTreeSet<StoreId>, WatchError> {
    let first_pause =
        |id| if leaders.is_empty() || leaders.contains(&id) { Duration::ZERO } else { RETRY_PAUSE };
    let mut calls: FuturesUnordered<_> =
        stores.ids().into_iter().map(|id| ask(stores, id, call.clone(), first_pause(id))).collect();
    let (mut needed, mut covered, mut covering, mut cause) =
        (call.part.clone(), RangeSet::default(), BTreeSet::new(), String::new());
    let mut timeout = pin!(stores.sleep(deadline.since(stores.now())));
    while let Either::Left((Some((store_id, pause, answer)), _)) = select(calls.next(), &mut timeout).await {
        let mut pause = (2 * pause).clamp(RETRY_PAUSE, RETRY_PAUSE_MAX);
        match answer {
            Ok(answer) if answer.covered.is_empty() => {}
            Ok(mut answer) => {
                covering.insert(store_id);
                covered.extend(answer.covered.drain(..));
                if let Some(origin_key) = answer.origin_key.take_if(|key| *key < needed.start_key) {
                    (needed.start_key, pause) = (origin_key, Duration::ZERO);
                }
                take(answer);
            }
            Err(error) => cause = format!(" (store {store_id}: {error})"),
        }
        let Some(rest) = covered.rest_of(&needed) else { return Ok(covering) };
        call.part = rest;
        calls.push(ask(stores, store_id, call.clone(), pause));
    }
    Err(WatchError::Unavailable(format!(
        "the watch waits for a region that has no leader, or does not have the feed yet{cause}"
    )))
}

async fn ask(
    stores: &impl Stores,
    id: StoreId,
    call: JournalCall,
    pause: Duration,
) -> (StoreId, Duration, Result<JournalAnswer, String>) {
    if !pause.is_zero() {
        stores.sleep(pause).await;
    }
    (id, pause, stores.ask(id, call).await)
}
