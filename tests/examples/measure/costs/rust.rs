//! The calls through the Rust client.

use std::{
    sync::atomic::{AtomicUsize, Ordering::Relaxed},
    time::{Duration, Instant},
};

use anyhow::{Result, ensure};
use client::{Bytes, Client, CommitMode, KeyRange, KeyspacePart, Ttl, TxnOptions};
use futures::future::try_join_all;

use super::{calls::Order, data};

pub(super) struct Clients {
    raw: Client,
    txn: Client,
}

impl Clients {
    pub(super) fn new(client: &Client) -> Result<Clients> {
        let [raw, txn] = [KeyspacePart::raw(0), KeyspacePart::txn(0)].map(|part| client.in_keyspace(part));
        Ok(Clients { raw: raw?, txn: txn? })
    }

    /// Returns the number of calls.
    pub(super) async fn repeat(&self, order: &Order) -> Result<usize> {
        let (turns, end) = (AtomicUsize::new(0), Instant::now() + Duration::from_millis(order.millis));
        let values = Vec::from_iter(order.values.iter().cloned().map(Bytes::from));
        let caller = async |_| {
            let mut done = 0;
            while let Some(turn) = Some(turns.fetch_add(1, Relaxed)).filter(|turn| *turn < order.calls_max)
                && Instant::now() < end
            {
                let first = turn * order.stride % order.slots * order.keys;
                let key = |at| Bytes::from(data::key(&order.prefix, first + at));
                let pairs = (0..order.keys).map(|at| (key(at), values[(turn + at) % values.len()].clone()));
                let count = self.call(order.call, KeyRange::new(key(0), key(order.keys)), pairs).await?;
                ensure!(count == order.keys, "{} has {count} keys of {}", order.call, order.keys);
                done += 1;
            }
            Ok(done)
        };
        Ok(try_join_all((0..order.callers).map(|at| Box::pin(caller(at)))).await?.into_iter().sum())
    }

    /// Returns the number of keys that it has found or written.
    async fn call(
        &self,
        name: &str,
        range: KeyRange,
        pairs: impl ExactSizeIterator<Item = (Bytes, Bytes)> + Clone,
    ) -> Result<usize> {
        let (raw, count, keys) = (&self.raw, pairs.len(), pairs.clone().map(|(key, _)| key));
        let ((key, value), limit) = (pairs.clone().next().unwrap_or_default(), u32::try_from(count)?);
        let written = |()| count;
        Ok(match name {
            "get" => raw.get(key).await?.iter().len(),
            "TTL" => usize::from(raw.ttl(key).await? != Ttl::Absent),
            "batch get" => raw.batch_get(keys).await?.len(),
            "scan" => raw.scan(range, limit).await?.len(),
            "reverse scan" => raw.scan_reverse(range, limit).await?.len(),
            "key-only scan" => raw.scan_keys(range, limit).await?.len(),
            "checksum" => usize::try_from(raw.checksum(range).await?.total_pairs)?,
            "put" => raw.put(key, value).await.map(written)?,
            "put with TTL" => raw.put_with_ttl(key, value, Duration::from_hours(1)).await.map(written)?,
            "compare-and-swap" => usize::from(
                raw.compare_and_swap([&key[..], b"+"].concat(), None, Some(value)).await?.is_swapped,
            ),
            "delete" => raw.delete(key).await.map(written)?,
            "batch put" | "large batch put" => raw.batch_put(pairs).await.map(written)?,
            "batch delete" => raw.batch_delete(keys).await.map(written)?,
            "range deletion" => raw.delete_range(range).await.map(written)?,
            _ => Box::pin(self.transact(name, range, pairs)).await?,
        })
    }

    async fn transact(
        &self,
        name: &str,
        range: KeyRange,
        pairs: impl ExactSizeIterator<Item = (Bytes, Bytes)>,
    ) -> Result<usize> {
        let commit_mode = match name {
            "async commit" => CommitMode::Async,
            "two-phase commit" => CommitMode::TwoPhase,
            _ => CommitMode::OnePhase,
        };
        let mut txn = self.txn.begin_transaction(TxnOptions { commit_mode, ..TxnOptions::default() }).await?;
        let (count, limit) = (pairs.len(), u32::try_from(pairs.len())?);
        match name {
            "txn get" => return Ok(txn.get(range.start_key).await?.iter().len()),
            "txn batch get" => return Ok(txn.batch_get(pairs.map(|(key, _)| key)).await?.len()),
            "txn scan" => return Ok(txn.scan(range, limit).await?.len()),
            "txn reverse scan" => return Ok(txn.scan_reverse(range, limit).await?.len()),
            "pessimistic commit" => drop(txn.get_for_update(range.start_key).await?),
            _ => {}
        }
        pairs.for_each(|(key, value)| txn.put(key, value));
        Ok(txn.commit().await.map(|_| count)?)
    }
}
