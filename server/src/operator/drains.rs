//! Drains as operations. To placement a drain is a state of a store, from which operations on regions follow. Its progress
//! is the number of peers that the directory still shows there, so no second record can disagree with the regions.

use std::collections::BTreeMap;

use placement::{Error, GetAllStores, GetStore, OperationState, SetStoreState};
use types::{Region, StoreId, StoreState, StoreStatus, WallTime};

use super::visit_regions;
use crate::{
    clock::wall_now,
    local_operations::{OperationSummary, Subject},
    state::Running,
};

/// Begins or ends the drain of a store. Returns the id of its last drain, or zero if it has had none. `None`: the change is
/// made, but its id is not known.
pub(crate) async fn set_state(
    running: &Running,
    author: &str,
    store_id: StoreId,
    state: StoreState,
) -> placement::Result<Option<u64>> {
    running.call(SetStoreState { store_id, state, author: author.to_owned() }).await?;
    // If placement has just failed, the answer comes from memory and may name an earlier drain.
    let store = running.call(GetStore { store_id }).await?.filter(|store| store.record.state == state);
    Ok(store.map(|store| store.record.drain.map_or(0, |drain| drain.operation_id)))
}

/// Returns the store that an operation drains, if it is such an operation.
pub(crate) async fn find_store(running: &Running, operation_id: u64) -> placement::Result<Option<StoreId>> {
    let mut records = all_stores(running).await?.into_iter().filter(is_draining).map(|store| store.record);
    let found =
        records.find(|record| record.drain.as_ref().is_some_and(|drain| drain.operation_id == operation_id));
    Ok(found.map(|record| record.id))
}

/// Returns the last drain of each store. It reads the regions only while a store drains.
pub(super) async fn list<E>(
    running: &Running,
    placement_group: impl Future<Output = Result<Region, E>>,
    error_of: fn(Error) -> E,
) -> Result<Vec<OperationSummary>, E> {
    let now = wall_now();
    let (stores, mut counts) =
        (all_stores(running).await.map_err(error_of)?, BTreeMap::<StoreId, u64>::new());
    if stores.iter().any(is_draining) {
        let mut count = |region: &Region| {
            region.peers.iter().for_each(|peer| *counts.entry(peer.store_id).or_default() += 1)
        };
        count(&placement_group.await?);
        visit_regions(running, |route| count(&route.region)).await.map_err(error_of)?;
    }
    let summary =
        |store: &StoreStatus| summary_of(store, counts.get(&store.record.id).copied().unwrap_or(0), now);
    Ok(stores.iter().filter_map(summary).collect())
}

async fn all_stores(running: &Running) -> placement::Result<Vec<StoreStatus>> {
    running.call(GetAllStores { has_removed: true }).await
}

fn is_draining(store: &StoreStatus) -> bool {
    store.record.state == StoreState::Draining
}

fn summary_of(store: &StoreStatus, peer_count: u64, now: WallTime) -> Option<OperationSummary> {
    let drain = store.record.drain.as_ref()?;
    let left = if is_draining(store) { peer_count } else { drain.kept_count };
    // Splits add peers to a store that drains.
    let total = drain.peer_count.max(left);
    let (moved, elapsed_millis) = (total - left, now.0.saturating_sub(drain.began.0));
    let progress = format!("{moved} of {total} replicas have moved");
    let (state, reason, eta_millis) = match (left, is_draining(store), store.obstacle.as_str()) {
        (0, _, _) => (OperationState::Done, String::new(), None),
        (_, false, _) => (OperationState::Cancelled, "an operator cancelled it".to_owned(), None),
        (_, true, "") => {
            (OperationState::Running, progress, elapsed_millis.saturating_mul(left).checked_div(moved))
        }
        (_, true, obstacle) => (OperationState::Running, obstacle.to_owned(), None),
    };
    Some(OperationSummary {
        id: drain.operation_id,
        subject: Subject::Drain(store.record.id),
        state: Some(state),
        created: drain.began,
        progress_percent: (100 * moved).checked_div(total).and_then(|it| it.try_into().ok()).unwrap_or(100),
        eta_millis: eta_millis.unwrap_or(0),
        reason,
        author: drain.author.clone(),
    })
}
