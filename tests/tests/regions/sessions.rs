//! A client retries a put whose answer a real connection has lost.

use std::time::Duration;

use anyhow::{Context, Result, bail};
use bytes::Bytes;
use client::core::{RetryPolicy, Work};
use tests::{Cluster, Options};
use types::Pair;

/// The puts of which one must lose its answer. About one in sixty does.
const PUTS_MAX: usize = 5_000;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_retried_put_does_not_undo_a_later_one() -> Result<()> {
    assert_eq!(retry_after_overwrite(true).await?, "second");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_sessions_a_retried_put_undoes_a_later_one() -> Result<()> {
    assert_eq!(retry_after_overwrite(false).await?, "first");
    Ok(())
}

/// Loses the answer to a put, lets another client overwrite its value, and retries the put. Returns the value that stays.
async fn retry_after_overwrite(has_sessions: bool) -> Result<Bytes> {
    let cluster = Cluster::start(Options { stores: 1, has_wires: true, ..Options::default() }).await?;
    // The first client retries nothing by itself, so that the second one can write between its attempts.
    let retry = RetryPolicy { has_sessions, operation_timeout: Duration::ZERO, ..RetryPolicy::default() };
    let (first, second) = (cluster.client_with(retry).await?, cluster.client().await?);
    for at in 0..PUTS_MAX {
        let key = format!("key-{at}");
        let work = Work::Put(Pair { key: key.clone().into(), value: "first".into(), ttl_seconds: 0 });
        // With sessions, all attempts are the same write.
        let mut write = has_sessions.then(|| first.begin(work.clone()));
        let mut attempt = async || match &mut write {
            Some(write) => write.run().await,
            None => first.run(work.clone()).await,
        };
        cluster.lose_answers(true)?;
        let is_lost = attempt().await.is_err_and(|error| error.is_undetermined());
        cluster.lose_answers(false)?;
        if is_lost && second.get(key.clone()).await?.is_some() {
            println!("put {at} has lost its answer");
            second.put(key.clone(), "second").await?;
            while attempt().await.is_err() {}
            return second.get(key).await?.context("the key has a value");
        }
    }
    bail!("no put has lost its answer")
}
