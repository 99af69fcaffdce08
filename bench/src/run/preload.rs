//! The writing of all keys before a run.

use anyhow::{Context, Result};
use futures::{StreamExt, stream};

use crate::{
    limits::{BULK_CONCURRENCY, PRELOAD_SORTED_KEYS},
    target::Target,
    workload::{Generator, Workload},
};

/// Writes every key once.
pub(super) async fn preload(target: &impl Target, workload: &Workload) -> Result<()> {
    let (mut generator, mut numbers) =
        (Generator::new(workload.clone(), Vec::new()), (0..workload.key_count).peekable());
    while numbers.peek().is_some() {
        let mut keys: Vec<_> =
            numbers.by_ref().take(PRELOAD_SORTED_KEYS).map(|number| workload.key(number)).collect();
        keys.sort_unstable();
        let batches = keys.chunks(workload.bulk_keys()).map(|keys| target.execute(generator.pairs(keys)));
        let mut results = stream::iter(batches).buffer_unordered(BULK_CONCURRENCY);
        while let Some(result) = results.next().await {
            result.context("write the keys before the run")?;
        }
    }
    Ok(())
}
