//! The rows that a leader has trimmed, from its followers. One store's full or small disk must not end the history of a region.

use std::{
    collections::{BTreeMap, BTreeSet},
    pin::pin,
    time::Duration,
};

use futures::{
    StreamExt,
    future::{Either, select},
    stream::FuturesUnordered,
};
use types::{
    RegionId, StoreId,
    feed::{JournalAnswer, JournalCall, JournalStep, TrimmedRegion, WatchError},
};

use crate::{
    Stores,
    limits::{RECALLED_REGIONS_MAX, RETRY_PAUSE, STALL_MAX},
};

/// Repeats a `Read` at the other replicas, until one of each region has answered. Returns `false` if all of some region have trimmed too.
pub(crate) async fn recall(
    stores: &impl Stores,
    read: JournalCall,
    trimmed: Vec<TrimmedRegion>,
    mut take: impl FnMut(JournalAnswer),
) -> Result<bool, WatchError> {
    // A region that has changed between two answers comes twice, and each version may have other keys.
    let versions = BTreeMap::from_iter(trimmed.into_iter().map(|it| ((it.region_id, it.version), it)));
    let mut open = Vec::from_iter(versions.into_values());
    if open.is_empty() {
        return Ok(true);
    }
    let ask = |id: StoreId, open: &[TrimmedRegion], pause: Duration| {
        let there = open.iter().filter(|it| it.store_ids.contains(&id));
        let mut trimmed = Vec::from_iter(there.take(RECALLED_REGIONS_MAX).cloned());
        trimmed.dedup_by_key(|it| it.region_id);
        let versions: BTreeMap<RegionId, u64> = trimmed.iter().map(|it| (it.region_id, it.version)).collect();
        let call = JournalCall { step: JournalStep::Recall, trimmed, ..read.clone() };
        (!versions.is_empty()).then_some(async move {
            if !pause.is_zero() {
                stores.sleep(pause).await;
            }
            (id, versions, stores.ask(id, call).await)
        })
    };
    let ids: BTreeSet<StoreId> = open.iter().flat_map(|it| it.store_ids.clone()).collect();
    let mut calls: FuturesUnordered<_> =
        ids.into_iter().filter_map(|id| ask(id, &open, Duration::ZERO)).collect();
    let mut timeout = pin!(stores.sleep(STALL_MAX));
    while let Some(first) = open.first() {
        if open.iter().any(|it| it.store_ids.is_empty()) {
            return Ok(false);
        }
        let Either::Left((Some((id, versions, answer)), _)) = select(calls.next(), &mut timeout).await else {
            return Err(WatchError::Unavailable(format!(
                "the watch waits for a replica of region {} that still has its changes",
                first.region_id
            )));
        };
        if let Ok(answer) = answer {
            let read_ids = BTreeSet::from_iter(&answer.recalled_ids);
            let lacking_ids = BTreeSet::from_iter(answer.trimmed.iter().map(|it| it.region_id));
            open.retain(|it| {
                !read_ids.contains(&it.region_id) || versions.get(&it.region_id) != Some(&it.version)
            });
            for region in open.iter_mut().filter(|it| lacking_ids.contains(&it.region_id)) {
                region.store_ids.retain(|other| *other != id);
            }
            take(answer);
        }
        calls.extend(ask(id, &open, RETRY_PAUSE));
    }
    Ok(true)
}
