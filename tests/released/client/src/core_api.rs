#![allow(clippy::type_complexity, dead_code, reason = "each line only spells out a released type")]
//! The types of the parts of `client::core` with which a program builds a driver or a lock resolver.

use std::time::Duration;

use client::{
    Client, KeyRange, Timestamp, TxnResult,
    core::{
        CallError, CallResult, CallTerms, Instant, Lookups, Position, Question, RegionCache, Reply,
        RetryPolicy, Token,
        txn::{
            self, Cluster,
            lock_resolver::{self, Failure, OwnStore},
        },
    },
};
use types::{
    ClusterSettings, WallTime,
    txn::{Lock, SafePoints, TxnCommand},
};

const _: () = {
    let _: [fn(CallTerms) -> CallTerms; 2] = [CallTerms::for_replica, CallTerms::without_deadline];
    let _ = |it: CallTerms| -> (usize, Duration, Instant) { (it.size_bytes, it.timeout, it.deadline) };
    let _ = |it: CallResult| -> Result<(Reply, Option<Token>), CallError> { it };
    let _: fn(&mut Lookups<u8>, &RegionCache, Question, u8) -> bool = Lookups::push;
    let _: fn(&mut Lookups<u8>, fn(&u8) -> bool) -> Option<(Question, u8)> = Lookups::pop;
    let _: fn(&mut Lookups<u8>, &RegionCache, bool) -> Vec<u8> = Lookups::on_end;
    let _ = |position: Position| [Question::Region { position, newer_than: 0_u64 }, Question::Sessions];
    let _: fn(&RetryPolicy) -> Duration = RetryPolicy::queue_time_max;
    let _: fn(&Client) -> Duration = Cluster::queue_time_max;
    let _: fn(&TxnCommand) -> bool = txn::needs_guard;
};

async fn end(client: &Client, command: &TxnCommand, start_ts: Timestamp) -> TxnResult<usize> {
    let (): () = txn::guard(client, command).await?;
    txn::end_transaction(client, KeyRange::ALL, start_ts).await
}

async fn resolve<S: OwnStore>(store: &S, ts: Timestamp) -> Result<SafePoints, Failure> {
    let _: &S::Client = store.client().await?;
    let _: (WallTime, Option<ClusterSettings>) = (store.wall(), store.settings_if_leading());
    let _: [bool; 2] = [store.are_timestamps_ahead(), store.has_transactions()];
    let _: (Vec<Lock>, Option<KeyRange>) = store.find_locks(KeyRange::ALL).await?;
    store.on_oldest_lock(Some((ts, Duration::ZERO)));
    store.on_locks_ended(0_usize);
    store.sleep(Duration::ZERO).await;
    lock_resolver::run(store, KeyRange::ALL).await;
    store.move_safe_points(ts, ts).await.inspect_err(|failure| store.on_failure(failure))
}
