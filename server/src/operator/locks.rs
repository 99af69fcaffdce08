//! The locks and waits of transactions, for operators.

use std::cmp::Reverse;

use proto::admin::{HeldLock, ListLocksRequest, ListLocksResponse, LockWait};
use store::Store;
use types::{KeyRange, StoreId, memcomparable::decode_key, txn::LockKind};

/// The most locks, and the most waits, of an answer.
const LISTED_MAX: u32 = 1_000;

/// Returns those of the regions that this store leads. Blocks.
pub(crate) fn own(
    store: &Store,
    store_id: StoreId,
    request: ListLocksRequest,
) -> store::Result<ListLocksResponse> {
    let (now, store_id, plain) = (store.now(), store_id.0, |key: &[u8]| decode_key(key).unwrap_or_default());
    let waits = store.lock_waits().into_iter().map(|waiting| LockWait {
        key: plain(&waiting.key),
        waiter_ts: waiting.wait.waiter.0,
        holder_ts: waiting.wait.holder.0,
        waited_millis: u64::try_from(now.monotonic.since(waiting.since).as_millis()).unwrap_or(u64::MAX),
        store_id,
    });
    let mut answer = ListLocksResponse { waits: waits.collect(), ..ListLocksResponse::default() };
    answer.wait_count = answer.waits.len() as u64;
    // Timestamps may be ahead of the clock. The caller has asked for one.
    let time = now.wall.max(store.newest_timestamp().time());
    let mut rest = Some(KeyRange::ALL);
    while let Some(range) = rest {
        let found;
        (found, rest) = store.find_locks(&range)?;
        let locks = found.into_iter().map(|lock| HeldLock {
            key: plain(&lock.key),
            primary: plain(&lock.primary),
            start_ts: lock.start_ts.0,
            is_pessimistic: lock.kind == LockKind::Pessimistic,
            age_millis: time.0.saturating_sub(lock.start_ts.time().0),
            store_id,
        });
        let locks: Vec<_> = locks.filter(|lock| lock.age_millis >= request.age_min_millis).collect();
        let part =
            ListLocksResponse { lock_count: locks.len() as u64, locks, ..ListLocksResponse::default() };
        add(&mut answer, part, request);
    }
    Ok(answer)
}

/// Adds a part to an answer, and keeps the oldest.
pub(crate) fn add(answer: &mut ListLocksResponse, part: ListLocksResponse, request: ListLocksRequest) {
    let limit = if request.limit == 0 { LISTED_MAX } else { request.limit.min(LISTED_MAX) } as usize;
    answer.lock_count += part.lock_count;
    answer.wait_count += part.wait_count;
    answer.locks.extend(part.locks);
    answer.waits.extend(part.waits);
    answer.locks.sort_by_key(|lock| lock.start_ts);
    answer.waits.sort_by_key(|wait| Reverse(wait.waited_millis));
    answer.locks.truncate(limit);
    answer.waits.truncate(limit);
}
