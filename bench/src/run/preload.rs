//! The writing of all keys before a run.

use std::sync::Arc;

use anyhow::{Context, Result};
use client::Client;
use futures::{StreamExt, stream};

use crate::{
    limits::{PRELOAD_BATCH_BYTES_MAX, PRELOAD_BATCH_KEYS_MAX, PRELOAD_CONCURRENCY},
    workload::{Generator, Workload},
};

/// Writes every key once.
pub(super) async fn preload(client: &Client, workload: &Workload) -> Result<()> {
    let pair_bytes = u64::try_from(workload.key_bytes + workload.value_bytes).unwrap_or(u64::MAX).max(1);
    let step = (PRELOAD_BATCH_BYTES_MAX / pair_bytes).clamp(1, PRELOAD_BATCH_KEYS_MAX);
    let mut generator = Generator::new(workload.clone());
    let batch_count = workload.key_count.div_ceil(step);
    let batches = (0..batch_count).map(|batch| {
        let work = generator.pairs(batch * step..((batch + 1) * step).min(workload.key_count));
        client.run(work)
    });
    let mut results = stream::iter(batches).buffer_unordered(PRELOAD_CONCURRENCY);
    while let Some(result) = results.next().await {
        result.map_err(Arc::new).context("write the keys before the run")?;
    }
    Ok(())
}
