//! Clients increment counters while answers are lost, stores are killed and regions are split.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use client::{
    Client,
    core::{Reply, RetryPolicy, Work},
};
use tests::{Cluster, Options, eventually};
use types::{CompareAndSwap, Outcome, Pair};

const CLIENTS: usize = 32;
/// The number of counters that all clients increment. Each client also has one of its own.
const SHARED_COUNTERS: usize = 100;
const ROUNDS: usize = 3;
/// The increments before and after each fault.
const INCREMENTS: u64 = 1_500;
const PATIENCE: Duration = Duration::from_secs(120);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_counter_is_exact() -> Result<()> {
    let (counted, found) = count(true).await?;
    ensure!(counted == found, "clients have counted {counted:?}, and the counters are at {found:?}");
    Ok(())
}

/// This shows that the lost answers of the test above do harm.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_sessions_counters_are_inexact() -> Result<()> {
    let (counted, found) = count(false).await?;
    ensure!(counted != found, "no lost answer did any harm");
    Ok(())
}

/// The increments of each counter that have succeeded, as the clients know.
struct Counts {
    has_sessions: bool,
    counters: Vec<AtomicU64>,
    is_stopping: AtomicBool,
}

/// Returns what the clients have counted for each counter, and its value.
async fn count(has_sessions: bool) -> Result<(Vec<u64>, Vec<u64>)> {
    let mut cluster = Cluster::start(Options { has_wires: true, ..Options::default() }).await?;
    cluster.whole(3).await?;
    let counters = (0..SHARED_COUNTERS + CLIENTS).map(|_| AtomicU64::new(0)).collect();
    let counts = Arc::new(Counts { has_sessions, counters, is_stopping: AtomicBool::new(false) });
    let mut clients = Vec::new();
    let options = client::Options {
        retry: RetryPolicy { has_sessions, ..RetryPolicy::default() },
        ..client::Options::default()
    };
    for at in 0..CLIENTS {
        let client = Client::connect_with(&cluster.addresses(), options.clone()).await?;
        clients.push(tokio::spawn(drive(client, Arc::clone(&counts), at)));
    }
    cluster.lose_answers(true)?;
    for round in 1..=ROUNDS {
        counts.wait_for(INCREMENTS).await?;
        let splitter = cluster.client().await?;
        eventually("a split", PATIENCE, async || {
            let split = splitter.split([key(round * SHARED_COUNTERS / (ROUNDS + 1))]).await?;
            ensure!(split.finished_percent == 100, "{split:?}");
            Ok(())
        })
        .await?;
        let victim = cluster.leader().await?;
        cluster.kill(victim)?;
        counts.wait_for(INCREMENTS).await?;
        cluster.spawn(victim)?;
        cluster.whole(3).await?;
    }
    cluster.lose_answers(false)?;
    counts.is_stopping.store(true, Ordering::Relaxed);
    for client in clients {
        client.await.context("a client panicked")??;
    }
    let client = cluster.client().await?;
    let mut found = Vec::new();
    for at in 0..counts.counters.len() {
        found.push(number_of(client.get(key(at)).await?.as_ref())?);
    }
    Ok((counts.counters.iter().map(|counter| counter.load(Ordering::Relaxed)).collect(), found))
}

impl Counts {
    /// Waits until this many more increments have succeeded.
    async fn wait_for(&self, count: u64) -> Result<()> {
        let sum = || self.counters.iter().map(|counter| counter.load(Ordering::Relaxed)).sum::<u64>();
        let goal = sum() + count;
        eventually("the clients to go on", PATIENCE, async || {
            ensure!(sum() >= goal, "{} increments are missing", goal - sum());
            Ok(())
        })
        .await
    }
}

/// Increments the shared counters by compare-and-swap, and the client's own one by plain puts.
async fn drive(client: Client, counts: Arc<Counts>, at: usize) -> Result<()> {
    let mut shared = at;
    while !counts.is_stopping.load(Ordering::Relaxed) {
        // Every client visits the counters in an order of its own.
        shared = (shared + 2 * at + 1) % SHARED_COUNTERS;
        for counter in [shared, SHARED_COUNTERS + at] {
            let Ok(expected) = client.get(key(counter)).await else { continue };
            let value = Bytes::from((number_of(expected.as_ref())? + 1).to_string());
            let key = Bytes::from(key(counter));
            let work = if counter == shared {
                let replacement = Some(value);
                Work::CompareAndSwap(CompareAndSwap { key, expected, replacement, ttl_seconds: 0 })
            } else {
                Work::Put(Pair { key, value, ttl_seconds: 0 })
            };
            let is_done = match repeat(&client, work, counts.has_sessions).await {
                Reply::Written(Outcome::Swapped { is_swapped, .. }) => is_swapped,
                Reply::Written(_) | Reply::Read(_) => true,
            };
            counts.counters[counter].fetch_add(u64::from(is_done), Ordering::Relaxed);
        }
    }
    Ok(())
}

/// Repeats a write until it has an answer. With sessions, all attempts are the same write.
async fn repeat(client: &Client, work: Work, has_sessions: bool) -> Reply {
    let mut write = has_sessions.then(|| client.begin(work.clone()));
    loop {
        let result = match &mut write {
            Some(write) => write.run().await,
            None => client.run(work.clone()).await,
        };
        if let Ok(reply) = result {
            return reply;
        }
    }
}

fn key(at: usize) -> String {
    format!("counter-{at:03}")
}

fn number_of(value: Option<&Bytes>) -> Result<u64> {
    let Some(value) = value else { return Ok(0) };
    Ok(std::str::from_utf8(value)?.parse()?)
}
