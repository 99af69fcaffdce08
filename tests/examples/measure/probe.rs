//! Writes that measure from which time on keys can be written.

use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use client::Client;
use tokio::task::JoinSet;

use crate::figures::Figures;

/// The time without a successful write after which a region counts as broken.
const NEVER: Duration = Duration::from_secs(60);

/// Writes each key repeatedly until it succeeds. Returns the times from `since` to the successes.
pub(crate) async fn first_successes(client: &Client, keys: Vec<String>, since: Instant) -> Result<Figures> {
    let mut tasks = JoinSet::new();
    for key in keys {
        let client = client.clone();
        tasks.spawn(async move {
            loop {
                let result = client.put(key.clone(), "value").await;
                match result {
                    Ok(()) => return Ok(since.elapsed()),
                    Err(error) if since.elapsed() > NEVER => bail!("{key} cannot be written: {error:?}"),
                    Err(_) => {}
                }
            }
        });
    }
    tasks.join_all().await.into_iter().collect::<Result<_>>().map(Figures)
}
