//! A modest client beside a flood. Its waits show the harm that the flood does to others.

use std::{
    fmt,
    time::{Duration, Instant},
};

use anyhow::{Context, Result};
use client::Client;
use tokio::{
    runtime::Builder,
    sync::oneshot::{self, error::TryRecvError},
    task::{JoinHandle, spawn_blocking},
    time::interval,
};

use crate::Cluster;

const REQUEST_INTERVAL: Duration = Duration::from_millis(20);

/// A client that makes 50 small requests per second: puts and gets in turn, one at a time.
pub struct Bystander {
    /// The client stops when this is dropped.
    running: oneshot::Sender<()>,
    waits: JoinHandle<Result<Waits>>,
}

/// The number of a bystander's requests, and the longest time that one took with its retries.
#[derive(Clone, Copy, Debug, Default)]
pub struct Waits {
    pub count: u32,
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
                ask_until_stopped(client, stop).await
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

async fn ask_until_stopped(client: Client, mut stop: oneshot::Receiver<()>) -> Result<Waits> {
    let mut waits = Waits::default();
    let mut ticks = interval(REQUEST_INTERVAL);
    while stop.try_recv() == Err(TryRecvError::Empty) {
        ticks.tick().await;
        let began = Instant::now();
        if waits.count % 2 == 0 {
            client.put("other", waits.count.to_string()).await?;
        } else {
            client.get("other").await?.context("the bystander's key is missing")?;
        }
        waits = Waits { count: waits.count + 1, longest: waits.longest.max(began.elapsed()) };
    }
    Ok(waits)
}

impl fmt::Display for Waits {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (count, longest) = (self.count, self.longest.as_millis());
        write!(formatter, "the bystander made {count} requests, longest wait {longest} ms")
    }
}
