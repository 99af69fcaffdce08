//! Clients increment counters while answers are lost, stores are killed and regions are split.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use client::{
    Client, Write,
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
/// The puts of which one must lose its answer. About one in sixty does.
const PUTS_MAX: usize = 5_000;
const TIMEOUT: Duration = Duration::from_secs(120);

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
        let pair = Pair { key: key(at).into(), value: "first".into(), ttl_seconds: 0 };
        let mut put = Attempts::new(&first, Work::Put(pair), has_sessions);
        cluster.lose_answers(true)?;
        let is_lost = put.once().await.is_err_and(|error| error.is_undetermined());
        cluster.lose_answers(false)?;
        if is_lost && second.get(key(at)).await?.is_some() {
            println!("put {at} has lost its answer");
            second.put(key(at), "second").await?;
            put.until_answered().await;
            return second.get(key(at)).await?.context("the key has a value");
        }
    }
    bail!("no put has lost its answer")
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
    for at in 0..CLIENTS {
        let client = cluster.client_with(RetryPolicy { has_sessions, ..RetryPolicy::default() }).await?;
        clients.push(tokio::spawn(drive(client, Arc::clone(&counts), at)));
    }
    cluster.lose_answers(true)?;
    for round in 1..=ROUNDS {
        counts.wait_for(INCREMENTS).await?;
        let splitter = cluster.client().await?;
        eventually("a split", TIMEOUT, async || {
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
        eventually("the clients to go on", TIMEOUT, async || {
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
            let is_done = match Attempts::new(&client, work, counts.has_sessions).until_answered().await {
                Reply::Written(Outcome::Swapped { is_swapped, .. }) => is_swapped,
                Reply::Written(_) | Reply::Read(_) | Reply::Parts(_) => true,
            };
            counts.counters[counter].fetch_add(u64::from(is_done), Ordering::Relaxed);
        }
    }
    Ok(())
}

/// The attempts at a write. With sessions, all of them are the same write.
struct Attempts<'a> {
    client: &'a Client,
    work: Work,
    write: Option<Write>,
}

impl Attempts<'_> {
    fn new(client: &Client, work: Work, has_sessions: bool) -> Attempts<'_> {
        Attempts { client, write: has_sessions.then(|| client.begin(work.clone())), work }
    }

    async fn once(&mut self) -> client::Result<Reply> {
        match &mut self.write {
            Some(write) => write.run().await,
            None => self.client.run(self.work.clone()).await,
        }
    }

    async fn until_answered(mut self) -> Reply {
        loop {
            if let Ok(reply) = self.once().await {
                return reply;
            }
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
