//! A light client beside a flood. Its waits show the harm that the flood does to others.

use std::{
    fmt,
    time::{Duration, Instant},
};

use anyhow::{Context, Result};
use client::Client;
use tokio::{
    runtime::Builder,
    sync::oneshot,
    task::{JoinHandle, JoinSet, spawn_blocking},
    time::interval,
};

use crate::Cluster;

const REQUEST_INTERVAL: Duration = Duration::from_millis(20);

/// A client that makes 50 small requests per second, puts and gets in turn. It sends each when it is due, even if earlier
/// ones are pending.
pub struct Bystander {
    /// The client stops when this is dropped.
    running: oneshot::Sender<()>,
    waits: JoinHandle<Result<Waits>>,
}

/// The number of a bystander's requests, and the longest time from the moment at which one was due to its answer.
#[derive(Clone, Copy, Debug, Default)]
pub struct Waits {
    pub count: usize,
    pub longest: Duration,
}

impl Bystander {
    /// Starts the client, and returns after its first put.
    pub async fn start(cluster: &Cluster) -> Result<Bystander> {
        let addresses = cluster.addresses();
        let ((running, stop), (ready, begun)) = (oneshot::channel(), oneshot::channel());
        // On the runtime of the flood, the client would also wait for the flood's tasks.
        let waits = spawn_blocking(move || {
            Builder::new_current_thread().enable_all().build()?.block_on(async {
                let client = Client::connect(&addresses).await?;
                client.put("other", "0").await?;
                ready.send(()).ok().context("the test has ended")?;
                request_until_stopped(client, stop).await
            })
        });
        begun.await.context("the bystander could not begin")?;
        Ok(Bystander { running, waits })
    }

    /// Stops the client. Fails if one of its requests has failed.
    pub async fn stop(self) -> Result<Waits> {
        drop(self.running);
        self.waits.await.context("the bystander panicked")?
    }
}

async fn request_until_stopped(client: Client, mut stop: oneshot::Receiver<()>) -> Result<Waits> {
    let (mut requests, mut ticks) = (JoinSet::new(), interval(REQUEST_INTERVAL));
    loop {
        tokio::select! {
            biased;
            due = ticks.tick() => requests.spawn(time_request(client.clone(), requests.len(), due.into_std())),
            _ = &mut stop => break,
        };
    }
    let waits = requests.join_all().await.into_iter().collect::<Result<Vec<_>>>()?;
    Ok(Waits { count: waits.len(), longest: waits.into_iter().max().unwrap_or_default() })
}

/// Makes one request with its retries, and returns the time since it was due.
async fn time_request(client: Client, number: usize, due: Instant) -> Result<Duration> {
    if number.is_multiple_of(2) {
        client.put("other", number.to_string()).await?;
    } else {
        client.get("other").await?.context("the bystander's key is missing")?;
    }
    Ok(due.elapsed())
}

impl fmt::Display for Waits {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (count, longest) = (self.count, self.longest.as_millis());
        write!(formatter, "the bystander made {count} requests, longest wait {longest} ms")
    }
}
